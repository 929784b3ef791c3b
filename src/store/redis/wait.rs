//! Waits for a wake-up with BLPOP, or polls where a proxy does not let that through.

mod holders;
pub(super) mod watch;

use std::time::Duration;

use redis::{RedisError, RedisResult, Value, cmd};

use super::Redis;
use super::acl::rights::Purpose;
use super::claim_state::ClaimState;
use super::client::connection::Connection;
use super::client::errors;
use super::client::reply::text;
use super::layout::wake_key;
use super::recovery::SEEN_BY_ALL;
use crate::claim::{AcquireResult, ClaimId, Limit, Op, OpResult};
use crate::clock::BootInstant;
use crate::key::Key;
use crate::net::cancel::Cancel;
use crate::net::stream;
use crate::store::{StoreError, StoreResult};
use crate::timing;

/// Shorter waits just sleep instead of listening for a wake-up.
pub(super) const LEAST_WAIT: Duration = Duration::from_millis(50);
/// How many BLPOPs in a row may end in a closed connection. A restart explains one or two; more mean a proxy.
const MOST_CLOSED: u32 = 3;
/// How long polling lasts before BLPOP gets another try: a wrong guess must not slow down a wait of hours.
const POLL_FOR: Duration = Duration::from_secs(60);

/// A claim whose last acquire request was answered with its place in the queue.
pub(super) struct QueuedClaim {
    id: ClaimId,
    position: usize,
    answered: BootInstant,
    /// Since when it has kept its place, with nothing to gain from asking but what a wake-up or an expiry would tell.
    idle_since: BootInstant,
}

/// Decides when to poll instead of sending BLPOP.
#[derive(Default)]
pub(super) struct Fallback {
    /// How many BLPOPs in a row ended in a closed connection.
    cut: u32,
    polls_until: Option<BootInstant>,
    /// Counts the polls, so that several holders take turns.
    turn: usize,
}

impl Fallback {
    pub(super) fn is_on(&self, now: BootInstant) -> bool {
        self.polls_until.is_some_and(|until| now < until)
    }

    /// Records the outcome of a BLPOP.
    fn record(&mut self, failure: Option<&RedisError>, now: BootInstant) {
        self.cut = if failure.is_some_and(RedisError::is_connection_dropped) { self.cut + 1 } else { 0 };
        if self.cut >= MOST_CLOSED || failure.is_some_and(is_unsupported) {
            self.polls_until = Some(now + POLL_FOR);
        }
    }
}

/// Whether the peer lacks the command. Each proxy has its own wording, and some send no error code.
fn is_unsupported(err: &RedisError) -> bool {
    let text = format!("{} {}", err.code().unwrap_or_default(), err.detail().unwrap_or_default()).to_ascii_lowercase();
    let phrases = ["unknown command", "unsupported command", "not support", "not allowed"];
    err.code() != Some("NOPERM") && phrases.iter().any(|phrase| text.contains(phrase))
}

impl Redis {
    /// Blocks until one of these claims is woken, and returns it, or until `until`.
    pub(super) fn await_wake_up(
        &mut self,
        claims: &[(&Key, ClaimId)],
        until: BootInstant,
    ) -> StoreResult<Option<ClaimId>> {
        let any_is = |store: &Self, wanted| claims.iter().any(|(_, id)| store.claims.get(id) == Some(&wanted));
        if any_is(self, ClaimState::BehindForeign) {
            return self.watch(claims, until);
        }
        if self.can_track(claims, until)? {
            return self.track_holders(claims, until);
        }
        let holds = any_is(self, ClaimState::Holds);
        let refresh = self.waiter_among(claims).map(|waiter| (waiter.id, waiter.answered + timing::EARLY_REFRESH));
        let mut due = None;
        while !self.fallback.is_on(BootInstant::now()) {
            let rest = until.left().saturating_sub(self.reply_margin());
            if rest <= LEAST_WAIT {
                return if due.is_some() { Ok(due) } else { sleep(&self.cancel, until).map(|()| None) };
            }
            let block = if holds { rest.min(timing::HOLDER_CHECK) } else { rest };
            // A silent server must be noticed while there is time to reclaim on its successor.
            let deadline = if holds { until.min(self.check_ends()) } else { until };
            if let Some(woken) = self.pop(claims, holds, block, deadline)? {
                return Ok(Some(woken));
            }
            if let Some(missing) = self.missing_holder(claims, until)? {
                return Ok(Some(missing));
            }
            due = refresh.filter(|(_, from)| BootInstant::now() >= *from).map(|(id, _)| id);
        }
        self.poll(claims, until)
    }

