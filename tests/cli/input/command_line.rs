//! Options, durations, subcommands and URLs.

use kit::Server;

use super::{Fixture, typed};

#[test]
fn a_long_option_with_one_dash_takes_no_lock() {
    let fixture = Fixture::new();
    for (line, right) in [
        ("run -k job -skip -- touch ran", "--skip"),
        ("run -key job -- touch ran", "--key"),
        ("run -key=job -- touch ran", "--key"),
        ("acquire --ttl=30s -k job -skip", "--skip"),
        ("inspect job –json", "--json"),
    ] {
        typed(&fixture, line).assert_only_message(64, &format!("write {right}"));
    }
    assert!(!fixture.path("ran").exists() && !fixture.store.path().exists());
    typed(&fixture, "run -skjob echo -skip").is(0, "-skip\n");
}

#[test]
fn a_capital_m_is_refused_unless_months_are_plausible() {
    let fixture = Fixture::new();
    for line in [
        "run -k job --max-runtime 5M true",
        "run -k job -w 5M true",
        "run -k job --warn-held 5M true",
        "run -k job --wait-log 5M true",
        "acquire --ttl=30s -k job -w 5M",
        "force-release -w 5M job",
        "fence --state s --token 1 -w 5M true",
        "check job --max-held 5M",
    ] {
        typed(&fixture, line).assert_only_message(64, "write 5m for minutes, or 5months for months");
    }
    fixture.write("config", "wait = '5M'");
    typed(&fixture, "run --config config -k job true").assert_message(78, &["config:1: `wait`", "5m for minutes"]);

    fixture.write("config", "log-max-age = '5M'");
    for line in
        ["run --config config -k job true", "stats --since 5M", "history job --since 5M", "check job --max-age 5M"]
    {
        typed(&fixture, line).assert_message(0, &["`5M` is read as months", "5months", "5m for minutes"]);
    }
    typed(&fixture, "run -k job --log-max-age 5months true").is(0, "");
}

#[test]
fn units_and_words_are_read_in_either_case() {
    let fixture = Fixture::new();
    typed(&fixture, "run -k job --ttl 30S -w 2H --max-runtime never --on-lost KILL --once-per 10MIN true").is(0, "");
    let claim = typed(&fixture, "acquire -k job --ttl 2H --format WORD").code(0).stdout;
    assert_eq!(fixture.held("job").ttl_ms, 7_200_000);

    fixture.write("config", "wait = 0");
    let waiter = fixture.waiter("job", 1, &["-q", "--config", "config", "-w", "forever", "echo", "ran"]);
    typed(&fixture, &format!("release -w forever {}", claim.trim())).is(0, "");
    waiter.done().is(0, "ran\n");
    typed(&fixture, "force-release -w forever job").code(0);
    typed(&fixture, "run -k job -w never true").code(64);
}

#[test]
fn a_dash_in_place_of_a_file_is_stdout_or_is_refused() {
    let fixture = Fixture::new();
    let done = typed(&fixture, "run -k job --report - echo 1").code(0).json();
    assert_eq!((&done[0], &done[1]["outcome"]), (&1.into(), &"ran".into()));
    for line in ["metrics --output -", "run -k job --metrics - true"] {
        assert!(typed(&fixture, line).code(0).stdout.contains("\nrlock_"), "{line}");
    }
    for line in ["fence --state - --token 1 true", "list --config -", "list --password-file -"] {
        typed(&fixture, line).assert_only_message(64, "cannot use stdin or stdout");
    }
    typed(&fixture, "metrics --output fd:3").assert_only_message(64, "only --report takes");
    typed(&fixture, "run -k job --report=~/log true").assert_only_message(64, "no shell has expanded");
    assert_eq!(std::fs::read_dir(fixture.path("")).unwrap().count(), 0);
}

