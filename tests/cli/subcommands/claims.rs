//! Subcommands that are given a claim: the forms that they take, and their JSON.

use serde_json::{Value, json};

use super::Fixture;

fn acquired(fixture: &Fixture, options: &[&str]) -> String {
    fixture.rlock(["acquire", "--ttl=30s"].iter().chain(options)).done().code(0).stdout.trim().to_owned()
}

fn outcomes(results: &[Value]) -> Vec<Value> {
    results.iter().map(|result| json!([result["key"], result["outcome"], result["code"]])).collect()
}

#[test]
fn renew_and_release_print_a_result_for_each_claim() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let word = acquired(&fixture, &["-k", "a", "-k", "b"]);
    let results = |subcommand, code| fixture.rlock([subcommand, "--json", &word]).done().code(code).json();
    let renewed = results("renew", 0);
    assert_eq!(outcomes(&renewed), [json!(["a", "renewed", 0]), json!(["b", "renewed", 0])]);
    assert!(word.starts_with(renewed[0]["claim"].as_str().unwrap()) && renewed[0]["left_ms"].as_u64() > Some(0));
    // The file's setting must not add to the output of a script.
    fixture.write("config", "json = true");
    fixture.rlock(["renew", "--config", "config", &word]).done().is(0, "");

    assert_eq!(outcomes(&results("release", 0)), [json!(["b", "released", 0]), json!(["a", "released", 0])]);
    assert_eq!(outcomes(&results("release", 0)), [json!(["b", "not_held", 0]), json!(["a", "not_held", 0])]);
    let late = results("renew", 79);
    assert_eq!(outcomes(&late), [json!(["a", "lost", 79]), json!(["b", "lost", 79])]);
    assert!(late[0]["why"].as_str().unwrap().contains("not renewed"), "{late:?}");
}

#[test]
fn force_release_takes_the_word_that_acquire_printed() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let word = acquired(&fixture, &["-k", "a", "-k", "b", "-k", "c"]);
    let force = |keys: &[&str]| fixture.rlock(["force-release", "-y", "--claim", &word].iter().chain(keys)).done();
    force(&["other"]).assert_only_message(64, "--claim is for another key than `other`");
    force(&["a"]).code(0);
    assert_eq!(["a", "b", "c"].map(|key| fixture.is_held(key)), [false, true, true]);
    // A newer holder is left alone.
    acquired(&fixture, &["-k", "a"]);
    force(&[]).code(1);
    assert_eq!(["a", "b", "c"].map(|key| fixture.is_held(key)), [true, false, false]);
    fixture.rlock(["force-release", "--claim", &word[..32]]).done().assert_only_message(64, "names no key");
}

#[test]
fn a_waiter_that_is_removed_learns_by_whom_and_why() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().ordered);
    let _holder = fixture.holder_until_go(&[]);
    let waiter = fixture.waiter("job", 1, &["-q", "true"]);
    let shown = fixture.rlock(["inspect", "job"]).done().code(0).stdout;
    let line = shown.lines().find(|line| line.starts_with("  queue")).unwrap();
    let (_, claim) = line.split_once(", claim ").expect(line);
    let options = ["-y", "--claim", claim, "--label", "on call", "--reason", "wrong build", "job"];
    fixture.rlock(["force-release"].iter().chain(&options)).done().code(0);
    let done = waiter.done();
    done.assert_message(75, &["removed this run from the queue"]);
    done.assert_message(75, &["run by ", "(on call, rlock pid ", "): wrong build"]);
}

kit::core_tests![
    a_waiter_that_is_removed_learns_by_whom_and_why,
    force_release_takes_the_word_that_acquire_printed,
    renew_and_release_print_a_result_for_each_claim
];
