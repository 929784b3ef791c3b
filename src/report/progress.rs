//! When a wait, or a store that does not answer, is reported.
//!
//! A terminal shows one live line from the first second on. Elsewhere there is a line after 1 s (2 s for a silent store),
//! after 1, 2 and 4 minutes, then every 5, and when the holder changes; after the first, at most one a minute.
//! `--wait-log` replaces all but the first line with one at each multiple of its interval.

use std::time::Duration;

use super::{BusyIn, Logger, Notice, QueuedWait};
use crate::claim::{ClaimId, Entry};
use crate::clock::{BootInstant, ms};
use crate::store::KeyStatus;

/// The delay before the first progress line. A shorter wait is reported only behind a freeze or an endless lock.
const FIRST: Duration = Duration::from_secs(1);
/// The remaining lease above which a claim of `acquire` counts as a freeze.
const FREEZE: Duration = Duration::from_secs(60 * 60);
/// How long before the end of `--wait` no further line is printed, since the last one says the same.
const QUIET_END: Duration = Duration::from_millis(250);
const MINUTE: Duration = Duration::from_secs(60);

/// Reports the progress of one wait.
#[derive(Debug, Default)]
pub struct WaitProgress {
    latest: Option<Latest>,
    lines: QueueLines,
    /// When rlock last printed that the store is not answering.
    silence_logged: Option<BootInstant>,
    was_live: bool,
    is_releasing: bool,
    /// The value of `--wait`.
    limit: Option<Duration>,
}

/// The last event of the wait.
#[derive(Debug)]
enum Latest {
    Queued { key: String, queue: BusyIn, began: BootInstant, position: usize, held: Box<KeyStatus>, at: BootInstant },
    Silent { error: String, since: BootInstant, until: BootInstant },
}

impl WaitProgress {
    /// Creates a reporter that prints at `interval`, which must not be zero. `None` selects the default schedule.
    pub fn every(interval: Option<Duration>) -> Self {
        Self { lines: QueueLines { interval, ..QueueLines::default() }, ..Self::default() }
    }

    /// Sets the `limit` of `--wait`.
    #[must_use]
    pub fn within(self, limit: Option<Duration>) -> Self {
        Self { limit, ..self }
    }

    /// Whether a run that has `waited` is about to give up.
    fn is_ending(&self, waited: Duration) -> bool {
        self.limit.is_some_and(|limit| waited.saturating_add(QUIET_END) >= limit)
    }

    /// Notes the latest queue position and holders of a wait that started at `began`.
    pub fn queued(&mut self, key: &str, queue: BusyIn, began: BootInstant, position: usize, held: Box<KeyStatus>) {
        self.latest = Some(Latest::Queued { key: key.into(), queue, began, position, held, at: BootInstant::now() });
    }

    /// Notes that the store has been unresponsive from `since`, and that rlock retries up to `until`.
    pub fn silent(&mut self, error: String, since: BootInstant, until: BootInstant) {
        self.latest = Some(Latest::Silent { error, since, until });
    }

    /// Notes that the store's silence now delays the release, which `--store-timeout` does not limit.
    pub(crate) fn begin_release(&mut self) {
        self.is_releasing = true;
    }

    /// Stops the progress lines, because the wait is ending.
    pub fn end(&mut self) {
        self.latest = None;
    }

    /// Whether the user has seen a line about the queue.
    pub fn was_shown(&self) -> bool {
        self.was_live || self.lines.logged.is_some()
    }

    /// When to call [`Self::show`] if no event arrives.
    pub fn next_at(&self, logger: &Logger) -> Option<BootInstant> {
        let next_second = |from: BootInstant| from + Duration::from_secs(BootInstant::now().since(from).as_secs() + 1);
        if logger.output().quiet > 0 {
            return None;
        }
        match *self.latest.as_ref()? {
            Latest::Silent { since, .. } if logger.can_be_live() => Some(next_second(since)),
            Latest::Silent { since, .. } => Some(silence_due(self.silence_logged, since, self.lines.interval)),
            Latest::Queued { began, .. } if self.is_ending(BootInstant::now().since(began)) => None,
            Latest::Queued { began, .. } if self.lines.logged.is_none() || logger.can_be_live() => {
                Some(next_second(began))
            }
            Latest::Queued { began, .. } => Some(began + multiple_after(self.lines.logged?, self.lines.interval?)),
        }
    }

