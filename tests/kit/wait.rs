//! Waiting for a fact instead of sleeping.

use std::time::Duration;

use rlock::clock::BootInstant;

/// Only a hang takes this long.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// Far longer than a stall, but shorter than the default lease.
pub(crate) const PROMPT: Duration = Duration::from_secs(10);

/// The result of one check: a `bool`, or an `Option` with the value that was found.
pub trait Fact {
    type Value;

    fn value(self) -> Option<Self::Value>;
}

impl Fact for bool {
    type Value = ();

    fn value(self) -> Option<()> {
        self.then_some(())
    }
}

impl<T> Fact for Option<T> {
    type Value = T;

    fn value(self) -> Self {
        self
    }
}

/// Waits for a fact; panics after [`PATIENCE`].
#[track_caller]
pub fn until<F: Fact>(what: &str, check: impl FnMut() -> F) -> F::Value {
    within(PATIENCE, check).ok_or(what).expect("timed out waiting until")
}

/// Like [`until`], but panics after 10 s: for facts that the expiry of a lease would also bring about.
#[track_caller]
pub fn promptly<F: Fact>(what: &str, check: impl FnMut() -> F) -> F::Value {
    within(PROMPT, check).ok_or(what).expect("timed out waiting until")
}

/// Waits for a fact; `None` on timeout.
pub fn within<F: Fact>(timeout: Duration, mut check: impl FnMut() -> F) -> Option<F::Value> {
    let began = BootInstant::now();
    let end = began + timeout;
    loop {
        let found = check().value();
        if found.is_some() || BootInstant::now() >= end {
            return found;
        }
        // A long wait polls less often, or the waiting tests would take the processors from the others.
        let pause = BootInstant::now().since(began) / 100;
        std::thread::sleep(pause.clamp(Duration::from_millis(2), Duration::from_millis(10)));
    }
}
