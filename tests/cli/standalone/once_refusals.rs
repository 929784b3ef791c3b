//! Runs with `--once` that fail, because a skip or a start would be wrong: for a second job, and for a wrong clock.

use std::time::UNIX_EPOCH;

use kit::{Clocks, Directory, Done, Fixture};
use rlock::clock::ms;

struct Host {
    fixture: Fixture<Directory>,
    clocks: Clocks,
}

impl Host {
    fn new() -> Self {
        Self { fixture: Fixture::new(), clocks: Clocks::new() }
    }

    /// Runs rlock at this `time` of March 2021, such as `01T09:00`.
    fn at(&self, time: &str, line: &str) -> Done {
        let now = humantime::parse_rfc3339(&format!("2021-03-{time}:00Z")).unwrap().duration_since(UNIX_EPOCH).unwrap();
        self.clocks.at(ms(now), self.fixture.rlock(line.split(' '))).done()
    }

    fn tick(&self, time: &str, rest: &str) -> Done {
        self.at(time, &format!("run -k job --skip --once-per day {rest}"))
    }
}

const BACKUP: &str = "echo backup";
const VACUUM: &str = "printf vacuum";

#[test]
fn a_second_job_without_a_name_fails_from_its_second_period() {
    let host = Host::new();
    host.tick("01T02:00", BACKUP).is(0, "backup\n");
    host.tick("01T03:00", VACUUM).assert_only_message(0, "`echo` made that record");
    host.tick("01T04:00", VACUUM).is(0, "");
    for day in ["02", "03", "29"] {
        host.tick(&format!("{day}T02:00"), BACKUP).is(0, "backup\n");
        for hour in ["03", "04"] {
            host.tick(&format!("{day}T{hour}:00"), VACUUM).assert_only_message(64, "pass --name");
        }
        let status = host.at(&format!("{day}T08:00"), "status").code(1);
        assert!(status.stdout.contains("needs a --name") && !status.stderr.contains("--once"), "{status:?}");
    }
    host.tick("29T09:00", &format!("--name vacuum {VACUUM}")).is(0, "vacuum");
    host.tick("30T02:00", BACKUP).is(0, "backup\n");
    host.at("30T08:00", "status").code(0);
}

#[test]
fn an_edit_a_mark_and_a_manual_run_are_no_second_job() {
    let edited = Host::new();
    edited.tick("01T02:00", BACKUP).code(0);
    edited.tick("01T03:00", VACUUM).assert_only_message(0, "made that record");
    for day in ["02", "03"] {
        edited.tick(&format!("{day}T02:00"), VACUUM).is(0, "vacuum");
    }
    for other in ["--once-per day true", "--once 2021-03-DAY printf manual", "--once-per day echo other"] {
        let host = Host::new();
        for day in ["01", "02", "03"] {
            let other = format!("run -k job {}", other.replace("DAY", day));
            host.at(&format!("{day}T01:00"), &other).code(0);
            assert_eq!(host.tick(&format!("{day}T02:00"), BACKUP).code(0).stdout, "");
        }
    }
}

#[test]
fn a_retry_with_another_command_runs_nothing_after_the_jobs_success() {
    let host = Host::new();
    for day in ["01", "02"] {
        host.tick(&format!("{day}T02:00"), BACKUP).code(0);
        assert_eq!(
            host.at(&format!("{day}T03:00"), &format!("run -k job --once 2021-03-{day} {VACUUM}")).code(0).stdout,
            ""
        );
    }
}

#[test]
fn two_lines_that_make_their_own_ids_from_the_date_are_two_jobs() {
    let host = Host::new();
    let codes = ["01", "02"].map(|day| {
        let run = |command| host.at(&format!("{day}T02:00"), &format!("run -k job --once 2021-03-{day} {command}"));
        [BACKUP, VACUUM].map(|command| run(command).status.code().unwrap())
    });
    assert_eq!(codes, [[0, 0], [0, 64]]);
}

#[test]
fn another_programs_id_is_refused_at_once_until_it_is_named_or_marked() {
    let fixture = Fixture::<Directory>::new();
    let run = |rest: &str| fixture.rlock(format!("run -k job -k db --once v7 {rest}").split(' ')).done();
    run(BACKUP).is(0, "backup\n");
    run("true").code(0);
    let done = run(VACUUM);
    done.assert_message(64, &["by `echo`", "--name NAME"]);
    assert!(fixture.rlock(["status", "job"]).done().code(1).stdout.contains("needs a --name"));
    run(&format!("--name vacuum {VACUUM}")).is(0, "vacuum");

    let mark = done.stderr.split_once("with: rlock").unwrap().1;
    fixture.through("sh", &["-c", &format!("\"$R\" {mark}")]).done().is(0, "");
    for command in [BACKUP, VACUUM] {
        run(command).is(0, "");
    }
    fixture.rlock(["status"]).done().code(0);
}

#[test]
fn a_record_from_the_future_does_not_skip_the_real_day() {
    let host = Host::new();
    host.tick("04T12:00", BACKUP).is(0, "backup\n");
    host.tick("04T11:10", BACKUP).is(0, "");
    host.tick("04T00:10", BACKUP).assert_message(78, &["2021-03-04T12:00", "2021-03-04T00:10", "--again"]);
    assert!(host.at("04T00:20", "status").code(1).stdout.contains("a clock is wrong"));
    host.tick("04T00:30", &format!("--again {BACKUP}")).is(0, "backup\n");
    host.tick("04T00:40", BACKUP).is(0, "");
}
