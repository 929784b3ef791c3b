//! `rlock history`: the entries of a key's log.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::client::Client;
use crate::claim::{ClaimId, Limit};
use crate::clock::ms;
use crate::exit::{Exit, ExitKind};
use crate::history::{Cause, LogEntry, LogEvent, MOST_ENTRIES, RunVerdict, Span, word};
use crate::key::Key;
use crate::report::{Notice, Owner, aligned, revoked_by};
use crate::settings::{Selection, Settings};
use crate::text::{instant, local_time, short_ms, shown};

#[derive(Serialize)]
struct EntryView<'a> {
    /// The format version.
    v: u8,
    /// The key.
    key: &'a str,
    /// When the entry was written, by the store's clock.
    logged_at: String,
    /// acquired, finished, released, restored, lost or condemned.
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
    /// The fields that a newer rlock has added.
    unknown: BTreeMap<&'a str, &'a serde_json::Value>,
    /// The claim's owner.
    #[serde(flatten)]
    owner: Owner,
}

/// Prints the selected entries of all keys, oldest first.
pub fn history(settings: &Settings, keys: &[Key], selection: Selection) -> anyhow::Result<Exit> {
    let mut client = Client::open(settings)?;
    let mut all = Vec::new();
    for key in BTreeSet::from_iter(keys) {
        let log = client.history(key, MOST_ENTRIES)?;
        let span = log.span(selection.since.map_or(0, |since| log.now_ms.saturating_sub(ms(since))));
        let cut_runs = span.cut_runs;
        let cut_skips = if selection.failed { 0 } else { span.unlisted_skips() };
        let entries = select(span, selection.failed);
        let is_enough = selection.lines.is_some_and(|lines| lines <= entries.len());
        if log.entries.is_empty() && entries.is_empty() {
            client.logger.log(&Notice::EmptyLog(key.as_str(), log.totals.last_success_ms));
            client.note_default_store();
        } else if (cut_runs > 0 || cut_skips > 0) && !is_enough {
            client.logger.log(&Notice::LogCut(key.as_str(), cut_runs, cut_skips));
        }
        all.extend(entries.into_iter().map(|entry| (key.as_str(), entry)));
    }
    all.sort_by_key(|(_, entry)| entry.at_ms);
    let all = &all[selection.lines.map_or(0, |lines| all.len().saturating_sub(lines))..];
    if !all.is_empty() {
        let head = ["TIME", "KEY", "EVENT", "WAITED", "HELD", "WHO", "DETAILS"].map(str::to_owned).to_vec();
        let rows = std::iter::once(head).chain(all.iter().map(|(key, entry)| row(key, entry)));
        client.print(all.iter().map(|(key, entry)| view(key, entry)), || aligned(&rows.collect::<Vec<_>>()))?;
    }
    Ok(ExitKind::Ok.exit())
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

fn token(entry: &LogEntry) -> Option<u64> {
    entry.token.filter(|token| *token > 0 && entry.limit == Some(Limit::EXCLUSIVE))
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
        claim: entry.id,
        token: token(entry),
        limit: entry.limit.map(Into::into),
        held_ms: entry.held_ms,
        waited_ms: entry.waited_ms,
        renewals: entry.renewals,
        by: entry.by.as_deref().map(Owner::from_members),
        reason: entry.reason.as_deref(),
        unknown: entry.newer_fields(),
        owner: Owner::from_members(&entry.record),
    }
}

fn row(key: &str, entry: &LogEntry) -> Vec<String> {
    let outcome = match (entry.outcome.as_deref(), entry.code) {
        (Some("ran"), Some(0)) if entry.cause().is_none() => Some("succeeded".into()),
        (Some("ran"), _) => Some("failed".into()),
        (outcome, _) => outcome.map(Into::into),
    };
    let owner = Owner::from_members(&entry.record);
    let once = owner.once.as_ref().map(|id| format!("once {id}"));
    let code = entry.code.filter(|code| *code != 0).map(|code| format!("exit {code}"));
    let token =
        if entry.event == LogEvent::Acquired { token(entry).map(|token| format!("token {token}")) } else { None };
    let unknown = entry.newer_fields().into_iter().map(|(name, value)| format!("{name}={value}"));
    let unproven = entry.is_unproven().then(|| "another run may have held it meanwhile".into());
    let details: Vec<String> = [outcome, code, entry.cause().map(word), token, once, unproven, revoked_by(entry)]
        .into_iter()
        .flatten()
        .chain(unknown)
        .collect();
    let waited = entry.waited_ms.map_or("-".into(), short_ms);
    let held = entry.held_ms.map_or("-".into(), short_ms);
    let event = shown(&word(&entry.event), 20);
    vec![local_time(entry.at_ms), shown(key, 120), event, waited, held, owner.shown(), shown(&details.join(", "), 500)]
}
