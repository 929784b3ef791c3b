//! The mistakes for which a run takes no lock, each beside the input that only looks like it.

use kit::Done;

use super::{Fixture, typed};

/// Asserts that the run was refused with these `words`, and that `status` gives this `reason`.
#[track_caller]
fn assert_refused(fixture: &Fixture, done: &Done, words: &str, reason: &str) {
    done.assert_only_message(64, words);
    let status = typed(fixture, "status --json").code(1).json().remove(0);
    assert!(status["state"] == "failing" && status["detail"].as_str().unwrap().contains(reason), "{status}");
}

#[test]
fn a_name_with_a_mistake_is_refused_and_logged() {
    let placeholders = ["$(TAG)", "${TAG}", "$TAG", "v$TAG", "v-{{ .Values.tag }}", "${{ github.sha }}", "v-`date`"];
    let others = [("job:rotate:", "ends in `:`"), ("k ", "ends in a space"), (" k", "begins with a space")];
    for (text, words) in placeholders.map(|text| (text, "unexpanded placeholder")).into_iter().chain(others) {
        for (options, kind) in [(["-q", "-k"], "key"), (["-kjob", "--once"], "ID"), (["-kjob", "--name"], "name")] {
            let fixture = Fixture::new();
            let done = fixture.rlock([&["run", "--skip"], &options[..], &[text, "echo"]].concat()).done();
            assert_refused(&fixture, &done, words, words);
            let history = typed(&fixture, "history").code(0).stdout;
            assert!(history.contains(&format!("not run (the {kind} `{text}` ")), "{history}");
        }
    }
    let fixture = Fixture::new();
    assert_refused(&fixture, &typed(&fixture, "run -k job --once= echo"), "is empty", "(--once is empty");
}

#[test]
fn the_log_has_the_mistake_without_its_advice_and_the_metrics_quote_neither() {
    let fixture = Fixture::new();
    fixture.run("job", &["--once", "a; $TAG", "echo"]).done().code(64);
    let mistake = "the ID `a; $TAG` has an unexpanded placeholder";
    assert_eq!(typed(&fixture, "history --json").json()[0]["reason"], mistake);
    assert!(typed(&fixture, "inspect job").code(1).stdout.contains(&format!(" ({mistake})\n")));
    let metrics = typed(&fixture, "metrics").code(0).stdout;
    assert!(metrics.contains("rlock_problem{") && !metrics.contains("TAG"), "{metrics}");
}

#[test]
fn hold_and_acquire_refuse_such_a_key_too() {
    for line in ["\"$R\" hold -k job: 9 9> lock", "\"$R\" acquire -k job: --ttl 1m"] {
        let fixture = Fixture::new();
        assert_refused(
            &fixture,
            &fixture.through("sh", &["-c", line]).done(),
            "ends in `:`",
            "(the key `job:` ends in `:`",
        );
        assert!(!fixture.is_held("job:"));
    }
}

#[test]
fn the_other_subcommands_take_such_a_key() {
    let fixture = Fixture::new();
    typed(&fixture, "run -k job: true").code(64);
    assert!(typed(&fixture, "doctor").code(1).stdout.contains("the key `job:` ends in `:`"));
    assert!(typed(&fixture, "status").code(1).stderr.contains("rlock retire"));
    for (line, code) in [("inspect job:", 1), ("force-release --yes job:", 0), ("retire job:", 0), ("doctor", 0)] {
        typed(&fixture, line).code(code);
    }
}

#[test]
fn names_that_only_look_alike_are_taken() {
    let fixture = Fixture::new();
    for text in ["com.acme.Billing$Nightly", "Billing$1", "App::Job", "a b", "{job}:a", "US$", "aGk-", "aGk_"] {
        fixture.run(text, &["--once", text, "--name", text, "echo"]).done().is(0, "\n");
    }
}

#[test]
fn a_dollar_before_several_digits_is_no_placeholder() {
    let fixture = Fixture::new();
    for text in ["events$20270108", "bq:app.events$2027010812:load", "plan$10"] {
        fixture.run(text, &["--once", text, "--name", text, "echo"]).done().is(0, "\n");
    }
    for text in ["events$1", "events$DAY", "events${20270108}", "events$20270108:$HOST"] {
        fixture.run(text, &["echo"]).done().assert_only_message(64, "unexpanded placeholder");
    }
}

#[test]
fn a_key_in_quotes_or_with_an_invisible_character_is_refused_until_it_is_retired() {
    let quoted = ["\"job\"", "'job'", "“job”", "„job“", "\"'job'\"", "\"it's\"", "\"\""];
    let invisible =
        ["j\u{200b}ob", "\u{feff}job", "job\u{200e}", "j\u{200d}ob", "j\u{ad}ob", "é\u{2060}", "鍵\u{200b}"];
    let keys = quoted.map(|key| (key, "literal quotes")).into_iter().chain(invisible.map(|key| (key, "invisible")));
    for (key, words) in keys {
        let fixture = Fixture::new();
        assert_refused(&fixture, &fixture.run(key, &["--skip", "echo"]).done(), words, words);
        fixture.rlock(["acquire", "--ttl=1m", "-k", key]).done().assert_only_message(64, words);
        assert!(typed(&fixture, "doctor").code(1).stdout.contains(words));
        for (subcommand, code) in [("inspect", 1), ("history", 0), ("retire", 0)] {
            fixture.rlock([subcommand, key]).done().code(code);
        }
        typed(&fixture, "doctor").code(0);
    }
}

