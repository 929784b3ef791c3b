//! `rlock history`: the entries of a key's log.

mod fold;
mod table;

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use self::table::{table, token};
use super::client::Client;
use super::damage::{Damage, why_damaged};
use crate::claim::ClaimId;
use crate::clock::ms;
use crate::exit::{Exit, ExitKind};
use crate::history::{Cause, LogEntry, LogEvent, MOST_ENTRIES, RunVerdict, Span};
use crate::key::Key;
use crate::report::{Notice, Owner, Screen};
use crate::settings::{Selection, Settings};
use crate::text::instant;

#[derive(Serialize)]
struct EntryView<'a> {
    /// The format version.
    v: u8,
    /// The key.
    key: &'a str,
    /// When the entry was written, by the store's clock.
    logged_at: String,
    /// acquired, finished, released, restored, lost, condemned, or step for a run that has adopted an `acquire`.
    event: &'a LogEvent,
    /// What the run counts as, in the one entry that counts it; see rlock-monitoring(7).
    result: Option<RunVerdict>,
    /// What the outcome and the code leave unsaid, as in the report.
    cause: Option<Cause>,
    /// The outcome of a finished run, as in its report; unproven if a claim was restored although another run may have
    /// held the key meanwhile.
    outcome: Option<&'a str>,
    /// Its exit code.
    code: Option<u8>,
    /// The number of the signal that killed the command or ended the wait.
    signal: Option<i32>,
    /// With --keep-stderr, the end of what a failed command wrote there.
    stderr: Option<&'a str>,
    /// The claim.
    claim: Option<ClaimId>,
    /// Its fencing token, if it held exclusively.
    token: Option<u64>,
    /// How many may hold at once; 1 is exclusive, 0 shared.
    limit: Option<u32>,
    /// How long it held the key.
    held_ms: Option<u64>,
    /// How long it waited.
    waited_ms: Option<u64>,
    /// How often its lease was renewed.
    renewals: Option<u64>,
    /// Who force-released it, with host, pid, user and label as below.
    by: Option<Owner>,
    /// The text of their --reason.
    reason: Option<&'a str>,
    /// Likewise who released it, if that was not where it was acquired.
    released_by: Option<Owner>,
    /// How long after the end of the lease the last KILL was sent, if it was late.
    killed_late_ms: Option<u64>,
    /// The fields that a newer rlock has added.
    unknown: BTreeMap<&'a str, &'a serde_json::Value>,
    /// The claim's owner.
    #[serde(flatten)]
    owner: Owner,
}

/// Prints the selected entries of all keys, oldest first.
pub fn history(settings: &Settings, keys: &[Key], selection: Selection) -> anyhow::Result<Exit> {
    let mut client = Client::open(settings)?;
    let mut has_log = false;
    let width = Screen::width();
    let is_folded = width.is_some() && !settings.output.json;
    let (lines, damage) = Damage::read_each(BTreeSet::from_iter(keys), why_damaged, |key| {
        let log = client.history(key, MOST_ENTRIES)?;
        has_log |= !log.entries.is_empty();
        let span = log.span(selection.since.map_or(0, |since| log.now_ms.saturating_sub(ms(since))));
        let cut_runs = span.cut_runs;
        let cut_skips = if selection.failed { 0 } else { span.unlisted_skips() };
        let entries = select(span, selection.failed);
        let lines =
            if is_folded { fold::folded(key.as_str(), &entries) } else { fold::unfolded(key.as_str(), entries) };
        let is_enough = selection.lines.is_some_and(|most| most <= lines.len());
        if log.entries.is_empty() && lines.is_empty() {
            client.logger.log(&Notice::EmptyLog(key.as_str(), log.totals.last_success_ms));
            client.note_default_store();
            client.hint_at_list(key.as_str());
        } else if (cut_runs > 0 || cut_skips > 0) && !is_enough {
            client.logger.log(&Notice::LogCut(key.as_str(), cut_runs, cut_skips));
        }
        Ok(lines)
    })?;
    let mut all: Vec<_> = lines.into_iter().flatten().collect();
    all.sort_by_key(|line| line.entry.at_ms);
    let all = &all[selection.lines.map_or(0, |lines| all.len().saturating_sub(lines))..];
    if !all.is_empty() {
        client.print(all.iter().map(|line| view(line.key, &line.entry)), || table(all, width))?;
    } else if has_log {
        client.note_nothing_found("no entry matches the options");
    }
    Ok(damage.report(&client.logger, ExitKind::Ok.exit()))
}

fn select(Span { mut entries, .. }: Span, only_failed: bool) -> Vec<LogEntry> {
    // The release that carried a `finished` adds nothing to it.
    entries.dedup_by(|next, last| {
        last.event == LogEvent::Finished && next.event == LogEvent::Released && last.id == next.id
    });
    // Nor does one that is all that remains of a skip.
    let mut seen = BTreeSet::new();
    entries.retain(|entry| {
        let is_first = seen.insert(entry.id);
        !(is_first && entry.event == LogEvent::Released && entry.is_minor())
    });
    entries.retain(|entry| entry.is_failure() || entry.is_unproven() || !only_failed);
    entries
}

fn view<'a>(key: &'a str, entry: &'a LogEntry) -> EntryView<'a> {
    EntryView {
        v: 1,
        key,
        logged_at: instant(entry.at_ms),
        event: &entry.event,
        result: entry.verdict(),
        cause: entry.cause(),
        outcome: entry.outcome.as_deref(),
        code: entry.code,
        signal: entry.signal(),
        stderr: entry.stderr(),
        claim: entry.id,
        token: token(entry),
        limit: entry.limit.map(Into::into),
        held_ms: entry.held_ms,
        waited_ms: entry.waited_ms,
        renewals: entry.renewals,
        by: entry.by.as_deref().map(Owner::from_members),
        reason: entry.reason.as_deref(),
        released_by: entry.released_by().map(Owner::from_members),
        killed_late_ms: entry.killed_late_ms(),
        unknown: entry.newer_fields(),
        owner: Owner::from_members(&entry.record),
    }
}
