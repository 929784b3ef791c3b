//! `rlock stats`: how the runs in each key's log ended, and how long they held and waited.

use std::collections::HashMap;
use std::time::Duration;

use serde::Serialize;

use super::client::RetryingClient;
use super::search::search;
use crate::exit::{Exit, ExitKind};
use crate::job::{Cause, History, LogEntry, LogEvent, MOST_ENTRIES, RunResult};
use crate::report::table::{Shrink, aligned, aligned_within, fits};
use crate::report::{Screen, ticked};
use crate::settings::{Patterns, Settings, Since};
use crate::store::glob;
use crate::text::{instant, short_ms, shown};

/// The width of the bar in the IN USE column, in characters.
const BAR: u64 = 10;
/// The minimum terminal width for printing two groups of columns side by side.
const WIDE: usize = 120;
/// The column headings: the key, then three groups that become separate tables on a narrow terminal.
const COLUMNS: [&[&str]; 4] = [
    &["KEY"],
    &["RUNS", "OK", "FAILED", "BUSY", "LOST", "FORCED", "RELEASED", "TRIMMED", "LAST OK"],
    &["HELD p50/p90/max", "WAITED p50/p90/max", "SPAN", "IN USE"],
    &["ALREADY DONE", "GAVE UP", "LAST FAILURE"],
];