    /// Prints a progress line if one is due.
    pub fn show(&mut self, logger: &Logger) {
        let now = BootInstant::now();
        match &self.latest {
            None => {}
            Some(Latest::Silent { error, since, until }) => {
                let tried = now.since(*since);
                let left = until.since(now);
                if logger.can_be_live() && now >= *since + FIRST {
                    logger.live(&Notice::Retried { error, tried, left, is_release: self.is_releasing });
                } else if now >= silence_due(self.silence_logged, *since, self.lines.interval) {
                    self.silence_logged = Some(now);
                    logger.log(&Notice::StoreSilent { error, tried, left });
                }
            }
            Some(Latest::Queued { began, .. }) if self.is_ending(now.since(*began)) => {}
            Some(Latest::Queued { key, queue, began, position, held, at }) => {
                let waited = now.since(*began);
                let held = &held.at(held.now_ms + ms(now.since(*at)));
                let place = QueuedWait { position: *position, waited, has_limit: self.limit.is_some() };
                let is_live = logger.can_be_live();
                let lines = &mut self.lines;
                let notice = |is_live| match queue {
                    BusyIn::Turns => Notice::TurnAwaited { key, held, waited },
                    BusyIn::Store | BusyIn::LocalFirst => Notice::Queued { key, held, place, is_live },
                };
                let is_frozen = is_frozen(held);
                let is_endless = is_frozen || held.foreign.as_ref().is_some_and(|foreign| foreign.left.is_none());
                // Behind a freeze or a lock that never expires, print a message that stays, even on a terminal, where
                // progress is otherwise redrawn in place.
                let at_once = is_endless && !lines.logged_endless && (is_live || is_frozen || lines.logged.is_none());
                let holder = held.holders.first().map(|holder| holder.id);
                if at_once || !is_live && lines.is_due(waited, holder, is_endless) {
                    lines.note(waited, holder, is_endless);
                    logger.log(&notice(false));
                }
                if is_live && waited >= FIRST {
                    self.was_live = true;
                    logger.live(&notice(true));
                }
            }
        }
    }
}

fn is_frozen(held: &KeyStatus) -> bool {
    let is_long = |holder: &&Entry| holder.until_ms > held.now_ms + ms(FREEZE);
    held.holders.first().filter(is_long).is_some_and(|holder| holder.owner().is_unattended())
}

/// Tracks the "waiting" messages printed so far, other than those redrawn in place, to decide when the next is due.
#[derive(Debug, Default)]
struct QueueLines {
    /// The interval of `--wait-log`; `None` for the default schedule.
    interval: Option<Duration>,
    /// How far into the wait the last progress message came. Without `--wait-log`, the first counts as printed at 0.
    logged: Option<Duration>,
    holder: Option<ClaimId>,
    logged_endless: bool,
}

impl QueueLines {
    fn is_due(&self, waited: Duration, holder: Option<ClaimId>, is_endless: bool) -> bool {
        let Some(logged) = self.logged else { return waited >= FIRST };
        if let Some(interval) = self.interval {
            return waited >= multiple_after(logged, interval);
        }
        let has_changed = holder != self.holder || is_endless && !self.logged_endless;
        waited >= logged + MINUTE && (has_changed || waited >= scheduled_after(logged))
    }

    fn note(&mut self, waited: Duration, holder: Option<ClaimId>, is_endless: bool) {
        self.logged = Some(if self.logged.or(self.interval).is_none() { waited.saturating_sub(FIRST) } else { waited });
        self.holder = holder;
        self.logged_endless |= is_endless;
    }
}

/// Returns when to print the next line about an outage that began at `since`. The previous line, at `logged`, limits
/// the rate even if it was about an earlier outage.
fn silence_due(logged: Option<BootInstant>, since: BootInstant, interval: Option<Duration>) -> BootInstant {
    if let Some((logged, interval)) = logged.zip(interval) {
        return (logged + interval).max(since + 2 * FIRST);
    }
    let next = since
        + logged.filter(|logged| *logged >= since).map_or(2 * FIRST, |logged| scheduled_after(logged.since(since)));
    logged.map_or(next, |logged| next.max(logged + MINUTE))
}

fn multiple_after(logged: Duration, interval: Duration) -> Duration {
    Duration::from_millis((ms(logged) + 1).next_multiple_of(ms(interval)))
}

