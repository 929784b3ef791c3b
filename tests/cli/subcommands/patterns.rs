//! `retire` and `history` take patterns, on every store.

use std::collections::BTreeSet;

use kit::Done;
use serde_json::Value;

use super::Fixture;

fn rlock(fixture: &Fixture, line: &str) -> Done {
    fixture.rlock(kit::pasted(line)).done()
}

/// Runs `command` with its options on each of `keys` in turn.
fn run_on(fixture: &Fixture, keys: &[&str], command: &str) {
    for key in keys {
        let code = command.ends_with("false").into();
        fixture.run(key, &command.split(' ').collect::<Vec<_>>()).done().code(code);
    }
}

fn key_of(object: &Value) -> String {
    object["key"].as_str().unwrap().into()
}

/// Each key that `status` shows, with its state.
fn states(fixture: &Fixture) -> String {
    let state = |job: &Value| format!("{}={}", key_of(job), job["state"].as_str().unwrap());
    let states: BTreeSet<_> = rlock(fixture, "status --json").json().iter().map(state).collect();
    Vec::from_iter(states).join(" ")
}

/// Asserts the exit code, an empty stdout, and how each line of stderr begins.
#[track_caller]
fn says(fixture: &Fixture, line: &str, code: i32, starts: &[&str]) {
    let done = rlock(fixture, line).code(code);
    assert!(done.stdout.is_empty() && done.stderr.lines().count() == starts.len(), "{done:?}");
    for (line, start) in done.stderr.lines().zip(starts) {
        assert!(line.starts_with(&format!("rlock: {start}")), "{done:?}");
    }
}

/// The key of each run that `history` shows with these arguments.
#[track_caller]
fn runs(fixture: &Fixture, arguments: &str) -> String {
    let entries = rlock(fixture, &format!("history --json {arguments}")).code(0).json();
    entries.iter().filter(|entry| entry["event"] == "finished").map(key_of).collect::<Vec<_>>().join(" ")
}

#[test]
fn a_glob_retires_its_keys_once_and_names_them() {
    let fixture = Fixture::new();
    run_on(&fixture, &["test:a", "test:b", "test:c", "job"], "--expect 1d false");
    says(&fixture, "retire -q test:b", 0, &[]);
    says(&fixture, "retire 'test:*' '*:a' test:a", 0, &["`test:a`: retired", "`test:c`: retired"]);
    assert_eq!(states(&fixture), "job=failing");

    let history = rlock(&fixture, "history").stdout;
    assert_eq!(history.matches(" retired ").count(), 3, "{history}");
    says(&fixture, "retire 'test:*'", 1, &["nothing was retired for `test:*`: no matching key has a job to retire"]);
    assert_eq!(rlock(&fixture, "history").stdout, history);
    says(&fixture, "retire test:a", 0, &["`test:a`: already retired"]);
    says(&fixture, "retire 'tset:*' 'j*'", 1, &["`job`: retired", "nothing was retired for `tset:*`"]);
}

#[test]
fn an_option_passes_over_the_keys_that_have_nothing_to_end() {
    let fixture = Fixture::new();
    run_on(&fixture, &["a", "b", "c"], "--name dump --expect 1d true");
    run_on(&fixture, &["a", "c"], "--name prune false");
    let host = rlock(&fixture, "status --json a").json()[0]["host"].as_str().unwrap().to_owned();
    says(&fixture, "retire --host gone '*'", 1, &["nothing was dismissed for `*`: no matching key has a failure on"]);
    let lines = ["a", "c"].map(|key| format!("`{key}`: dismissed the failures on `{host}`"));
    says(&fixture, &format!("retire --host {host} '*'"), 0, &[&lines[0], &lines[1]]);
    rlock(&fixture, "status").code(0);

    run_on(&fixture, &["b"], "--name sync --expect 1d false");
    says(&fixture, "retire --dismiss '*'", 0, &["`b`: sync: dismissed"]);
    says(&fixture, "retire --dismiss '*'", 1, &["nothing was dismissed for `*`: no matching key is failing"]);
    says(&fixture, "retire --job sync '*'", 0, &["`b`: retired the job `sync`"]);
    says(&fixture, "retire --job sync '*'", 1, &["nothing was retired for `*`: no matching key has a job `sync`"]);
    says(&fixture, "retire --job sync '*' a", 1, &["`a` is not retired: it has no such job"]);
    assert_eq!(states(&fixture), "a=ok b=ok c=ok");
}

#[test]
fn a_key_that_the_config_file_expects_is_reported_and_the_others_are_retired() {
    let fixture = Fixture::new();
    fixture.secret("config", "[keys.b]\nexpect = '1d'\n[keys.new]\nexpect = '1d'\n");
    run_on(&fixture, &["a", "b", "c"], "true");
    let expected = ["b", "new"].map(|key| format!("`{key}` is not retired: the config file expects"));
    says(&fixture, "retire --config config '*'", 1, &[&expected[0], &expected[1], "`a`: retired", "`c`: retired"]);
    says(&fixture, "retire -q --config config '*'", 1, &[&expected[0], &expected[1]]);
    assert_eq!(states(&fixture), "b=ok");
}

#[test]
fn a_glob_finds_a_first_run_that_is_still_going() {
    let fixture = Fixture::new();
    let _service = fixture.holder_until_go(&["--expect=1d"]);
    says(&fixture, "retire 'j*'", 0, &["`job`: retired"]);
    says(&fixture, "retire 'j*'", 1, &["nothing was retired"]);
    assert!(rlock(&fixture, "status --json job").json()[0]["expect_ms"].is_null());
}

