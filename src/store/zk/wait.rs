//! Wake-ups. A waiter watches the nodes in its way, and every claim its own; deleting a node fires the watch.

use std::time::Duration;

use super::Zk;
use super::client::jute::{self, Packet};
use crate::claim::ClaimId;
use crate::clock::BootInstant;
use crate::key::Key;
use crate::store::StoreResult;
use crate::timing;

/// A waiter's minimum poll interval per queue position, since each acquire request lists the whole queue. 200 waiters
/// then send 61 requests a second instead of 124: 26 from the first 34, and 20 × ln(200 / 34) from the others.
const INTERVAL_PER_POSITION: Duration = Duration::from_millis(50);

impl Zk {
    /// Watches for the deletion of these nodes, and returns those that can be watched. A watch on their data would fire
    /// at every renewal. A node that has already gone stays unwatched, which counts as a wake-up.
    pub(super) fn watch(&mut self, mut paths: Vec<String>, deadline: BootInstant) -> StoreResult<Vec<String>> {
        let new: Vec<_> = paths.iter().filter(|path| !self.session.watches(path)).cloned().collect();
        let packets: Vec<_> = new.iter().map(|path| Packet::GetChildren { path, watch: true }).collect();
        for (path, response) in new.iter().zip(self.session.call_all(&packets, deadline)?) {
            if matches!(response, Err(jute::NO_AUTH)) {
                paths.retain(|other| other != path);
            } else {
                self.session.found(response, path)?;
            }
        }
        Ok(paths)
    }

    pub(super) fn await_wake_up(
        &mut self,
        claims: &[(&Key, ClaimId)],
        until: BootInstant,
    ) -> StoreResult<Option<ClaimId>> {
        // Adopted claims never wait for wake-ups, so all of `claims` share the first claim's session.
        if let Some(&(key, id)) = claims.first() {
            self.choose_session(&(key.clone(), id), None);
        }
        let mut next = BootInstant::now();
        loop {
            self.session.with_connection(|connection| connection.listen(next))?;
            let now = BootInstant::now();
            next = until;
            for &(key, id) in claims {
                let Some(state) = self.claims.get_mut(&(key.clone(), id)) else { continue };
                let read_back = state.path.as_ref().and_then(|path| self.session.read_back(path));
                let is_over = match read_back {
                    Some(Ok(node)) => {
                        state.observe(&node);
                        state.data.revoked
                    }
                    Some(Err(_)) => true,
                    None => false,
                };
                if is_over
                    || state.renew_at.is_some_and(|at| at <= now)
                    || !state.watching.iter().all(|path| self.session.watches(path))
                {
                    state.watching = Vec::new();
                    state.renew_at = None;
                    return Ok(Some(id));
                }
                next = next.min(state.renew_at.unwrap_or(until));
            }
            if now >= until {
                return Ok(None);
            }
        }
    }

    /// Returns the time between a waiter's acquire requests, which keep its session alive. Watches report expiries.
    pub(super) fn poll_interval(&self, position: usize) -> Duration {
        let far_back = INTERVAL_PER_POSITION.saturating_mul(u32::try_from(position).unwrap_or(u32::MAX));
        timing::rest(position, None).max(far_back).min(timing::renew_every(self.session.timeout()))
    }
}
