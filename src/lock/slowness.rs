//! Distinguishes a store that replies late from a fast or unresponsive store. No clock, no I/O.

use crate::clock::BootInstant;
use crate::timing;

#[derive(Default)]
pub(super) struct Slowness {
    is_overdue: bool,
    is_slow: bool,
}

impl Slowness {
    /// Notes that a reply is overdue. Only then is a delay blamed on the store rather than on this host.
    pub(super) fn note_overdue(&mut self) {
        self.is_overdue = true;
    }

    pub(super) fn note_renewal(&mut self, sent: BootInstant, now: BootInstant) {
        self.note_answer();
        self.is_slow &= now.since(sent) > timing::LONGEST_TRY;
    }

    pub(super) fn note_answer(&mut self) {
        self.is_slow |= std::mem::take(&mut self.is_overdue);
    }

    /// Whether an answer has come late, and no quick renewal has followed.
    pub(super) fn is_slow(&self) -> bool {
        self.is_slow
    }
}
