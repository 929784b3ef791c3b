//! Backs off from an agent that answers 429, so that what it still allows is left to the holders. No clock, no I/O.

use std::time::Duration;

use crate::clock::BootInstant;
use crate::store::policy;
use crate::timing;

const FIRST_PAUSE: Duration = Duration::from_secs(1);
/// As long as the default `--store-timeout`.
const LONGEST_PAUSE: Duration = Duration::from_secs(30);

/// How much a contender holds back. The pause doubles with each refusal, and shrinks slowly with each answer.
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

    /// The time in which nothing is to be sent.
    pub(crate) fn left(&self, now: BootInstant) -> Duration {
        self.until.map(|until| until.since(now)).unwrap_or_default()
    }

    /// The least time between two polls.
    pub(crate) fn interval(&self) -> Duration {
        self.pause
    }
}
