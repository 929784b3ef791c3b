//! The trace of the requests that change a claim, on any store.

use std::fmt::Display;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::claim::{AcquireResult, Op, OpResult, ReleaseResult, RenewResult, RevokeResult};
use crate::clock::{BootInstant, ms};
use crate::store::StoreErrorKind::Cancelled;
use crate::store::{Backend, OpRequest, Outcome, StoreError, StoreResult};
use crate::text::short_ms;
use crate::{timing, trace};

/// Whether the run waits for a key. The renewals of the keys that it has meanwhile are part of that wait.
static IS_WAITING: AtomicBool = AtomicBool::new(false);

pub(crate) fn set_waiting(is_waiting: bool) {
    IS_WAITING.store(is_waiting, Ordering::Relaxed);
}

/// The question under which the trace remembers what it has last said of the key `subject`.
pub(crate) fn state_of(subject: &str) -> String {
    format!("state of {subject}")
}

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
        Op::Acquire(_) => "acquiring",
        Op::Renew(_) => "renewing",
        Op::Amend(_) => "changing the freezes",
        Op::Release { .. } | Op::Finish { .. } => "releasing",
        Op::Revoke { .. } => "revoking",
    };
    answer(subject, op, result, sent);
    // An acquire request is a poll, which may fail in the same way for a whole grace or outage.
    if let (Op::Acquire(_), Err(error)) = (op, result)
        && (error.kind == Cancelled || !trace::is_new_error(state_of(subject), error))
    {
        return;
    }
    failure(format_args!("{subject}: {request}"), result, sent);
}

/// Traces `request` if it has failed, unless rlock itself has cancelled it.
pub(crate) fn failure<T>(request: impl Display, result: &StoreResult<T>, sent: BootInstant) {
    match result {
        Ok(_) | Err(StoreError { kind: Cancelled, .. }) => {}
        Err(error) => trace::failed_request(request, error, sent),
    }
}

/// Traces the answer to `op` on the key `subject`, unless the request has failed.
pub(crate) fn answer(subject: &str, op: &Op, result: &StoreResult<OpResult>, sent: BootInstant) {
    let Ok(result) = result else { return };
    let text = || format!("{subject}: {} ({})", describe(op, result), trace::since(sent));
    match result {
        // The run's reporter traces a wait, since it can describe the holders.
        OpResult::Acquire(AcquireResult::Waiting { .. }) => {}
        OpResult::Renew(RenewResult::Renewed { restored: false, .. }) if IS_WAITING.load(Ordering::Relaxed) => {
            trace::success_if_new(format_args!("renewal of {subject}"), text);
        }
        _ => trace::step(text),
    }
}

fn describe(op: &Op, result: &OpResult) -> String {
    // Round a lease up, since some stores answer with a few milliseconds less than the ttl.
    let lease = |left_ms: u64| short_ms((left_ms % ms(timing::LASTING)).div_ceil(100).saturating_mul(100));
    match *result {
        OpResult::Acquire(AcquireResult::Granted { token: granted, left_ms }) => match op {
            Op::Acquire(request) if request.limit.is_exclusive() => {
                format!("acquired for {}, token {granted}", lease(left_ms))
            }
            _ => format!("acquired for {}, not exclusively", lease(left_ms)),
        },
        OpResult::Acquire(AcquireResult::Waiting { .. } | AcquireResult::Busy { .. }) => "busy".into(),
        OpResult::Acquire(AcquireResult::Gone) => "removed from the queue".into(),
        OpResult::Renew(RenewResult::Renewed { left_ms, restored }) => match op {
            Op::Finish { .. } => format!("kept for another {} (--hold-at-least)", lease(left_ms)),
            Op::Amend(_) => format!("changed the freezes, lease {} left", lease(left_ms)),
            _ if restored => format!("restored for {}, after an expiry or a loss of data", lease(left_ms)),
            _ => format!("renewed for {}", lease(left_ms)),
        },
        OpResult::Renew(RenewResult::Revoked) => "not renewed, because of a force-release".into(),
        OpResult::Renew(RenewResult::Gone) if matches!(op, Op::Amend(_)) => "somebody else changed the freezes".into(),
        OpResult::Renew(RenewResult::Gone) => "not renewed, because the lock has ended".into(),
        OpResult::Release(ReleaseResult::Held(_)) | OpResult::Revoke(RevokeResult::Released) => "released".into(),
        OpResult::Release(ReleaseResult::Waited(_)) => "left the queue".into(),
        OpResult::Release(ReleaseResult::Unknown) | OpResult::Revoke(RevokeResult::Unknown) => {
            "nothing to release".into()
        }
        OpResult::Revoke(RevokeResult::Revoked { left_ms }) => {
            format!("told the holder to stop, lease {} left", lease(left_ms))
        }
    }
}
