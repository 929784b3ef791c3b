//! The schedule of renewals and their retries.

use std::time::Duration;

use crate::clock::BootInstant;
use crate::timing;

/// Decides when one claim next tries to renew or release.
#[derive(Clone, Debug)]
pub(super) struct RenewalSchedule {
    ttl: Duration,
    /// When the last answered try was sent.
    sent: BootInstant,
    due: BootInstant,
    backoff: Duration,
    /// The timeout of the current try.
    try_timeout: Duration,
}

impl RenewalSchedule {
    /// The schedule of a lease of `ttl` whose grant was requested at `sent`.
    pub(super) fn new(ttl: Duration, sent: BootInstant) -> Self {
        Self {
            ttl,
            sent,
            due: sent + timing::renew_every(ttl),
            backoff: timing::FIRST_PAUSE,
            try_timeout: Duration::ZERO,
        }
    }

    /// Resets the schedule for a lease of `ttl` that was requested at `sent`.
    pub(super) fn restart(&mut self, ttl: Duration, sent: BootInstant) {
        *self = Self { try_timeout: self.try_timeout, ..Self::new(ttl, sent) };
    }

    /// Starts a try to renew or release at `now`, and returns when it times out.
    pub(super) fn begin_try(&mut self, now: BootInstant, timeout: Duration) -> BootInstant {
        self.try_timeout = timeout;
        now + timeout
    }

    /// The ttl of the last lease that the store confirmed.
    pub(super) fn ttl(&self) -> Duration {
        self.ttl
    }

    /// When the next try begins.
    pub(super) fn due(&self) -> BootInstant {
        self.due
    }

    /// When the last answered try was sent.
    pub(super) fn sent(&self) -> BootInstant {
        self.sent
    }

    /// Makes the next try due by `now` at the latest.
    pub(super) fn renew_now(&mut self, now: BootInstant) {
        self.due = self.due.min(now);
    }

    /// Brings the next renewal forward when the store's wake-ups may not arrive, since a revocation could be missed. It
    /// stays at least a second after the last renewal, and failing tries keep their backoff.
    pub(super) fn listener_lost(&mut self, now: BootInstant) {
        if self.backoff == timing::FIRST_PAUSE {
            let soon = (now + timing::FIRST_PAUSE).max(self.sent + timing::REFRESH);
            self.due = self.due.min(soon);
        }
    }

    /// Schedules the next renewal after a successful try that was sent at `sent`.
    pub(super) fn succeeded(&mut self, sent: BootInstant) {
        self.restart(self.ttl, sent);
    }

    /// Schedules a retry, with a backoff of at most the try's timeout.
    pub(super) fn try_failed(&mut self, began: BootInstant, now: BootInstant) {
        self.failed(began, now, self.try_timeout);
    }

    /// Schedules the retry of a renewal, with a backoff that is also capped at [`timing::LONGEST_RENEWAL_BACKOFF`].
    pub(super) fn renewal_failed(&mut self, began: BootInstant, now: BootInstant) {
        self.failed(began, now, self.try_timeout.min(timing::LONGEST_RENEWAL_BACKOFF));
    }

    /// Schedules the retry of a try that started at `began`: at once after a timeout, or after a backoff that doubles
    /// up to `limit`.
    fn failed(&mut self, began: BootInstant, now: BootInstant, limit: Duration) {
        self.due = now.max(began + self.backoff);
        self.backoff = timing::backoff(self.backoff, limit);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TTL: Duration = Duration::from_secs(30);

    fn at(ms: u64) -> BootInstant {
        BootInstant::at(Duration::from_millis(1_000_000 + ms))
    }

    #[test]
    fn tries_follow_each_other_on_a_silent_store_and_back_off_on_a_refusing_one() {
        let mut schedule = RenewalSchedule::new(TTL, at(0));
        let limit = Duration::from_secs(2);
        assert_eq!(schedule.due(), at(10_000));
        schedule.failed(at(10_000), at(12_000), limit);
        assert_eq!(schedule.due(), at(12_000));
        let mut now = 12_000;
        let mut backoffs = Vec::new();
        for _ in 0..7 {
            schedule.failed(at(now), at(now), limit);
            let backoff = u64::try_from(schedule.due().since(at(now)).as_millis()).unwrap();
            backoffs.push(backoff);
            now += backoff;
        }
        assert_eq!(backoffs, [100, 200, 400, 800, 1600, 2000, 2000]);
        schedule.listener_lost(at(now));
        assert_eq!(schedule.due(), at(now), "a failing try keeps its backoff");
        schedule.succeeded(at(20_000));
        assert_eq!(schedule.due(), at(30_000));
        schedule.renew_now(at(21_000));
        assert_eq!(schedule.due(), at(21_000));
        schedule.failed(at(21_000), at(21_000), limit);
        assert_eq!(schedule.due(), at(21_050));
    }

    #[test]
    fn without_a_listener_the_next_try_comes_soon() {
        let mut schedule = RenewalSchedule::new(TTL, at(0));
        schedule.listener_lost(at(5_000));
        assert_eq!(schedule.due(), at(5_050));
        schedule.succeeded(at(5_050));
        schedule.listener_lost(at(5_060));
        assert_eq!(schedule.due(), at(6_050), "a second after the last one");
        schedule.succeeded(at(6_050));
        schedule.listener_lost(at(16_040));
        assert_eq!(schedule.due(), at(16_050), "never later than it was due");
    }
}
