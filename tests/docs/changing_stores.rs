//! The lines of docs/changing-stores.md, on two hosts that are one step apart.

use kit::{Cmd, Directory, Etcd, Fixture, PgServer, Redis, TestStore, until};

use crate::read;

/// It lasts until the file `go` exists.
const DUMP: &str = "echo start >> log; until [ -e go ]; do sleep 0.02; done; echo end >> log; exit ${CODE:-0}";

struct Fleet<Old: TestStore, New: TestStore> {
    old: Fixture<Old>,
    new: Fixture<New>,
}

impl<Old: TestStore, New: TestStore> Fleet<Old, New> {
    /// The job's line before the move (0), with both locks (1) or after it (2). Each `day` has an ID of its own.
    fn tick(&self, form: usize, day: usize) -> Cmd {
        let page = read("docs/changing-stores.md");
        let line = page.lines().filter(|line| line.starts_with("$ rlock run ")).nth(form).unwrap();
        let line = line["$ ".len()..]
            .replace("redis://db2:6380", &self.new.url())
            .replace("--once-per day", &format!("--once day{day}"));
        let line = line.replace("rlock", "\"$R\"").replace("./dump.sh", "sh dump");
        self.old.through("sh", &["-c", &line]).env("RLOCK_CONFIG", "config")
    }

    /// While `first` runs, `second` ticks for `other_day`. Then both tick again. Returns the log of the dumps.
    fn race(&self, [first, second]: [usize; 2], [day, other_day]: [usize; 2], code: i32) -> String {
        self.old.through("rm", &["-f", "go", "log"]).done().code(0);
        let holder = self.tick(first, day).env("CODE", code.to_string()).start();
        self.old.written("log");
        let mut other = self.tick(second, other_day).start();
        until("the other waits or has skipped", || {
            assert_eq!(self.old.lines("log"), ["start"], "form {second} overlaps with form {first}");
            other.is_over() || !self.old.inspect("job:dump").queue.is_empty()
        });
        self.old.write("go", "");
        holder.done().code(code);
        other.done().code(0);
        for form in [second, first] {
            self.tick(form, other_day).done().code(0);
        }
        self.old.lines("log").join(" ")
    }
}

fn moves<Old: TestStore, New: TestStore>() {
    let fleet = Fleet::<Old, New> { old: Fixture::new(), new: Fixture::new() };
    fleet.old.write("dump", DUMP);
    fleet.old.write("config", "[keys.'job:dump']\nskip = true\nonce-per = 'day'\n");
    for (forms, day) in [[0, 1], [1, 0], [1, 2], [2, 1]].into_iter().zip((0..).step_by(4)) {
        assert_eq!(fleet.race(forms, [day; 2], 0), "start end", "{forms:?}: a success is not repeated");
        fleet.tick(2, day).done().code(0);
        assert_eq!(fleet.old.lines("log").len(), 2, "{forms:?}: the new store has the ID");
        assert_eq!(fleet.race(forms, [day + 1; 2], 1), "start end start end", "{forms:?}: a failure is retried");
        assert_eq!(fleet.race(forms, [day + 2, day + 3], 0), "start end start end", "{forms:?}: days take turns");
    }
}

#[test]
fn from_a_directory_to_redis() {
    moves::<Directory, Redis>();
}

#[test]
#[ignore = "needs etcd and PostgreSQL"]
fn between_servers() {
    moves::<Redis, PgServer>();
    moves::<PgServer, Etcd>();
    moves::<Etcd, Redis>();
}
