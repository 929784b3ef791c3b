//! The `finished` entry that travels with a claim's last request.

use super::{Claimant, Phase};
use crate::clock::{BootInstant, ms};
use crate::exit::ExitKind;
use crate::history::LogEntry;
use crate::lock::message::AcquireFailure;

impl Claimant {
    /// Sets how many waiters the claim will queue behind, and the exit code to log if it is not obtained.
    #[must_use]
    pub fn when_busy(self, max_queue: Option<usize>, busy_code: u8) -> Self {
        Self { max_queue, busy_code, ..self }
    }

    /// The note for the operation that is due. `summary` is the run's own, once the main thread has ended it. Without
    /// one, a key that is given back because another of its set is busy gets no note.
    pub fn note(&self, summary: Option<&LogEntry>, now: BootInstant) -> Option<LogEntry> {
        let not_obtained = |outcome: ExitKind| {
            let code = if outcome == ExitKind::Busy { self.busy_code } else { outcome.number() };
            LogEntry { waited_ms: Some(ms(now.since(self.began))), ..LogEntry::finished(outcome, code) }
        };
        let ask = &self.terms.ask;
        let note = match &self.phase {
            Phase::Asking if !ask.wait && self.adoption.is_none() => not_obtained(ExitKind::Busy),
            Phase::Leaving { end, .. } => match end {
                AcquireFailure::Busy { .. } | AcquireFailure::QueueFull { .. } | AcquireFailure::Removed => {
                    not_obtained(ExitKind::Busy)
                }
                AcquireFailure::Silent { last: error, .. } | AcquireFailure::Failed(error) => {
                    not_obtained(error.code())
                }
                AcquireFailure::Lost(..) => not_obtained(ExitKind::Lost),
                AcquireFailure::GivenUp | AcquireFailure::HeldAround => summary?.clone(),
            },
            Phase::Releasing { .. } => summary?.clone(),
            _ => return None,
        };
        Some(LogEntry {
            id: Some(ask.id),
            limit: Some(ask.limit),
            token: self.token,
            record: ask.record.clone(),
            ..note
        })
    }

    /// Whether the look that is due is to explain a loss.
    pub fn is_lost(&self) -> bool {
        matches!(self.phase, Phase::LookingAtLoss(_))
    }
}
