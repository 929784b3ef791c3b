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
use crate::store::redis::claim_state::ClaimState;
use crate::store::redis::client::connection::Connection;
use crate::store::redis::layout::wake_key;
use crate::store::{StoreError, StoreResult};
use crate::timing;

/// PTTL's reply for a missing key.
const NO_KEY: i64 = -2;

/// The minimum interval between acquire requests triggered by changes: a key may change a thousand times a second.
const BETWEEN_CHANGES: Duration = Duration::from_millis(5);

/// How a key is watched.
pub(in crate::store::redis) enum Watch {
    Unset,
    /// The server pushes changes on this connection. The next read waits until the given instant.
    Tracking(Connection, BootInstant),
    /// Tracking is unavailable: an old server, a proxy, or a user without the permission.
    Polling,
}

impl Redis {
    /// Waits until a claim's key is freed or changed, the claim is woken (by another client's operation that found the
    /// key free), or `until` passes. For a holder only wake-ups count.
    pub(in crate::store::redis) fn watch(
        &mut self,
        claims: &[(&Key, ClaimId)],
        until: BootInstant,
    ) -> StoreResult<Option<ClaimId>> {
        if matches!(self.watch, Watch::Unset) {
            self.watch = self.tracking(until)?;
        }
        // The script uses PTTL too, so this needs no extra permission. The server tracks every key we read, so skip a
        // holder's key, which changes with each renewal.
        let mut reads = redis::pipe();
        let mut read_for = Vec::new();
        for (key, id) in claims {
            if self.claims.get(id) == Some(&ClaimState::BehindForeign) {
                reads.cmd("PTTL").arg(key.as_str());
                read_for.push((*id, true));
            }
            reads.cmd("PTTL").arg(wake_key(key, *id));
            read_for.push((*id, false));
        }
        let watched = read_for.iter().find(|(_, is_key)| *is_key).or(read_for.first()).map(|(id, _)| *id);
        let key = claims.first().map(|(key, _)| *key);
        loop {
            // On a slow link, a read would still be in flight when the next acquire request is due.
            if until.left() <= LEAST_WAIT + self.round_trips.shorter().unwrap_or_default() * 3 {
                return sleep(&self.cancel, until).map(|()| None);
            }
            let left: Vec<i64> = match &mut self.watch {
                Watch::Tracking(connection, from) => {
                    sleep(&self.cancel, *from)?;
                    let context = self.connector.context(key, Purpose::Watch);
                    let left =
                        reads.query(connection.until(until)).map_err(|err| context.explain(&err, connection.aborted()));
                    left.inspect_err(|_| self.watch = Watch::Unset)?
                }
                _ => self.request((Purpose::Watch, key), until, |connection| reads.query(connection))?,
            };
            let mut seen = read_for.iter().zip(&left);
            if let Some(((id, _), _)) = seen.find(|((_, is_key), left)| *is_key == (**left == NO_KEY)) {
                return Ok(Some(*id));
            }
            let ends = read_for.iter().zip(&left).filter(|((_, is_key), _)| *is_key);
            // Redis counts whole milliseconds: add one, or the next read comes just too early.
            let expiries = ends.filter_map(|(_, left)| u64::try_from(*left).ok().map(|left| left + 1));
            let lapse =
                expiries.min().map_or(until, |left| until.min(BootInstant::now() + Duration::from_millis(left)));
            if self.await_change(lapse)? {
                return Ok(watched);
            }
        }
    }

    /// Waits until the server reports a change (true) or the next read is due, at `deadline` at the latest.
    fn await_change(&mut self, deadline: BootInstant) -> StoreResult<bool> {
        let Watch::Tracking(connection, from) = &mut self.watch else {
            // Jitter, if randomness is available, keeps waiters that started together from polling together.
            let [jitter, ..] = getrandom::u32().unwrap_or(0).to_le_bytes();
            return sleep(&self.cancel, deadline.min(BootInstant::now() + timing::poll_interval(jitter)))
                .map(|()| false);
        };
        match connection.await_push(deadline) {
            Ok(()) => *from = BootInstant::now() + BETWEEN_CHANGES,
            Err(Abort::Late) => return Ok(false),
            Err(Abort::Cancelled) => return Err(StoreError::Cancelled),
        }
        Ok(true)
    }

    /// Opens a tracking connection. Falls back to polling on any error, including too many connections.
    pub(in crate::store::redis) fn tracking(&mut self, until: BootInstant) -> StoreResult<Watch> {
        let mut connection = match self.connector.connect(until) {
            Ok(connection) => connection,
            Err(StoreError::Cancelled) => return Err(StoreError::Cancelled),
            Err(_) => return Ok(Watch::Polling),
        };
        match redis::pipe().cmd("HELLO").arg(3).cmd("CLIENT").arg("TRACKING").arg("ON").exec(&mut connection) {
            Ok(()) => Ok(Watch::Tracking(connection, BootInstant::now())),
            Err(_) if connection.aborted() == Some(Abort::Cancelled) => Err(StoreError::Cancelled),
            Err(_) => Ok(Watch::Polling),
        }
    }
}
