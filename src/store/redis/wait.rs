//! Waits for a wake-up with BLPOP, or polls where a proxy does not let that through.
//!
//! A release wakes the next waiter at once. Waiters also repeat their request, at intervals that `timing.rs` derives. A
//! waiter that does so less often than every 3 s loses its place if its wake-up is lost. After a signal, a waiter needs
//! a new connection to leave the queue at once; otherwise its place expires.
//!
//! A dead waiter keeps its place for up to 10 s, and until then blocks even a shared run behind it. If its turn comes
//! in that time, it delays the others by 3 s. Several dead waiters together cost at most 14 s.
//!
//! A queued waiter that then hits `maxclients` keeps waiting for its `--wait`, though it may lose its place. Over TLS
//! the server gives no reason for the refusal, so `--store-timeout` applies.

mod holders;
mod watch;

use std::time::Duration;

use redis::{RedisError, Value, cmd};

use super::Redis;
use super::acl::rights::Purpose;
use super::client::connection::Connection;
use super::client::errors;
use super::client::reply::text;
use super::layout::wake_key;
use crate::claim::ClaimId;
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
        if claims.iter().any(|(_, id)| self.claims.is_behind_foreign(*id)) {
            return self.watch(claims, until);
        }
        if self.can_track(claims, until)? {
            return self.track_holders(claims, until);
        }
        let holds = claims.iter().any(|(_, id)| self.claims.holds(*id));
        let refresh = self.claims.early_refresh(claims);
        let mut due = None;
        while !self.fallback.is_on(BootInstant::now()) {
            let rest = until.left().saturating_sub(self.client.reply_margin());
            if rest <= LEAST_WAIT {
                return if due.is_some() { Ok(due) } else { sleep(&self.cancel, until).map(|()| None) };
            }
            let block = if holds { rest.min(timing::HOLDER_CHECK) } else { rest };
            // Holders use a short timeout, to notice a silent server while there is time to reclaim on the new master.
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
        // Count a closed connection against BLPOP only if the client was connected, since an outage closes it too.
        let was_up = self.client.is_connected();
        let mut failure = None;
        let pop = |connection: &mut Connection| blpop.query(connection).inspect_err(|err| failure = Some(err.clone()));
        let woken = if holds {
            self.client.listen(key, until, pop)
        } else {
            self.client.request((Purpose::Wait, key), until, pop)
        };
        if failure.as_ref().is_some_and(errors::is_from_old_server) {
            self.warn_of_old_server(until);
        }
        if !self.facts.is_sharded() && failure.as_ref().is_some_and(errors::is_cross_slot) {
            // After CROSSSLOT, make the router wait on one hash slot at a time.
            self.facts.note_sharded();
            return Ok(Some(claims[0].1));
        }
        if woken.is_err() {
            self.client.retry_tracking();
        }
        self.client.set_pop_overdue(!holds && failure.is_some() && until.left().is_zero());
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

    /// Waits by sleeping when BLPOP is unavailable. A waiter retries at `until` anyway. Each holder is woken once per
    /// refresh, so that it renews and learns whether it was revoked.
    fn poll(&mut self, claims: &[(&Key, ClaimId)], until: BootInstant) -> StoreResult<Option<ClaimId>> {
        self.client.close_listener();
        // End the wait early if its length assumed wake-ups, so that the waiter switches to the polling interval.
        if let Some((id, position)) = self.claims.position(claims)
            && until.left() > timing::rest(position, None) + LEAST_WAIT
        {
            return Ok(Some(id));
        }
        let holds = |id: &ClaimId| self.claims.holds(*id);
        let mut holders: Vec<_> = claims.iter().map(|(_, id)| *id).filter(holds).collect();
        // Sort the holders for a stable rotation: the caller lists them in a different order each time.
        holders.sort_unstable();
        let pause = timing::REFRESH.checked_div(u32::try_from(holders.len()).unwrap_or(u32::MAX));
        let Some(due) = pause.map(|pause| BootInstant::now() + pause).filter(|due| *due < until) else {
            return sleep(&self.cancel, until).map(|()| None);
        };
        sleep(&self.cancel, due)?;
        self.fallback.turn += 1;
        Ok(Some(holders[self.fallback.turn % holders.len()]))
    }

    /// Prepares the warning about an old server, once, with its version if INFO reveals it.
    fn warn_of_old_server(&mut self, deadline: BootInstant) {
        if self.facts.is_old() {
            return;
        }
        self.facts.note_old();
        let info = self.client.request((Purpose::Inspect, None), deadline, |connection| {
            cmd("INFO").arg("server").query::<String>(connection)
        });
        self.warning = Some(errors::old_server(self.client.url(), &info.unwrap_or_default()));
    }
}

pub(super) fn sleep(cancel: &Cancel, until: BootInstant) -> StoreResult<()> {
    stream::ready(&[], cancel, until).map(drop).map_err(|_| StoreError::cancelled())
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