#[derive(Serialize)]
struct StatsView {
    /// The format version.
    v: u8,
    /// The key.
    key: String,
    /// The start of the time that these statistics cover.
    from_at: String,
    /// The time since `from_at`.
    span_ms: u64,
    /// How many earlier runs the bounds of the log have removed; 0 if the log reaches back beyond --since.
    cut_off: u64,
    /// The number of runs, which is the sum of the seven counts from `succeeded` to `already_done`.
    runs: u64,
    /// The runs whose command ran to its end and exited with 0.
    succeeded: u64,
    /// The runs whose command failed, or that ended in an error or a signal.
    failed: u64,
    /// The runs that did not obtain the lock.
    busy: u64,
    /// The runs that lost their lease or were killed.
    lost: u64,
    /// The runs that force-release stopped.
    force_released: u64,
    /// The claims that were released without an exit code, as after `rlock acquire`.
    released: u64,
    /// The runs that were skipped because --once found their ID done.
    already_done: u64,
    /// The runs whose wait for the lock timed out. They also count as `busy`.
    timeouts: u64,
    /// When a run last succeeded, even if that was before the time that these statistics cover.
    last_success_at: Option<String>,
    /// The time since the last success.
    last_success_age_ms: Option<u64>,
    /// When a run last failed, unless a success has followed.
    last_failure_at: Option<String>,
    /// The time since the last failure, unless a success has followed.
    last_failure_age_ms: Option<u64>,
    /// How long the runs held the key: `p50_ms`, `p90_ms` and `max_ms`.
    held: Option<SpreadView>,
    /// How long the runs waited for the key: `p50_ms`, `p90_ms` and `max_ms`.
    waited: Option<SpreadView>,
    /// For how long at least one run held the key.
    held_total_ms: u64,
    /// The fraction of `span_ms` in which the key was held, from 0 to 1.
    held_share: f64,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[expect(clippy::struct_field_names, reason = "JSON names end in their unit")]
struct SpreadView {
    p50_ms: u64,
    p90_ms: u64,
    max_ms: u64,
}

/// Prints a line for each key that has a log and matches `patterns`, sorted by key.
pub(crate) fn stats(settings: &Settings, patterns: &Patterns, since: Since) -> anyhow::Result<Exit> {
    let mut client = RetryingClient::open(settings)?;
    let mut views = Vec::new();
    let ((), damage) = search(&mut client, patterns, |search| {
        search.logs(MOST_ENTRIES, |key, log| {
            let since_ms = since.at_ms(log.now_ms);
            views.push(StatsView::new(key.as_str(), log, since_ms));
        })
    })?;
    if !views.is_empty() {
        client.print(&views, || table(&views, Screen::width()))?;
    } else if damage.is_empty() {
        client.note_default_store();
    }
    for pattern in patterns.globs() {
        if !damage.has_match(pattern) && !views.iter().any(|view| glob::selects(pattern, &view.key)) {
            let which = pattern.map(|pattern| format!(" that matches {}", ticked(pattern))).unwrap_or_default();
            client.note_nothing_found(&format!("no key{which} has a log"));
            client.note_unsearched();
        }
    }
    Ok(damage.report(&client.logger, ExitKind::Ok.exit()))
}

/// Formats the statistics. On a terminal of `width` columns, adds a bar and splits a table that is too wide into three.
/// A wide terminal gets two tables, with the last success and the last failure in the first.
fn table(views: &[StatsView], width: Option<usize>) -> String {
    let mut rows = vec![COLUMNS.concat().into_iter().map(Into::into).collect()];
    rows.extend(views.iter().map(|view| view.row(width.is_some())));
    let Some(width) = width.filter(|width| !fits(&rows, *width)) else { return aligned(&rows) };
    let part = |names: &[&str]| -> Vec<Vec<String>> {
        let is_wanted = |at: &usize| *at == 0 || names.contains(&rows[0][*at].as_str());
        rows.iter().map(|row| (0..row.len()).filter(is_wanted).map(|at| row[at].clone()).collect()).collect()
    };
    let [_, counts, times, later] = COLUMNS;
    let parts = if width >= WIDE {
        vec![part(&[counts, later].concat()), part(times)]
    } else {
        [counts, times, later].map(part).into()
    };
    parts.into_iter().map(|rows| aligned_within(rows, width, &[Shrink::middle(0, 7)])).collect::<Vec<_>>().join("\n")
}

impl StatsView {
    fn new(key: &str, mut log: History, since_ms: u64) -> Self {
        // Ignore old failures that are kept after their log entries are trimmed: they would inflate the failure rate.
        log.totals.forget_failures_before(u64::MAX);
        let span = log.span(since_ms);
        let is_covered = log.entries.iter().any(|entry| entry.at_ms < since_ms) && span.cut_runs == 0;
        let from_ms = if is_covered { since_ms } else { span.entries.first().map_or(log.now_ms, |entry| entry.at_ms) };
        let runs: Vec<_> = span.entries.iter().filter(|entry| entry.result.is_some()).collect();
        let count = |is_wanted: &dyn Fn(&LogEntry) -> bool| runs.iter().filter(|run| is_wanted(run)).count() as u64;
        let count_of = |result| count(&|run| run.result == Some(result));
        let timeouts = count(&|run| run.cause() == Some(Cause::TimedOut));
        let span_ms = log.now_ms.saturating_sub(from_ms);
        let held_total_ms = held_ms(&log.entries, from_ms, log.now_ms);
        let last_failure_ms = log.totals.last_failure_ms();
        Self {
            v: 1,
            key: key.into(),
            from_at: instant(from_ms),
            span_ms,
            cut_off: span.cut_runs.saturating_add(span.cut_skips),
            runs: count(&|run| !run.is_skip()).saturating_add(span.skips.total()),
            succeeded: count_of(RunResult::Succeeded),
            failed: count_of(RunResult::Failed),
            busy: span.skips.busy.saturating_add(timeouts),
            lost: count_of(RunResult::Lost),
            force_released: count_of(RunResult::ForceReleased),
            released: count_of(RunResult::Released),
            already_done: span.skips.already_done,
            timeouts,
            last_failure_at: last_failure_ms.map(instant),
            last_failure_age_ms: last_failure_ms.map(|at_ms| log.now_ms.saturating_sub(at_ms)),
            last_success_at: log.totals.last_success_ms.map(instant),
            last_success_age_ms: log.last_success_age_ms(),
            held: spread(runs.iter().filter_map(|run| run.held_ms).collect()),
            waited: spread(runs.iter().filter_map(|run| run.waited_ms).collect()),
            held_total_ms,
            held_share: Duration::from_millis(held_total_ms).div_duration_f64(Duration::from_millis(span_ms.max(1))),
        }
    }

