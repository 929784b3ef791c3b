//! Backs off from an agent that replies with HTTP 429, leaving its remaining capacity to holders. No clock, no I/O.
//!
//! A run that has not got through within `--store-timeout` exits 69.

use std::time::Duration;

use crate::clock::BootInstant;
use crate::store::policy;
use crate::timing;

const FIRST_PAUSE: Duration = Duration::from_secs(1);
/// The longest backoff, which equals the default `--store-timeout`.
const LONGEST_PAUSE: Duration = Duration::from_secs(30);

/// A waiter's backoff. The pause doubles with each HTTP 429, and shrinks slowly with each other reply.
#[derive(Default)]
pub(crate) struct Throttle {
    pause: Duration,
    until: Option<BootInstant>,
}

impl Throttle {
    pub(crate) fn refused(&mut self, now: BootInstant) {
        if self.left(now).is_zero() {
            self.pause = timing::backoff(self.pause, LONGEST_PAUSE).max(FIRST_PAUSE);
            self.until = Some(now + policy::jittered(self.pause));
        }
    }

    pub(crate) fn answered(&mut self) {
        self.pause = self.pause * 7 / 8;
    }

    /// Returns how much longer to wait before sending a request.
    pub(crate) fn left(&self, now: BootInstant) -> Duration {
        self.until.map(|until| until.since(now)).unwrap_or_default()
    }

    /// The least time between two polls.
    pub(crate) fn interval(&self) -> Duration {
        self.pause
    }
}
