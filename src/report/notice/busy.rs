//! The lines about a key that somebody else holds: the busy message, and those printed while waiting.

use std::time::Duration;

use crate::claim::Owner;
use crate::report::phrases::{and_more, held_until_done, inspect_hint, ticked};
use crate::report::turns::UNNAMED;
use crate::store::{ForeignKind, KeyStatus};
use crate::suggestion;
use crate::text::{abridged, fitted, short, short_ms, shown};

const LIMIT: &str = "(--wait sets a limit)";
/// How many columns of a key the live line shows.
const LONGEST_LIVE_KEY: usize = 40;

/// Where a run has found a key busy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BusyIn {
    /// In the configured store.
    Store,
    /// In the local store of `--local-first`.
    LocalFirst,
    /// Among the runs that have adopted one claim.
    Turns,
}

/// Formats the message that the key was not obtained, at once or after `waited`.
pub(super) fn busy(key: &str, held: &KeyStatus, waited: Option<Duration>, queue: BusyIn) -> String {
    let waited =
        waited.map(|waited| format!("gave up after {} of waiting (--wait), ", short(waited))).unwrap_or_default();
    let hint = match queue {
        BusyIn::Store => inspect_hint(key),
        BusyIn::LocalFirst => format!("--local-first; see: {}", suggestion::local_command("inspect", &[key])),
        BusyIn::Turns => "runs inside one lock take turns; see: man rlock-locks, Nested runs".into(),
    };
    format!("{}; {waited}not run ({hint})", is_held_in(queue, key, held))
}

/// Formats "KEY is held by …" for a run that has asked in `queue`.
pub(in crate::report) fn is_held_in(queue: BusyIn, key: &str, held: &KeyStatus) -> String {
    if queue == BusyIn::Turns { is_held_by_sibling(key, held) } else { is_held(key, held) }
}

pub(super) fn turn_awaited(key: &str, held: &KeyStatus, waited: Duration) -> String {
    let advice = "runs inside one lock take turns; if they need each other, as in a pipeline, pass -s to each";
    format!("waiting {} for its turn: {} ({advice})", short(waited), is_held_by_sibling(key, held))
}

/// Formats "KEY is held by …" for a turn, which has no lease.
fn is_held_by_sibling(key: &str, held: &KeyStatus) -> String {
    let Some(first) = held.holders.first() else { return format!("{} is held by {UNNAMED}", ticked(key)) };
    let owner = first.owner();
    let name = if owner.pid.is_some() { owner.shown() } else { UNNAMED.into() };
    let held_for = short_ms(held.now_ms.saturating_sub(first.since_ms));
    format!("{} is held by {name} for {held_for}{}", ticked(key), and_more(held.more))
}

pub(super) fn queue_full(key: &str, held: &KeyStatus, waiting: usize) -> String {
    format!("{}; {waiting} waiting is more than --max-queue, not run ({})", is_held(key, held), inspect_hint(key))
}

pub(super) fn superseded(key: &str, build: Option<u64>, by: &Owner) -> String {
    let is_lower = build.is_some() && build < by.build;
    let hint = if is_lower { " (to go back, use `run --again`)" } else { "" };
    format!("{}; not run{hint}", superseded_by(key, build, by))
}

pub(in crate::report) fn superseded_by(key: &str, build: Option<u64>, by: &Owner) -> String {
    let own = build.map(|build| format!("build {build} is ")).unwrap_or_default();
    let other = by.build.map(|build| format!("build {build} of ")).unwrap_or_default();
    format!("{}: {own}superseded by {other}{}", ticked(key), by.shown())
}

pub(super) fn held_too_long(key: &str, held: &KeyStatus, most: Duration) -> String {
    format!("{}; that is longer than --warn-held {}, not run ({})", is_held(key, held), short(most), inspect_hint(key))
}

