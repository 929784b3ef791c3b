//! What env files, templates and redirections leave in the input has no effect.

use super::{Fixture, typed};

#[test]
fn a_variable_may_have_what_an_env_file_leaves_on_it() {
    let fixture = Fixture::new();
    fixture.write("config", "label = 'from the file'\n");
    let claim = typed(&fixture, "acquire -k outer --ttl 1m").code(0).stdout;
    for (before, after) in [("\"", "\""), ("'", "'"), ("", "\r"), ("", " "), ("\"", "\" \r")] {
        let mut run = fixture.run("outer", &["-n", "--report=-", "true"]).env("CI", "true");
        for (name, value) in [
            ("RLOCK_URL", fixture.url().as_str()),
            ("RLOCK_CONFIG", "config"),
            ("RLOCK_RECOVERY_GRACE", "0"),
            ("RLOCK_FOLLOW_JOB", "false"),
            ("RLOCK_TRACE", "false"),
            ("RLOCK_CLAIM", claim.trim()),
        ] {
            run = run.env(name, format!("{before}{value}{after}"));
        }
        let done = run.done().code(0);
        assert!(done.json()[0]["label"] == "from the file" && done.stderr.is_empty(), "{done:?}");
    }
}

#[test]
fn the_config_file_may_have_a_number_or_a_switch_in_quotes() {
    let fixture = Fixture::new();
    fixture.write("config", "conflict-exit-code = \"7\"\nlog-entries = '100'\nnonblock = \"true\"\njson = \"false\"\n");
    let _holder = fixture.holder_until_go(&[]);
    typed(&fixture, "run --config config -k job true").code(7);
    assert!(typed(&fixture, "list --config config").stdout.starts_with("KEY"));
    fixture.write("config", "conflict-exit-code = \"seven\"\n");
    typed(&fixture, "run --config config -k job true").assert_only_message(78, "is not an exit code");
}

#[test]
fn an_export_may_have_rlocks_own_messages() {
    let [old, new] = [Fixture::new(), Fixture::new()];
    let import = || new.rlock(["import".as_ref(), old.path("saved").as_os_str()]).done();
    old.through("sh", &["-c", "\"$R\" export --url local:relative > saved 2>&1"]).done().code(64);
    import().assert_only_message(78, "check whether `rlock export` has failed");

    typed(&old, "run -k job --once v1 echo").is(0, "\n");
    old.through("sh", &["-c", "\"$R\" export job other > saved 2>&1"]).done().code(0);
    assert_eq!(old.lines("saved").iter().filter(|line| line.starts_with("rlock: ")).count(), 2);
    import().code(0);
    typed(&new, "run -k job --once v1 echo").is(0, "");
}

#[test]
fn a_range_of_weekdays_may_end_in_0() {
    let fixture = Fixture::new();
    let id = |days: &str| {
        let period = format!("0 9 * * {days}");
        fixture.run("job", &["--again", "--once-per", &period, "printenv", "RLOCK_ONCE"]).done().code(0).stdout
    };
    for (cronie, clean) in [("6-0", "6,0"), ("2,fri-0", "2,5,6,0"), ("5-0/2", "5,0"), ("1-0", "*"), ("0-0", "0")] {
        assert_eq!(id(cronie), id(clean), "{cronie}");
    }
    fixture.run("job", &["--once-per", "0 9 * * 6-1", "true"]).done().assert_only_message(64, "not a cron expression");
}
