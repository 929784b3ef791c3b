//! What `doctor` prints, as text and as JSON.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Serialize, Serializer};
use serde_json::Value;

use super::table::aligned;
use crate::clock::{ms, us};
use crate::settings::subcommands_using;
use crate::store::doctor::{DoctorReport, Finding, INCOMPLETE, ServerReport};
use crate::text::{short_ms, shown, size};
use crate::timing;

/// The most characters shown of a fact about a server.
const LONGEST_FACT: usize = 200;
/// The most characters shown of a finding, which may quote a server or two keys.
const LONGEST_SENTENCE: usize = 2500;

/// The result of `doctor`.
#[derive(Serialize)]
pub struct DoctorView {
    /// The format version.
    v: u8,
    /// The store, without secrets.
    store: String,
    /// Whether the diagnosis was complete and found no problem, but for what --accept names.
    pub safe: bool,
    /// Whether the store revealed enough to be judged.
    complete: bool,
    /// Its servers, or its directory.
    nodes: Vec<NodeView>,
    /// The time to connect in microseconds: the slowest name look-up, connection and TLS handshake, added up. It is
    /// null for the local store.
    connect_us: Option<u64>,
    #[serde(skip)]
    connect_steps: Vec<(&'static str, u64)>,
    /// The problems, then the notes.
    findings: Vec<FindingView>,
    /// What happens when renewals fail, counted from the last one that succeeded.
    timeline: TimelineView,
    /// With --key, the settings of its runs that are no defaults, each with `name`, `value`, `source` and the
    /// `subcommands` that take it.
    settings: Vec<SettingView>,
    #[serde(skip)]
    accepted: Vec<String>,
}

#[derive(Serialize)]
struct NodeView {
    /// The server or directory, without secrets.
    name: String,
    /// The time of a request in microseconds; null if the node did not answer.
    round_trip_us: Option<u64>,
    /// How far its clock is ahead of this host's; negative if behind.
    clock_ahead_ms: Option<i64>,
    /// What the server revealed, such as flavour, version, role and appendonly; unknown facts are absent.
    facts: FactsView,
}

struct FactsView(Vec<(&'static str, Value)>);

#[derive(Serialize)]
pub(super) struct SettingView {
    pub(super) name: String,
    pub(super) value: String,
    pub(super) source: String,
    subcommands: Vec<&'static str>,
}

impl SettingView {
    pub(super) fn new(setting: &[String; 3]) -> Self {
        let [name, value, source] = setting.clone();
        Self { subcommands: subcommands_using(&name), name, value, source }
    }
}

impl Serialize for FactsView {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(name, value)| (name, value)))
    }
}

#[derive(Serialize)]
struct FindingView {
    /// The name of the check, such as eviction or permissions.
    check: &'static str,
    /// Either problem or note.
    severity: &'static str,
    /// The names of the nodes concerned; empty for the store as a whole.
    nodes: Vec<String>,
    /// What was found.
    what: String,
    /// Why it matters for a lock.
    why: &'static str,
    /// How to fix it.
    fix: String,
    /// Whether --accept names the check, which makes a problem a note.
    accepted: bool,
}

/// The course of a lease that is no longer renewed.
#[derive(Serialize)]
#[expect(clippy::struct_field_names, reason = "JSON names end in their unit")]
pub struct TimelineView {
    /// The time from the last successful renewal until the next is due.
    renew_ms: u64,
    /// The time from the last successful renewal until the command gets the first signal.
    signal_ms: u64,
    /// The time from the last successful renewal until the command gets KILL.
    kill_ms: u64,
    /// The time from the last successful renewal until the key is free: the ttl.
    free_ms: u64,
    /// The longest outage of the store that never disturbs a command.
    outage_ms: u64,
}

impl TimelineView {
    /// Computes when a command with few processes is signalled and killed if its lease is no longer renewed.
    pub fn new(ttl: Duration, kill_delay: Duration, round_trip: Option<Duration>) -> Self {
        let kill = ttl.saturating_sub(timing::margin(ttl) + timing::slack(ttl, 0));
        let renew = timing::renew_every(ttl);
        let signal = kill.saturating_sub(kill_delay);
        let outage = timing::survived_outage(ttl, kill_delay, round_trip);
        Self { renew_ms: ms(renew), signal_ms: ms(signal), kill_ms: ms(kill), free_ms: ms(ttl), outage_ms: ms(outage) }
    }

