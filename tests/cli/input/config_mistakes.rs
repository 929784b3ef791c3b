//! A mistake in a config file that many jobs share: whom it stops, and who tells of it.

use kit::{Directory, Done, Fixture};

use super::job_tables::{configured, rlock};

/// Lines of a table that cannot be read, each with a part of its message.
const UNREADABLE: [(&str, &str); 8] = [
    ("max_runtime = '1h'", "config:2: unknown setting `max_runtime`; write `max-runtime`"),
    ("max-runtime = true", "config:2: `max-runtime` must be a duration"),
    ("max_runtime = 1h", "config:2: string values must be quoted, expected literal string; at `max-runtime`"),
    ("label = 'open", "config:2: "),
    ("ttl = 5\nttl = 6", "config:3: duplicate key"),
    ("[keys.job]", "config:2: duplicate key"),
    ("log-entries = 5", "config:2: `log-entries` cannot be chosen by key"),
    ("skip = true\nwait = 5", "config:1: this section has both"),
];

/// Tables that can be read, but that no run accepts.
const INVALID: [(&str, &str); 3] = [
    ("max-runtime = '1h30'", "config:2: `max-runtime` `1h30` is not a duration"),
    ("expect = 'soon'", "config:2: `expect`"),
    ("once-per = 'day'\npermits = 2", "config:2: `once-per` needs an exclusive lock"),
];

fn without_url(fixture: &Fixture<Directory>, line: &str) -> Done {
    let mut command = fixture.rlock(line.split(' ')).env("RLOCK_CONFIG", "config");
    command.0.env_remove("RLOCK_URL");
    command.done()
}

