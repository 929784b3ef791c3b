//! `run --dry-run`: its output, its refusals, and nested runs. `standalone/dry_run.rs` has the logins and the servers.

mod properties;
mod world;

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use kit::{Done, until};
use serde_json::json;

use super::Fixture;

fn rehearse(fixture: &Fixture, args: &[&str]) -> Done {
    fixture.run("job", &[&["--dry-run"], args].concat()).done()
}

/// The first line of a dry run, which must exit with `code` and print nothing on stderr.
#[track_caller]
fn verdict(done: Done, code: i32) -> String {
    let done = done.code(code);
    assert_eq!(done.stderr, "");
    done.stdout.lines().next().unwrap().into()
}

fn in_shell(fixture: &Fixture, script: &str) -> Done {
    fixture.through("sh", &["-c", script]).done()
}

#[test]
fn the_verdict_comes_with_the_store_the_settings_the_id_and_the_next_period() {
    let fixture = Fixture::new();
    let config =
        format!("url = '{}'\n[keys.'j*']\nskip = true\nttl = '1m'\n[keys.job]\nonce-per = '200d'\n", fixture.url());
    fixture.write("config", config);
    let line = ["--config=config", "--ttl=20s", "--", "true", "hunter2"];
    let dry = |format: &[&str]| {
        let mut command = fixture.run("job", &[&["--dry-run"], format, &line].concat());
        command.0.env_remove("RLOCK_URL");
        command.done()
    };

    let view = dry(&["--json"]).code(0).json().remove(0);
    let [id, next_at] = ["id", "next_at"].map(|name| view[name].as_str().unwrap());
    let [start, next] = [id, next_at].map(|time| time[..16].replace('T', " "));
    let facts = format!(
        "  store  {}, from config:1\n  config once-per = 200d, from config:6\n  config skip = true, from config:3\n  \
         id     {id}\n  next   {next} UTC\n",
        fixture.name()
    );
    dry(&[]).is(0, &format!("would start: the key is free, and the period from {start} is not done yet\n{facts}"));
    let essence = ["verdict", "code", "attempt", "keys", "store_source"].map(|name| &view[name]);
    assert_eq!(json!(essence), json!(["start", null, 1, ["job"], "config:1"]));
    assert_eq!(view["settings"][1]["source"], "config:3");
    assert!(!view.to_string().contains("hunter2"));

    fixture.run("job", &line).done().is(0, "");
    let skipped = dry(&[]).code(1).stdout;
    assert!(skipped.starts_with(&format!("would skip: the period from {start} was done on ")), "{skipped}");
    assert!(skipped.ends_with(&facts), "{skipped}");
}

#[test]
fn a_warning_that_cron_would_get_only_once_is_always_a_note() {
    let fixture = Fixture::new();
    let line = |program| ["--skip", "--once-per=200d", program];
    fixture.run("job", &line("sync")).done().is(0, "");
    for _ in 0..2 {
        let dry = rehearse(&fixture, &line("env")).code(1).stdout;
        assert!(dry.contains("\n  note   `sync` made that record"), "{dry}");
    }
    fixture.run("job", &line("env")).done().assert_only_message(0, "`sync` made that record");
    assert!(rehearse(&fixture, &line("env")).stdout.contains("\n  note   `sync` made that record"));
}

#[test]
fn a_line_that_would_be_refused_gets_the_real_message_and_code() {
    let fixture = Fixture::new();
    for (name, text) in [("windows", "#!/bin/sh\r\ntrue\r\n"), ("orphan", "#! /bin/gone -e\n"), ("odd", "#!plain\n")] {
        fixture.write(name, text);
        fs::set_permissions(fixture.path(name), fs::Permissions::from_mode(0o755)).unwrap();
    }
    fixture.write("plain", "");

    for (line, code) in [
        (&["no-such-program"][..], 127),
        (&["./windows"], 127),
        (&["./orphan"], 127),
        (&["./plain"], 126),
        (&["./odd"], 126),
        (&["--report=missing/report", "true"], 73),
        (&["--report=.", "true"], 73),
        (&["--report=fd:9", "true"], 73),
        (&["-k", "job:${NAME}", "true"], 64),
    ] {
        let dry = rehearse(&fixture, line).code(code);
        assert_eq!(dry.stderr, fixture.run("job", line).done().code(code).stderr);
        assert!(dry.stdout.starts_with(&format!("would be refused (exit code {code}): ")), "{dry:?}");
        assert!(!dry.stdout.contains("not run"), "{dry:?}");
    }
    let mistake = ["--ttl=never", "true"];
    assert_eq!(rehearse(&fixture, &mistake).code(64).stderr, fixture.run("job", &mistake).done().code(64).stderr);
}

#[test]
fn the_refusal_of_a_shell_line_does_not_repeat_the_line() {
    let dry = rehearse(&Fixture::new(), &["--once=a", "-c", "cat hunter2 | wc"]).code(64);
    assert!(dry.stderr.contains("the command has a pipe") && !format!("{dry:?}").contains("hunter2"), "{dry:?}");
}