    fn text(&self) -> String {
        let events = [
            (0, "the last renewal that succeeds"),
            (self.renew_ms, "the next renewal, retried from here on"),
            (self.signal_ms, "the first signal (with --on-lost terminate)"),
            (self.kill_ms, "KILL"),
            (self.free_ms, "the key is free for others"),
        ];
        let rows = aligned(&events.map(|(at_ms, what)| vec![String::new(), tenths(at_ms), what.into()]));
        let ttl = tenths(self.free_ms);
        let outage = tenths(self.outage_ms);
        format!("If the store stops answering, with a ttl of {ttl}:\n{rows}An outage of up to {outage} is survived.\n")
    }
}

/// Formats a duration to a tenth of a second, since the first signal, KILL and a lease's end can be that close.
fn tenths(time_ms: u64) -> String {
    let all = (time_ms + 50) / 100;
    let fraction = if all.is_multiple_of(10) { String::new() } else { format!(".{}", all % 10) };
    let units = [(all / 36_000, "h"), (all / 600 % 60, "m")];
    let large = units.map(|(count, unit)| if count > 0 { format!("{count}{unit}") } else { String::new() }).concat();
    if all > 0 && all.is_multiple_of(600) { large } else { format!("{large}{}{fraction}s", all % 600 / 10) }
}

/// Formats a time to a hundredth of a millisecond, unless it is a second or more.
fn precise(time_us: u64) -> String {
    let millis = time_us / 1000;
    if millis < 1000 { format!("{millis}.{:02}ms", time_us % 1000 / 10) } else { short_ms(millis) }
}

impl DoctorView {
    /// Builds the view of `report`, with its texts escaped and truncated.
    pub fn new(store: String, report: &DoctorReport, timeline: TimelineView) -> Self {
        let complete = report.blind.is_none();
        let safe = complete && !report.findings.iter().any(|finding| finding.is_problem);
        let nodes = report.nodes.iter().map(NodeView::new).collect();
        let findings = report.findings.iter().map(FindingView::new).collect();
        Self {
            v: 1,
            store,
            safe,
            complete,
            nodes,
            connect_us: None,
            connect_steps: Vec::new(),
            findings,
            timeline,
            settings: Vec::new(),
            accepted: Vec::new(),
        }
    }

    /// Adds the `steps` of connecting, each with its name and its time in microseconds.
    pub(crate) fn with_connect_time(self, steps: Vec<(&'static str, u64)>) -> Self {
        let connect_us = steps.iter().map(|(_, time_us)| *time_us).reduce(u64::saturating_add);
        Self { connect_us, connect_steps: steps, ..self }
    }

    fn connect_text(&self) -> Option<String> {
        let steps: Vec<_> = self.connect_steps.iter().map(|(name, us)| format!("{name} {}", precise(*us))).collect();
        Some(format!("Time to connect: {} ({})\n", precise(self.connect_us?), steps.join(", ")))
    }

    pub(crate) fn with_settings(self, settings: &[[String; 3]]) -> Self {
        Self { settings: settings.iter().map(SettingView::new).collect(), ..self }
    }

    fn settings_text(&self) -> String {
        let row = |it: &SettingView| {
            let subcommands = format!("for {}", it.subcommands.join(", "));
            ["", &it.name, &it.value, &it.source, &subcommands].map(|cell| shown(cell, LONGEST_FACT)).into()
        };
        let rows: Vec<_> = self.settings.iter().map(row).collect();
        format!("Runs on the key have these settings, and otherwise the defaults:\n{}", aligned(&rows))
    }

    /// Applies `--accept`: downgrades the problems found by these `checks` to notes.
    pub(crate) fn accepting(mut self, checks: &[String]) -> Self {
        let is_accepted = |check| checks.iter().any(|name| name == check);
        for finding in self.findings.iter_mut().filter(|finding| is_accepted(finding.check)) {
            finding.accepted = true;
            finding.severity = "note";
        }
        self.findings.sort_by_cached_key(|finding| finding.severity != "problem");
        self.accepted = checks.to_vec();
        self.safe = self.open_checks().is_empty();
        self
    }

    /// Returns the names of the failed checks that `--accept` does not cover.
    fn open_checks(&self) -> BTreeSet<&'static str> {
        let problems = self.findings.iter().filter(|finding| finding.severity == "problem");
        let is_blind = !self.complete && !self.accepted.iter().any(|name| name == INCOMPLETE);
        problems.map(|finding| finding.check).chain(is_blind.then_some(INCOMPLETE)).collect()
    }

