//! Extracts the JSON fields and their doc comments from the source, so that the manual cannot omit one.

use crate::docs::{files_in, read};

/// A module of the source, and a type in it or below it.
pub(crate) type Type = (&'static str, &'static str);

pub(crate) const REPORT: Type = ("report", "struct Report");
pub(crate) const DRY_RUN: Type = ("report", "struct DryRunView");
pub(crate) const KEY: Type = ("report", "struct KeyView");
pub(crate) const ACQUIRED: Type = ("run", "struct AcquiredView");
pub(crate) const HOLDER: Type = ("report", "struct HolderView");
pub(crate) const WAITER: Type = ("report", "struct WaiterView");
pub(crate) const FOREIGN: Type = ("report", "struct ForeignView");
pub(crate) const SERVER: Type = ("report", "struct ServerView");
pub(crate) const TTL: Type = ("subcommand", "struct TtlView");
pub(crate) const RELEASE: Type = ("subcommand", "struct ReleaseView");
pub(crate) const OUTCOMES_OF_RELEASE: Type = ("subcommand/force_release", "enum Verdict");
pub(crate) const CLAIM_RESULT: Type = ("subcommand", "struct ClaimResultView");
pub(crate) const OUTCOMES_OF_CLAIM: Type = ("subcommand/claim_result", "enum ClaimEffect");
pub(crate) const DOCTOR: Type = ("report", "struct DoctorView");
pub(crate) const NODE: Type = ("report", "struct NodeView");
pub(crate) const FINDING: Type = ("report", "struct FindingView");
pub(crate) const TIMELINE: Type = ("report", "struct TimelineView");
pub(crate) const ACL: Type = ("subcommand", "struct AclView");
pub(crate) const ENTRY: Type = ("subcommand", "struct EntryView");
pub(crate) const STATS: Type = ("subcommand", "struct StatsView");
pub(crate) const CHECK: Type = ("subcommand", "struct CheckView");
pub(crate) const JOB: Type = ("report", "struct JobView");
pub(crate) const ROW: Type = ("report", "struct RowView");
pub(crate) const STATES: Type = ("job", "enum JobState");
const OWNER: Type = ("claim/owner", "struct Owner");

/// The fields or variants of a type: how each is written in JSON, and what it is.
pub(crate) fn documented((module, name): Type) -> Vec<(String, String)> {
    let source = source_with(module, name);
    let lines = source.lines().skip_while(|line| !declares(line, name));
    let mut found = Vec::new();
    let mut text = Vec::new();
    let mut is_flat = false;
    let mut is_left_out = false;
    let mut renamed = None;
    for line in lines.skip(1).take_while(|line| *line != "}").map(str::trim) {
        if let Some(sentence) = line.strip_prefix("/// ") {
            text.push(sentence);
            continue;
        }
        is_flat |= line == "#[serde(flatten)]";
        is_left_out |= line == "#[serde(skip)]";
        renamed = line.strip_prefix("#[serde(rename = \"").and_then(|rest| rest.strip_suffix("\")]")).or(renamed);
        if line.starts_with('#') || line.is_empty() {
            continue;
        }
        let comment = std::mem::take(&mut text).join(" ");
        let name_in_json = renamed.take();
        let flattens = std::mem::take(&mut is_flat);
        if std::mem::take(&mut is_left_out) {
            continue;
        }
        let field = line.trim_start_matches("pub(crate) ").trim_start_matches("pub(super) ").trim_start_matches("pub ");
        match field.trim_end_matches(',').split_once(": ") {
            Some(_) if flattens => found.extend(documented(OWNER)),
            Some((field, kind)) => {
                found.push((name_in_json.unwrap_or(field).to_owned(), format!("{comment} ({})", in_json(kind))));
            }
            None => found.push((snake(line.trim_end_matches(',')), comment)),
        }
    }
    assert!(!found.is_empty(), "{name} is empty");
    for (field, text) in &found {
        assert!(!text.starts_with('('), "{name} does not say what {field} is");
    }
    found
}

fn declares(line: &str, name: &str) -> bool {
    line.split(['<', '{']).next().unwrap().trim_end().ends_with(name)
}

/// The text of the one file of the module that declares the type.
fn source_with(module: &str, name: &str) -> String {
    let paths = files_in("src").into_iter().filter(|path| path.starts_with(&format!("src/{module}")));
    let sources = paths.map(|path| read(&path));
    let mut found: Vec<String> = sources.filter(|text| text.lines().any(|line| declares(line, name))).collect();
    assert_eq!(found.len(), 1, "files of {module} that declare {name}");
    found.remove(0)
}

/// The JSON type of a Rust type.
fn in_json(kind: &str) -> String {
    let inner = |name: &str| kind.strip_prefix(name)?.strip_suffix('>');
    match kind {
        _ if inner("Option<").is_some() => in_json(inner("Option<").unwrap()) + " or null",
        _ if inner("Vec<").is_some() || kind.starts_with("&'a [") => "list".into(),
        "bool" => "true or false".into(),
        "u8" | "u32" | "u64" | "usize" | "i32" | "f64" | "i64" => "number".into(),
        _ if kind.ends_with("View") || kind == "Owner" || kind.contains("Map<") => "object".into(),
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
    assert_eq!(names(KEY), written(serde_json::to_value(KeyView::of("k", "local:", &KeyStatus::default())).unwrap()));
    assert_eq!(serde_json::to_value(rlock::exit::ExitKind::MaxRuntime).unwrap(), "max_runtime");
}
