//! Phrases that several lines share.

use std::collections::BTreeSet;
use std::time::Duration;

use super::HolderView;
use crate::claim::Entry;
use crate::claim::freeze::FreezeList;
use crate::claim::{Limit, Owner};
use crate::job::LogEntry;
use crate::job::once::job::StoredId;
use crate::job::schedule::period;
use crate::store::{Foreign, KeyStatus};
use crate::suggestion;
use crate::text::{instant, instant_in_seconds, short, short_ms, shown};

/// How much of a key or a foreign value is shown, in columns.
pub(super) const MOST_SHOWN: usize = 120;
/// How many processes a line names.
pub(super) const MOST_NAMED: usize = 5;
/// The reason given for a late renewal when the store reported no error.
pub(super) const STARVED: &str = "rlock or its host was probably suspended or starved of CPU";
/// Ends a text about a revoked holder whose renewal was already overdue.
pub(super) const NOT_RENEWING: &str = "; it was not renewing even before force-release";
/// How long the lock of an `acquire` that follows a CI job lasts.
pub(super) const FOLLOWED: &str = "renewed until its CI job ends";

/// A key in backticks, escaped and cut.
pub fn ticked(key: &str) -> String {
    format!("`{}`", shown(key, MOST_SHOWN))
}

/// Formats an ID of `--once` that nobody needs to type, with a period as its start.
pub(super) fn brief_id(stored: StoredId<'_>) -> String {
    StoredId { id: &period::brief(stored.id), ..stored }.shown()
}

/// Formats a lock's mode: `exclusive`, `shared` or `3 permits`.
pub(super) fn kind(limit: Limit) -> String {
    match u32::from(limit) {
        0 | 1 => kind_name(limit).into(),
        permits => format!("{permits} permits"),
    }
}

/// The kind of a lock in JSON.
pub(super) fn kind_name(limit: Limit) -> &'static str {
    match u32::from(limit) {
        0 => "shared",
        1 => "exclusive",
        _ => "permits",
    }
}

/// Returns a suffix such as ` and 3 more`, or an empty string for 0.
pub fn and_more(more: usize) -> String {
    if more == 0 { String::new() } else { format!(" and {more} more") }
}

/// Returns a hint such as `see: rlock inspect job:backup`, quoted so that it is safe to paste.
pub(crate) fn inspect_hint(key: &str) -> String {
    format!("see: {}", suggestion::command("inspect", &[key]))
}

/// Describes a key's holders, as in `held by backup@db1 (pg_dump, rlock pid 4121) for 12m, lease 21s left`.
pub(super) fn held_by(held: &KeyStatus) -> String {
    holders(held, Wording::Full)
}

/// Like [`held_by`], for a run that the holders keep out: `held by backup@db1 (pg_dump) for 12m`. The lease is mentioned
/// only if nobody renews it.
pub(super) fn held_briefly(held: &KeyStatus) -> String {
    holders(held, Wording::Brief)
}

#[derive(Clone, Copy)]
enum Wording {
    Full,
    Brief,
}

fn holders(held: &KeyStatus, wording: Wording) -> String {
    let Some(first) = held.holders.first() else {
        return format!("held by {}", held.foreign.as_ref().map_or("something that is not rlock's".into(), foreign));
    };
    let (owner, time): (_, fn(u64) -> String) = match wording {
        Wording::Full => (first.owner(), instant),
        Wording::Brief => (first.owner().without_pid(), instant_in_seconds),
    };
    let name = owner.shown();
    let more = and_more(held.holders.len() - 1 + held.more);
    let left = short_ms(first.until_ms.saturating_sub(held.now_ms));
    if owner.freeze {
        return format!("held by {}, {}", owner.as_freezer(), frozen_until(first, held.now_ms, time));
    }
    if !first.process && !owner.acquired {
        return format!("kept until {}, {left} left, after a run of {name} that ended{more}", instant(first.until_ms));
    }
    let limit = held.holders.iter().fold(first.limit, |limit, holder| limit.stricter(holder.limit));
    let kind = if limit.is_exclusive() { String::new() } else { format!(" ({})", kind(limit)) };
    let held_for = short_ms(held.now_ms.saturating_sub(first.since_ms));
    // Only a lasting lease is overdue and still held.
    if first.process && first.until_ms < held.now_ms {
        return format!("held by {name} for {held_for} (probably suspended){more}{kind}");
    }

    // Judge the renewals as of the store's report, since the holder may have renewed after it.
    let late_ms = HolderView::new(first, false, held.now_ms.saturating_sub(held.age_ms)).not_renewed_ms;
    let lease = match (wording, late_ms, &owner.ci_job) {
        (Wording::Brief, Some(late_ms), _) => format!(" (not renewed for {}, lease {left} left)", short_ms(late_ms)),
        (Wording::Brief, None, Some(_)) => format!(", {FOLLOWED}"),
        (Wording::Full, _, Some(_)) => format!(", lease {left} left, {FOLLOWED}"),
        _ if owner.acquired => format!(", lease {left} left, until {}", time(first.until_ms)),
        (Wording::Brief, None, None) => String::new(),
        (Wording::Full, _, None) => format!(", lease {left} left"),
    };
    format!("held by {name} for {held_for}{lease}{more}{kind}")
}