    /// Formats the output of `doctor`: the servers, what happens when renewals fail if `with_timeline` is set, the
    /// findings and the verdict.
    pub fn text(&self, with_timeline: bool) -> String {
        let verdict = match self.findings.iter().filter(|finding| finding.severity == "problem").count() {
            0 => "No problems".into(),
            1 => "1 problem".into(),
            count => format!("{count} problems"),
        };
        let mut parts: Vec<_> = self.nodes.iter().map(NodeView::text).collect();
        parts.extend(self.connect_text());
        parts.extend((!self.settings.is_empty()).then(|| self.settings_text()));
        parts.extend(with_timeline.then(|| self.timeline.text()));
        parts.extend(self.findings.iter().map(|finding| finding.text(self.nodes.len())));
        if !self.safe {
            let mut names: BTreeSet<&str> = self.open_checks();
            names.extend(self.accepted.iter().map(String::as_str));
            let names = Vec::from_iter(names).join(",");
            parts.push(format!("To accept what you know of and cannot change: --accept {names}\n"));
        }
        parts.push(format!("{verdict} found{}.\n", if self.complete { "" } else { ", but the check is incomplete" }));
        parts.join("\n")
    }
}

impl NodeView {
    fn new(node: &ServerReport) -> Self {
        let safe = |value: &Value| value.as_str().map_or(value.clone(), |text| shown(text, LONGEST_FACT).into());
        Self {
            name: shown(&node.name, LONGEST_FACT),
            round_trip_us: node.round_trip.map(us),
            clock_ahead_ms: node.clock.map(|clock| clock.ahead_ms),
            facts: FactsView(node.facts.iter().map(|(name, value)| (*name, safe(value))).collect()),
        }
    }

    fn text(&self) -> String {
        let round_trip = self.round_trip_us.map(precise);
        let mut rows = vec![("round trip", round_trip.unwrap_or("no answer".into()))];
        rows.extend(self.clock_ahead_ms.map(|ahead| match ahead {
            -1..=1 => ("clock", "same as this host's".into()),
            2.. => ("clock", format!("{} ahead", short_ms(ahead.unsigned_abs()))),
            _ => ("clock", format!("{} behind", short_ms(ahead.unsigned_abs()))),
        }));
        rows.extend(self.facts.0.iter().map(|(name, value)| match (name.strip_suffix("_bytes"), value) {
            (Some(name), _) => (name, size(value.as_u64().unwrap_or_default())),
            _ if *name == "uptime_ms" => ("up for", short_ms(value.as_u64().unwrap_or_default())),
            (_, Value::Bool(is_on)) => (*name, if *is_on { "yes" } else { "no" }.into()),
            (_, Value::String(text)) => (*name, text.clone()),
            _ => (*name, value.to_string()),
        }));
        let rows = rows.into_iter().map(|(name, value)| vec![String::new(), name.replace('_', " "), value]);
        format!("{}\n{}", self.name, aligned(&rows.collect::<Vec<_>>()))
    }
}

impl FindingView {
    fn new(finding: &Finding) -> Self {
        Self {
            check: finding.check,
            severity: if finding.is_problem { "problem" } else { "note" },
            nodes: finding.nodes.iter().map(|name| shown(name, LONGEST_FACT)).collect(),
            what: shown(&finding.what, LONGEST_SENTENCE),
            why: finding.why,
            fix: shown(&finding.fix, LONGEST_SENTENCE),
            accepted: false,
        }
    }

    /// Formats the finding. `all` is the store's total number of nodes.
    fn text(&self, all: usize) -> String {
        let on = match self.nodes.len() {
            count if count == 0 || all == 1 => String::new(),
            count if count == all => "  on   every server\n".into(),
            _ => format!("  on   {}\n", self.nodes.join(", ")),
        };
        let kind = if self.accepted { "accepted" } else { self.severity };
        format!("{kind}: {}\n{on}  why  {}\n  fix  {}\n", self.what, self.why, self.fix)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_keep_their_tenths() {
        assert_eq!([0, 666, 29_398, 59_990, 3_661_500].map(tenths), ["0s", "0.7s", "29.4s", "1m", "1h1m1.5s"]);
    }

    #[test]
    fn text_from_a_server_is_escaped() {
        let evil = "\u{1b}[2J";
        let nodes =
            vec![ServerReport { name: evil.into(), facts: vec![("role", evil.into())], ..ServerReport::default() }; 2];
        let report = DoctorReport { nodes, findings: vec![Finding::note("", evil, "", evil).on(evil)], blind: None };
        let timeline = TimelineView::new(timing::LEAST_TTL, Duration::ZERO, None);
        assert!(!DoctorView::new(String::new(), &report, timeline).text(true).contains('\u{1b}'));
    }
}
