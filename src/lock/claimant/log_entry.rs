//! Builds the `finished` log entry that is sent with a claim's last request.

use super::{Claimant, Phase};
use crate::claim::Detail;
use crate::clock::{BootInstant, ms};
use crate::exit::ExitKind;
use crate::job::{Cause, LogEntry};
use crate::lock::message::AcquireFailure;

impl Claimant {
    /// Sets the most waiters that the claim will queue behind (`--max-queue`), and the exit code to log if it is not
    /// obtained.
    #[must_use]
    pub(crate) fn when_busy(mut self, max_queue: Option<usize>, busy_code: u8) -> Self {
        self.holders.set_max_queue(max_queue);
        Self { busy_code, ..self }
    }

    /// Returns the log entry to send with the next operation. `summary` is the run's final entry, once the main thread
    /// has set it. Without it, a key that is released because another key of its set is busy gets no entry here.
    pub(crate) fn note(&self, summary: Option<&LogEntry>, now: BootInstant) -> Option<LogEntry> {
        let not_obtained = |outcome: ExitKind| {
            let code = if outcome == ExitKind::Busy { self.busy_code } else { outcome.number() };
            LogEntry { waited_ms: Some(ms(self.tries.waited(now))), ..LogEntry::finished(outcome, code) }
        };
        let request = &self.config.request;

        let entry = match &self.phase {
            // A nested run may yet wait for a freeze, so a busy key need not be its end.
            Phase::Acquiring if !request.wait && self.adoption.is_none() && !self.is_nested => {
                not_obtained(ExitKind::Busy)
            }
            Phase::Leaving(leaving) => match leaving.failure() {
                AcquireFailure::Busy { waited: Some(_), .. } => {
                    let cause = if self.holders.has_met_freeze() { Cause::Frozen } else { Cause::TimedOut };
                    not_obtained(ExitKind::Busy).with_cause(Some(cause))
                }
                AcquireFailure::Removed if matches!(self.detail, Some(Detail::Superseded(_))) => {
                    not_obtained(ExitKind::Busy).with_cause(Some(Cause::Superseded))
                }
                AcquireFailure::Busy { .. } | AcquireFailure::QueueFull { .. } | AcquireFailure::Removed => {
                    not_obtained(ExitKind::Busy)
                }
                AcquireFailure::Silent { last: error, .. } | AcquireFailure::Failed(error) => {
                    not_obtained(error.code())
                }
                AcquireFailure::Lost(..) | AcquireFailure::ClaimEnded => not_obtained(ExitKind::Lost),
                AcquireFailure::GivenUp | AcquireFailure::HeldAround => summary?.clone(),
            },
            Phase::Releasing { .. } => summary?.clone(),
            _ => return None,
        };

        Some(LogEntry {
            id: Some(request.id),
            limit: Some(request.limit),
            token: self.token,
            metadata: self.metadata(),
            ..entry
        })
    }

    /// Whether the lease is lost, and the next inspection is meant to find out why.
    pub(crate) fn is_lost(&self) -> bool {
        matches!(self.phase, Phase::InspectingLoss(_))
    }
}
