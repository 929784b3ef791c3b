//! The hints for a newcomer's wrong first guess.

use kit::rlock;

use super::Fixture;
use crate::cli::support::tmux::raw;

#[test]
fn the_words_of_other_tools_get_a_hint_to_what_was_meant() {
    let fixture = Fixture::new();
    for (line, code, hint) in [
        ("force-release --force job", 64, "pass --yes"),
        ("force-release -f job", 64, "pass --yes"),
        ("force-release job -m why", 64, "pass --reason"),
        ("release --force job", 64, "`rlock force-release KEY`"),
        ("is-locked job", 64, "`rlock ttl KEY` exits 0 if the key is held"),
        ("held job", 64, "`rlock ttl KEY`"),
        ("status --silent", 64, "pass -q"),
        ("list --user bob", 64, "RLOCK_URL"),
        ("list --store redis", 64, "--url"),
        ("run -k job --cert a.pem true", 64, "pass --tls-cert"),
        ("run -k job --max-wait 5 true", 64, "--wait limits the wait"),
        ("acquire -k job --max-runtime 5", 64, "--ttl sets how long"),
        ("acquire job", 64, "pass the key with -k"),
        ("-n /run/lock/job.lock true", 64, "the subcommand is missing; try: rlock run -k KEY -- COMMAND"),
        ("run -k job --max-run 5 true", 64, "a similar option exists: '--max-runtime'"),
        ("run -k job --skip-if-locked true", 64, "pass --skip"),
        ("run -k job --time-limit 5 true", 64, "--max-runtime stops a job"),
        ("run -k job --timout 5 true", 64, "a similar option exists: '--timeout'"),
        ("run -k job --wait-logs 5 true", 64, "a similar option exists: '--wait-log'"),
        ("run -k job --verbosity true", 64, "a similar option exists: '--verbose'"),
        ("run -k job --max_run_time 3 true", 64, "a similar option exists: '--max-runtime'"),
        ("history --failures", 64, "a similar option exists: '--failed'"),
        ("list --password-cmd x", 64, "a similar option exists: '--password-command'"),
        ("list --passfile x", 64, "a similar option exists: '--password-file'"),
        ("run -k job --rprt x true", 64, "a similar option exists: '--report'"),
        ("realese", 64, "a similar subcommand exists: 'release'"),
        ("aquier", 64, "a similar subcommand exists: 'acquire'"),
        ("run -k job -t 30s true", 64, "--wait limits the wait for the lock, and --ttl sets"),
        ("run -k job --limit 3 true", 64, "--permits"),
        ("acquire -k job --limit 3", 64, "--permits"),
        ("run -k job --max-time 5 true", 64, "--max-runtime stops a job"),
        ("list --frobnicate", 64, "unknown option '--frobnicate'; try: "),
        ("--all list", 64, "'list --all' exists"),
        ("run -k job 10s sleep 1", 127, "pass a time limit as --max-runtime"),
        ("run -k job -s KILL 10 sleep 1", 127, "-s means --shared"),
        ("run -k job ./job.lock true", 127, "needs no lock file"),
    ] {
        fixture.rlock(line.split(' ')).done().assert_only_message(code, hint);
    }
}

#[test]
fn a_name_that_merely_looks_alike_is_not_suggested() {
    for line in [
        "run -k a --block x",
        "run -k a --retry x",
        "release --unlock x",
        "history --oneline",
        "prune",
        "reset",
        "run -k a --retries 3 x",
        "report",
    ] {
        let done = rlock(line.split(' ')).done().code(64);
        assert!(!done.stderr.contains("similar"), "{line}: {done:?}");
    }
}

