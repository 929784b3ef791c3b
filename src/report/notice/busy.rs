//! The lines about a key that somebody else holds: the busy message, and those printed while waiting.

use std::time::Duration;

use crate::claim::Owner;
use crate::report::phrases::{and_more, held_briefly, inspect_hint, ticked};
use crate::report::turns::UNNAMED;
use crate::store::{ForeignKind, KeyStatus};
use crate::suggestion;
use crate::text::{abridged, fitted, short, short_ms, shown};

/// How many columns of a key the live line shows.
const LONGEST_LIVE_KEY: usize = 40;

/// Where a run has found a key busy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BusyIn {
    /// In the configured store.
    Store,
    /// In the local store of `--local-first`.
    LocalFirst,
    /// Among the runs that share one claim.
    Turns,
}

impl BusyIn {
    /// Says where to learn more about the holders of `key`.
    pub(super) fn hint(self, key: &str) -> String {
        match self {
            Self::Store => inspect_hint(key),
            Self::LocalFirst => format!("see: {}", suggestion::local_command("inspect", &[key])),
            Self::Turns => "see: man rlock-locks, Nested runs".into(),
        }
    }
}

/// Says why the key was not obtained, at once or after `waited`.
pub(super) fn busy(key: &str, held: &KeyStatus, waited: Option<Duration>, queue: BusyIn) -> String {
    let waited = waited.map(|waited| format!("; gave up after {} (--wait)", short(waited))).unwrap_or_default();
    match queue {
        BusyIn::Store => format!("{}{waited}", is_held(key, held)),
        BusyIn::LocalFirst => format!("{} (--local-first){waited}", is_held(key, held)),
        BusyIn::Turns => format!("{}{waited}; runs inside one lock take turns", is_held_by_sibling(key, held)),
    }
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
    format!("{}; {waiting} waiting is more than --max-queue", is_held(key, held))
}

pub(super) fn superseded(key: &str, build: Option<u64>, by: &Owner) -> String {
    let is_lower = build.is_some() && build < by.build;
    let way_out = if is_lower { " (to go back, use `run --again`)" } else { "" };
    format!("{}{way_out}", superseded_by(key, build, by))
}

pub(in crate::report) fn superseded_by(key: &str, build: Option<u64>, by: &Owner) -> String {
    let own = build.map(|build| format!("build {build} is ")).unwrap_or_default();
    let other = by.build.map(|build| format!("build {build} of ")).unwrap_or_default();
    format!("{}: {own}superseded by {other}{}", ticked(key), by.shown())
}

pub(super) fn held_too_long(key: &str, held: &KeyStatus, most: Duration) -> String {
    format!("{}; longer than --warn-held {}", is_held(key, held), short(most))
}

/// The state of a wait in a key's queue.
#[derive(Clone, Copy, Debug, Default)]
pub struct QueuedWait {
    /// The position from 1, or 0 if it is not known.
    pub position: usize,
    /// How long the wait has taken.
    pub waited: Duration,
    /// Whether `--wait` limits the wait.
    pub has_limit: bool,
}

impl QueuedWait {
    pub(super) fn hint(self) -> Option<&'static str> {
        (!self.has_limit).then_some("--wait sets a limit")
    }
}

