//! The lines about a key that is held: busy, waiting.

use std::time::Duration;

use super::{ForeignView, HolderView, Voice, Who};
use crate::claim::ClaimId;
use crate::exit::{Code, Error};
use crate::settings::DEFAULT_PATH;
use crate::store::{Foreign, Look, StoreError};
use crate::text::{instant, quoted, short, short_ms, shown};

/// The longest part shown of a key.
const MOST_SHOWN: usize = 120;

/// That the key is held, by whom, since when, and what is left of the lease. `now_ms` is the store's clock, or the
/// nearest to it that is known.
pub fn held(key: &str, held: &Look, now_ms: u64) -> String {
    format!("`{}` is {}{}", self::key(key), by(held, now_ms), what_ends(key, held))
}

/// Why nothing was run, and where to look. `waited` is how long it was waited for.
pub fn busy(key: &str, held: &Look, now_ms: u64, waited: Option<Duration>) -> String {
    let held = self::held(key, held, now_ms);
    let waited = waited.map(|waited| format!("gave up after {}, ", short(waited))).unwrap_or_default();
    format!("{held}; {waited}not run ({})", inspect_hint(key))
}

/// `see: rlock inspect job:backup`, to be typed as it is.
pub fn inspect_hint(key: &str) -> String {
    format!("see: rlock inspect {}", operand(key))
}

/// That a pattern was given where keys are taken, and where patterns are.
pub fn list_hint(key: &str) -> String {
    format!("`{}` is a key here, not a pattern (see: rlock list {})", self::key(key), operand(key))
}

/// A word of a command line that is no option, whatever it begins with.
fn operand(word: &str) -> String {
    format!("{}{}", if word.starts_with('-') { "-- " } else { "" }, quoted(word))
}

/// That a holder was told to stop so long ago and still holds; `was_late` is whether it had missed its renewals before.
/// In 80 columns there is room for a name and its lease.
pub fn stopping(key: &str, holder: &HolderView, waited: Duration, was_late: bool) -> String {
    let late = if was_late { "; it was not renewed before either, so its rlock is probably gone" } else { "" };
    format!(
        "waited {} for {} to stop, lease {} left, holds `{}`{late}",
        short(waited),
        holder.who.shown(),
        short_ms(holder.left_ms),
        self::key(key)
    )
}

/// What a store's trouble means after `within` of asking: the error with its code. The trouble names the store.
pub fn store_error(trouble: &StoreError, within: Duration) -> Error {
    let within = short(within);
    match trouble {
        StoreError::Indeterminate(text) => Code::Unavailable
            .error(format!("{text}; no answer within {within}, see whether it runs and can be reached from here")),
        StoreError::Unavailable(text) if is_local(text) => {
            Code::Unavailable.error(format!("{text}; not done within {within}"))
        }
        StoreError::Unavailable(text) => {
            Code::Unavailable.error(format!("{text}; not done within {within}, see to the server"))
        }
        StoreError::HostExhausted(text) => Code::Os.error(format!("{text}; not done within {within}")),
        StoreError::ProcessLimit(text) => Code::Os.error(text.clone()),
        StoreError::NotReplicated(text) => Code::Unavailable.error(text.clone()),
        StoreError::Refused(text) => Code::Refused.error(text.clone()),
        StoreError::Config(text) => Code::Config.error(text.clone()),
        StoreError::Cancelled => Code::Software.error("a request was interrupted"),
    }
}

/// That the lock is this host's alone, since nothing names a store; `name` is the local store's.
pub fn unconfigured(name: &str) -> String {
    format!(
        "no store is configured: locking on this host alone, in {name}; name a server, or silence this with \
         RLOCK_URL=local: or url = \"local:\" in {DEFAULT_PATH}"
    )
}

/// Whether words of a store's are about a directory of this host, where no server is to be looked at.
pub(super) fn is_local(words: &str) -> bool {
    words.starts_with("local:")
}

