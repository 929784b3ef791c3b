//! The columns of tables, the lines that monitoring reads, and the metrics.

use kit::{Clocks, Directory, Fixture, Quorum};

use crate::interface::facts::Facts;
use crate::interface::{output, typed};

const DAY_MS: u64 = 24 * 3_600_000;
const SOME_NOON_MS: u64 = 20_000 * DAY_MS + DAY_MS / 2;

/// The cells of a table's first line, without the note on the time zone that follows the last column.
fn cells(table: &str) -> Vec<&str> {
    table
        .lines()
        .next()
        .unwrap()
        .split("  ")
        .map(str::trim)
        .filter(|cell| !cell.is_empty() && !cell.starts_with('('))
        .collect()
}

#[test]
#[ignore = "needs Redis"]
fn columns_keep_their_order() {
    let fixture = Fixture::single();
    let mut facts = Facts::default();
    output(&fixture, "run -k job true");
    output(&fixture, "acquire -k job --ttl 1h");
    for line in ["list", "history job", "history", "stats", "status"] {
        facts.add(line, cells(&output(&fixture, line)));
    }
    fixture.redis::<()>(&["SET", "endless", "value"]);
    for line in ["ttl idle job", "ttl --ms idle job", "ttl endless job", "ttl --ms endless job", "ttl --ms idle"] {
        facts.add(line, cells(&typed(&fixture, line).done().stdout));
    }
    let plugin = output(&fixture, "check job --max-age 1h");
    facts.add("check", plugin.split(' ').take(4));
    let data = plugin.split_once(" | ").unwrap().1;
    facts.add("check, performance data", data.split(' ').map(|datum| datum.split('=').next().unwrap()));
    facts.add("check, a problem", typed(&fixture, "check free --max-age 1h").done().stdout.split(' ').take(4));

    let quorum = Fixture::<Quorum<3>>::new();
    output(&quorum, "acquire -k job --ttl 1h");
    facts.add("list, on a quorum", cells(&output(&quorum, "list")));
    facts.begin_with("columns.txt");
}

/// A label with its value, or only its name if the value is a host's name or a message.
fn without_free_text(label: &str) -> &str {
    ["host=", "reason="].into_iter().find(|name| label.starts_with(name)).unwrap_or(label)
}

/// Adds each metric's type, and each series' labels with their values.
fn add_metrics(facts: &mut Facts, source: &str, text: &str) {
    for line in text.lines().filter(|line| !line.starts_with('#') || line.starts_with("# TYPE ")) {
        if let Some(declared) = line.strip_prefix("# TYPE ") {
            let (name, kind) = declared.split_once(' ').unwrap();
            facts.add(&format!("{source} {name}"), [kind]);
        } else {
            let (name, rest) = line.split_once('{').unwrap();
            facts.add(&format!("{source} {name}"), rest.split_once('}').unwrap().0.split(',').map(without_free_text));
        }
    }
}

#[test]
#[ignore = "needs Redis"]
fn metrics_keep_their_names_and_labels() {
    let fixture = Fixture::single();
    let mut facts = Facts::default();
    output(&fixture, "run -k job --expect 1h --metrics run.prom true");
    add_metrics(&mut facts, "run", &fixture.written("run.prom"));
    output(&fixture, "acquire -k job --ttl 1h");
    add_metrics(&mut facts, "metrics", &output(&fixture, "metrics"));
    // A problem, and a success after missed days.
    let clocks = Clocks::new();
    let directory = Fixture::<Directory>::new();
    let on_day = |day: u64, line: &str| clocks.at(SOME_NOON_MS + day * DAY_MS, typed(&directory, line)).done();
    on_day(0, "run -k job --expect day true").code(0);
    on_day(3, "run -k job --expect day true").code(0);
    on_day(3, "run -k job false").code(1);
    add_metrics(&mut facts, "metrics", &on_day(3, "metrics").code(0).stdout);
    facts.include("metrics.txt");
}