/// Says when the freezes of the claim `held` end.
fn frozen_until(held: &Entry, now_ms: u64, time: fn(u64) -> String) -> String {
    let freezes = FreezeList::of(held, now_ms);
    let Some(longest) = freezes.longest() else {
        return if freezes.all.is_empty() { "whose freeze is ending" } else { "which waits for other keys" }.into();
    };
    let others = match freezes.all.len() - 1 {
        0 => String::new(),
        1 => ", and another freeze".into(),
        count => format!(", and {count} other freezes"),
    };
    let left = short_ms(longest.until_ms.saturating_sub(now_ms));
    format!("frozen until {}, {left} left{others}", time(longest.until_ms))
}

/// Describes another program's lock, as in `a Laravel job lock (string), 21s left`.
pub(super) fn foreign(Foreign { what, kind, left, .. }: &Foreign) -> String {
    let what = shown(what, MOST_SHOWN);
    let kind = shown(kind.name(), MOST_SHOWN);
    let kind = if what.split_whitespace().any(|word| word == kind) { String::new() } else { format!(" ({kind})") };
    format!("{what}{kind}, {}", left.map_or("no expiry".into(), |left| format!("{} left", short(left))))
}

/// Describes who revoked a claim and why, if the entry says: `by root@db2 (on call, rlock pid 77): disk full`.
pub fn revoked_by(entry: &LogEntry) -> Option<String> {
    let reason = entry.reason.as_ref().map(|reason| format!(": {}", shown(reason, 256))).unwrap_or_default();
    Some(format!("by {}{reason}", Owner::from_members(entry.by.as_ref()?).shown()))
}

/// Says who ran `force-release` and why, if the entry says, as in `root@db2 ran force-release (reason: disk full)`.
pub(super) fn forced(entry: &LogEntry) -> Option<String> {
    let reason = entry.reason.as_ref().map(|reason| format!(" (reason: {})", shown(reason, 256))).unwrap_or_default();
    Some(format!("{} ran force-release{reason}", Owner::from_members(entry.by.as_ref()?).without_pid().shown()))
}

/// Says how long there is to resume a holder after Ctrl-Z, and what happens `otherwise`.
pub(super) fn suspended(left: Duration, otherwise: &str) -> String {
    format!("suspended, so the lock is not being renewed; resume within {}, or {otherwise}", short(left))
}

/// Names the option of `force-release` that does not wait for `holders`, and the condition under which it is safe.
pub(super) fn now_advice(holders: impl IntoIterator<Item = Owner>) -> String {
    let hosts: BTreeSet<_> = holders.into_iter().map(|owner| owner.host).collect();
    let host = match hosts.first() {
        Some(Some(host)) if hosts.len() == 1 => shown(host, MOST_SHOWN),
        _ => "each holder's host".into(),
    };
    format!("if you know {host} is down, use --now; if it is up, two commands would run")
}

/// Returns the warning that remote work may continue after a `client` such as ssh is stopped.
pub(super) fn may_go_on(client: &str) -> String {
    let manual = "man rlock-fencing, Work that runs elsewhere";
    format!("the work that {client} has started may go on without the lock (see: {manual})")
}
