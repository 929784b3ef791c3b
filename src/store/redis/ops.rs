//! Runs an operation through the Lua script, and handles the recovery information in its reply.

mod batch;
mod fold;
mod sweep;
mod vote;

use std::time::Duration;

use redis::{Value, cmd};

pub(super) use self::fold::DueFold;
use super::Redis;
use super::acl::rights::Purpose;
use super::claims::is_leased;
use super::client::Watch;
use super::doctor::probe;
use super::layout::wake_key;
use super::promotion::{GraceLengths, Promotion};
use super::recovery::{Envelope, WitnessKind};
use super::script::{self, Call, ScriptReply};
use crate::claim::{ClaimId, Detail, Op, OpResult};
use crate::clock::{BootInstant, ms};
use crate::key::Key;
use crate::store::StoreErrorKind::{Cancelled, Config, Refused};
use crate::store::{Intent, OpRequest, Outcome, Pace, Recovery, StoreError, StoreResult, policy};
use crate::text::short_ms;
use crate::timing;

/// The Lua script's decoded reply: recovery information, the result, and any assigned slot or superseding claim.
type DecodedReply = StoreResult<(Envelope, ScriptReply, Option<Detail>)>;

impl Redis {
    /// Acquires, renews, releases or revokes a claim.
    pub(super) fn operate(&mut self, request: OpRequest<'_>, deadline: BootInstant) -> Outcome {
        let OpRequest { key, op, .. } = request;
        let sent = BootInstant::now();
        let call = self.prepare(request, sent);
        let reply = self.call_with_shared_grace(key, op, &call, deadline).and_then(|value| self.decode(op, &value));
        let envelope = envelope_of(&reply);
        let mut outcome = self.conclude(key, op, &call, sent, reply);
        self.wake_missed(key, &envelope, deadline);
        if is_leased(op, &outcome.result)
            && let Err(error) = self.client.replicate(key, deadline)
        {
            self.give_back(key, op, &error, deadline);
            outcome.result = Err(error);
        }
        if envelope.has_pins && matches!(op, Op::Release { .. }) {
            self.sweep_sometimes(op.id(), deadline);
        }
        outcome
    }

    fn prepare(&self, OpRequest { key, op, note, intent, .. }: OpRequest<'_>, sent: BootInstant) -> Call {
        let least_left = self.grace.least_left(self.client.loading_at(), sent);
        let call = if intent == Intent::Append { Call::of_append(key, op.id()) } else { Call::of(key, op) };
        let call = call.logging(self.retention, note);
        call.recovering(key, self.grace.lengths(), least_left, self.witnesses.of(key, op, sent))
    }

    /// Makes a call that concerns no claim of this client take part in recovery.
    fn without_witness(&self, key: &Key, call: Call) -> Call {
        call.recovering(key, self.grace.lengths(), Duration::ZERO, None)
    }

    /// Updates the claim's client-side state from `reply`, and returns the operation's outcome.
    fn conclude(&mut self, key: &Key, op: &Op, call: &Call, sent: BootInstant, reply: DecodedReply) -> Outcome {
        let envelope = envelope_of(&reply);
        let detail = reply.as_ref().ok().and_then(|(.., detail)| detail.clone());
        let recovery =
            reply.as_ref().ok().and_then(|(_, reply, _)| self.witnesses.recovery_in(key, op, &envelope, &reply.result));
        let result = reply.and_then(|(_, reply, _)| self.take_reply(key, op, sent, &envelope, reply));
        self.claims.record_entry(op.id(), envelope.own.filter(|_| result.is_ok()));
        self.claims.record_waiter(op, &result, envelope.awaited_ms > 0);
        self.record_result(key, op, call, &result);
        if envelope.awaited_ms > 0 {
            // During recovery a key may be blocked without holders. Do not mistake that for another program's lock.
            self.claims.forget_state(op.id());
        }
        let pace = (recovery == Some(Recovery::Grace) && self.has_long_grace()).then_some(Pace::LongGrace);
        Outcome { detail, recovery, pace, ..Outcome::new(result, self.connection()) }
    }

    fn has_long_grace(&self) -> bool {
        let GraceLengths { new, with_past } = self.grace.lengths();
        with_past > new
    }

    /// Wakes the claims that the Lua script could not wake, because the server forbids undeclared keys. Best effort.
    fn wake_missed(&mut self, key: &Key, envelope: &Envelope, deadline: BootInstant) {
        let wake = |id: &ClaimId| {
            let list = wake_key(key, *id);
            [cmd("RPUSH").arg(&list).arg("granted").clone(), cmd("PEXPIRE").arg(&list).arg(ms(timing::WINDOW)).clone()]
        };
        let commands: Vec<_> = envelope.unwoken.iter().flat_map(wake).collect();
        self.client.follow_up(key, &commands, deadline);
    }

