//! The setting `command` in a key's table.

use kit::{Directory, Done, Fixture};

use super::job_tables::{configured, rlock};
use crate::cli::support::manual;

/// An argument that must appear in no output and in no file of rlock's.
const SECRET: &str = "hunter2";

fn declared(command: &str) -> Fixture<Directory> {
    configured(&format!("[keys.job]\ncommand = {command}\n"))
}

fn shell(fixture: &Fixture<Directory>, script: &str) -> Done {
    manual::shell(fixture, "sh", script).env("RLOCK_CONFIG", "config").done()
}

#[test]
fn an_array_is_passed_verbatim_and_a_string_goes_to_the_shell() {
    rlock(&declared(r#"["printf", "%s|", "a b", "", "$RLOCK_KEY"]"#), "run -k job").is(0, "a b||$RLOCK_KEY|");
    rlock(&declared("'echo $RLOCK_KEY; exit 3'"), "run -k job").is(3, "job\n");
    let fixture = declared("'echo ${BASH_VERSION:+bash}'");
    rlock(&fixture, "run -k job --shell bash").is(0, "bash\n");
    rlock(&declared("'echo ${BASH_VERSION:+bash}'\nshell = 'bash'"), "run -k job").is(0, "bash\n");
    rlock(&declared("['true']"), "run -k job --shell bash").assert_only_message(64, "would have no effect");
}

#[test]
fn the_command_line_replaces_it_but_an_empty_one_does_not_fall_back() {
    let fixture = declared("['echo', 'table']");
    for line in ["run -k job echo own", "run -k job -- echo own", "run -k job -c echo\town"] {
        rlock(&fixture, line).is(0, "own\n");
    }
    for (line, why) in [
        ("run -k job --", "no command follows --"),
        ("-q run -k job --", "no command follows --"),
        ("run -k job -c ", "the shell command of -c is empty"),
        ("run -k job --unset command", "since --unset ignores the one at config:2; pass it after --"),
        ("run -k job --shared", "since a shared run ignores the one at config:2"),
        ("run -k other", r#"pass it after --, or set `command` under [keys."other"] in config"#),
    ] {
        rlock(&fixture, line).assert_only_message(64, why);
    }
    rlock(&declared("false"), "run -k job").assert_only_message(64, "set `command`");
}

#[test]
fn an_empty_shell_line_is_a_failure_that_status_shows() {
    for line in ["run -k job -c ", "run -k job --shell bash -c \t"] {
        let fixture = declared("['true']");
        rlock(&fixture, line).assert_only_message(64, "the shell command of -c is empty");
        let status = rlock(&fixture, "status").code(1).stdout;
        assert!(status.contains("failing") && status.contains("its shell command is empty"), "{status}");
    }
}

#[test]
fn a_nested_run_on_the_same_key_does_not_start_it_again() {
    for options in ["", "--no-reenter", "-k other"] {
        let fixture = declared(&format!("'echo ran >> runs; [ $(wc -l < runs) = 1 ] && rlock run -k job {options}'"));
        shell(&fixture, "rlock run -k job").assert_only_message(64, "a nested run on the same key ignores the one at");
        assert_eq!(fixture.lines("runs").len(), 1);
    }
    shell(&declared("'echo ran'"), "rlock run -k other -- rlock run -k job").is(0, "ran\n");
}

#[test]
fn several_keys_must_agree_on_all_its_words() {
    let tables = [("a", SECRET), ("b", SECRET), ("c", "other")];
    let fixture =
        configured(&tables.map(|(key, word)| format!("[keys.{key}]\ncommand = ['echo', '{word}']\n")).concat());
    for line in ["run -k a -k b", "run -k a -k plain"] {
        rlock(&fixture, line).is(0, &format!("{SECRET}\n"));
    }
    let why = "`a` has `command = echo …` (line 2), but `c` has `command = echo …` (line 6)";
    rlock(&fixture, "run -k a -k c").assert_only_message(78, why);
    rlock(&fixture, "run -k a -k c echo own").is(0, "own\n");
}

#[test]
fn only_the_table_of_one_key_takes_it() {
    rlock(&configured("command = 'true'"), "run -k job")
        .assert_only_message(78, "config:1: `command` belongs to one job");
    for name in ["job*", "jo?", "jo[b]"] {
        let fixture = configured(&format!("[keys.'{name}']\ncommand = 'true'"));
        rlock(&fixture, "run -k job").assert_only_message(78, "config:2: `command` belongs to one key");
    }
    let fixture = configured(r"keys.'job\[1]\*x'.command = 'echo ran'");
    rlock(&fixture, "run -k job[1]*x").is(0, "ran\n");
    rlock(&fixture, "run -k job1x").assert_only_message(64, "the command is missing");
}

#[test]
fn a_mistake_is_named_without_the_arguments_and_stops_no_other_job() {
    for (value, why) in [
        ("''", "config:2: `command` names no program; write for example: command = [\"backup\", \"--full\"]"),
        ("[]", "names no program"),
        ("['', 'SECRET']", "names no program"),
        ("true", "must be a list of strings, or a shell command in quotes"),
        ("['sleep', 'SECRET', 5]", "must be a list of strings"),
        ("[['a', 'SECRET']]", "must be a list of strings"),
        (r#""a SECRET\u0000""#, "has a NUL character"),
        ("a SECRET", "at `command`"),
        ("[“curl”, “SECRET”]", "typographic quotes; at `command`"),
        ("[\n  'a',\n  “SECRET”,\n]", "config:4: "),
        ("[\n  'a'\n  'SECRET',\n] # nightly", "at `command`"),
        ("\"\"\"\nSECRET=1\n[ -e \\SECRET ]\n\"\"\"", "config:4: "),
        ("'a'\ncommand = 'b SECRET'", "config:3: duplicate key"),
    ] {
        let value = value.replace("SECRET", SECRET);
        let fixture = configured(&format!("[keys.job]\ncommand = {value}\n[keys.other]\ncommand = 'echo ran'\n"));
        let refused = rlock(&fixture, "run -k job");
        refused.assert_only_message(78, why);
        rlock(&fixture, "run -k other").is(0, "ran\n");
        for done in ["run -k job", "status", "status --json", "doctor -k job", "metrics"].map(|it| rlock(&fixture, it))
        {
            assert!(!(done.stdout + &done.stderr).contains(SECRET), "{value}");
        }
    }
}

#[test]
fn a_file_from_windows_gives_the_same_command() {
    for value in ["[\n  'echo', # the program\n  'a',\n]", "'''\nx=a\necho $x\n'''", "\"\"\"\necho \\\n  a\n\"\"\""] {
        let fixture = configured(&format!("\u{feff}[keys.job]\ncommand = {value}\n").replace('\n', "\r\n"));
        rlock(&fixture, "run -k job").is(0, "a\n");
    }
}

#[test]
fn a_string_has_the_refusals_of_a_shell_line() {
    let fixture = declared(&format!("'basename {SECRET} | cat'\nonce-per = 'day'"));
    let refused = rlock(&fixture, "run -k job");
    refused.assert_only_message(64, "set pipefail: begin the `command` at config:2 with `set -o pipefail;`");
    assert!(!refused.stderr.contains(SECRET));
    assert_eq!(rlock(&fixture, "status --json").json()[0]["state"], "failing");
    rlock(&fixture, "run -k job --shell sh").is(0, &format!("{SECRET}\n"));

    let same = shell(&fixture, "rlock run -k other -c 'true &> file'");
    assert_eq!(rlock(&declared("'true &> file'"), "run -k job").stderr.contains("config:2"), !same.stderr.is_empty());
}

#[test]
fn hold_and_acquire_ignore_it_in_silence() {
    let script = "exec 9> file; rlock hold -v -k job 9; rlock hold -u 9; rlock acquire -v --ttl 30s -k job > /dev/null";
    let done = shell(&declared("'echo ran'"), &format!("export RLOCK_COMMAND=x; {script}")).code(0);
    assert!(done.stdout.is_empty() && !done.stderr.to_lowercase().contains("command"), "{}", done.stderr);
}

#[test]
fn nothing_prints_or_stores_the_arguments() {
    for value in ["['false', 'SECRET']", "'A=SECRET false SECRET'", "['no-such SECRET']", "['A=SECRET', 'false']"] {
        let fixture = declared(&format!("{}\nonce-per = 'day'\nattempts = 1", value.replace("SECRET", SECRET)));
        let script = "set +e; exec 2>&1
            rlock run -k job --trace -v --report - --metrics -
            for call in status 'inspect -v job' 'history job' 'doctor -k job' 'check job'; do
                rlock $call --trace; rlock $call --json
            done
            rlock metrics; rlock export; echo end";
        let all = shell(&fixture, script).code(0).stdout;
        assert!(all.contains("setting command = ") && !all.contains(SECRET), "{all}");
        let store = fixture.url().replace("local:", "");
        fixture.through("grep", &["-r", SECRET, &store]).done().is(1, "");
    }
}
