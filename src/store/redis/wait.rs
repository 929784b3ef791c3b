//! Waits for a wake-up with BLPOP.

use std::time::Duration;

use redis::{RedisResult, Value, cmd};

use super::rights::Purpose;
use super::script::{self, wake_key};
use super::wire::Wire;
use super::{ClaimState, Redis, errors};
use crate::claim::ClaimId;
use crate::clock::Boot;
use crate::key::Key;
use crate::net::cancel::Cancel;
use crate::net::stream;
use crate::store::{Reply, StoreError};

/// A waiter's longest BLPOP. It blocks the waiter's only connection, which the final drop needs within
/// [`crate::timing::LAST_WORD`] if a new one is refused. With the tick that is 0.91 s, leaving 0.09 s for the refusal and the
/// drop. The longest rest, 1.7 s, takes two BLPOPs.
const LONGEST_BLOCK: Duration = Duration::from_millis(800);
/// Shorter waits just sleep instead of listening for a wake-up.
pub(super) const LEAST_WAIT: Duration = Duration::from_millis(50);

impl Redis {
    /// Blocks until one of these claims is woken, and returns it, or until `until`.
    pub(super) fn await_wake_up(&mut self, claims: &[(&Key, ClaimId)], until: Boot) -> Reply<Option<ClaimId>> {
        let standing = |store: &Self, wanted| claims.iter().any(|(_, id)| store.standing.get(id) == Some(&wanted));
        if standing(self, ClaimState::BehindForeign) {
            return self.watch(claims, until);
        }
        // A waiter's only connection must come free in time for its drop; a holder has a second one.
        let holds = standing(self, ClaimState::Holds);
        let lists: Vec<String> = claims.iter().map(|(key, id)| wake_key(key, *id)).collect();
        let key = claims.first().map(|(key, _)| *key);
        loop {
            let rest = until.left().saturating_sub(self.spare());
            if rest <= LEAST_WAIT {
                return sleep(&self.cancel, until).map(|()| None);
            }
            let block = if holds { rest } else { rest / parts(rest) };
            let mut is_old = false;
            let pop = |wire: &mut Wire| {
                let popped = cmd("BLPOP").arg(&lists).arg(format!("{:.3}", block.as_secs_f64())).query(wire);
                popped.inspect_err(|err| is_old = errors::is_from_old_server(err))
            };
            let woken =
                if holds { self.listen(key, until, pop) } else { self.request((Purpose::Wait, key), until, pop) };
            if is_old {
                self.note_old(until);
            }
            if let Value::Array(popped) = woken? {
                let list = popped.first().and_then(script::text);
                let at = lists.iter().position(|one| list.as_deref() == Some(one));
                return Ok(Some(claims[at.unwrap_or_default()].1));
            }
        }
    }

    /// Runs `send` on the holder's second connection. The two then swap roles, so each proves in turn that it is alive.
    fn listen(
        &mut self,
        key: Option<&Key>,
        until: Boot,
        send: impl FnMut(&mut Wire) -> RedisResult<Value>,
    ) -> Reply<Value> {
        std::mem::swap(&mut self.wire, &mut self.listener);
        let heard = self.request((Purpose::Wait, key), until, send);
        if heard.is_err() {
            std::mem::swap(&mut self.wire, &mut self.listener);
        }
        heard
    }

    /// Prepares the warning about an old server, once, with its version if INFO reveals it.
    fn note_old(&mut self, by: Boot) {
        if std::mem::replace(&mut self.is_old, true) {
            return;
        }
        let info = self.request((Purpose::Look, None), by, |wire| cmd("INFO").arg("server").query::<String>(wire));
        self.warning = Some(errors::old_server(&self.connector.address, &info.unwrap_or_default()));
    }
}

pub(super) fn sleep(cancel: &Cancel, until: Boot) -> Reply<()> {
    stream::ready(&[], cancel, until).map(drop).map_err(|_| StoreError::Cancelled)
}

/// The number of equal BLPOPs into which a waiter splits `rest`.
fn parts(rest: Duration) -> u32 {
    u32::try_from(rest.as_micros().div_ceil(LONGEST_BLOCK.as_micros())).unwrap_or(u32::MAX).max(1)
}

#[cfg(test)]
mod tests {
    use super::super::TICK;
    use super::*;
    use crate::timing;

    #[test]
    fn a_waiters_connection_is_free_in_time_for_its_drop() {
        assert!(LONGEST_BLOCK + TICK < timing::LAST_WORD);
        let ms = Duration::from_millis;
        for (rest, count) in [(1, 1), (800, 1), (801, 2), (891, 2), (1600, 2), (1601, 3), (60_000, 75)] {
            assert_eq!(parts(ms(rest)), count, "{rest} ms");
            assert!(ms(rest) / count <= LONGEST_BLOCK);
        }
    }
}
