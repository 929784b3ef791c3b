//! Confirms a grant in advance, so that a hand-over on a distant server takes one message up and one down.
//!
//! The waiter writes a renewal without a number behind its BLPOP. The server runs it as soon as the BLPOP ends: it
//! extends a grant, and does nothing for a claim that is still queued or gone. The command starts on that reply, with a
//! lease that counts from before the BLPOP was sent.
//!
//! Such a renewal does not prove that the waiter outlived its grant. So it asks for [`timing::ADVANCE_LEASE`] at most,
//! and a nearby server gets none. A waiter that is killed closes its connection, which discards the renewal.

use std::time::Duration;

use redis::{Cmd, Value};

use super::Redis;
use super::rights::Purpose;
use super::script::{self, Call};
use crate::claim::{Answer, Ask, ClaimId, Op, Renew, Said};
use crate::clock::{Boot, ms};
use crate::key::Key;
use crate::store::Reply;
use crate::timing;

/// A grant that the server has confirmed.
#[derive(Clone, Copy)]
pub(super) struct Confirmation {
    number: u64,
    sent: Boot,
    lease: Duration,
}

impl Redis {
    /// The renewal to send ahead for the only one of `claims`, if that may pay.
    pub(super) fn advance(&self, claims: &[(&Key, ClaimId)]) -> Option<Cmd> {
        let (&[(key, id)], Some(waiter)) = (claims, self.waiter_among(claims)) else { return None };
        let Ask { limit, ttl_ms, process, .. } = waiter.ask;
        let ttl_ms = ttl_ms.min(ms(timing::ADVANCE_LEASE));
        let may_pay = self.round_trips.is_distant() != Some(false) && ttl_ms > ms(self.least_lease?);
        let renew = Op::Renew(Renew { id, limit, ttl_ms, process, number: None, record: String::new() });
        (may_pay && !waiter.is_far).then(|| Call::of(key, &renew).logging(self.retention, None).by_name())
    }

    /// Sends `renewal` by itself, to measure one more round trip. Returns the claim if it holds by now.
    pub(super) fn sound(&mut self, key: &Key, renewal: &Cmd, by: Boot) -> Reply<Option<ClaimId>> {
        let sent = Boot::now();
        let replies = self.request((Purpose::Change, Some(key)), by, |wire| wire.pipeline([renewal]))?;
        Ok(self.note_confirmation(sent, &replies[0]))
    }

    /// Takes the reply to a renewal that was `sent` then, and returns the claim if it holds. The next ask meets any error.
    pub(super) fn note_confirmation(&mut self, sent: Boot, reply: &Value) -> Option<ClaimId> {
        let (waiter, (number, left_ms)) = self.waiter.as_mut().zip(script::renewed(reply))?;
        let lease = Duration::from_millis(left_ms.min(waiter.ask.ttl_ms));
        waiter.confirmation = Some(Confirmation { number, sent, lease });
        Some(waiter.ask.id)
    }

    /// The answer to `op`, if that is an ask whose grant is confirmed and still fresh enough to start on.
    pub(super) fn confirmed(&self, op: &Op) -> Option<Said> {
        let waiter = self.waiter.as_ref().filter(|waiter| matches!(op, Op::Ask(ask) if *ask == waiter.ask))?;
        let Confirmation { number, sent, lease } = waiter.confirmation?;
        let left = (sent + lease).left();
        let is_fresh = left >= self.least_lease? && Boot::now().since(sent) < timing::renew_every(lease);
        is_fresh.then(|| Said::Ask(Answer::Granted { number, left_ms: ms(left) }))
    }
}
