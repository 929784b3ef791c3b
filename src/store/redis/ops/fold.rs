//! Stores the folds that the script has asked for. Best effort: readers fold what is left, and so does the key's next
//! run.
//!
//! The fold of a run that has ended waits until the store is closed, so that it delays no hand-over of another key.

use std::mem;

use redis::Value;

use crate::claim::{AcquireResult, Op, OpResult};
use crate::clock::BootInstant;
use crate::key::Key;
use crate::net::extended_wait;
use crate::store::StoreResult;
use crate::store::redis::Redis;
use crate::store::redis::acl::rights::Purpose;
use crate::store::redis::claims::is_leased;
use crate::store::redis::queue::QueuedTotals;
use crate::store::redis::script::{self, Call, FoldRequest};
use crate::trace;

/// How many keys are folded in one round trip.
const TOGETHER: usize = 256;
/// How often a fold is tried. Only a stream of runs of 0.8.0 can overtake it more than once or twice.
const MOST_TRIES: usize = 8;

/// A fold that has not been stored yet.
pub(in crate::store::redis) struct DueFold {
    request: FoldRequest,
    /// Whether the key's requests take part in recovery, and so guard the totals against eviction.
    is_recovering: bool,
}

impl Redis {
    /// Returns the script's own `reply` to `call`, and notes a fold that came with it.
    pub(super) fn unwrap_reply(&mut self, key: &Key, call: &Call, reply: Value) -> Value {
        let (reply, request) = script::split_fold(reply);
        if let Some(request) = request {
            let is_demanded = request.is_demanded || self.folds.get(key).is_some_and(|due| due.request.is_demanded);
            let request = FoldRequest { is_demanded, ..request };
            self.folds.insert(key.clone(), DueFold { request, is_recovering: call.is_recovering() });
        }
        reply
    }

    pub(in crate::store::redis) fn is_fold_due(&self) -> bool {
        !self.folds.is_empty()
    }

    /// Folds at once if a claim holds or waits after `op`. That has then found a loss, and this run may be lost too.
    pub(in crate::store::redis) fn fold_after(
        &mut self,
        op: &Op,
        result: &StoreResult<OpResult>,
        deadline: BootInstant,
    ) {
        if is_leased(op, result) || matches!(result, Ok(OpResult::Acquire(AcquireResult::Waiting { .. }))) {
            // Leave half of the time for the caller to act on the operation's result.
            self.fold(BootInstant::now() + deadline.left() / 2);
        }
    }

    /// Stores the folds that are due. One that another writer has overtaken comes back with the new totals.
    pub(in crate::store::redis) fn fold(&mut self, deadline: BootInstant) {
        for _ in 0..MOST_TRIES {
            let due = mem::take(&mut self.folds);
            let calls: Vec<_> =
                due.into_iter().filter_map(|(key, due)| Some((self.call_of(&key, &due)?, key))).collect();
            for calls in calls.chunks(TOGETHER) {
                let commands: Vec<_> = calls.iter().map(|(call, _)| call.by_name()).collect();
                let sent = extended_wait::without(|| {
                    self.client.request((Purpose::Watch, None), deadline, |connection| connection.pipeline(&commands))
                });
                let replies = match sent {
                    Ok(replies) => replies,
                    Err(error) => return trace::failure_if_new("updating the totals", &error),
                };
                for ((call, key), reply) in calls.iter().zip(replies) {
                    self.unwrap_reply(key, call, reply);
                }
            }
        }
    }

    fn call_of(&self, key: &Key, due: &DueFold) -> Option<Call> {
        let fold = QueuedTotals::parse(&due.request.totals).fold_to_store(due.request.is_demanded)?;
        let call = Call::of_fold(key, &fold).logging(self.retention, None);
        Some(if due.is_recovering { self.without_witness(key, call) } else { call })
    }
}
