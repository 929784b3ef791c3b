//! Reads what a world has left: its journal, and all that rlock has said.

use std::collections::BTreeMap;

use kit::jobs::{Job, KEYS, Run, Shown, Verdict};
use kit::{Done, TestStore};
use serde_json::Value;

use super::World;

pub(super) fn runs(world: &World<impl TestStore>, plan: Vec<Job>, ends: &[Done]) -> Vec<Run> {
    let mut runs: Vec<_> = plan.into_iter().map(|job| Run { job, has_period: true, ..Run::default() }).collect();
    for (time, line) in (1..).zip(world.fixture.lines("journal")) {
        let words: Vec<_> = line.split(' ').collect();
        let run = &mut runs[words[0].parse::<usize>().unwrap()];
        match words[1..] {
            ["launched"] => run.launched = time,
            ["queued"] => run.queued = Some(time),
            ["started", period] => {
                run.started = Some(time);
                run.given_id = id_of(world, period);
            }
            ["succeeded"] => run.succeeded = Some(time),
            ["exited"] => run.exited = time,
            _ => panic!("the journal has {line:?}"),
        }
    }
    for (index, (run, end)) in runs.iter_mut().zip(ends).enumerate() {
        run.code = end.status.code();
        run.names_other_command = end.stderr.contains("-name NAME");
        run.names_unnamed_success = end.stderr.contains("before the job had a --name");
        run.warns_of_order = end.stderr.contains("--supersede has no effect");
        if let Some(report) = run.code.and_then(|_| world.fixture.reports(&format!("report{index}")).pop()) {
            run.verdict = Some(verdict(&report));
            run.is_recorded = report["recorded"] == true;
            run.successor = index_of(&report["successor"]);
        }
    }
    // Not `done`, because the history may be longer than a pipe.
    let printed = world.fixture.rlock(["history", "--json"].iter().chain(&KEYS)).0.output().unwrap().stdout;
    let history = kit::json_lines(&String::from_utf8(printed).unwrap());
    for entry in history.iter().filter(|entry| entry["event"] == "finished" && !entry["result"].is_null()) {
        if let Some(index) = index_of(entry) {
            runs[index].logged.push(verdict(entry));
        }
    }
    runs
}

pub(super) fn shown(world: &World<impl TestStore>) -> BTreeMap<&'static str, Shown> {
    let id = |once: &Value| {
        let id = id_of(world, once["id"].as_str().unwrap()).unwrap();
        (once["name"].as_str().map(Into::into), id, once["done"] == true)
    };
    let build = |block: &Value| block["reason"].as_str()?.split("below build ").nth(1)?.split(' ').next()?.parse().ok();
    let of_key = |key| {
        let view = world.fixture.rlock(["inspect", "-v", "--json", key]).done().json().remove(0);
        let all = |name: &str| view[name].as_array().into_iter().flatten();
        (key, Shown { ids: all("ids").map(id).collect(), build: all("blocks").find_map(build) })
    };
    KEYS.map(of_key).into()
}

fn id_of(world: &World<impl TestStore>, period: &str) -> Option<u64> {
    (1..10).find(|id| world.period(*id) == period)
}

fn index_of(owner: &Value) -> Option<usize> {
    owner["label"].as_str()?.parse().ok()
}

/// Of a report, or of a log entry.
fn verdict(told: &Value) -> Verdict {
    match ["result", "cause", "outcome"].map(|name| told[name].as_str().unwrap_or_default()) {
        ["succeeded", ..] => Verdict::Succeeded,
        ["failed", _, "ran"] => Verdict::Failed,
        ["failed", "unnamed_job", _] => Verdict::NeedsName,
        ["already_done", ..] => Verdict::AlreadyDone,
        ["busy", "no_attempts_left", _] => Verdict::NoAttemptsLeft,
        ["busy", "superseded", _] => Verdict::Superseded,
        ["busy", ..] => Verdict::Busy,
        _ => Verdict::Error,
    }
}
