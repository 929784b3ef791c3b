//! A whole run on a local store that is wrapped to panic on a request.

mod store;

use std::env;
use std::ffi::OsString;
use std::fs;
use std::process::ExitCode;

use kit::{Directory, Fixture};
use rlock::settings::{Settings, Task};

use self::store::Panics;

/// The first argument that makes this program act as rlock.
pub(crate) const ROLE: &str = "rlock-that-panics";

pub(crate) const TESTS: &[crate::Test] =
    named![a_panic_in_a_renewal_is_a_lost_lease, a_panic_in_an_acquire_is_an_internal_error,];

/// Acts as rlock on the store in `RLOCK_URL`. The argument says when to panic.
pub(crate) fn main(args: &[OsString]) -> ExitCode {
    rlock::tell_panics();
    let at_once = args[0] == "at once";
    let line = "trap '' TERM; echo $$ > first; sleep 100 & echo $! > child; while :; do sleep 0.01; done";
    let args = ["rlock", "run", "--report=report", "-kjob", "--ttl=6s", "--config=/dev/null", "-c", line];
    let cli = rlock::cli::parse(args.map(OsString::from)).map_err(|_| "usage").unwrap();
    let (settings, Task::Run(run)) = Settings::read(&cli).unwrap() else { panic!("not a run") };
    let exit = rlock::run::run_in(&settings, &run, |cancel, _| {
        Ok(Box::new(Panics { store: settings.store.open(cancel), at_once }))
    });
    ExitCode::from(exit.unwrap().shown())
}

/// Runs an rlock that panics, and returns its stderr lines, its report and its fixture.
fn played(when: &str, code: i32) -> (Vec<String>, String, Fixture<Directory>) {
    let fixture = Fixture::new();
    let rlock = fixture.through(env::current_exe().unwrap().to_str().unwrap(), &[ROLE, when]).done().code(code);
    let printed: Vec<_> = rlock.stderr.lines().map(str::to_owned).collect();
    assert!(printed.iter().all(|line| line.starts_with("rlock: ")), "{printed:?}");
    assert!(
        printed[0].contains("internal error at ") && printed[0].contains("\\nthat failed; please report"),
        "{printed:?}"
    );
    let report = fs::read_to_string(fixture.path("report")).unwrap();
    assert!(report.contains(&format!("\"code\":{code},")), "{report}");
    (printed, report, fixture)
}

fn a_panic_in_a_renewal_is_a_lost_lease() {
    let (printed, report, fixture) = played("later", 79);
    assert!(printed.last().unwrap().contains("lease"), "{printed:?}");
    assert!(report.contains("\"outcome\":\"lost\""), "{report}");
    for file in ["first", "child"] {
        let pid = fs::read_to_string(fixture.path(file)).unwrap();
        assert!(!fs::exists(format!("/proc/{}", pid.trim())).unwrap(), "{file} runs on: {printed:?}");
    }
}

fn a_panic_in_an_acquire_is_an_internal_error() {
    let (printed, report, fixture) = played("at once", 70);
    assert!(printed.len() == 2 && printed[1].starts_with("rlock: not run: "), "{printed:?}");
    assert!(report.contains("\"outcome\":\"failed\""), "{report}");
    assert!(!fixture.path("first").exists(), "it has started its command: {printed:?}");
}
