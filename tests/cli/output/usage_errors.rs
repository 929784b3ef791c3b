//! Usage errors and their messages.

use std::fs;

use kit::rlock;

use super::Fixture;
use crate::cli::program;

#[test]
fn times_out_of_range_are_refused_with_the_range() {
    let fixture = Fixture::new();
    for ttl in ["0", "500us", "1month", "99999999999999999999s", "1s", "25h", "-1", "soon", ""] {
        fixture.run("job", &["--ttl", ttl, "--", "touch", "ran"]).done().assert_message(64, &["ttl", "2s", "24h"]);
    }
    fixture.run("job", &["-n", "-w", "1s", "--", "touch", "ran"]).done().assert_message(64, &["-w"]);
    for option in ["--wait", "--ttl", "--kill-after", "--max-runtime", "--store-timeout"] {
        let what = format!("{option} `5s ` ends in a space");
        fixture.run("job", &[option, "5s ", "--", "touch", "ran"]).done().assert_message(64, &[&what]);
    }
    fixture.run("job", &["--signal", "NOPE", "--", "touch", "ran"]).done().assert_message(64, &["NOPE"]);
    fixture.run("job", &["-E", "256", "--", "touch", "ran"]).done().assert_message(64, &["255"]);
    assert!(!fixture.path("ran").exists());
}

#[test]
fn invalid_keys_are_refused() {
    let fixture = Fixture::new();
    for key in ["", "a\nb", "a}b", "{}a", "x:rlock1:y", &"x".repeat(513)] {
        fixture.run(key, &["--", "touch", "ran"]).done().assert_message(64, &["key"]);
    }
    for key in ["with space", "it's", "a \"q\"", "schlüssel:日本", "{tag}:a", &"x".repeat(512)] {
        fixture.run(key, &["--", "true"]).done().is(0, "");
    }
    assert!(!fixture.path("ran").exists());
}

#[test]
fn usage_errors_are_one_line_that_ends_in_what_to_try() {
    let fixture = Fixture::new();
    for args in [
        &["run"][..],
        &["run", "-k", "job"],
        &["run", "--", "true"],
        &["run", "-k", "job", "--no-such-option", "--", "true"],
        &["run", "-k", "a", "-s", "--permits=2", "--", "true"],
        &["run", "-k", "job", "-c", "true", "--", "true"],
        &["nonsense"],
        &["ttl"],
        &["force-release"],
    ] {
        fixture.rlock(args).done().assert_message(64, &[]);
    }
}

#[test]
fn invisible_characters_in_a_url_or_path_are_named() {
    let fixture = Fixture::new();
    let url = fixture.url();
    let dir = fixture.path("d").display().to_string();
    let file = fixture.path("config.toml");
    let in_file = |line: &str| {
        fs::write(&file, format!("{line}\n")).unwrap();
        fixture.rlock(["run", "-k", "k", "--", "touch", "ran"]).env("RLOCK_CONFIG", &file)
    };
    let toml = |text: &str| serde_json::to_string(text).unwrap();
    for (before, after, what) in [
        ("", "\r", "ends in a carriage return"),
        ("", "\n", "ends in a newline"),
        ("", " ", "ends in a space"),
        ("", "\t", "ends in a tab"),
        ("", "\u{a0}", "ends in the space U+00A0"),
        (" ", "", "begins with a space"),
        ("", "\u{1b}x", "has the control character \\x1b in it"),
    ] {
        let [url, path, here] = [&url, &dir, "here"].map(|text| format!("{before}{text}{after}"));
        let run = ["run", "-k", "k", "--", "touch", "ran"];
        for (option, value) in [("--url", &url), ("--config", &path), ("--password-file", &path), ("--report", &here)] {
            let args = ["run", option, value, "-k", "k", "--", "touch", "ran"];
            fixture.rlock(args).done().assert_message(64, &[&format!("rlock: {option} {what}")]);
        }
        // Around a variable, rlock removes ordinary white space.
        for (name, value) in [("RLOCK_URL", &url), ("RLOCK_CONFIG", &path)] {
            fixture
                .rlock(run)
                .env(name, format!("'{value}'"))
                .done()
                .assert_message(78, &[&format!("rlock: {name} {what}")]);
        }
        let told = |name: &str| format!("{}:1: `{name}` {what}", file.display());
        in_file(&format!("report = {}", toml(&path))).done().assert_message(78, &[&told("report")]);
        let mut own = in_file(&format!("url = {}", toml(&url)));
        own.0.env_remove("RLOCK_URL");
        own.done().assert_message(78, &[&told("url")]);
        let mut own = in_file(&format!("password-file = {}\nurl = 'redis://h'", toml(&path)));
        own.0.env_remove("RLOCK_URL");
        own.done().assert_message(78, &[&told("password-file")]);
    }
    for url in ["local:/d%0A", "unix:///s%1b"] {
        fixture
            .rlock(["--url", url, "list"])
            .done()
            .assert_message(64, &["--url: the URL has a path with a control character"]);
    }
    assert!(!fixture.path("ran").exists());
}

