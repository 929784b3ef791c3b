//! Watches a key held by another program, which sends no wake-up on release. Uses `CLIENT TRACKING` on a separate
//! connection, or polls if that is unavailable.

use std::time::Duration;

use super::{LEAST_WAIT, sleep};
use crate::claim::ClaimId;
use crate::clock::BootInstant;
use crate::key::Key;
use crate::net::stream::Abort;
use crate::store::redis::Redis;
use crate::store::redis::acl::rights::Purpose;
use crate::store::redis::client::Watch;
use crate::store::redis::layout::wake_key;
use crate::store::{StoreError, StoreResult};
use crate::timing;

/// PTTL's reply for a missing key.
const NO_KEY: i64 = -2;

/// The minimum interval between acquire requests triggered by changes: a key may change a thousand times a second.
const BETWEEN_CHANGES: Duration = Duration::from_millis(5);

impl Redis {
    /// Waits until a claim's key is freed or changed, the claim is woken (by another client's operation that found the
    /// key free), or `until` passes. For a holder only wake-ups count.
    pub(super) fn watch(&mut self, claims: &[(&Key, ClaimId)], until: BootInstant) -> StoreResult<Option<ClaimId>> {
        if matches!(self.watch, Watch::Unset) {
            self.watch = self.client.tracking(until)?;
        }
        let Some(&(key, id)) = claims.iter().find(|(_, id)| self.claims.is_behind_foreign(*id)) else {
            return Ok(None);
        };
        // The server tracks every key we read, so a holder's key, which changes with each renewal, is left out.
        let mut names = vec![key.to_string()];
        names.extend(claims.iter().map(|(key, id)| wake_key(key, *id)));
        let mut reads_wake_lists = true;
        loop {
            // Skip the read if it might still be in flight when the next acquire request is due.
            if until.left() <= LEAST_WAIT + self.client.round_trip().unwrap_or_default() * 3 {
                return sleep(&self.cancel, until).map(|()| None);
            }
            let left = self.read_expiries(key, if reads_wake_lists { &names } else { &names[..1] }, until)?;
            let Some((&key_left, wakes_left)) = left.split_first().filter(|(left, _)| **left != NO_KEY) else {
                return Ok(Some(id));
            };
            if let Some(((_, woken), _)) = claims.iter().zip(wakes_left).find(|(_, left)| **left != NO_KEY) {
                return Ok(Some(*woken));
            }
            let key_left = u64::try_from(key_left).ok().map(Duration::from_millis);
            // Only a grant wakes this waiter, and a new grant sets the key's TTL to at most the short time that a
            // waiter has to take it up.
            let may_be_granted = key_left.is_some_and(|left| left <= timing::WINDOW);
            let is_check_due = may_be_granted && !reads_wake_lists;
            reads_wake_lists = may_be_granted || claims.len() > 1 || matches!(self.watch, Watch::Tracking(..));
            // Redis counts whole milliseconds: add one, or the next read comes just too early.
            let next_expiry =
                key_left.map_or(until, |left| until.min(BootInstant::now() + left + Duration::from_millis(1)));
            if !is_check_due && self.await_change(next_expiry)? {
                return Ok(Some(id));
            }
        }
    }

    /// Returns the PTTL of each of `names`, which belong to `key`. The Lua lock script calls PTTL too, so no extra
    /// permission is needed.
    fn read_expiries(&mut self, key: &Key, names: &[String], until: BootInstant) -> StoreResult<Vec<i64>> {
        let mut reads = redis::pipe();
        for name in names {
            reads.cmd("PTTL").arg(name);
        }
        let Watch::Tracking(connection, from) = &mut self.watch else {
            return self.client.request((Purpose::Watch, Some(key)), until, |connection| reads.query(connection));
        };
        sleep(&self.cancel, *from)?;
        let context = self.client.context(Some(key), Purpose::Watch);
        let left = reads.query(connection.until(until)).map_err(|err| context.explain(&err, connection.aborted()));
        left.inspect_err(|_| self.watch = Watch::Unset)
    }

    /// Waits until the server reports a change (true) or the next read is due, at `deadline` at the latest.
    fn await_change(&mut self, deadline: BootInstant) -> StoreResult<bool> {
        let Watch::Tracking(connection, from) = &mut self.watch else {
            // Jitter, if randomness is available, keeps waiters that started together from polling together.
            let [jitter, ..] = getrandom::u32().unwrap_or(0).to_le_bytes();
            let pause =
                timing::poll_interval(jitter) * if self.claims.is_in_long_wait() { timing::SLOWER_POLLS } else { 1 };
            return sleep(&self.cancel, deadline.min(BootInstant::now() + pause)).map(|()| false);
        };
        match connection.await_push(deadline) {
            Ok(()) => *from = BootInstant::now() + BETWEEN_CHANGES,
            Err(Abort::Late) => return Ok(false),
            Err(Abort::Cancelled) => return Err(StoreError::cancelled()),
        }
        Ok(true)
    }
}
