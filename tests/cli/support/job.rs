//! Commands that stay inside their lock until the test lets them go.

use std::fs::File;
use std::io::Write as _;

use kit::{Cmd, Fixture, TestStore, is_alive};

/// Notes its surroundings, then exits with the code that it reads from a FIFO. The kernel is the witness: a command
/// named `stranger*` locks a file exclusively, all others share it, and whoever cannot exits 99.
const SCRIPT: &str = r#"exec 8> "witness${0##*[a-z]}" 9< "$0.go"
case $0 in stranger*) flock -xn 8 ;; *) flock -sn 8 ;; esac || { echo "$0" >> overlaps; exit 99; }
echo "$$ $RLOCK_CLAIM ${RLOCK_TOKEN-unset}" > "$0.in"
read -r code <&9
exit "$code"
"#;

/// The command `sh NAME`. Names that end in different numbers have different witnesses.
pub(crate) struct Job<'a, P> {
    fixture: &'a Fixture<P>,
    name: String,
    fifo: File,
}

/// What a started job saw.
#[derive(Debug)]
pub(crate) struct Inside {
    pub(crate) pid: String,
    pub(crate) claim: String,
    pub(crate) token: String,
}

impl<'a, P: TestStore> Job<'a, P> {
    pub(crate) fn new(fixture: &'a Fixture<P>, name: &str) -> Self {
        fixture.write(name, SCRIPT);
        fixture.fifo(&format!("{name}.go"));
        let fifo = File::options().read(true).write(true).open(fixture.path(&format!("{name}.go"))).unwrap();
        Self { fixture, name: name.to_owned(), fifo }
    }

    /// `rlock run` of this job.
    pub(crate) fn run(&self, key: &str, options: &[&str]) -> Cmd {
        self.fixture.run(key, &[options, &["-q", "--", "sh", &self.name]].concat())
    }

    /// Also fails the test if any two jobs have overlapped.
    #[track_caller]
    pub(crate) fn has_started(&self) -> bool {
        assert_eq!(self.fixture.lines("overlaps"), [""; 0], "two at once");
        self.fixture.path(&format!("{}.in", self.name)).exists()
    }

    /// Waits until the job has started.
    #[track_caller]
    pub(crate) fn inside(&self) -> Inside {
        kit::until(&format!("{} starts", self.name), || self.has_started());
        let line = self.fixture.written(&format!("{}.in", self.name));
        let [pid, claim, token] = line.split(' ').map(str::to_owned).collect::<Vec<_>>().try_into().unwrap();
        Inside { pid, claim, token }
    }

    pub(crate) fn is_running(&self) -> bool {
        self.has_started() && is_alive(&self.inside().pid)
    }

    /// Makes the job exit with `code`, now or as soon as it starts.
    pub(crate) fn exit(&self, code: u8) {
        writeln!(&self.fifo, "{code}").unwrap();
    }
}