#[test]
fn a_glob_follows_the_stores_spelling_as_in_status() {
    let fixture = Fixture::new();
    run_on(&fixture, &["jobs/a", "jobs/b"], "true");
    if rlock(&fixture, "status '/jobs/*'").status.success() {
        assert_eq!(runs(&fixture, "/jobs/a '/jobs/*'"), "/jobs/a jobs/b");
        assert_eq!(rlock(&fixture, "history '/jobs/*'").stderr, "");
        says(&fixture, "retire /jobs/a '/jobs/*'", 0, &["`jobs/a`: retired", "`jobs/b`: retired"]);
    } else {
        says(&fixture, "retire '/jobs/*'", 1, &["nothing was retired"]);
    }
}

/// Keys with special characters, each with a key that it matches as a pattern.
const ODD_KEYS: [(&str, &str); 5] = [("job[1]", "job1"), ("a*b", "aab"), ("c?", "cd"), (r"e\f", "ef"), (r"-\*", "-*")];

#[test]
fn the_exact_name_of_a_key_on_record_means_only_that_key() {
    for (key, other) in ODD_KEYS {
        let fixture = Fixture::new();
        for key in [key, other] {
            fixture.rlock(["run", &format!("--key={key}"), "false"]).done().code(1);
        }
        let escaped = key.replace('\\', r"\\").replace('[', r"\[").replace('*', r"\*").replace('?', r"\?");
        for argument in [format!("-- '{key}'"), format!("-- '{escaped}'"), format!("--key='{key}'")] {
            assert_eq!(runs(&fixture, &argument), key);
            says(&fixture, &format!("retire {argument}"), 0, &[&format!("`{key}`: ")]);
            assert_eq!(states(&fixture), format!("{other}=failing"));
        }
    }
}

#[test]
fn the_exact_name_of_a_key_in_the_config_file_means_only_that_key() {
    let fixture = Fixture::new();
    fixture.secret("config", "[keys.'job\\[1]']\nttl = '1m'\n");
    run_on(&fixture, &["job1"], "false");
    says(&fixture, "retire --config config 'job[1]'", 1, &["`job[1]` is not retired: the log has no run of it"]);
    assert_eq!(states(&fixture), "job1=failing");
}

#[test]
fn pasted_advice_reaches_only_its_key_even_if_that_is_gone() {
    for (key, other) in ODD_KEYS {
        let [fixture, without_key] = [(); 2].map(|()| Fixture::new());
        for (fixture, key) in [(&fixture, key), (&fixture, other), (&without_key, other)] {
            fixture.rlock(["run", &format!("--key={key}"), "false"]).done().code(1);
        }
        let jobs = rlock(&fixture, "status --json").json();
        let advice = jobs.iter().find(|job| job["key"] == key).unwrap()["advice"].as_array().unwrap();
        let command = advice.last().unwrap()["command"].as_str().unwrap();
        assert!(rlock(&fixture, "status").stderr.contains(command), "{command}");
        let line = format!(r#""$R" {}"#, command.split_once("rlock ").unwrap().1);
        fixture.through("sh", &["-c", &line]).done().assert_message(0, &[&format!("`{key}`: dismissed")]);
        assert!(states(&fixture).contains(&format!("{other}=failing")));

        let words = kit::pasted(command.split_once("rlock ").unwrap().1);
        let elsewhere = words.into_iter().filter(|word| word != "--url" && !word.contains(':'));
        without_key.rlock(elsewhere).done().assert_message(1, &[&format!("`{key}` is not")]);
    }
}

#[test]
fn a_backslash_before_a_letter_stays_in_a_name_that_is_not_on_record() {
    let fixture = Fixture::new();
    run_on(&fixture, &["AppJob"], "false");
    says(&fixture, r"retire 'App\Job'", 1, &[r"`App\Job` is not retired"]);
}

#[test]
fn history_merges_the_logs_that_its_patterns_match() {
    let fixture = Fixture::new();
    run_on(&fixture, &["a:1"], "--name dump false");
    run_on(&fixture, &["a:2", "b:1"], "--name prune true");
    run_on(&fixture, &["c:1"], "--name dump false");
    for (arguments, keys) in [
        ("'a:*'", "a:1 a:2"),
        ("'a:*' '[ab]:1' a:2 -k a:1", "a:1 a:2 b:1"),
        ("-n 1 'a:*'", "a:2"),
        ("-n 3 'a:*' a:2 b:1", "a:2 b:1"),
        ("--failed '[ab]*'", "a:1"),
        ("--name prune '*:1'", "b:1"),
        ("--since 1h '?:2'", "a:2"),
    ] {
        assert_eq!(runs(&fixture, arguments), keys, "{arguments}");
    }
    rlock(&fixture, "history --failed 'b*'").is(0, "");
    says(&fixture, "history 'x*'", 0, &["no key that matches `x*` has log entries"]);
    rlock(&fixture, "history -n 1 'a*' 'c*' 'x*'").assert_message(0, &["`x*`"]);
}

#[test]
fn history_counts_the_cut_logs_of_a_glob_and_names_those_of_keys() {
    let fixture = Fixture::new();
    run_on(&fixture, &["a:1", "a:1", "a:1", "a:2", "b", "b", "b"], "--log-entries 2 true");
    rlock(&fixture, "history 'a:*'").assert_message(0, &["rlock: 1 of 2 logs no longer have all runs"]);
    rlock(&fixture, "history 'a:*' a:1").assert_message(0, &["`a:1`", "earlier run"]);
}

kit::core_tests![a_glob_retires_its_keys_once_and_names_them, history_merges_the_logs_that_its_patterns_match];
