//! What `doctor -k` checks for a key whose table has a command.

use kit::{Directory, Fixture};

use crate::cli::support::manual;

/// Writes a private file with `table`, runs the shell line `setup`, and returns the problems that `doctor` finds.
fn problems(table: &str, setup: &str, options: &str) -> Vec<String> {
    let fixture = Fixture::<Directory>::new();
    fixture.write("table", format!("[keys.job]\n{table}"));
    let prepare = "chmod 700 .; umask 077; mkdir etc links; cat table > etc/config; ln -s ../etc/config links/config";
    let script = format!("{prepare}; {setup}; rlock doctor --json --config links/config {options}");
    let report = manual::shell(&fixture, "sh", &script).done().json().remove(0);
    let is_ours = |it: &&serde_json::Value| ["program", "config_writers"].iter().any(|check| it["check"] == *check);
    let found = report["findings"].as_array().unwrap().iter().filter(is_ours).filter(|it| it["severity"] == "problem");
    found.map(ToString::to_string).collect()
}

#[track_caller]
fn assert_one(found: &[String], part: &str) {
    assert!(matches!(found, [one] if one.contains(part) && !one.contains("hunter2")), "{found:?}");
}

#[test]
fn the_program_or_the_shell_must_be_found_and_the_line_accepted() {
    for (table, part) in [
        ("command = ['no-such', 'hunter2']", "`no-such` was not found in PATH"),
        ("command = ['./table']", "it is not executable"),
        ("command = 'true hunter2'\nshell = '/no/such'", "`/no/such` does not exist"),
        ("command = 'no-such hunter2'", "`no-such` was not found in PATH"),
        ("command = 'cd / && /no/such hunter2'", "`/no/such` does not exist"),
        ("command = 'cat hunter2 | gzip'\nonce-per = 'day'", "set pipefail"),
    ] {
        assert_one(&problems(table, "true", "-k job"), part);
    }
    for line in ["cd /bin && ./true", "PATH=/opt/bin backup", ". /etc/profile; backup", "shopt -s nullglob; true"] {
        assert_eq!(problems(&format!("command = '{line}'\nshell = 'bash'"), "true", "-k job"), [""; 0]);
    }
    for options in ["", "-k other", "-k job --accept program"] {
        assert_eq!(problems("command = ['no-such']", "true", options), [""; 0]);
    }
}

#[test]
fn only_its_owner_may_change_or_replace_the_file() {
    let table = "command = ['true']";
    for (setup, part) in [
        ("chmod g+w etc/config", "chmod go-w"),
        ("chmod o+w,+t etc/config", "etc/config"),
        ("chmod o+w etc", "move the config file elsewhere"),
        ("chmod g+w links", "/links"),
        ("chmod o+w .", "move the config file elsewhere"),
    ] {
        assert_one(&problems(table, setup, "-k job"), part);
    }
    assert_eq!(problems(table, "chmod 1777 etc", "-k job"), [""; 0]);
    assert_eq!(problems(table, "chmod 666 etc/config", "-k job --accept config_writers"), [""; 0]);
    assert_eq!(problems("skip = true", "chmod 666 etc/config", "-k job"), [""; 0]);
}

#[test]
#[ignore = "needs root"]
fn the_owner_of_a_directory_can_replace_the_file() {
    assert_one(&problems("command = ['true']", "chown 4242 etc", "-k job"), "belongs to another user");
}
