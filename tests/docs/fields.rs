//! Extracts the JSON fields and their doc comments from the source, so that the manual cannot omit one.

use super::root;

/// A file of the source and a type in it.
pub(crate) type Type = (&'static str, &'static str);

pub(crate) const REPORT: Type = ("report/outcome.rs", "struct Report");
pub(crate) const KEY: Type = ("report/view.rs", "struct KeyView");
pub(crate) const ACQUIRED: Type = ("run/acquire.rs", "struct AcquiredView");
pub(crate) const HOLDER: Type = ("report/view.rs", "struct HolderView");
pub(crate) const WAITER: Type = ("report/view.rs", "struct WaiterView");
pub(crate) const FOREIGN: Type = ("report/view.rs", "struct ForeignView");
pub(crate) const SERVER: Type = ("report/servers.rs", "struct ServerView");
pub(crate) const TTL: Type = ("command/ttl.rs", "struct TtlView");
pub(crate) const RELEASE: Type = ("command/force_release.rs", "struct ReleaseView");
pub(crate) const OUTCOMES_OF_RELEASE: Type = ("command/force_release.rs", "enum Verdict");
pub(crate) const CHECKUP: Type = ("report/checkup.rs", "struct CheckupView");
pub(crate) const NODE: Type = ("report/checkup.rs", "struct NodeView");
pub(crate) const FINDING: Type = ("report/checkup.rs", "struct FindingView");
pub(crate) const TIMELINE: Type = ("report/checkup.rs", "struct TimelineView");
pub(crate) const ACL: Type = ("command/doctor.rs", "struct AclView");
pub(crate) const ENTRY: Type = ("command/history.rs", "struct EntryView");
pub(crate) const STATS: Type = ("command/stats.rs", "struct StatsView");
pub(crate) const CHECK: Type = ("command/check.rs", "struct CheckView");
const WHO: Type = ("report/who.rs", "struct Who");

/// The fields or variants of a type: how each is written in JSON, and what it is.
pub(crate) fn documented((file, name): Type) -> Vec<(String, String)> {
    let source = std::fs::read_to_string(root("src").join(file)).unwrap();
    let lines = source.lines().skip_while(|line| !line.split(['<', '{']).next().unwrap().trim_end().ends_with(name));
    let mut found = Vec::new();
    let mut text = Vec::new();
    let mut is_flat = false;
    let mut is_left_out = false;
    for line in lines.skip(1).take_while(|line| *line != "}").map(str::trim) {
        if let Some(words) = line.strip_prefix("/// ") {
            text.push(words);
            continue;
        }
        is_flat |= line == "#[serde(flatten)]";
        is_left_out |= line == "#[serde(skip)]";
        if line.starts_with('#') || line.is_empty() {
            continue;
        }
        let said = std::mem::take(&mut text).join(" ");
        match line.trim_start_matches("pub ").trim_end_matches(',').split_once(": ") {
            _ if std::mem::take(&mut is_left_out) => {}
            Some(_) if std::mem::take(&mut is_flat) => found.extend(documented(WHO)),
            Some((field, kind)) => found.push((field.to_owned(), format!("{said} ({})", in_json(kind)))),
            None => found.push((snake(line.trim_end_matches(',')), said)),
        }
    }
    assert!(!found.is_empty(), "{name} is not in {file}");
    for (field, text) in &found {
        assert!(!text.starts_with('('), "{name} does not say what {field} is");
    }
    found
}

/// The JSON type of a Rust type.
fn in_json(kind: &str) -> String {
    let inner = |name: &str| kind.strip_prefix(name)?.strip_suffix('>');
    match kind {
        _ if inner("Option<").is_some() => in_json(inner("Option<").unwrap()) + " or null",
        _ if inner("Vec<").is_some() || kind.starts_with("&'a [") => "list".into(),
        "bool" => "true or false".into(),
        "u8" | "u32" | "u64" | "usize" | "i32" | "f64" | "i64" => "number".into(),
        _ if kind.ends_with("View") || kind == "Who" || kind.contains("Map<") => "object".into(),
        _ => "text".into(),
    }
}

fn snake(name: &str) -> String {
    let mut out = String::new();
    for c in name.chars() {
        if c.is_uppercase() && !out.is_empty() {
            out.push('_');
        }
        out.extend(c.to_lowercase());
    }
    out
}

#[test]
fn the_manual_lists_exactly_the_serialized_fields() {
    use rlock::key::Key;
    use rlock::report::{KeyView, Report};
    use rlock::store::KeyStatus;

    let names = |of| {
        let mut names: Vec<String> = documented(of).into_iter().map(|(name, _)| name).collect();
        names.sort();
        names
    };
    let written = |value: serde_json::Value| {
        let mut names: Vec<String> = value.as_object().unwrap().keys().cloned().collect();
        names.sort();
        names
    };
    let report = Report::new(&Key::parse("k").unwrap(), "local:".into());
    assert_eq!(names(REPORT), written(serde_json::to_value(&report).unwrap()));
    assert_eq!(names(KEY), written(serde_json::to_value(KeyView::new("k", "local:", &KeyStatus::default())).unwrap()));
    assert_eq!(serde_json::to_value(rlock::exit::ExitKind::MaxRuntime).unwrap(), "max_runtime");
}
