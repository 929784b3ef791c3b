//! Lines as people write them in a crontab, and as they know them from flock and journalctl.

use clap::CommandFactory as _;
use kit::Done;

use super::{Fixture, typed};
use crate::cli::support::manual;

fn shell(fixture: &Fixture, line: &str) -> Done {
    manual::shell(fixture, "sh", line).done()
}

#[test]
fn words_for_a_shell_get_advice_that_works() {
    let fixture = Fixture::new();
    fixture.write("notes", "");
    for (wrong, code, advice, right) in [
        ("-- A=secret true", 127, "write `env` before it", "-- env A=secret true"),
        ("-- A=/secret true", 127, "write `env` before it", "-- env A=/secret true"),
        ("-- source notes", 127, "--shell bash -c 'COMMAND'", "--shell bash -c 'source notes'"),
        ("-- . ./notes", 126, "works only in a shell", "-c '. ./notes'"),
        ("--once-per 30 2 * * * -- true", 127, "--once-per '30 2 * * *'", "--again --once-per '30 2 * * *' -- true"),
        ("--once-per 0 2 * * * -- true", 64, "--once-per '30 2 * * *'", "--again --once-per '0 2 * * *' -- true"),
        ("--expect 15 * * * * true", 127, "--expect '30 2 * * *'", "--expect '15 * * * *' true"),
        ("--expect */5 * * * * true", 64, "--expect '30 2 * * *'", "--expect '*/5 * * * *' true"),
    ] {
        let done = shell(&fixture, &format!("rlock run -k job {wrong}"));
        done.assert_message(code, &[advice]);
        assert!(!done.stderr.contains("PATH") && !done.stderr.contains("secret"), "{}", done.stderr);
        shell(&fixture, &format!("rlock run -k job {right}")).is(0, "");
    }
    // Some systems have a program called cd.
    fixture.run("job", &["cd", "/"]).env("PATH", "/none").done().assert_message(127, &["`cd` works only in a shell"]);
    shell(&fixture, "rlock run --once-per 30 2 * * * -k job true").assert_message(64, &["cron expression in quotes"]);
    // The mistaken line must not leave a job that is due every 30 seconds.
    shell(&fixture, "rlock run -k new --once-per 30 2 * * * true").code(127);
    assert_eq!(typed(&fixture, "status new").stdout, "");
    typed(&fixture, "run -k job --once-per 30 -- missing a b c d").assert_message(127, &["set PATH"]);
}

#[test]
#[ignore = "needs root"]
fn a_directory_that_cannot_be_searched_is_named() {
    let fixture = Fixture::new();
    shell(&fixture, "mkdir -m 0 closed").is(0, "");
    for command in ["missing", "closed/missing"] {
        let run = fixture.run("job", &[command]).env("PATH", "closed:/usr/bin:/bin");
        let done = run.under(&["setpriv", "--bounding-set=-all", "--inh-caps=-all"]).done();
        done.assert_message(126, &[&format!("`{command}` was not found"), "may not search closed;"]);
    }
}

#[test]
fn the_manuals_pipeline_fails_with_its_first_part_and_is_retried() {
    let fixture = Fixture::new();
    let line = manual::example("Redirections and pipes");
    shell(&fixture, &format!("echo 'exit 3' > dump.sh; chmod +x dump.sh; {line}")).is(3, "");
    shell(&fixture, &format!("echo 'echo rows' > dump.sh; {line}{line}gzip -dc dump.gz")).is(0, "rows\n");
}

#[test]
fn run_takes_the_long_options_of_flock() {
    let fixture = Fixture::new();
    let line = "rlock run -qq --nonblocking -k job --command 'echo a; echo b'";
    shell(&fixture, line).is(0, "a\nb\n");
    let _holder = fixture.holder_until_go(&[]);
    shell(&fixture, line).is(75, "");
}

#[test]
fn since_takes_the_forms_of_journalctl() {
    let fixture = Fixture::new();
    typed(&fixture, "run -k job true").is(0, "");
    for subcommand in ["history", "stats"] {
        for since in ["yesterday", "-1h", "2 days ago", "@1"] {
            assert!(fixture.rlock([subcommand, "--since", since]).done().code(0).stdout.contains("job"), "{since}");
        }
        fixture.rlock([subcommand, "--since", "00:00"]).done().code(0);
    }
}

#[test]
fn all_help_fits_80_columns() {
    let cli = rlock::cli::Cli::command();
    for name in cli.get_subcommands().map(|it| Some(it.get_name())).chain([None]) {
        for flag in ["-h", "--help"] {
            let help = kit::rlock(name.into_iter().chain([flag])).env("COLUMNS", "80").done().code(0).stdout;
            assert_eq!(help.lines().find(|line| line.chars().count() > 80), None);
            assert!(name != Some("run") || help.contains("      --expect") && help.contains("set -o pipefail"));
        }
    }
}

#[test]
fn the_manuals_moved_entry_still_writes_its_log_and_keeps_its_stderr() {
    let fixture = Fixture::new();
    shell(&fixture, "mkdir shop; echo 'echo disk full >&2; exit 2' > shop/dump.sh; chmod +x shop/dump.sh").is(0, "");
    let page = manual::read("docs/recipes/flock.md");
    for entry in manual::blocks(&page, "crontab").into_iter().filter(|block| block.contains("/srv/shop")) {
        assert!(!entry.replace("\\%", "").contains('%'), "cron would cut {entry}");
        let line = entry.split_once("  ").unwrap().1.replace("\\%", "%");
        let line = line.replace("/srv/", "").replace("/run/lock/", "").replace("/var/log/", "$top/");
        let line = line.replace("--skip", "--skip --keep-stderr --again");
        shell(&fixture, &format!("top=$PWD; {line}")).is(2, "");
    }
    shell(&fixture, "grep -c 'disk full' dump.log").is(0, "2\n");
    shell(&fixture, "rlock history --failed job:dump | grep -c 'disk full'").is(0, "1\n");
}