pub(super) fn queued(key: &str, held: &KeyStatus, place: QueuedWait, is_live: bool) -> String {
    let QueuedWait { position, waited, .. } = place;
    let named = |name| if position == 0 { String::new() } else { format!(", {name} {position}") };
    if is_live {
        // The terminal may cut the line, so the key comes first, and leaves room for the position and the holder.
        let key = fitted(&abridged(&shown(key, usize::MAX), LONGEST_LIVE_KEY), LONGEST_LIVE_KEY + 1);
        let hint = place.hint().map(|hint| format!(" ({hint})")).unwrap_or_default();
        return format!("waiting {} for `{key}`{}: {}{hint}", short(waited), named("position"), held_briefly(held));
    }
    let waited = if waited.as_secs() == 0 { String::new() } else { format!(" {} so far", short(waited)) };
    format!("waiting{waited}{}: {}", named("queue position"), is_held(key, held))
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
    format!("{} is {}{end}", ticked(key), held_briefly(held))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::claim::{ClaimId, Entry, Limit};

    const HELD: &str = "held by backup@db1 (pg_dump) for 12m";

    fn held(holders: usize) -> KeyStatus {
        let metadata = r#""host":"db1","pid":4121,"user":"backup","cmd":"pg_dump""#.into();
        let id = ClaimId::from_bits(1);
        let limit = Limit::EXCLUSIVE;
        let until_ms = 741_000;
        let entry = Entry { id, limit, process: true, token: 7, since_ms: 0, until_ms, ttl_ms: 30_000, metadata };
        KeyStatus { holders: vec![entry; holders], now_ms: 720_000, ..KeyStatus::default() }
    }

    fn place(waited_ms: u64) -> QueuedWait {
        QueuedWait { position: 2, waited: Duration::from_millis(waited_ms), ..QueuedWait::default() }
    }

    #[test]
    fn a_busy_line_names_the_holder() {
        let busy = |key, holders, waited| busy(key, &held(holders), waited, BusyIn::Store);
        assert_eq!(busy("job:a", 1, None), format!("`job:a` is {HELD}"));
        assert_eq!(
            busy("a b", 0, Some(Duration::from_secs(30))),
            "`a b` is held by something that is not rlock's; gave up after 30s (--wait)"
        );
        assert_eq!(busy("k", 2, None), format!("`k` is {HELD} and 1 more"));
        assert_eq!(BusyIn::Store.hint("a b"), "see: rlock inspect 'a b'");
    }

    #[test]
    fn the_lease_is_shown_only_if_nobody_renews_it() {
        let later = KeyStatus { now_ms: 730_000, ..held(1) };
        assert_eq!(is_held("k", &later), format!("`k` is {HELD} (not renewed for 19s, lease 11s left)"));
        // An old report says nothing about the renewals since.
        assert_eq!(is_held("k", &held(1).at(725_000).at(730_000)), format!("`k` is {HELD}"));

        let mut acquired = later;
        acquired.holders[0].metadata += r#","acquired":true"#;
        let until = "lease 11s left, until 1970-01-01T00:12:21Z";
        assert_eq!(is_held("k", &acquired), format!("`k` is {HELD}, {until}"));
    }

    #[test]
    fn a_waiting_line_gives_the_time_the_position_and_the_holder() {
        let line = |ms| queued("k", &held(1), place(ms), false);
        assert_eq!(line(130_000), format!("waiting 2m10s so far, queue position 2: `k` is {HELD}"));
        assert_eq!(line(3), format!("waiting, queue position 2: `k` is {HELD}"));
    }

    #[test]
    fn a_live_line_begins_with_the_key_the_position_and_the_holder() {
        let line = |key: &str| queued(key, &held(1), place(130_000), true);
        let seen = |key: &str| fitted(&format!("rlock: {}", line(key)), 100);
        assert_eq!(line("k"), format!("waiting 2m10s for `k`, position 2: {HELD} (--wait sets a limit)"));
        let limited = queued("k", &held(1), QueuedWait { has_limit: true, ..place(130_000) }, true);
        assert_eq!(limited, format!("waiting 2m10s for `k`, position 2: {HELD}"));
        assert!(seen("job:backup").contains(&format!("`job:backup`, position 2: {HELD}")));
        assert!(seen(&format!("deploy:{}:api", "x".repeat(500))).contains("xx:api`"));
        for key in ["x".repeat(512), "鍵".repeat(100), "\u{1b}".repeat(100)] {
            let seen = seen(&key);
            assert!(seen.contains(&shown(&key, 4).replace('…', "")), "{seen}");
            assert!(seen.contains("`, position 2: held by backup"), "{seen}");
        }
    }
}
