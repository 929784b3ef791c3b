//! Compares `status` with the expected rows, and `check` and `metrics` with `status`.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use serde::Deserialize;

use super::syntax;
use crate::scenarios::fleet::{Behaviour, Fleet, Progress};

const PROBLEMS: [&str; 5] = ["misconfigured", "failing", "stuck", "overdue", "missing"];

/// A key in the JSON of `status`.
#[derive(Deserialize)]
struct ShownKey {
    key: String,
    state: String,
    advice: Vec<ShownAdvice>,
    jobs: Vec<ShownRow>,
}

#[derive(Deserialize)]
struct ShownAdvice {
    problem: String,
    text: String,
    command: Option<String>,
}

#[derive(Deserialize)]
struct ShownRow {
    state: String,
    detail: String,
    recent: Vec<String>,
}

/// Calls `status` with these `arguments`, and fails unless it shows the `expected` rows. Returns all that it says.
pub(super) fn verify(fleet: &mut Fleet, host: &str, arguments: &[String], expected: &str) -> Result<String, String> {
    let (exit, json) = fleet.call(host, &[arguments, &["--json".into()]].concat(), Behaviour::default());
    let (objects, notices): (Vec<_>, Vec<_>) = json.lines().partition(|line| line.starts_with('{'));
    let keys: Vec<ShownKey> = objects.iter().map(|line| serde_json::from_str(line).unwrap()).collect();
    let output = describe(&keys) + &notices.join("\n");
    if !has_rows(&keys, expected) {
        return Err(format!("got:\n{output}"));
    }

    let has_problem = keys.iter().any(|key| PROBLEMS.contains(&&*key.state));
    let is_quiet = arguments.iter().any(|argument| argument == "-q");
    let is_alarm = has_problem || keys.is_empty() && (!is_quiet || !notices.is_empty());
    if exit != Progress::Exited(is_alarm.into()) {
        return Err(format!("`status` has {exit:?} with:\n{output}"));
    }
    if arguments.len() == 1 {
        compare_monitors(fleet, host, &keys, exit)?;
    }
    Ok(output)
}

fn has_rows(keys: &[ShownKey], expected: &str) -> bool {
    let mut expected = expected.split(" | ").filter(|row| *row != "nothing").map(syntax::outcome_and_text);
    for ShownKey { key, jobs, .. } in keys {
        for ShownRow { state, detail, .. } in jobs {
            let Some((head, text)) = expected.next() else { return false };
            let has_head = head == format!("{key} {state}") || keys.len() == 1 && head == state;
            if !has_head || text.is_some_and(|text| !syntax::contains(detail, text)) {
                return false;
            }
        }
    }
    expected.next().is_none()
}

fn describe(keys: &[ShownKey]) -> String {
    let symbol = |result: &String| match result.as_str() {
        "succeeded" => '+',
        "released" => '.',
        _ => 'x',
    };
    let mut output = String::new();
    for ShownKey { key, jobs, advice, .. } in keys {
        for ShownRow { state, detail, recent } in jobs {
            let recent: String = recent.iter().map(symbol).collect();
            writeln!(output, "{key} {state}: {detail}; recent: {recent};").unwrap();
        }
        for ShownAdvice { problem, text, command } in advice {
            writeln!(output, "  {problem}. {text}: {}", command.as_deref().unwrap_or_default()).unwrap();
        }
    }
    output
}

/// Fails unless `check` exits as `status` did, and `metrics` has a problem for just the rows that have one.
fn compare_monitors(fleet: &mut Fleet, host: &str, keys: &[ShownKey], exit: Progress) -> Result<(), String> {
    let (check_exit, output) = fleet.call(host, &["check".into()], Behaviour::default());
    if check_exit != exit {
        return Err(format!("`status` has {exit:?}, but `check` has {check_exit:?}: {output}"));
    }

    let (_, metrics) = fleet.call(host, &["metrics".into()], Behaviour::default());
    let mut in_metrics = BTreeSet::new();
    for line in metrics.lines().filter(|line| line.starts_with("rlock_problem{") && !line.ends_with(" 0")) {
        let label = |name: &str| line.split_once(&format!("{name}=\"")).and_then(|(_, rest)| rest.split('"').next());
        in_metrics.insert((label("key").unwrap(), label("state").unwrap()));
    }
    let rows = keys.iter().flat_map(|key| key.jobs.iter().map(|row| (&*key.key, &*row.state)));
    let in_status: BTreeSet<_> = rows.filter(|(_, state)| PROBLEMS.contains(state)).collect();
    if in_metrics == in_status {
        Ok(())
    } else {
        Err(format!("`status` has {in_status:?}, but `metrics` {in_metrics:?}"))
    }
}