#[test]
fn the_last_of_a_repeated_option_wins() {
    let fixture = Fixture::new();
    let holder = fixture.run("job", &["--", "sh", "-c", "echo in > in; exec sleep 60"]).start();
    fixture.written("in");
    let twice =
        ["-n", "-n", "-q", "-q", "-E", "3", "--ttl", "nonsense", "--ttl", "9s", "-E", "4", "--", "touch", "ran"];
    fixture.run("job", &twice).done().is(4, "");
    let last = ["--signal", "NOPE", "--signal", "INT", "--label", "first", "--label", "last", "--", "sh", "-c"];
    let inspect = format!("{} inspect other", kit::quoted(program()));
    let seen = fixture.run("other", &[&last[..], &[&inspect]].concat()).done().code(0).stdout;
    assert!(seen.contains("last") && !seen.contains("first"), "{seen}");
    fixture.rlock(["--url", "local:/a", "--url", "local:/b", "list"]).done().assert_message(64, &["quorum"]);
    drop(holder);
    assert!(!fixture.path("ran").exists());
}

#[test]
fn several_urls_are_refused_on_both_sides_of_the_subcommand() {
    let fixture = Fixture::new();
    let url = fixture.url();
    let other = fixture.url();
    for sub in [&["run", "-k", "job"][..], &["list"], &["inspect", "job"]] {
        let args = [&["--url", &url], sub, &["--url", &other], &["touch", "ran"][..2 * usize::from(sub.len() == 3)]];
        let what = format!("--url is given before `{}` and after it", sub[0]);
        fixture.rlock(args.concat()).done().assert_message(64, &[&what, "a quorum on the same side"]);
    }
    // For other options the last one wins, on either side of the subcommand.
    let last = ["--store-timeout", "nonsense", "run", "-k", "job", "--store-timeout", "9s", "--", "true"];
    fixture.rlock(last).done().is(0, "");
    assert!(!fixture.path("ran").exists());
}

#[test]
fn a_value_with_a_leading_dash_gets_a_hint() {
    let fixture = Fixture::new();
    for (option, best) in [("-k", "--key"), ("--key", "--key"), ("--label", "--label"), ("-w", "--wait")] {
        for word in ["-x", "-n", "--no-such"] {
            let what = format!("{best} has no value, because {word} begins");
            let way = format!("write {best}={word}; try:");
            let args = ["run", option, word, "--", "touch", "ran"];
            fixture.rlock(args).done().assert_message(64, &[&what, &way]);
        }
    }
    fixture.rlock(["run", "--key=-x", "--label=-n", "--", "touch", "ran"]).done().is(0, "");
    assert!(fixture.path("ran").exists());
}

#[test]
fn an_overlong_socket_path_is_refused_before_connecting() {
    let most = format!("unix:///proc/{}", "x".repeat(101));
    let more = format!("{most}x");
    let run = ["run", "-k", "job", "--store-timeout", "100ms", "--", "true"];
    rlock(["--url", &more].iter().chain(&run))
        .done()
        .assert_message(64, &["--url: the URL has a path of 108 bytes", "107"]);
    rlock(run).env("RLOCK_URL", &more).done().assert_message(78, &["RLOCK_URL: the URL has a path of 108 bytes"]);
    rlock(run).env("RLOCK_URL", &most).done().assert_message(69, &["cannot be reached"]);
    let dir = kit::tempdir();
    let file = dir.path().join("config.toml");
    fs::write(&file, format!("url = '{more}'\n")).unwrap();
    rlock(run)
        .env("RLOCK_CONFIG", &file)
        .done()
        .assert_message(78, &["config.toml:1: `url`: the URL has a path of 108 bytes"]);
}

#[test]
fn the_error_for_a_bad_url_names_its_source() {
    rlock(["run", "--url", "http://x", "-k", "job", "--", "true"]).done().assert_message(64, &["--url"]);
    rlock(["run", "-k", "job", "--", "true"]).env("RLOCK_URL", "http://x").done().assert_message(78, &["RLOCK_URL"]);
    let secret = rlock(["run", "--url", "redis://:geheim@127.0.0.1:1", "-k", "job", "--", "true"]).done().code(64);
    assert!(!secret.stderr.contains("geheim"), "{}", secret.stderr);
}

#[test]
fn the_options_of_other_tools_get_rlocks_own() {
    let fixture = Fixture::new();
    for (line, hint) in [
        ("run -k job --no-wait true", "pass -n"),
        ("acquire --ttl=30s -k job --no-wait", "pass -n"),
        ("run -k job --redis-url redis://db1 true", "with --url"),
        ("--redis-url=redis://db1 list", "with --url"),
    ] {
        fixture.rlock(line.split(' ')).done().assert_message(64, &[hint]);
    }
}