    fn row(&self, has_bar: bool) -> Vec<String> {
        let mut row = vec![shown(&self.key, 120)];
        let counts = [self.runs, self.succeeded, self.failed, self.busy, self.lost, self.force_released, self.released];
        row.extend(counts.map(|count| count.to_string()));
        row.push(self.cut_off.to_string());
        let ago = |age_ms: Option<u64>| age_ms.map_or("-".into(), |age| short_ms(age) + " ago");
        row.push(ago(self.last_success_age_ms));
        let three = |it: SpreadView| [it.p50_ms, it.p90_ms, it.max_ms].map(short_ms).join("/");
        row.extend([self.held, self.waited].map(|spread| spread.map_or("-".into(), three)));
        let share = format!("{:.0}%", self.held_share * 100.0);
        row.extend([short_ms(self.span_ms), if has_bar { format!("{share:<4} {}", self.bar()) } else { share }]);
        row.extend([self.already_done.to_string(), self.timeouts.to_string(), ago(self.last_failure_age_ms)]);
        row
    }

    /// Draws the share of time that the key was held. A cell is filled if at least half of it is covered.
    fn bar(&self) -> String {
        let halves = self.held_total_ms.saturating_mul(2 * BAR) / self.span_ms.max(1);
        (0..BAR).map(|cell| if 2 * cell < halves { '█' } else { '·' }).collect()
    }
}

/// Returns the median, the 90th percentile and the maximum, by nearest rank.
fn spread(mut all: Vec<u64>) -> Option<SpreadView> {
    all.sort_unstable();
    let at = |percent: usize| all.get((all.len() * percent).div_ceil(100).checked_sub(1)?).copied();
    Some(SpreadView { p50_ms: at(50)?, p90_ms: at(90)?, max_ms: at(100)? })
}

/// Returns how long finished runs held the key between `from_ms` and `to_ms`. Overlapping holds count once.
fn held_ms(entries: &[LogEntry], from_ms: u64, to_ms: u64) -> u64 {
    let mut grants = HashMap::new();
    let mut holds = Vec::new();
    for entry in entries {
        if entry.event == LogEvent::Acquired {
            grants.insert(entry.id, entry.at_ms);
        } else if (entry.result.is_some() || entry.event == LogEvent::Released)
            && let Some(held_ms) = entry.held_ms
        {
            // Prefer the grant's time as the start, because a loss is logged only when it is noticed.
            let start = grants.get(&entry.id).copied().unwrap_or(entry.at_ms.saturating_sub(held_ms));
            holds.push((start, start.saturating_add(held_ms).min(to_ms)));
        }
    }
    holds.sort_unstable();
    let mut sum = 0;
    let mut covered = from_ms;
    for (start, end) in holds {
        sum += end.saturating_sub(start.max(covered));
        covered = covered.max(end);
    }
    sum
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_values_that_occurred() {
        assert_eq!(spread(vec![]), None);
        assert_eq!(spread(vec![7]), Some(SpreadView { p50_ms: 7, p90_ms: 7, max_ms: 7 }));
        assert_eq!(spread((1..=20).rev().collect()), Some(SpreadView { p50_ms: 10, p90_ms: 18, max_ms: 20 }));
    }

    #[test]
    fn overlapping_holds_count_once_and_only_within_the_span() {
        let run = |(start, at_ms): (u64, u64)| LogEntry {
            at_ms,
            held_ms: Some(at_ms - start),
            ..LogEntry::finished(ExitKind::Ok, 0)
        };
        let entries = [(0, 50), (90, 120), (110, 130), (115, 125), (170, 190)].map(run).into();
        let view = StatsView::new("k", History { entries, now_ms: 200, ..History::default() }, 100);
        assert_eq!((view.runs, view.span_ms, view.held_total_ms), (4, 100, 30 + 20));
        assert_eq!(view.row(true)[13], "50%  █████·····");
    }
}
