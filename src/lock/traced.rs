//! The trace of the requests that change a claim, on any store.

use std::fmt::Display;

use crate::claim::{AcquireResult, Op, OpResult, ReleaseResult, RenewResult, RevokeResult};
use crate::clock::BootInstant;
use crate::store::{Backend, OpRequest, Outcome, StoreError, StoreResult};
use crate::text::short_ms;
use crate::trace;

/// Sends `request`, and traces its answer. The caller traces a failure, as it does for any other request.
pub(crate) fn apply(store: &mut dyn Backend, request: OpRequest<'_>, deadline: BootInstant) -> Outcome {
    let sent = BootInstant::now();
    let outcome = store.apply(request, deadline);
    answer(request.key.as_str(), request.op, &outcome.result, sent);
    outcome
}

/// Traces the answer to `op` on the key `subject`, or its failure.
pub(super) fn result(subject: &str, op: &Op, result: &StoreResult<OpResult>, sent: BootInstant) {
    let request = match op {
        Op::Ask(_) => "acquiring",
        Op::Renew(_) => "renewing",
        Op::Drop { .. } | Op::Finish { .. } => "releasing",
        Op::Condemn { .. } => "revoking",
    };
    answer(subject, op, result, sent);
    failure(format_args!("{subject}: {request}"), result, sent);
}

/// Traces `request` if it has failed, unless rlock itself has cancelled it.
pub(crate) fn failure<T>(request: impl Display, result: &StoreResult<T>, sent: BootInstant) {
    match result {
        Ok(_) | Err(StoreError::Cancelled) => {}
        Err(error) => trace::failed_request(request, error, sent),
    }
}

fn answer(subject: &str, op: &Op, result: &StoreResult<OpResult>, sent: BootInstant) {
    match result {
        // The run's reporter traces a wait, since it can describe the holders.
        Ok(OpResult::Ask(AcquireResult::Waiting { .. })) | Err(_) => {}
        Ok(result) => trace::step(|| format!("{subject}: {} ({})", describe(op, result), trace::since(sent))),
    }
}

fn describe(op: &Op, result: &OpResult) -> String {
    // Round a lease up, since some stores answer with a few milliseconds less than the ttl.
    let lease = |left_ms: u64| short_ms(left_ms.div_ceil(100).saturating_mul(100));
    match *result {
        OpResult::Ask(AcquireResult::Granted { number, left_ms }) => match op {
            Op::Ask(request) if request.limit.is_exclusive() => {
                format!("acquired for {}, token {number}", lease(left_ms))
            }
            _ => format!("acquired for {}, not exclusively", lease(left_ms)),
        },
        OpResult::Ask(AcquireResult::Waiting { .. } | AcquireResult::Busy { .. }) => "busy".into(),
        OpResult::Ask(AcquireResult::Gone) => "removed from the queue".into(),
        OpResult::Renew(RenewResult::Renewed { left_ms, restored }) => match op {
            Op::Finish { .. } => format!("kept for another {} (--hold-at-least)", lease(left_ms)),
            _ if restored => format!("restored for {}, after the store had lost the lock", lease(left_ms)),
            _ => format!("renewed for {}", lease(left_ms)),
        },
        OpResult::Renew(RenewResult::Condemned) => "not renewed, because of a force-release".into(),
        OpResult::Renew(RenewResult::Gone) => "not renewed, because the lock has ended".into(),
        OpResult::Drop(ReleaseResult::Held(_)) | OpResult::Condemn(RevokeResult::Dropped) => "released".into(),
        OpResult::Drop(ReleaseResult::Waited(_)) => "left the queue".into(),
        OpResult::Drop(ReleaseResult::Unknown) | OpResult::Condemn(RevokeResult::Unknown) => {
            "nothing to release".into()
        }
        OpResult::Condemn(RevokeResult::Marked { left_ms }) => {
            format!("told the holder to stop, lease {} left", lease(left_ms))
        }
    }
}