/// `held by …`, in the words of every line.
pub(super) fn by(held: &Look, now_ms: u64) -> String {
    let holders = &held.holders;
    let Some(first) = holders.first() else {
        let foreign =
            held.foreign.as_ref().map(|foreign| ForeignView::after(foreign, now_ms.saturating_sub(held.now_ms)));
        return format!("held by {}", foreign.map_or("something that is not rlock's".into(), |foreign| foreign.line()));
    };
    let more = match holders.len() - 1 + held.more {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    let (who, left) = (Who::from_members(&first.record).shown(), short_ms(first.until_ms.saturating_sub(now_ms)));
    if !first.process {
        return format!("kept until {}, {left} left, after a run of {who} that ended{more}", instant(first.until_ms));
    }
    format!("held by {who} for {}, lease {left} left{more}", short_ms(now_ms.saturating_sub(first.since_ms)))
}

/// What ends the hold of what is not rlock's, behind [`by`]; empty where rlocks hold.
fn what_ends(key: &str, held: &Look) -> String {
    match &held.foreign {
        Some(Foreign { left: Some(_), .. }) => " unless its program renews it".into(),
        Some(Foreign { left: None, .. }) => {
            let now = operand(key);
            format!(": it never passes by itself, only its program or `rlock force-release --now {now}` ends that")
        }
        None => String::new(),
    }
}

/// A key as it is shown in a line.
pub(super) fn key(key: &str) -> String {
    shown(key, MOST_SHOWN)
}

/// When a wait is told of: on a terminal by one live line that is kept up to date, elsewhere by a line after 1 s, after
/// 1, 2 and 4 minutes, then every 5, and when the holder changes: after the first never two within a minute.
#[derive(Debug, Default)]
pub struct Waiting {
    /// When a line was said last. The first counts as one of the wait's beginning.
    told: Option<Duration>,
    holder: Option<ClaimId>,
    /// Whether anything was told.
    is_told: bool,
    /// Whether it was told that the wait has no end.
    is_told_endless: bool,
}

/// What is over sooner is not told.
const FIRST: Duration = Duration::from_secs(1);
pub(super) const MINUTE: Duration = Duration::from_secs(60);

impl Waiting {
    /// When [`Self::tell`] has something new after so long, though nothing happens.
    pub fn next(&self, voice: &Voice, waited: Duration) -> Option<Duration> {
        if voice.output().quiet > 0 {
            return None;
        }
        let is_due = self.told.is_none() || voice.can_be_live();
        is_due.then(|| FIRST.max(Duration::from_secs(waited.as_secs() + 1)))
    }

    /// Tells of the wait if it is time to. To be called after every answer of the store, and about once a second.
    pub fn tell(&mut self, voice: &Voice, waited: Duration, key: &str, position: usize, held: &Look, now_ms: u64) {
        let is_endless = held.foreign.as_ref().is_some_and(|foreign| foreign.left.is_none());
        let is_live = voice.can_be_live();
        // A terminal keeps that line; elsewhere it has its place among the others.
        let at_once = is_endless && !self.is_told_endless && (is_live || self.told.is_none());
        let holder = held.holders.first().map(|holder| holder.id);
        if at_once || !is_live && self.is_due(waited, holder, is_endless) {
            self.told_of(waited, holder, is_endless);
            voice.say_waiting(&line(waited, key, position, held, now_ms));
        }
        if is_live && waited >= FIRST {
            self.is_told = true;
            voice.live(&live_line(waited, key, position, held, now_ms));
        }
    }

    /// Whether the wait was told of at all.
    pub fn is_told(&self) -> bool {
        self.is_told
    }

    fn is_due(&self, waited: Duration, holder: Option<ClaimId>, is_endless: bool) -> bool {
        let Some(told) = self.told else { return waited >= FIRST };
        let is_news = holder != self.holder || is_endless && !self.is_told_endless;
        waited >= told + MINUTE && (is_news || waited >= next(told))
    }

    fn told_of(&mut self, waited: Duration, holder: Option<ClaimId>, is_endless: bool) {
        let is_first = self.told.is_none();
        self.told = Some(if is_first { waited.saturating_sub(FIRST) } else { waited });
        (self.holder, self.is_told) = (holder, true);
        self.is_told_endless |= is_endless;
    }
}

/// The next instant of the schedule after `told`.
pub(super) fn next(told: Duration) -> Duration {
    match told.as_secs() / 60 {
        0 => MINUTE,
        1 => 2 * MINUTE,
        2..4 => 4 * MINUTE,
        minutes => {
            (u32::try_from(minutes).unwrap_or(u32::MAX).saturating_sub(4) / 5).saturating_mul(5).saturating_add(9)
                * MINUTE
        }
    }
}

fn line(waited: Duration, key: &str, position: usize, held: &Look, now_ms: u64) -> String {
    let waited = if waited < FIRST { String::new() } else { format!(" for {}", short(waited)) };
    format!("{}; waiting{waited}, position {position}", self::held(key, held, now_ms))
}

/// The same for a terminal, whose width may cut it: who holds it and since when come first, a key that may be long last.
fn live_line(waited: Duration, key: &str, position: usize, held: &Look, now_ms: u64) -> String {
    format!("{}, position {position}, waited {} for `{}`", by(held, now_ms), short(waited), self::key(key))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::claim::{Entry, Limit};
    use crate::text::fitted;

    fn by_rlocks(holders: &[Entry]) -> Look {
        Look { holders: holders.to_vec(), ..Look::default() }
    }

    fn entry(id: u128, record: &str) -> Entry {
        Entry {
            id: ClaimId::from_bits(id),
            limit: Limit::EXCLUSIVE,
            process: true,
            number: 7,
            since_ms: 1_000_000,
            until_ms: 1_741_000,
            ttl_ms: 30_000,
            record: record.into(),
        }
    }

    const DB1: &str = r#""host":"db1","pid":4121,"user":"backup","cmd":"pg_dump""#;

    #[test]
    fn a_busy_line_says_who_and_where_to_look() {
        let holders = by_rlocks(&[entry(1, DB1)]);
        assert_eq!(
            busy("job:backup", &holders, 1_720_000, None),
            "`job:backup` is held by backup@db1 pid 4121 (pg_dump) for 12m, lease 21s left; not run \
             (see: rlock inspect job:backup)"
        );
        assert_eq!(
            busy("a b", &Look::default(), 0, Some(Duration::from_secs(30))),
            "`a b` is held by something that is not rlock's; gave up after 30s, not run (see: rlock inspect 'a b')"
        );
        let two = by_rlocks(&[entry(1, DB1), entry(2, "")]);
        assert!(busy("k", &two, 0, None).contains("for 0s, lease 29m left and 1 more; not run"));
    }

    #[test]
    fn a_waiting_line_says_how_long_for_what_and_where() {
        let line = |waited| line(waited, "k", 2, &by_rlocks(&[entry(1, DB1)]), 1_720_000);
        let held = "`k` is held by backup@db1 pid 4121 (pg_dump) for 12m, lease 21s left; waiting";
        assert_eq!(line(Duration::from_secs(130)), format!("{held} for 2m10s, position 2"));
        assert_eq!(line(Duration::from_millis(3)), format!("{held}, position 2"));
    }

    #[test]
    fn a_waiting_line_on_a_terminal_begins_with_who_holds_the_key_and_since_when() {
        let line = |key: &str| live_line(Duration::from_secs(130), key, 2, &by_rlocks(&[entry(1, DB1)]), 1_720_000);
        let held = "held by backup@db1 pid 4121 (pg_dump) for 12m, lease 21s left, ";
        assert_eq!(line("k"), format!("{held}position 2, waited 2m10s for `k`"));
        for key in ["x".repeat(512), "鍵".repeat(100), "\u{1b}".repeat(100)] {
            let seen = fitted(&format!("rlock: {}", line(&key)), 80);
            assert!(seen.starts_with(&format!("rlock: {held}")), "{seen}");
            assert!(fitted(&seen, 40).starts_with("rlock: held by backup@db1 pid 4121"), "{seen}");
        }
    }

    /// The instants of the lines of a wait that is looked at then, with this holder each.
    fn told(looks: impl IntoIterator<Item = (Duration, u128, bool)>) -> Vec<Duration> {
        let mut waiting = Waiting::default();
        let is_told = |(at, holder, is_endless): &(Duration, u128, bool)| {
            let holder = Some(ClaimId::from_bits(*holder));
            let is_due = waiting.is_due(*at, holder, *is_endless);
            if is_due {
                waiting.told_of(*at, holder, *is_endless);
            }
            is_due
        };
        looks.into_iter().filter(is_told).map(|(at, ..)| at).collect()
    }

    fn at_each_second(seconds: u64, holder: impl Fn(u64) -> u128) -> Vec<u64> {
        let looks = (0..seconds).map(|s| (Duration::from_secs(s), holder(s), false));
        told(looks).iter().map(Duration::as_secs).collect()
    }

    #[test]
    fn waiting_lines_come_rarer_and_rarer() {
        let told = at_each_second(3600, |_| 1);
        let minutes: Vec<u64> = told.iter().skip(1).map(|s| s / 60).collect();
        assert_eq!(told[0], 1);
        assert_eq!(minutes, [1, 2, 4, 9, 14, 19, 24, 29, 34, 39, 44, 49, 54, 59]);
        assert!(told.iter().skip(1).all(|s| s % 60 == 0), "{told:?}");
    }

    #[test]
    fn a_new_holder_is_told_of_at_most_once_a_minute() {
        let told = at_each_second(400, u128::from);
        assert_eq!(told, [1, 60, 120, 180, 240, 300, 360]);
        // One that comes between two lines of the schedule moves the next of them.
        assert_eq!(at_each_second(400, |s| u128::from(s >= 210)), [1, 60, 120, 210, 270]);
        assert_eq!(at_each_second(400, |s| u128::from(s >= 30)), [1, 60, 120, 240]);
    }

    proptest::proptest! {
        /// Whoever holds the key, and whenever the store answers.
        #[test]
        fn no_two_lines_after_the_first_are_within_a_minute(
            steps in proptest::collection::vec((0..3000_u64, 0..4_u128, proptest::bool::weighted(0.1)), 1..900)
        ) {
            let mut at = Duration::ZERO;
            let told = told(steps.into_iter().map(|(ms, holder, is_endless)| {
                at += Duration::from_millis(ms);
                (at, holder, is_endless)
            }));
            let mut gaps = told.windows(2).map(|pair| pair[1].saturating_sub(pair[0]));
            // The first line comes a second after the wait began, the second a minute after that.
            proptest::prop_assert!(gaps.next().is_none_or(|gap| gap + FIRST >= MINUTE), "{:?}", told);
            proptest::prop_assert!(gaps.all(|gap| gap >= MINUTE), "{:?}", told);
        }
    }
}
