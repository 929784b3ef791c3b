//! The alarms that need real processes or files. `src/scenarios/table/` has the rules.
//!
//! The local store goes by the clock of each command, so days pass at once.

mod morning;
mod untidy_fleet;

use std::time::UNIX_EPOCH;

use kit::{Clocks, Cmd, Directory, Done, Fixture};
use rlock::clock::ms;
use serde_json::Value;

use crate::cli::support::manual;

/// A host on UTC. Times are in 2027, whose January begins with a Friday.
struct Host {
    fixture: Fixture<Directory>,
    clocks: Clocks,
}

impl Host {
    fn new() -> Self {
        Self { fixture: Fixture::new(), clocks: Clocks::new() }
    }

    fn command(&self, time: &str, line: &str) -> Cmd {
        let now = humantime::parse_rfc3339(&format!("2027-{}:01Z", time.replace(' ', "T"))).unwrap();
        let command = self.fixture.through("sh", &["-c", &line.replace("rlock ", r#""$R" "#)]).env("TZ", "UTC");
        self.clocks.at(ms(now.duration_since(UNIX_EPOCH).unwrap()), command)
    }

    fn at(&self, time: &str, line: &str) -> Done {
        self.command(time, line).done()
    }

    /// The job, once `status`, `check` and the metrics are seen to agree on its `state`.
    #[track_caller]
    fn is(&self, time: &str, state: &str) -> Value {
        let job = self.at(time, "rlock status --json").json().remove(0);
        assert_eq!(job["state"], state, "{time}: {job}");
        let is_problem = job["problem"] == true;
        self.at(time, "rlock check").code(is_problem.into());
        let metrics = self.at(time, "rlock metrics").code(0).stdout;
        assert_eq!(metrics.contains(&format!(",state=\"{state}\",")), is_problem, "{metrics}");
        job
    }

    #[track_caller]
    fn says(&self, time: &str, state: &str, part: &str) {
        let job = self.is(time, state);
        assert!(job["detail"].as_str().unwrap().contains(part), "{job}");
    }
}

#[test]
fn the_example_crontab_mails_a_missed_night_even_after_a_late_one() {
    let crontab = manual::read("examples/crontab");
    let line = |part: &str| {
        let line = crontab.lines().find(|line| line.contains(part)).unwrap();
        line[line.find("rlock ").unwrap()..].replace("-- backup", "-- true")
    };
    for first in ["01-04 02:30", "01-04 07:10"] {
        let host = Host::new();
        host.at("01-03 12:00", &line("job:backup")).assert_only_message(0, "does not catch up");
        host.at(first, &line("job:backup")).is(0, "");
        host.at("01-04 08:30", &line("rlock status")).is(0, "");
        let mail = host.at("01-05 08:30", &line("rlock status")).code(1).stdout;
        assert!(mail.contains("due since 2027-01-05 02:30 UTC, last run on "), "{mail}");
        host.at("01-06 02:30", &line("job:backup")).is(0, "");
        host.at("01-06 08:30", &line("rlock status")).code(1);
        host.says("01-07 02:40", "ok", "missed 2027-01-05 02:30");
    }
}

/// Summer time begins between the run by hand and the next scheduled time.
#[test]
#[ignore = "needs tzdata"]
fn a_run_by_hand_keeps_a_zone_that_came_from_a_file() {
    let host = Host::new();
    let scheduled = "TZ=Europe/Berlin rlock run -k job --expect '0 9 * * 1-5' --overdue-after 2h true";
    host.at("03-25 08:00", scheduled).code(0);
    host.at("03-26 12:00", "TZ=JST-9 rlock run -k job true").code(0);
    host.says("03-28 12:00", "ok", "next due 2027-03-29 07:00");
}

#[test]
fn a_damaged_record_is_a_problem_in_every_report() {
    for files in [&["keys/job/a", "keys/job/b"][..], &["once/job"], &["builds/job"], &["logs/job"]] {
        let host = Host::new();
        host.at("01-04 08:00", "rlock run -k job --once v1 --supersede=1 true").code(0);
        for file in files {
            std::fs::write(host.fixture.store.path().join(file), "junk\n").unwrap();
        }
        for (line, part) in [
            ("status", " misconfigured "),
            ("check", "UNKNOWN - job"),
            ("check job", "UNKNOWN - job"),
            ("metrics", r#"rlock_problem{key="job",state="misconfigured""#),
        ] {
            let text = host.at("01-04 09:00", &format!("rlock {line}")).code(78).stdout;
            assert!(text.contains(part) && !text.contains("OK - "), "{files:?}: {text}");
        }
    }
}