fn scheduled_after(logged: Duration) -> Duration {
    let minutes = [1, 2].into_iter().chain((4..u32::MAX).step_by(5));
    minutes.map(|minutes| minutes * MINUTE).find(|at| *at > logged).unwrap_or(Duration::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// When lines are printed, given each response's time, holder and whether the key never expires.
    fn printed(responses: impl IntoIterator<Item = (Duration, u128, bool)>) -> Vec<Duration> {
        let mut waiting = QueueLines::default();
        let mut times = Vec::new();
        for (at, holder, is_endless) in responses {
            let holder = Some(ClaimId::from_bits(holder));
            if waiting.is_due(at, holder, is_endless) {
                waiting.note(at, holder, is_endless);
                times.push(at);
            }
        }
        times
    }

    fn at_each_second(seconds: u64, holder: impl Fn(u64) -> u128) -> Vec<u64> {
        let responses = (0..seconds).map(|s| (Duration::from_secs(s), holder(s), false));
        printed(responses).iter().map(Duration::as_secs).collect()
    }

    #[test]
    fn waiting_lines_become_rarer() {
        let printed = at_each_second(3600, |_| 1);
        let minutes: Vec<u64> = printed.iter().skip(1).map(|s| s / 60).collect();
        assert_eq!(printed[0], 1);
        assert_eq!(minutes, [1, 2, 4, 9, 14, 19, 24, 29, 34, 39, 44, 49, 54, 59]);
        assert!(printed.iter().skip(1).all(|s| s % 60 == 0), "{printed:?}");
    }

    #[test]
    fn an_interval_replaces_the_schedule() {
        let second = Duration::from_secs;
        for (interval, expected) in [(1, [1, 2, 3]), (10, [1, 10, 20]), (600, [1, 600, 1200])] {
            let mut lines = QueueLines { interval: Some(second(interval)), ..QueueLines::default() };
            let mut printed = Vec::new();
            for tenth in 0..20_000 {
                let at = second(tenth) / 10;
                let holder = Some(ClaimId::from_bits(tenth.into()));
                if lines.is_due(at, holder, false) {
                    lines.note(at, holder, false);
                    printed.push(at);
                }
            }
            assert_eq!(printed[..3], expected.map(second));
        }
        let at = |seconds| BootInstant::at(second(seconds));
        assert_eq!([None, Some(at(2))].map(|logged| silence_due(logged, at(0), Some(second(5)))), [at(2), at(7)]);
    }

    #[test]
    fn a_new_holder_is_reported_at_most_once_a_minute() {
        let printed = at_each_second(400, u128::from);
        assert_eq!(printed, [1, 60, 120, 180, 240, 300, 360]);
        // A new holder between two scheduled lines gets its own line, which delays the next scheduled line.
        assert_eq!(at_each_second(400, |s| u128::from(s >= 210)), [1, 60, 120, 210, 270]);
        assert_eq!(at_each_second(400, |s| u128::from(s >= 30)), [1, 60, 120, 240]);
    }

    proptest::proptest! {
        /// The rate limit holds for any sequence of holders and reply times.
        #[test]
        fn no_two_lines_after_the_first_are_within_a_minute(
            steps in proptest::collection::vec((0..3000_u64, 0..4_u128, proptest::bool::weighted(0.1)), 1..900)
        ) {
            let mut at = Duration::ZERO;
            let printed = printed(steps.into_iter().map(|(ms, holder, is_endless)| {
                at += Duration::from_millis(ms);
                (at, holder, is_endless)
            }));
            let mut gaps = printed.windows(2).map(|pair| pair[1].saturating_sub(pair[0]));
            // The first line comes a second after the wait began, the second a minute after that.
            proptest::prop_assert!(gaps.next().is_none_or(|gap| gap + FIRST >= MINUTE), "{:?}", printed);
            proptest::prop_assert!(gaps.all(|gap| gap >= MINUTE), "{:?}", printed);
        }
    }

    #[test]
    fn a_store_that_comes_and_goes_is_reported_at_most_once_a_minute() {
        let at = |seconds| BootInstant::at(Duration::from_secs(seconds));
        let printed = |is_silent_since: fn(u64) -> Option<u64>| {
            let mut logged = None;
            let mut times = Vec::new();
            for now in 0..1000 {
                if is_silent_since(now).is_some_and(|since| at(now) >= silence_due(logged, at(since), None)) {
                    logged = Some(at(now));
                    times.push(now);
                }
            }
            times
        };
        assert_eq!(printed(|_| Some(0)), [2, 62, 122, 240, 540, 840]);
        assert_eq!(printed(|now| (now < 2).then_some(0)), [0; 0]);
        // The store is unresponsive for 3 s of every 4, and then for 3 s of every 90.
        assert_eq!(printed(|now| (now % 4 < 3).then_some(now / 4 * 4))[..4], [2, 62, 122, 182]);
        assert_eq!(printed(|now| (now % 90 < 3).then_some(now / 90 * 90))[..4], [2, 92, 182, 272]);
    }
}