#[test]
fn an_option_with_another_meaning_is_not_suggested() {
    let of_run = "time-limit wait-for min-runtime wait-lock wait-interval timeout-signal ttl-ms min-queue max-retries \
        hold-at-most pause-at-least kill-before keep-stdout skip-verify key-file key-prefix namespace once-daily on-host \
        no-lock exclude except export repeat repo text tty shards shell-escape password-stdin tls-verify log-max-size";
    let others = ["acquire --for", "freeze --force", "doctor --format", "history --file"];
    let lines = of_run.split(' ').map(|name| format!("run --{name}")).chain(others.map(String::from));
    let suggests = |line: &String| rlock(line.split(' ')).done().code(64).stderr.contains("similar");
    assert_eq!(lines.filter(suggests).collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn one_dash_or_the_config_file_brings_no_other_meaning_either() {
    for name in ["skip-verify", "key-file", "wait-for", "kill-before"] {
        let done = rlock(["run", "-k", "job", &format!("-{name}"), "true"]).done();
        done.assert_only_message(64, &format!("or write --{name}"));
    }
    let fixture = Fixture::new();
    for (name, other, is_suggested) in
        [("min-runtime", "max-runtime", false), ("wait-for", "wait-log", false), ("max-runtme", "max-runtime", true)]
    {
        fixture.secret("config", &format!("{name} = \"1m\"\n"));
        let done = fixture.run("job", &["--config=config", "true"]).done().code(78);
        assert_eq!(done.stderr.contains(&format!("`{other}`")), is_suggested, "{done:?}");
    }
}

#[test]
fn an_unclear_option_is_not_sent_to_the_one_that_stops_the_job() {
    for option in ["-t", "--time", "--duration", "--limit", "--max-wait", "--max-retries"] {
        for subcommand in ["run", "hold"] {
            let done = rlock([subcommand, "-k", "job", option, "3", "9"]).done().code(64);
            assert!(!done.stderr.contains("--max-runtime"), "{done:?}");
        }
    }
}

#[test]
fn a_misplaced_password_is_not_repeated() {
    for line in ["list -phunter2", "list --password=hunter2", "doctor redis://:hunter2@db1", "redis://:hunter2@db1"] {
        let done = rlock(line.split(' ')).done().code(64);
        assert!(!done.stderr.contains("hunter2"), "{line}: {done:?}");
    }
}

#[test]
fn a_bad_character_in_a_password_is_named_with_its_encoding() {
    for (url, encoding) in [
        ("redis://u:a#b@db1", "%23"),
        ("redis://u:a?b@db1", "%3F"),
        ("redis://u:a%b@db1", "%25"),
        ("etcd://u:a/$b@db1", "%2F"),
        ("redis://db1?password=a#b", "%23"),
        ("redis://db1?password=a&$b", "%26"),
        ("postgres://db1/app?password=a&b", "%26"),
    ] {
        rlock(["list"]).env("RLOCK_URL", url).done().assert_only_message(78, encoding);
    }
}

#[test]
fn an_exported_function_needs_bash() {
    let fixture = Fixture::new();
    let run = |how: &str| {
        let script = format!(r#"work() {{ echo worked; }}; export -f work; "$R" run -k job {how} work"#);
        fixture.through("bash", &["-c", &script]).done()
    };
    run("--").assert_only_message(127, "`work` is a shell function, and not a program; run it with --shell bash -c");
    run("--shell bash -c").is(0, "worked\n");

    // Where /bin/sh is bash, it has the function.
    let in_sh = run("-c");
    assert!(in_sh.stdout == "worked\n" || in_sh.stderr.contains("add --shell bash"), "{in_sh:?}");
}

#[test]
fn the_short_help_says_what_the_times_do_not_limit() {
    let help = rlock(["run", "-h"]).done().code(0).stdout.split_whitespace().collect::<Vec<_>>().join(" ");
    for (option, words) in [("--wait <DUR>", "not the command"), ("--ttl <DUR>", "does not limit the command")] {
        let text = help.split_once(option).unwrap().1.split('[').next().unwrap();
        assert!(text.contains(words), "{option}{text}");
    }
}

#[test]
fn a_terminal_is_told_of_a_url_in_place_of_a_pattern() {
    let fixture = Fixture::new();
    let text = raw(&fixture, r#""$R" list redis://db1"#, 0);
    assert!(text.contains("the URL is taken for a pattern") && text.contains("--url"), "{text}");
    fixture.rlock(["list", "redis://db1"]).done().is(0, "");
}

#[test]
#[ignore = "slow: takes 9 s"]
fn a_retry_names_its_limit() {
    let fixture = Fixture::new();
    let store = format!("--url redis://127.0.0.1:{} --store-timeout 3s", kit::free_port());
    for subcommand in ["run -k job true", "list"] {
        let done = rlock(store.split(' ').chain(subcommand.split(' '))).done().code(69);
        assert!(done.stderr.lines().next().unwrap().contains("--store-timeout"), "{done:?}");
    }

    // A narrow terminal cuts the line that is redrawn.
    let text = raw(&fixture, &format!(r#"stty cols 60 rows 20; "$R" {store} run -k job true"#), 69);
    assert!(text.contains("s more (--store-timeout): redis://"), "{text}");
}
