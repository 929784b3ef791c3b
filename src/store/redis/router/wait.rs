//! Waits for wake-ups in several hash slots. One BLPOP covers one slot, and a connection for each would not scale. But
//! keys are acquired in order, so only one claim is ever queued: that one gets the BLPOP, and the holders are polled.

use std::time::Duration;

use redis::{Value, cmd};

use super::Router;
use super::topology::{Redirect, Topology, slot};
use crate::claim::ClaimId;
use crate::clock::BootInstant;
use crate::key::Key;
use crate::store::StoreErrorKind::Unavailable;
use crate::store::redis::acl::rights::Purpose;
use crate::store::redis::layout::wake_key;
use crate::store::redis::wait::sleep;
use crate::store::{StoreError, StoreResult};
use crate::timing::HOLDER_CHECK;

/// How often holders outside the hash slot of the BLPOP are polled, and so how late they may notice a `force-release`.
const POLL: Duration = Duration::from_millis(500);
/// How long to sleep when BLPOP fails because its slot is migrating.
const MIGRATING: Duration = Duration::from_millis(200);

impl Router {
    /// Implements [`Locking::wait`](crate::store::Locking::wait), and ends a holder's wait when the master changes. A
    /// replaced master keeps replying for seconds, so the holder must renew on the successor at once.
    pub(super) fn await_wake_up(
        &mut self,
        claims: &[(&Key, ClaimId)],
        until: BootInstant,
    ) -> StoreResult<Option<ClaimId>> {
        let holds = |id| self.nodes.iter().any(|node| node.claims.holds(id));
        if !self.follows_master() || !claims.iter().any(|(_, id)| holds(*id)) {
            return self.listen(claims, until);
        }
        let masters = |topology: &Topology| -> Vec<_> {
            claims.iter().map(|(key, _)| topology.master(slot(key)).cloned()).collect()
        };
        let before = masters(&self.topology);
        loop {
            let end = self.next_check().map_or(until, |check| until.min(check));
            let woken = self.listen(claims, end)?;
            if woken.is_some() || end == until {
                return Ok(woken);
            }
            let was_unanswered = self.is_unanswered;
            self.locate(slot(claims[0].0), until.min(BootInstant::now() + HOLDER_CHECK))?;
            // Renew now if discovery has just failed: the master may be slow too, and a read would delay the renewal.
            if self.is_unanswered && !was_unanswered {
                return Ok(Some(claims[0].1));
            }
            if masters(&self.topology) != before {
                return Err(Unavailable.error(format!("{} has a new master", self.deployment)));
            }
        }
    }

    /// Returns when to look up the master again. `None` for holders that poll, since each renewal looks it up.
    fn next_check(&self) -> Option<BootInstant> {
        let node = self.nodes.first().filter(|node| !node.fallback.is_on(BootInstant::now()))?;
        // Lengthen the interval on a slow link, so that the holder's reads can finish between lookups.
        Some(BootInstant::now() + HOLDER_CHECK.max(node.client.reply_margin() * 2))
    }

    /// Waits for a wake-up of any of `claims`, which may be on different masters.
    fn listen(&mut self, claims: &[(&Key, ClaimId)], until: BootInstant) -> StoreResult<Option<ClaimId>> {
        let holds = |id| self.nodes.iter().any(|node| node.claims.holds(id));
        let Some((key, _)) = claims.iter().min_by_key(|(_, id)| holds(*id)) else {
            return sleep(&self.cancel, until).map(|()| None);
        };
        let is_sharded = self.is_cluster() || self.nodes.iter().any(|node| node.facts.is_sharded());
        let shares_slot = |(other, _): &(&Key, ClaimId)| !is_sharded || slot(other) == slot(key);
        let (blocking, polled): (Vec<_>, Vec<_>) = claims.iter().copied().partition(shares_slot);
        if polled.is_empty() {
            return self.block(&blocking, until);
        }
        loop {
            let end = until.min(BootInstant::now() + POLL);
            // Skip the poll if little time is left, because a timeout would lose the connection.
            let has_time = self.nodes.first().is_none_or(|node| end.left() > node.client.reply_margin());
            if has_time && let Some(id) = self.poll(&polled, end)? {
                return Ok(Some(id));
            }
            match self.block(&blocking, end)? {
                None if end < until => {}
                woken => return Ok(woken),
            }
        }
    }

    /// Waits for claims that share a slot. A redirect counts as a wake-up, since one may have been missed.
    fn block(&mut self, claims: &[(&Key, ClaimId)], until: BootInstant) -> StoreResult<Option<ClaimId>> {
        let slot = slot(claims[0].0);
        let id = claims[0].1;
        let master = self.topology.master(slot).cloned().map_or_else(|| self.locate(slot, until), Ok)?;
        let node = self.node(&master);
        match (node.await_wake_up(claims, until), node.client.take_redirect()) {
            (Err(StoreError { kind: Unavailable, .. }), Some(Redirect::Moved(_))) => Ok(Some(id)),
            (Err(StoreError { kind: Unavailable, .. }), Some(_)) => {
                sleep(&self.cancel, until.min(BootInstant::now() + MIGRATING)).map(|()| Some(id))
            }
            (woken, _) => woken,
        }
    }

    /// Takes one pending wake-up, or finds a holder that is not stored any more.
    fn poll(&mut self, claims: &[(&Key, ClaimId)], deadline: BootInstant) -> StoreResult<Option<ClaimId>> {
        for master in self.topology.masters() {
            let here: Vec<_> =
                claims.iter().copied().filter(|(key, _)| self.topology.master(slot(key)) == Some(&master)).collect();
            let Some(&(key, _)) = here.first() else { continue };
            let probes: Vec<_> = here.iter().map(|(key, id)| cmd("PTTL").arg(wake_key(key, *id)).clone()).collect();
            let node = self.node(&master);
            if let Some(missing) = node.missing_holder(&here, deadline)? {
                return Ok(Some(missing));
            }
            let replies = node
                .client
                .request((Purpose::Watch, Some(key)), deadline, |connection| connection.pipeline(&probes))?;
            for ((key, id), reply) in here.into_iter().zip(replies) {
                match reply {
                    // A wake-up is pending: PTTL returns -2 only if the wake list does not exist.
                    Value::Int(-1..) => {
                        let take = cmd("DEL").arg(wake_key(key, id)).clone();
                        return node
                            .client
                            .request((Purpose::Watch, Some(key)), deadline, |connection| take.exec(connection))
                            .map(|()| Some(id));
                    }
                    Value::ServerError(err) if err.code() == "MOVED" => return Ok(Some(id)),
                    _ => {}
                }
            }
        }
        Ok(None)
    }
}
