//! Decides which replies must be confirmed as coming from the current master, and applies the result. No I/O.
//!
//! An unconfirmed reply is treated as lost. It does not allow a run to start, to reclaim, to restore another holder, or
//! to move a deadline.

use std::time::Duration;

use crate::claim::{AcquireResult, Op, OpResult, RenewResult};
use crate::clock::ms;
use crate::store::StoreErrorKind::Cancelled;
use crate::store::StoreResult;
use crate::store::redis::recovery::{WitnessSnapshot, Witnesses};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::store::redis::router) enum ReplyKind {
    /// A lease that no command runs under yet.
    Grant,
    /// The lease of a running command, which is stopped if confirming the master takes too long.
    Renewal,
    /// A waiter has been shown holders that it would put back after a failover.
    Holders,
    /// A "busy" refusal. The master has logged it, so it is final unless the master is replaced.
    Busy(OpResult),
    /// The claim was superseded or removed.
    Gone,
    /// A release. It must reach the current master even if the claim never held, because it carries the run's log
    /// entry.
    Release,
    /// A read or write of a record, such as a `--once` ID.
    Record,
}

impl ReplyKind {
    /// Classifies `answer`. Returns `None` if it need not come from the current master: it is always safe to wait or to
    /// stop a command.
    pub(super) fn of(op: &Op, answer: &OpResult, shows_new_holders: bool) -> Option<Self> {
        let is_running = matches!(op, Op::Renew(request) if request.process && !request.is_announcement());
        match answer {
            OpResult::Renew(RenewResult::Renewed { .. }) if is_running => Some(Self::Renewal),
            OpResult::Acquire(AcquireResult::Granted { .. }) | OpResult::Renew(RenewResult::Renewed { .. }) => {
                Some(Self::Grant)
            }
            OpResult::Acquire(AcquireResult::Waiting { .. }) => shows_new_holders.then_some(Self::Holders),
            OpResult::Acquire(AcquireResult::Busy { .. }) => Some(Self::Busy(answer.clone())),
            OpResult::Acquire(AcquireResult::Gone) => Some(Self::Gone),
            OpResult::Release(_) => Some(Self::Release),
            OpResult::Renew(_) | OpResult::Revoke(_) => None,
        }
    }

    /// Applies the `verdict` on whether `answer` came from the current master. If so, shortens any lease by the given
    /// duration. If not, forgets the holders that it showed and returns the error, except that a waiter keeps waiting.
    pub(super) fn settle(
        &self,
        mut answer: OpResult,
        verdict: StoreResult<Duration>,
        witnesses: &mut Witnesses,
        before: WitnessSnapshot,
    ) -> StoreResult<OpResult> {
        let excess = match verdict {
            Ok(excess) => excess,
            Err(error) => {
                witnesses.restore(before);
                return if *self == Self::Holders && error.kind != Cancelled { Ok(answer) } else { Err(error) };
            }
        };
        if let OpResult::Acquire(AcquireResult::Granted { left_ms, .. })
        | OpResult::Renew(RenewResult::Renewed { left_ms, .. }) = &mut answer
        {
            *left_ms = left_ms.saturating_sub(ms(excess));
        }
        Ok(answer)
    }
}
