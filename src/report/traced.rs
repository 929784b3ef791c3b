//! The trace of a key's state, which waiters and `force-release` poll.

use super::phrases::held_by;
use crate::lock::traced;
use crate::store::KeyStatus;
use crate::trace;

/// Traces who holds `key`, if that has changed. `position` is a waiter's place, or 0 in a store without a queue.
pub(crate) fn trace_status(key: &str, status: &KeyStatus, position: Option<usize>) {
    if !trace::is_on() {
        return;
    }
    let foreign = status.foreign.as_ref().map(|foreign| &foreign.kind);
    let answer = format!("{:?}", (status.holder_ids(), status.more, foreign, position));
    trace::step_if_new(traced::state_of(key), answer, || match position {
        Some(0) => format!("{key}: waiting; {}", held_by(status)),
        Some(position) => format!("{key}: waiting at position {position}; {}", held_by(status)),
        None if status.is_free() => format!("{key}: free"),
        None => format!("{key}: {}", held_by(status)),
    });
}
