//! The longest time that each step of a connection has taken in this process, for `doctor`.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::clock::{BootInstant, us};

pub(super) static LOOK_UP: ConnectStep = ConnectStep::named("look-up");
pub(super) static SOCKET: ConnectStep = ConnectStep::named("connection");
pub(super) static TLS: ConnectStep = ConnectStep::named("TLS");

pub(super) struct ConnectStep {
    name: &'static str,
    /// 0 until the step has succeeded.
    longest_us: AtomicU64,
}

impl ConnectStep {
    const fn named(name: &'static str) -> Self {
        Self { name, longest_us: AtomicU64::new(0) }
    }

    /// Notes that the step, which started at `began`, has just succeeded.
    pub(super) fn note(&self, began: BootInstant) {
        self.longest_us.fetch_max(us(BootInstant::now().since(began)).max(1), Ordering::Relaxed);
    }
}

/// The name and the longest time in microseconds of each step that was taken, in order.
pub(crate) fn longest() -> Vec<(&'static str, u64)> {
    let steps = [&LOOK_UP, &SOCKET, &TLS].map(|step| (step.name, step.longest_us.load(Ordering::Relaxed)));
    steps.into_iter().filter(|(_, time_us)| *time_us > 0).collect()
}
