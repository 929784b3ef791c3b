//! Programs without a name that share a key.

use kit::{Directory, PgServer};

use super::{Shifted, ShiftedRedis, Site};

impl<P: Shifted> Site<P> {
    /// Runs a `program` of that name, which exits with `code`.
    fn runs(&self, options: &str, program: &str, code: i32) -> &Self {
        let run = format!("CODE={code} rlock run -k db {options} -- ./{program} -c 'exit $CODE'");
        self.sh(&format!("ln -sf /bin/sh {program} && {run}")).code(code);
        self
    }
}

fn a_failure_outlasts_another_programs_success<P: Shifted>() {
    let site = Site::<P>::new();
    site.at("02:00").runs("", "backup", 2);
    site.at("03:00").runs("", "vacuum", 3).runs("", "vacuum", 0);
    let job = site.at("08:00").is("db", "failing");
    let detail = job["detail"].as_str().unwrap();
    assert!(detail.contains("exit 2") && detail.contains("another program has succeeded"), "{detail}");
    site.at("25:55").is("db", "failing");
    site.at("26:05").is("db", "ok");

    // Without any success, the failure stays.
    site.runs("", "backup", 2).at("60:00").is("db", "failing");
    site.runs("", "vacuum", 0).is("db", "ok");

    site.runs("", "backup", 2).runs("", "vacuum", 0).runs("", "backup", 0).is("db", "ok");
    site.runs("", "backup", 2).runs("--shared", "backup", 0).runs("", "vacuum", 0).is("db", "failing");
    site.sh("rlock retire --dismiss db").code(0);
    site.is("db", "ok");
}

#[test]
fn a_failure_outlasts_another_program_on_the_local_store() {
    a_failure_outlasts_another_programs_success::<Directory>();
}

#[test]
#[ignore = "needs Redis"]
fn a_failure_outlasts_another_program_on_redis() {
    a_failure_outlasts_another_programs_success::<ShiftedRedis>();
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_failure_outlasts_another_program_on_postgres() {
    a_failure_outlasts_another_programs_success::<PgServer>();
}

#[test]
fn check_and_the_file_of_metrics_know_which_program_has_failed() {
    let site = Site::<Directory>::new();
    let has_failure = || {
        let failure = |line: &String| line.starts_with("rlock_run_last_failure") && !line.ends_with(" 0.0");
        site.fixture.lines("db.prom").iter().any(failure)
    };
    let runs = |program, code| site.runs("--metrics db.prom", program, code);
    site.at("02:00");
    runs("backup", 2);
    runs("vacuum", 3);
    runs("vacuum", 0).sh("rlock check db --max-age 25h").code(1);
    assert!(has_failure());

    runs("backup", 0);
    assert!(!has_failure());
    runs("backup", 2);
    runs("vacuum", 0).sh("rlock check db --max-age 25h").code(0);
    assert!(has_failure());
}

#[test]
fn every_output_keeps_a_failure_that_only_another_program_with_its_schedule_has_followed() {
    let site = Site::<Directory>::new();
    let shows_failure = || {
        let in_metrics = "rlock metrics | grep '^rlock_last_failure' | grep -qv ' 0.0$'";
        let in_file = "grep '^rlock_run_last_failure' m/rlock-db.prom | grep -qv ' 0.0$'";
        let in_check = "rlock check db | grep -q 'exit 2'";
        ["rlock status | grep -q failing", in_check, in_metrics, in_file].map(|line| site.sh(line).status.success())
    };
    let runs = |program, code| site.runs("--expect 26h --metrics m/", program, code);
    site.at("02:00").sh("mkdir m").code(0);

    runs("backup", 2);
    runs("vacuum", 0);
    assert_eq!(shows_failure(), [true; 4]);
    runs("backup", 0);
    assert_eq!(shows_failure(), [false; 4]);
}

#[test]
fn a_named_run_leaves_another_programs_failure_in_the_files_of_metrics() {
    let site = Site::<Directory>::new();
    let has_failure = || site.sh("grep '^rlock_run_last_failure' metrics/*.prom | grep -qv ' 0.0$'").status.success();
    site.at("02:00").sh("mkdir metrics").code(0);
    site.runs("--metrics metrics", "backup", 2).runs("--metrics metrics", "vacuum", 3);
    site.runs("--metrics metrics --name tidy", "vacuum", 0);
    assert!(has_failure());

    site.runs("--metrics metrics", "backup", 0).runs("--metrics metrics --name tidy", "vacuum", 0);
    assert!(!has_failure());
}