pub(super) fn queued(key: &str, held: &KeyStatus, position: usize, waited: Duration, is_live: bool) -> String {
    let place = if position == 0 { String::new() } else { format!(", position {position}") };
    if is_live {
        // The terminal may cut the line, so the key comes first, and leaves room for the position and the holder.
        let key = fitted(&abridged(&shown(key, usize::MAX), LONGEST_LIVE_KEY), LONGEST_LIVE_KEY + 1);
        return format!("waiting {} for `{key}`{place}: {} {LIMIT}", short(waited), held_until_done(held));
    }
    let waited = if waited.as_secs() == 0 { String::new() } else { format!(" for {} so far", short(waited)) };
    let queue = if position == 0 { "" } else { " in the queue" };
    format!("{}; waiting{waited}{place}{queue} {LIMIT}", is_held(key, held))
}

/// Formats "KEY is held by …". For another program's lock, adds how that lock ends.
fn is_held(key: &str, held: &KeyStatus) -> String {
    let end = match held.foreign.as_ref().map(|foreign| foreign.left) {
        _ if held
            .foreign
            .as_ref()
            .is_some_and(|foreign| matches!(foreign.kind, ForeignKind::Delay | ForeignKind::Recovery)) =>
        {
            " at most".into()
        }
        Some(Some(_)) => " unless its program renews it".into(),
        Some(None) if held.foreign.as_ref().is_some_and(|foreign| foreign.seen.is_empty()) => {
            ": it never expires, and rlock does not remove it".into()
        }
        Some(None) => {
            let command = suggestion::command("force-release --now", &[key]);
            format!(": it never expires; only its program or `{command}` frees it")
        }
        None => String::new(),
    };
    format!("{} is {}{end}", ticked(key), held_until_done(held))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::claim::{ClaimId, Entry, Limit};

    const HELD: &str = "held by backup@db1 (pg_dump, rlock pid 4121) for 12m, lease 21s left";

    fn held(holders: usize) -> KeyStatus {
        let metadata = r#""host":"db1","pid":4121,"user":"backup","cmd":"pg_dump""#.into();
        let id = ClaimId::from_bits(1);
        let limit = Limit::EXCLUSIVE;
        let until_ms = 741_000;
        let entry = Entry { id, limit, process: true, token: 7, since_ms: 0, until_ms, ttl_ms: 30_000, metadata };
        KeyStatus { holders: vec![entry; holders], now_ms: 720_000, ..KeyStatus::default() }
    }

    #[test]
    fn a_busy_line_names_the_holder_and_where_to_look() {
        let busy = |key, holders, waited| busy(key, &held(holders), waited, BusyIn::Store);
        assert_eq!(
            busy("job:a", 1, None),
            format!("`job:a` is {HELD} unless renewed; not run (see: rlock inspect job:a)")
        );
        assert_eq!(
            busy("a b", 0, Some(Duration::from_secs(30))),
            "`a b` is held by something that is not rlock's; gave up after 30s of waiting (--wait), not run (see: rlock inspect 'a b')"
        );
        assert!(busy("k", 2, None).contains("lease 21s left unless renewed, and 1 more; not run"));
    }

    #[test]
    fn a_waiting_line_gives_the_holder_the_time_and_the_position() {
        let line = |ms| queued("k", &held(1), 2, Duration::from_millis(ms), false);
        let place = "position 2 in the queue (--wait sets a limit)";
        assert_eq!(line(130_000), format!("`k` is {HELD} unless renewed; waiting for 2m10s so far, {place}"));
        assert_eq!(line(3), format!("`k` is {HELD} unless renewed; waiting, {place}"));
    }

    #[test]
    fn a_live_line_begins_with_the_key_the_position_and_the_holder() {
        let line = |key: &str| queued(key, &held(1), 2, Duration::from_secs(130), true);
        let seen = |key: &str| fitted(&format!("rlock: {}", line(key)), 100);
        assert_eq!(line("k"), format!("waiting 2m10s for `k`, position 2: {HELD} unless renewed {LIMIT}"));
        assert!(seen("job:backup").contains("`job:backup`, position 2: held by backup@db1 (pg_dump, rlock pid 4121)"));
        assert!(seen(&format!("deploy:{}:api", "x".repeat(500))).contains("xx:api`"));
        for key in ["x".repeat(512), "鍵".repeat(100), "\u{1b}".repeat(100)] {
            let seen = seen(&key);
            assert!(seen.contains(&shown(&key, 4).replace('…', "")), "{seen}");
            assert!(seen.contains("`, position 2: held by backup"), "{seen}");
        }
    }
}