#[test]
fn a_key_that_needs_its_quotes_or_invisible_characters_is_taken() {
    let fixture = Fixture::new();
    for key in [
        "\"public\".\"users\"",
        "table:\"Users\"",
        "'tis",
        "\"",
        "می\u{200c}خواهم",
        "job:שלום\u{200f}",
        "ការ\u{200b}ងារ",
        "葛\u{e0100}",
        "👨\u{200d}👩",
        "1\u{fe0f}\u{20e3}",
        "🏴\u{e0067}\u{e0062}\u{e0073}\u{e0063}\u{e0074}\u{e007f}",
    ] {
        assert_eq!(fixture.run(key, &["echo"]).done().code(0).stdout, "\n");
    }
    // An ETag has quotes.
    assert_eq!(fixture.run("job", &["--once", "\"33a64df5\"", "echo"]).done().code(0).stdout, "\n");
}

#[test]
fn a_stores_path_with_a_mistake_is_refused() {
    let fixture = Fixture::new();
    let on = |path: &str, line: &str| {
        fixture.rlock(line.split(' ')).env("RLOCK_URL", format!("local:{}", fixture.path(path).display())).done()
    };
    for path in ["$APP", "locks:"] {
        on(path, "run -k job echo").assert_only_message(64, "the store's path");
        assert!(!fixture.path(path).exists());
    }
    on("%24APP", "run -k job echo").is(0, "\n");
    on("$APP", "run -k job echo").code(64);
    assert!(on("$APP", "status").code(1).stdout.contains("failing"));
}

/// Whether /bin/sh lacks the syntax of bash, as on Debian.
pub(super) fn has_dash() -> bool {
    std::fs::canonicalize("/bin/sh").unwrap().ends_with("dash")
}

#[test]
fn a_line_for_bash_is_refused_unless_the_shell_is_chosen_or_knows_it() {
    for (line, syntax) in [
        ("false &>> log; echo a", "&>"),
        ("[[ -e x ]] || echo a", "[["),
        ("source /dev/null; echo a", "source"),
        ("pushd / > /dev/null; echo a", "pushd"),
    ] {
        let fixture = Fixture::new();
        let done = fixture.run("job", &["--once-per=day", "-c", line]).done();
        if has_dash() {
            assert_refused(&fixture, &done, &format!("where `{syntax}`"), "needs --shell bash");
            fixture.rlock(["fence", "--state=f", "--token=1", "-c", line]).done().assert_only_message(64, syntax);
        }
        fixture.run("bash", &["--once-per=day", "--shell=bash", "-c", line]).done().is(0, "a\n");
        assert_eq!(fixture.run("sh", &["--once-per=day", "--shell=sh", "-c", line]).done().stdout, "a\n");
    }
}

#[test]
fn a_pipe_that_could_hide_a_failure_is_refused_with_the_line_to_paste() {
    for once in ["--once=v1", "--once-per=day"] {
        let fixture = Fixture::new();
        let done = fixture.run("job", &[once, "--report=report", "-c", "sh dump 'hunter2' | cat"]).done();
        assert_refused(&fixture, &done, "pipefail", "a pipe without pipefail");
        assert!(!fixture.report().to_string().contains("hunter2"));

        let pasted = format!("\"$R\" run -k job {once} {}", done.stderr.rsplit_once(": ").unwrap().1);
        for (script, code, printed) in [("exit 3", 3, ""), ("echo $1", 0, "hunter2\n"), ("echo again", 0, "")] {
            fixture.write("dump", script);
            fixture.through("sh", &["-c", &pasted]).done().is(code, printed);
        }
        typed(&fixture, "status").code(0);
    }
}

#[test]
fn other_lines_with_a_bar_run() {
    let fixture = Fixture::new();
    for (key, options) in [
        ("plain", &["-c", "echo a | cat"][..]),
        ("chosen", &["--once=v1", "--shell=sh", "-c", "false | echo a"]),
        ("program", &["--once=v1", "sh", "-c", "false | echo a"]),
        ("or", &["--once=v1", "-c", "false || echo a # | b"]),
        ("name", &["--once=v1", "-c", "echo $(echo a- | tr -d -)"]),
        ("quotes", &["--once=v1", "-c", r#"echo "$(echo b | sed "s|b|a|")""#]),
        ("sum", &["--once=v1", "-c", "[ $((1|2)) = 3 ] && echo a"]),
        ("case", &["--once=v1", "-c", "case '|' in a|'|') echo a;; esac"]),
    ] {
        fixture.run(key, options).done().is(0, "a\n");
    }
}