#[test]
fn doctor_and_status_name_a_job_whose_runs_are_refused() {
    for (lines, part) in UNREADABLE.into_iter().chain(INVALID) {
        let fixture = configured(&format!("[keys.job]\n{lines}\n[keys.other]\nttl = 9"));
        rlock(&fixture, "run -k other true").is(0, "");
        rlock(&fixture, "run -k job true").assert_only_message(78, part);
        let doctor = rlock(&fixture, "doctor").code(1).stdout;
        assert!(doctor.contains(part) && doctor.contains("1 problem found"), "{doctor}");
        let jobs = rlock(&fixture, "status --json").code(1).json();
        let states: Vec<_> = jobs.iter().map(|job| format!("{} {}", job["key"], job["state"])).collect();
        assert_eq!(states, [r#""job" "misconfigured""#, r#""other" "ok""#]);
        assert!(jobs[0]["detail"].as_str().unwrap().contains(part), "{jobs:?}");
        assert!(rlock(&fixture, "check job").code(1).stdout.contains("misconfigured"));
    }
}

#[test]
fn status_names_the_jobs_of_a_glob_or_the_top_level_unless_they_override_the_value() {
    for head in ["", "[keys.'job*']\n"] {
        let fixture = configured("");
        rlock(&fixture, "run -k job1 -k job2 true").is(0, "");
        fixture.write("config", format!("{head}max-runtime = '1h30'\n[keys.job2]\nmax-runtime = '1h'"));
        rlock(&fixture, "run -k job2 true").is(0, "");
        let jobs = rlock(&fixture, "status -q --json").code(1).json();
        assert_eq!((jobs.len(), jobs[0]["key"].as_str()), (1, Some("job1")));
    }
}

#[test]
fn doctor_checks_every_table_with_the_store_down() {
    let fixture = configured("[keys.a]\nmax-runtime = '1h30'\nsignal = 'X'\n[keys.'b*']\nexpct = '1h'");
    let doctor = rlock(&fixture, "doctor --url unix:///proc/none --store-timeout 0.1").code(69).stderr;
    for part in ["config:2: `max-runtime`", "config:3: `signal`", "config:5: unknown setting `expct`"] {
        assert!(doctor.contains(part), "{doctor}");
    }
}

#[test]
fn doctor_names_a_table_that_the_store_cannot_provide() {
    let fixture = configured("[keys.job]\npermits = 2");
    let quorum = "--url unix:///proc/a --url unix:///proc/b --url unix:///proc/c --store-timeout 0.1";
    rlock(&fixture, &format!("run {quorum} -k job true")).code(78);
    let doctor = rlock(&fixture, &format!("doctor {quorum}"));
    assert!((doctor.stdout + &doctor.stderr).contains("cannot provide the settings in the section of `job`"));
}

#[test]
fn a_setting_that_only_some_command_lines_use_is_a_note() {
    let fixture = configured("[keys.freeze]\nttl = '3d'\n[keys.job]\nattempts = 2");
    let doctor = rlock(&fixture, "doctor").code(0).stdout;
    assert!(
        doctor.contains("note: config:2: `ttl` suits only acquire") && doctor.contains("note: config:4: `attempts`")
    );
    rlock(&fixture, "run -k job --once v1 true").is(0, "");
    rlock(&fixture, "status -q").is(0, "");
}

#[test]
#[ignore = "slow: takes 2 s"]
fn the_subcommands_for_an_emergency_warn_and_work() {
    let in_table = UNREADABLE.map(|(lines, _)| format!("[keys.job]\n{lines}"));
    let elsewhere = ["max_runtime = 5", "ttl = 1m", "store-timeout = '1h30'", "[keys.job:a]", "[key.job]\nttl = 5"];
    for text in in_table.iter().map(String::as_str).chain(elsewhere) {
        let fixture = configured("");
        let claim = rlock(&fixture, "acquire --ttl=30s -k job").code(0).stdout;
        fixture.write("config", format!("url = '{}'\n{text}", fixture.url()));
        let renew = format!("renew {}", claim.trim());
        for line in ["inspect job", "list", "ttl job", "history job", &renew, "force-release -y --now job"] {
            let stderr = without_url(&fixture, line).code(0).stderr;
            assert!(stderr.contains("going on despite a mistake in the config file"), "{text}: {line}: {stderr}");
        }
        assert!(!fixture.is_held("job"));
        without_url(&fixture, "run -k job true").assert_only_message(78, "config:");
    }
}

#[test]
fn nothing_goes_on_while_the_store_is_in_doubt() {
    for text in [
        "ulr = 'local:'",
        "url = local:",
        "url = 5",
        "url = 'local:/proc/a'\nurl = 'local:/proc/b'",
        "server = 'db1'",
        "ttl = 5\rurl = 'local:'\r",
        "[store]\nurl = 'local:'",
        "[keys.other]\nurl = 'local:'",
        "[keys.other]\nredis-url = 'local:'",
        "export RLOCK_URL=local:",
    ] {
        let fixture = configured(text);
        for line in ["list", "force-release -y job", "run -k job true"] {
            without_url(&fixture, line).assert_only_message(78, "config:");
        }
        rlock(&fixture, "list").assert_message(0, &["going on despite"]);
    }
}

#[test]
fn a_mistake_about_a_job_leaves_no_doubt_that_no_store_is_configured() {
    for line in ["max_runtime = 5", "every = 5", "ttl = 1m"] {
        let fixture = configured(&format!("[keys.job]\n{line}"));
        // It opens no store.
        without_url(&fixture, "doctor --acl job").code(0);
    }
}

#[test]
fn a_table_that_may_be_any_jobs_refuses_them_all() {
    for text in [
        "[keys.job:a]\nskip = true",
        "[keys.a]\nkeys.job]\nskip = true",
        "[keys.a]\nttl = 5[keys.job]\nskip = true",
        "[keys.a]\nlabel = '''x\n[keys.job]",
    ] {
        rlock(&configured(text), "run -k job true").assert_only_message(78, "config:");
    }
}

#[test]
fn a_misspelt_bound_does_not_let_force_release_trim_the_log() {
    let fixture = configured("log-entries = 1000");
    for _ in 0..40 {
        rlock(&fixture, "run -k job true").is(0, "");
    }
    rlock(&fixture, "acquire --ttl=30s -k job").code(0);
    fixture.write("config", "log_entries = 1000");
    rlock(&fixture, "force-release -y --now job").code(0);
    assert!(rlock(&fixture, "history job --json").json().len() > 80);
}

#[test]
fn a_misspelt_name_gets_a_suggestion() {
    for (text, part) in [
        ("[keys.job]\nexpct = '1h'", "unknown setting `expct`; write `expect`"),
        ("expct = '1h'", "write `expect`, which belongs to one job"),
        ("[keys.job]\nOnce_Per = 'day'", "write `once-per`"),
        (
            "[keys.job]\nevery = '1h'",
            "a section takes these long options: attempts, command, conflict-exit-code, die-with-parent, expect,",
        ),
    ] {
        rlock(&configured(text), "run -k job true").assert_only_message(78, part);
    }
    rlock(&configured(""), "run -k job --unset expct true").assert_only_message(64, "write expect");
}