#[test]
fn json_is_never_ignored_in_silence() {
    let fixture = Fixture::new();
    typed(&fixture, "run --json -k job true").assert_only_message(0, "--report -");
    typed(&fixture, "metrics --json").assert_message(0, &["--json has no effect"]);
}

#[test]
fn every_subcommand_that_takes_keys_takes_the_option() {
    let fixture = Fixture::new();
    typed(&fixture, "run -k a -k b -k c true").is(0, "");
    for subcommand in ["inspect", "ttl", "force-release", "check --max-held 1h"] {
        let views = typed(&fixture, &format!("{subcommand} --json -k c a --key=b")).json();
        assert_eq!(views.iter().map(|view| &view["key"]).collect::<Vec<_>>(), ["c", "a", "b"], "{subcommand}");
    }
    assert_eq!(typed(&fixture, "history -k a").code(0).stdout, typed(&fixture, "history a").stdout);
    typed(&fixture, "list -k a").assert_only_message(64, "pass the key, or a pattern");
    typed(&fixture, "release -k a").assert_only_message(64, "rlock force-release KEY");
}

#[test]
fn the_words_of_other_tools_lead_to_the_right_subcommand() {
    let fixture = Fixture::new();
    typed(&fixture, "locks").assert_only_message(64, "`rlock list`");
    typed(&fixture, "unlock job").assert_only_message(64, "`rlock force-release KEY`");
    typed(&fixture, "release job")
        .assert_only_message(64, &format!("rlock force-release --url {} job", kit::quoted(fixture.url())));
    typed(&fixture, &format!("renew {}", "a".repeat(32))).assert_only_message(64, "add @ and the key");
}

#[test]
#[ignore = "needs Redis"]
fn other_spellings_of_a_url_name_the_same_store() {
    let fixture = Fixture::new();
    typed(&fixture, "acquire --ttl=30s -k job").code(0);
    for scheme in ["local://", "LOCAL:"] {
        typed(&fixture, &format!("run -n -k job --url {} true", fixture.url().replace("local:", scheme))).code(75);
    }
    let server = Server::start();
    typed(&fixture, &format!("run -k job --url {} true", server.url().to_uppercase())).is(0, "");
}

#[test]
fn stray_characters_around_a_url_or_a_path_are_named() {
    let fixture = Fixture::new();
    let url = fixture.url();
    for (variable, value, what) in [
        ("RLOCK_URL", format!("“{url}”"), "literal quotes"),
        ("RLOCK_URL", "\"'redis://:hunter2@db1'\"".into(), "literal quotes"),
        ("RLOCK_URL", format!("\u{feff}{url}"), "U+FEFF"),
        ("RLOCK_CONFIG", "`/dev/null`".into(), "literal quotes"),
        ("RLOCK_RECOVERY_GRACE", "‘3s’".into(), "literal quotes"),
    ] {
        let done = fixture.run("job", &["true"]).env(variable, value).done();
        done.assert_message(78, &[variable, what]);
        assert!(!done.stderr.contains("hunter2"), "{done:?}");
    }
    let done = fixture.run("job", &["true"]).env("RLOCK_URL", format!("{url}\u{200b}")).done();
    done.assert_message(0, &["RLOCK_URL has the invisible character U+200B", "only looks like another URL"]);
}

#[test]
fn a_usage_error_shows_control_characters_and_has_no_colours() {
    for (args, words) in [
        (&["sta\x07tus"][..], r"unknown subcommand 'sta\x07tus';"),
        (&["list", "--a\x1b[31mb"], r"unknown option '--a\x1b[31mb';"),
        (&["run", "--a\x7fb"], r"unknown option '--a\x7fb';"),
    ] {
        kit::rlock(args).done().assert_only_message(64, words);
    }
    for args in [&["--help"][..], &["run", "-h"], &["status", "--help"]] {
        assert!(!kit::rlock(args).done().code(0).stdout.contains('\x1b'), "{args:?}");
    }
}