    /// Sends one BLPOP that lasts for `block`. Returns the claim that was woken.
    fn pop(
        &mut self,
        claims: &[(&Key, ClaimId)],
        holds: bool,
        block: Duration,
        until: BootInstant,
    ) -> StoreResult<Option<ClaimId>> {
        let lists: Vec<String> = claims.iter().map(|(key, id)| wake_key(key, *id)).collect();
        let key = claims.first().map(|(key, _)| *key);
        let mut blpop = cmd("BLPOP");
        blpop.arg(&lists).arg(format!("{:.3}", block.as_secs_f64()));
        // During an outage, a closed connection says nothing about BLPOP.
        let was_up = self.connection.is_some();
        let mut failure = None;
        let pop = |connection: &mut Connection| blpop.query(connection).inspect_err(|err| failure = Some(err.clone()));
        let woken = if holds { self.listen(key, until, pop) } else { self.request((Purpose::Wait, key), until, pop) };
        if failure.as_ref().is_some_and(errors::is_from_old_server) {
            self.warn_of_old_server(until);
        }
        if !self.is_sharded && failure.as_ref().is_some_and(errors::is_cross_slot) {
            // The router's next wait names one slot at a time.
            self.is_sharded = true;
            return Ok(Some(claims[0].1));
        }
        if woken.is_err() {
            self.retry_tracking();
        }
        self.is_pop_overdue = !holds && failure.is_some() && until.left().is_zero();
        if was_up || woken.is_ok() || failure.as_ref().is_some_and(is_unsupported) {
            self.fallback.record(failure.as_ref(), BootInstant::now());
        }
        if failure.as_ref().is_some_and(is_unsupported) {
            return Ok(None);
        }
        let Value::Array(popped) = woken? else { return Ok(None) };
        let list = popped.first().and_then(text);
        let at = lists.iter().position(|one| list.as_deref() == Some(one));
        Ok(Some(claims[at.unwrap_or_default()].1))
    }

    fn waiter_among(&self, claims: &[(&Key, ClaimId)]) -> Option<&QueuedClaim> {
        self.waiter.as_ref().filter(|waiter| claims.iter().any(|(_, id)| *id == waiter.id))
    }

    /// Remembers the claim of `op` if `result` leaves it queued, and forgets it otherwise.
    pub(super) fn record_waiter(&mut self, op: &Op, result: &StoreResult<OpResult>, is_recovering: bool) {
        let before = self.waiter.take_if(|waiter| waiter.id == op.id());
        let (Op::Ask(request), Ok(OpResult::Ask(AcquireResult::Waiting { position, count, holders, .. }))) =
            (op, result)
        else {
            return;
        };
        let position = *position;
        let answered = BootInstant::now();
        // If only waiters are in the way, they may be dead, and nothing tells of that.
        let limit = holders.iter().map(|held| held.limit).fold(request.limit, Limit::stricter);
        let is_behind_holders = position == 1 || !limit.allows(count + 1);
        // One that knows more holders than the others must report their loss within the grace.
        let is_idle = is_behind_holders && !is_recovering && holders.len() <= SEEN_BY_ALL;
        let kept = before.filter(|before| is_idle && position <= before.position);
        let idle_since = kept.map_or(answered, |before| before.idle_since);
        self.waiter = Some(QueuedClaim { id: request.id, position, answered, idle_since });
    }

