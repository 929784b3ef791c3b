//! What a release has printed about its store, and whether the present build prints the same.

use std::time::SystemTime;

use kit::{Fixture, TestStore};
use serde_json::Value;

use super::Tokens;
use crate::upgrade::Build::{self, Latest, Present};
use crate::upgrade::snapshot::{Section, Snapshot};

/// The members of a report that depend on when and where it was made.
const VARYING: &str = "store left_ms held_ms waiting_ms waited_ms since_at until_at logged_at recorded_at not_renewed_ms \
    facts servers command advice due_at last_success_at last_success_age_ms last_failure_age_ms";

pub(super) fn add_report(snapshot: &mut Snapshot, fixture: &Fixture<impl TestStore>, line: &str) {
    snapshot.add(line, &report(Latest, fixture, line));
}

/// The JSON lines of a command line, without the members that vary or are empty.
pub(super) fn report(build: Build, fixture: &Fixture<impl TestStore>, line: &str) -> String {
    let done = build.on(fixture, &format!("{line} --json")).done();
    assert!(matches!(done.status.code(), Some(0 | 1)), "{done:?}");
    let mut lines = done.json();
    lines.iter_mut().for_each(trim);
    lines.iter().map(Value::to_string).collect::<Vec<_>>().join("\n")
}

fn trim(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(trim),
        Value::Object(members) => {
            members.retain(|name, value| !value.is_null() && VARYING.split(' ').all(|varying| varying != name));
            members.values_mut().for_each(trim);
        }
        _ => {}
    }
}

/// The metrics that come from a log's totals and are not zero.
pub(super) fn totals(build: Build, fixture: &Fixture<impl TestStore>, key: &str) -> String {
    let all = build.with(fixture, &["metrics", key]).done().code(0).stdout;
    let is_total = |line: &&str| ["_total{", "_sum{", "_count{"].iter().any(|part| line.contains(part));
    all.lines().filter(is_total).filter(|line| !line.ends_with(" 0")).collect::<Vec<_>>().join("\n")
}

/// Whether `now` has all of `then`. It may have further members.
pub(super) fn covers(now: &Value, then: &Value, tokens: &Tokens) -> bool {
    match (now, then) {
        (Value::Array(now), Value::Array(then)) => {
            now.len() == then.len() && now.iter().zip(then).all(|(now, then)| covers(now, then, tokens))
        }
        (_, Value::Object(then)) => then.iter().all(|(name, then)| {
            let token = if name == "token" { then.as_u64().and_then(|token| tokens.get(&token)) } else { None };
            token.map_or_else(|| covers(&now[name], then, tokens), |token| now[name] == *token)
        }),
        // 0.3.0 has stored who did that, but did not show it here.
        (Value::String(now), Value::String(then)) if then.ends_with("force-released on localhost") => now
            .split_once(" by root@localhost (rlock pid ")
            .is_some_and(|(start, _)| without_times(start) == without_times(then)),
        (Value::String(now), Value::String(then)) => {
            without_times(&without_advice(now)) == without_times(&without_advice(&with_labelled_pid(then)))
        }
        _ => now == then,
    }
}

/// Rewrites the owner in a text from before 0.9.0: `root@localhost pid 7 (echo)` is `root@localhost (echo, rlock pid 7)`.
fn with_labelled_pid(text: &str) -> String {
    let Some((start, rest)) = text.split_once("@localhost pid ") else { return text.into() };
    let (pid, rest) = rest.split_at(rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len()));
    match rest.strip_prefix(" (").and_then(|rest| rest.split_once(')')) {
        Some((about, end)) => format!("{start}@localhost ({about}, rlock pid {pid}){}", with_labelled_pid(end)),
        None => format!("{start}@localhost (rlock pid {pid}){}", with_labelled_pid(rest)),
    }
}

/// A text without the command that dismisses a failure. That command is not stored, and names the present store.
fn without_advice(text: &str) -> String {
    text.split("; ").filter(|part| !part.starts_with("to dismiss it: ")).collect::<Vec<_>>().join("; ")
}

/// The words of a text, without its times if it tells an age or the time left.
fn without_times(text: &str) -> Vec<&str> {
    let is_duration = |word: &str| word.contains(['s', 'm', 'h', 'd']) && humantime::parse_duration(word).is_ok();
    let is_time = |word: &str| is_duration(word) || humantime::parse_rfc3339(word).is_ok();
    let is_relative = [" ago", " left"].iter().any(|word| text.contains(word));
    text.split([' ', ',']).filter(|word| !is_relative || !is_time(word)).collect()
}

/// Runs the command line in the section's head.
#[track_caller]
pub(super) fn assert_reports_alike(fixture: &Fixture<impl TestStore>, section: &Section, tokens: &Tokens) {
    let now = report(Present, fixture, &section.words.join(" "));
    let lines = |text| kit::json_lines(text).into_iter().map(without_redefined_blocks).collect();
    assert!(covers(&lines(&now), &lines(&section.text), tokens), "now:\n{now}\nthen:\n{}", section.text);
}

/// Removes the blocks that `inspect` shows differently since 0.8.0: those of several holders, of a past day, and
/// of attempts. The members `holders`, `done` and `started` still show what is stored.
fn without_redefined_blocks(mut report: Value) -> Value {
    let today = humantime::format_rfc3339(SystemTime::now()).to_string();
    let has_several = report["holders"].get(1).is_some();
    let is_redefined = |block: &Value| {
        let id = block["reason"].as_str().and_then(|it| it.strip_prefix("--once with an ID that is done: "));
        let day = id.filter(|id| humantime::parse_rfc3339(&format!("{id}T00:00:00Z")).is_ok());
        day.is_some_and(|day| day < &today[..10])
            || has_several && block["kind"] == "holder"
            || block["kind"] == "attempts"
    };
    if let Some(blocks) = report.get_mut("blocks").and_then(Value::as_array_mut) {
        blocks.retain(|block| !is_redefined(block));
    }
    report
}