#[test]
fn the_refusal_of_a_declared_command_is_the_runs_in_full() {
    let fixture = Fixture::new();
    for line in ["cat hunter2 | wc", "true &> hunter2"] {
        fixture.write("config", format!("[keys.job]\ncommand = '{line}'\nonce-per = 'day'\n"));
        let real = fixture.run("job", &["--config=config"]).done().code(64).stderr;
        assert_eq!(rehearse(&fixture, &["--config=config"]).code(64).stderr, real);
    }
}

#[test]
fn a_delay_and_a_lock_that_is_held_too_long_are_notes() {
    let fixture = Fixture::new();
    let _holder = fixture.holder_until_go(&[]);
    let dry = rehearse(&fixture, &["-n", "--jitter=10s", "true"]).code(1).stdout;
    assert!(dry.contains("\n  note   --jitter delays the run by up to 10s"), "{dry}");

    let skip = |option| rehearse(&fixture, &["--skip", option, "true"]).code(1).stdout;
    until("the holder is older than --warn-held", || skip("--warn-held=1s").contains("longer than --warn-held 1s"));
    let dry = skip("--warn-held=1h");
    assert!(dry.starts_with("would skip: ") && !dry.contains("  note "), "{dry}");
}

#[test]
fn a_period_that_begins_within_a_minute_is_named_to_the_second() {
    let dry = rehearse(&Fixture::new(), &["--once-per=30s", "true"]).code(0).stdout;
    assert!(dry.contains(":30 is not done") || dry.ends_with(":30 UTC\n"), "{dry}");
}

#[test]
fn no_setting_and_no_variable_makes_a_run_dry() {
    let fixture = Fixture::new();
    fixture.run("job", &["echo", "ran"]).env("RLOCK_DRY_RUN", "true").done().is(0, "ran\n");
    for text in ["dry-run = true\n", "[keys.job]\ndry-run = true\n"] {
        fixture.write("config", text);
        let run = fixture.run("job", &["--config=config", "echo", "ran"]).done();
        run.assert_only_message(78, "--dry-run on the command line");
    }
}

#[test]
fn a_nested_dry_run_follows_the_rules_of_adoption() {
    let fixture = Fixture::new();
    let nested =
        |outer: &str, inner: &str| in_shell(&fixture, &format!(r#""$R" run -k job {outer} "$R" run -k job {inner}"#));
    assert_eq!(verdict(nested("", "--dry-run true"), 0), "would start: an enclosing rlock has the lock");
    assert!(
        verdict(nested("", "--dry-run --no-reenter -n true"), 1)
            .starts_with("would give up (exit code 75): `job` is held")
    );

    let mut refused = vec![nested("env -u RLOCK_CLAIM", "--dry-run true").code(64)];
    if let Some(laxer) = ["-s", "--permits=2"].into_iter().find(|kind| fixture.takes(kind)) {
        refused.push(nested(laxer, "--dry-run true").code(64));
    }
    for dry in refused {
        assert!(dry.stderr.contains("`job` is held by an enclosing rlock"), "{dry:?}");
    }
}

#[test]
fn a_nested_dry_run_sees_the_sibling_that_has_the_turn() {
    let fixture = Fixture::new();
    fixture.fifo("go");
    fixture.fifo("began");
    fixture.write(
        "script",
        r#""$R" run -k job sh -c 'echo > began; read x < go' &
        read x < began; "$R" run -k job --dry-run true; echo $?; echo > go; wait"#,
    );
    let printed = in_shell(&fixture, r#""$R" run -k job sh script"#).code(0).stdout;
    assert!(printed.starts_with("would wait: `job` is held by ") && printed.ends_with("\n1\n"), "{printed}");
    assert!(printed.contains("(sh, rlock pid "), "{printed}");
}

#[test]
fn a_dry_run_under_an_acquire_that_was_taken_away_exits_79_as_the_run_does() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let claim = fixture.rlock(["acquire", "-k", "job", "--ttl=1m"]).done().code(0).stdout;
    let step = |args: &[&str]| fixture.run("job", args).env("RLOCK_CLAIM", claim.trim()).done();
    assert_eq!(verdict(step(&["--dry-run", "true"]), 0), "would start: an enclosing rlock has the lock");

    fixture.rlock(["force-release", "--yes", "--now", "job"]).done().code(0);
    assert_eq!(step(&["--dry-run", "true"]).code(79).stderr, step(&["true"]).code(79).stderr);
}

#[test]
fn the_lock_of_a_newer_rlock_counts_as_held() {
    let fixture = Fixture::new();
    fixture.run("job", &["true"]).done().is(0, "");
    let _stored = kit::TestStore::hold_in_a_higher_layout(&fixture.store, Some(60_000));
    assert!(verdict(rehearse(&fixture, &["true"]), 1).starts_with("would wait: `job` is held by "));
}