    /// Whether the waiter can ask less often.
    pub(super) fn is_in_long_wait(&self) -> bool {
        self.waiter.as_ref().is_some_and(|waiter| waiter.answered.since(waiter.idle_since) >= timing::LONG_WAIT)
    }

    /// Lets a waiter's acquire request spend half of its time on the late reply to its BLPOP, to keep its connection.
    /// Otherwise a server that is a little behind gets a new one from each waiter every second, and never catches up.
    pub(super) fn await_overdue_pop(&mut self, op: &Op, deadline: BootInstant) -> StoreResult<()> {
        let is_overdue = std::mem::take(&mut self.is_pop_overdue);
        if is_overdue && matches!(op, Op::Ask(_)) && self.connection.is_none() {
            self.connection = self.recover(BootInstant::now() + deadline.left() / 2)?;
        }
        Ok(())
    }

    /// Stands in for BLPOP. A waiter retries at `until` anyway. Each holder is woken once per refresh, so that it
    /// renews and learns whether it was revoked.
    fn poll(&mut self, claims: &[(&Key, ClaimId)], until: BootInstant) -> StoreResult<Option<ClaimId>> {
        self.listener = None;
        // A longer rest was meant for a waiter that gets wake-ups.
        if let Some(waiter) = self.waiter_among(claims)
            && until.left() > timing::rest(waiter.position, None) + LEAST_WAIT
        {
            return Ok(Some(waiter.id));
        }
        let holds = |id: &ClaimId| self.claims.get(id) == Some(&ClaimState::Holds);
        let mut holders: Vec<_> = claims.iter().map(|(_, id)| *id).filter(holds).collect();
        // The caller lists them in a different order each time.
        holders.sort_unstable();
        let pause = timing::REFRESH.checked_div(u32::try_from(holders.len()).unwrap_or(u32::MAX));
        let Some(due) = pause.map(|pause| BootInstant::now() + pause).filter(|due| *due < until) else {
            return sleep(&self.cancel, until).map(|()| None);
        };
        sleep(&self.cancel, due)?;
        self.fallback.turn += 1;
        Ok(Some(holders[self.fallback.turn % holders.len()]))
    }

    /// Runs `send` on the holder's second connection. The two then swap roles, so each proves in turn that it is alive.
    fn listen(
        &mut self,
        key: Option<&Key>,
        until: BootInstant,
        send: impl FnMut(&mut Connection) -> RedisResult<Value>,
    ) -> StoreResult<Value> {
        std::mem::swap(&mut self.connection, &mut self.listener);
        let received = self.request((Purpose::Wait, key), until, send);
        if received.is_err() {
            std::mem::swap(&mut self.connection, &mut self.listener);
        }
        received
    }

    /// Prepares the warning about an old server, once, with its version if INFO reveals it.
    fn warn_of_old_server(&mut self, deadline: BootInstant) {
        if self.is_old {
            return;
        }
        self.is_old = true;
        let info = self.request((Purpose::Inspect, None), deadline, |connection| {
            cmd("INFO").arg("server").query::<String>(connection)
        });
        self.warning = Some(errors::old_server(&self.connector.url, &info.unwrap_or_default()));
    }
}

pub(super) fn sleep(cancel: &Cancel, until: BootInstant) -> StoreResult<()> {
    stream::ready(&[], cancel, until).map(drop).map_err(|_| StoreError::Cancelled)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_series_of_closed_connections_starts_polling_and_not_forever() {
        let cut = RedisError::from(std::io::Error::from(std::io::ErrorKind::ConnectionReset));
        let mut fallback = Fallback::default();
        let now = BootInstant::now();
        for is_cut in [true, true, false, true, true, true] {
            assert!(!fallback.is_on(now));
            fallback.record(is_cut.then_some(&cut), now);
        }
        assert!(fallback.is_on(now) && !fallback.is_on(now + POLL_FOR));
    }
}