    /// Releases a grant if `error` says that WAIT is denied or missing, because the caller then assumes that nothing
    /// was granted. Best effort.
    fn give_back(&mut self, key: &Key, op: &Op, error: &StoreError, deadline: BootInstant) {
        if let (Op::Acquire(request), StoreError { kind: Refused | Config, .. }) = (op, error) {
            let deadline = deadline.max(BootInstant::now() + timing::FINAL_RELEASE_TIMEOUT);
            self.operate(OpRequest::new(key, &Op::Release { id: request.id, ttl_ms: request.ttl_ms }), deadline);
        }
    }

    fn take_reply(
        &mut self,
        key: &Key,
        op: &Op,
        sent: BootInstant,
        envelope: &Envelope,
        reply: ScriptReply,
    ) -> StoreResult<OpResult> {
        let name = self.client.name();
        if envelope.put_off_ms > 0 {
            let left = Duration::from_millis(envelope.put_off_ms);
            return Err(if self.has_long_grace() {
                policy::in_grace_with_hint(
                    &name,
                    left,
                    "on a throwaway server, as in CI, --recovery-grace=0 skips this",
                )
            } else {
                policy::in_grace(&name, left)
            });
        }
        let was_recovering = self.witnesses.of(key, op, sent).is_some_and(|it| it.kind == WitnessKind::Recovering);
        if envelope.awaited_ms > 0 && !was_recovering {
            let left = short_ms(envelope.awaited_ms);
            let outlook = format!("runs have {left} to reclaim it, and acquired claims are put back");
            self.warning = Some(format!("{name} has lost the lock `{key}`; {outlook}"));
        }
        Ok(self.witnesses.with(key, |witnesses| witnesses.on_reply(op, sent, reply.now_ms, envelope, reply.result)))
    }

    /// Runs the Lua lock script. If a promotion's grace defers the request but has already passed on another key, ends
    /// that grace on this key too, and retries.
    fn call_with_shared_grace(&mut self, key: &Key, op: &Op, call: &Call, deadline: BootInstant) -> StoreResult<Value> {
        let value = self.call(key, op, call, deadline)?;
        let Some(promotion) = Promotion::in_reply(&value) else { return Ok(value) };
        self.grace.share_end(&mut self.client, key, &promotion, deadline);
        if Envelope::open(&value).0.put_off_ms == 0 {
            return Ok(value);
        }
        let has_ended = self.grace.end_early(&mut self.client, key, &promotion, deadline);
        if has_ended { self.call(key, op, call, deadline) } else { Ok(value) }
    }

    /// Runs the Lua lock script by its digest, or sends its text if the server has not cached it.
    fn call(&mut self, key: &Key, op: &Op, call: &Call, deadline: BootInstant) -> StoreResult<Value> {
        self.client.await_overdue_pop(op, deadline)?;
        let is_importing = self.client.is_importing();
        let reply = self.client.request((Purpose::Change, Some(key)), deadline, |connection| {
            let call = call.over(connection);
            let first = if is_importing { call.for_importing() } else { call.by_name() };
            let reply = match first.query(connection) {
                Err(err) if err.code() == Some("NOSCRIPT") => call.by_text().query(connection),
                cached => cached,
            };
            reply.map_err(|err| probe::name_missing(connection, key, err))
        })?;
        Ok(self.unwrap_reply(key, call, reply))
    }

    fn decode(&mut self, op: &Op, value: &Value) -> DecodedReply {
        if let Some(error) = vote::abstention(self.client.url(), value) {
            return Err(error);
        }
        let (envelope, inner) = Envelope::open(value);
        self.facts.note_cluster_mode(Envelope::is_from_cluster(value));
        let reply = script::read(op, inner).map_err(|what| Config.error(format!("{}: {what}", self.client.name())))?;
        self.facts.note_clock(reply.now_ms);
        Ok((envelope, reply, script::detail(inner)))
    }

    /// Records the claim's state after `result`. A failed release is sent again after every request still in flight.
    fn record_result(&mut self, key: &Key, op: &Op, call: &Call, result: &StoreResult<OpResult>) {
        let tells_state = self.claims.record_state(op, result);
        if !tells_state {
            return;
        }
        if !self.claims.is_any_behind_foreign() {
            self.watch = Watch::Unset;
        }
        if matches!(op, Op::Release { .. }) && result.as_ref().is_err_and(|error| error.kind != Cancelled) {
            // Resend the release, so that a request in flight runs before it or finds its tombstone. EVALSHA goes
            // first, as the server may stop reading a closed connection. EVAL follows, as nobody will handle NOSCRIPT.
            let release = [call.by_name(), call.by_text()].map(|form| form.get_packed_command()).concat();
            self.client.post_behind_unanswered(key, &release);
        }
    }
}

fn envelope_of(reply: &DecodedReply) -> Envelope {
    reply.as_ref().map(|(envelope, ..)| envelope.clone()).unwrap_or_default()
}
