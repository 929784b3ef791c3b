//! The gauge in which the file of `run --metrics` shows open failures.

use std::collections::BTreeMap;

use super::{Exposition, name_label, quoted, seconds};
use crate::clock::ms;
use crate::job::Failure;
use crate::key::Key;

const NAME: &str = "run_last_failure_timestamp_seconds";
const HELP: &str = "When a run last failed; 0 if a success has followed.";

/// When the shared or the other runs of a job last failed; 0 if that failure has ended.
pub(super) struct FailureSample {
    pub(super) name: Option<String>,
    pub(super) is_shared: bool,
    pub(super) at_ms: u64,
}

/// Formats the gauge for the `failures` of each key. The job `own` has samples even if it has no failure. With
/// `is_own_file`, they include the failures that it has taken over from before it had a name.
pub(super) fn format(keys: &[(&Key, Vec<Failure>)], own: Option<&str>, is_own_file: bool) -> String {
    let mut out = Exposition::default();
    out.begin(NAME, "gauge", HELP);
    for (key, failures) in keys {
        // The samples of `own` come first.
        let mut times = BTreeMap::from([((false, own, false), 0), ((false, own, true), 0)]);
        for failure in failures {
            let name = match failure.line.given_name() {
                None if is_own_file => own,
                name => name,
            };
            let at_ms = times.entry((name != own, name, failure.run.is_reader())).or_default();
            *at_ms = failure.run.at_ms.max(*at_ms);
        }

        for ((_, name, is_shared), at_ms) in times {
            out.sample("", key.as_str(), &format!("{},shared=\"{is_shared}\"", name_label(name)), seconds(at_ms));
        }
    }
    out.text
}

/// Reads the samples of `key` from a file's `text`.
pub(super) fn read(text: &str, key: &Key) -> Vec<FailureSample> {
    let start = format!("rlock_{NAME}{{key={}", quoted(key.as_str()));
    text.lines().filter_map(|line| sample(line.strip_prefix(&start)?)).collect()
}

/// Parses what follows the label `key`.
fn sample(rest: &str) -> Option<FailureSample> {
    let (labels, value) = rest.rsplit_once("\"} ")?;
    let labels = labels.rsplit_once("\",file=\"").map_or(labels, |(others, _)| others);
    let (name, is_shared) = labels.rsplit_once(",shared=\"")?;
    let name = match name {
        "" => None,
        // A label is escaped as a string in JSON is.
        label => serde_json::from_slice(label.strip_prefix(",name=")?.as_bytes()).ok()?,
    };
    let at_ms = ms(humantime::parse_duration(&format!("{value}s")).ok()?);
    Some(FailureSample { name, is_shared: is_shared.parse().ok()?, at_ms })
}

/// Whether `line` is a sample of the gauge, or its help or type.
pub(super) fn has(line: &str) -> bool {
    let rest = line.strip_prefix("# HELP ").or(line.strip_prefix("# TYPE ")).unwrap_or(line);
    rest.strip_prefix("rlock_").is_some_and(|name| name.starts_with(NAME))
}
