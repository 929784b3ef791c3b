//! Distinguishes a dead server from a slow one, to warn of a failure that the majority would hide. No clock, no I/O.

use std::time::Duration;

use crate::clock::BootInstant;
use crate::store::StoreError;
use crate::store::StoreErrorKind::{Cancelled, HostExhausted};

/// How many refusals in a row make a server count as dead. A single refusal may be just a broken connection, and the
/// two requests of one grant are enough to reach this number.
const REFUSALS: u32 = 2;
/// How long a server must keep timing out to count as dead rather than slow: the default `--store-timeout`. It must
/// also time out `TIMEOUTS` times, because this host may have been suspended.
const SILENCE: Duration = Duration::from_secs(30);
const TIMEOUTS: u32 = 3;

/// Tracks one server's recent failures of votes and renewals.
#[derive(Debug, Default)]
pub(super) struct ServerHealth {
    streak: Option<FailureStreak>,
    /// Whether a warning has already named this server.
    is_reported: bool,
}

/// A server's failed requests since its last answer.
#[derive(Debug)]
struct FailureStreak {
    since: BootInstant,
    refusals: u32,
    timeouts: u32,
    last: StoreError,
}

impl ServerHealth {
    /// Records the result of a request that had this `deadline`.
    pub(super) fn record(&mut self, error: Option<StoreError>, deadline: BootInstant, now: BootInstant) {
        let Some(error) = error else {
            self.forget();
            return;
        };
        if matches!(error.kind, Cancelled | HostExhausted) {
            return;
        }
        let first = FailureStreak { since: now, refusals: 0, timeouts: 0, last: error.clone() };
        let streak = self.streak.get_or_insert(first);
        streak.last = error;
        if now < deadline {
            streak.refusals += 1;
        } else {
            streak.timeouts += 1;
        }
    }

    /// Forgets the failures so far.
    pub(super) fn forget(&mut self) {
        self.streak = None;
    }

    /// Whether the server counts as dead and has not been reported yet.
    pub(super) fn is_newly_dead(&self, now: BootInstant) -> bool {
        let is_dead = |streak: &FailureStreak| {
            streak.refusals >= REFUSALS || streak.timeouts >= TIMEOUTS && now.since(streak.since) >= SILENCE
        };
        !self.is_reported && self.streak.as_ref().is_some_and(is_dead)
    }

    /// Returns the server's last error for a warning, at most once. One refusal is enough here, so that servers which
    /// died together appear in the same warning.
    pub(super) fn take_failure(&mut self, now: BootInstant) -> Option<String> {
        let streak = self.streak.as_ref()?;
        let is_due = self.is_newly_dead(now) || !self.is_reported && streak.refusals > 0;
        self.is_reported |= is_due;
        is_due.then(|| streak.last.to_string())
    }
}

/// Formats the warning that the quorum is short of servers, given the error of each dead server.
pub(super) fn shortage_warning(failures: &[String]) -> String {
    let count = if failures.len() == 1 { "one server".into() } else { format!("{} servers", failures.len()) };
    format!("the quorum is {count} short: {}", failures.join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::StoreErrorKind::Indeterminate;

    #[test]
    fn only_repeated_refusals_or_a_long_silence_make_a_server_dead() {
        // A letter for each request: answered, refused, timed out or cancelled.
        for (letters, seconds_apart, is_dead) in [
            ("r", 1, false),
            ("rr", 1, true),
            ("rar", 1, false),
            ("rra", 1, false),
            ("ccc", 60, false),
            ("tttttt", 1, false),
            ("tt", 60, false),
            ("ttt", 15, true),
            ("ttat", 15, false),
        ] {
            let mut health = ServerHealth::default();
            let mut now = BootInstant::at(Duration::ZERO);
            for letter in letters.chars() {
                now = now + Duration::from_secs(seconds_apart);
                let error = match letter {
                    'a' => None,
                    'c' => Some(StoreError::cancelled()),
                    _ => Some(Indeterminate.error("down")),
                };
                health.record(error, if letter == 't' { now } else { now + SILENCE }, now);
            }
            assert_eq!(health.is_newly_dead(now), is_dead, "{letters}");
            health.take_failure(now);
            assert!(!health.is_newly_dead(now) && health.take_failure(now).is_none(), "{letters}");
        }
    }
}
