//! Wake-ups. A waiter watches the nodes in its way, and every claim its own; deleting a node fires the watch.

use std::time::Duration;

use super::Zk;
use super::client::jute::{self, Packet};
use crate::claim::ClaimId;
use crate::clock::BootInstant;
use crate::key::Key;
use crate::store::StoreResult;
use crate::timing;

/// Each ask lists the whole queue, so a waiter rests at least this much for each place. The first 200 then ask 61 times a
/// second, not 124: 26 by the first 34, and 20 × ln(200 / 34) by the others.
const REST_PER_PLACE: Duration = Duration::from_millis(50);

impl Zk {
    /// Watches for the deletion of these nodes, and returns those that can be watched. A watch on their data would fire
    /// at every renewal. A node that has already gone stays unwatched, which counts as a wake-up.
    pub(super) fn watch(&mut self, mut paths: Vec<String>, by: BootInstant) -> StoreResult<Vec<String>> {
        let new: Vec<_> = paths.iter().filter(|path| !self.session.watches(path)).cloned().collect();
        let packets: Vec<_> = new.iter().map(|path| Packet::GetChildren { path, watch: true }).collect();
        for (path, response) in new.iter().zip(self.session.call_all(&packets, by)?) {
            if matches!(response, Err(jute::NO_AUTH)) {
                paths.retain(|other| other != path);
            } else {
                self.session.found(response, path)?;
            }
        }
        Ok(paths)
    }

    pub(super) fn listen(&mut self, claims: &[(&Key, ClaimId)], until: BootInstant) -> StoreResult<Option<ClaimId>> {
        // Adopters do not listen, so these share a session.
        if let Some(&(key, id)) = claims.first() {
            self.choose_session(&(key.clone(), id), None);
        }
        let mut next = BootInstant::now();
        loop {
            self.session.on_channel(|channel| channel.listen(next))?;
            let now = BootInstant::now();
            next = until;
            for &(key, id) in claims {
                let Some(own) = self.claims.get_mut(&(key.clone(), id)) else { continue };
                let read_back = own.path.as_ref().and_then(|path| self.session.read_back(path));
                let is_over = match read_back {
                    Some(Ok(node)) => {
                        own.saw(&node);
                        own.data.condemned
                    }
                    Some(Err(_)) => true,
                    None => false,
                };
                if is_over
                    || own.renew_at.is_some_and(|at| at <= now)
                    || !own.watching.iter().all(|path| self.session.watches(path))
                {
                    own.watching = Vec::new();
                    own.renew_at = None;
                    return Ok(Some(id));
                }
                next = next.min(own.renew_at.unwrap_or(until));
            }
            if now >= until {
                return Ok(None);
            }
        }
    }

    /// A watch reports the end of a lease. A waiter's asks keep its session alive.
    pub(super) fn poll_interval(&self, position: usize) -> Duration {
        let far_back = REST_PER_PLACE.saturating_mul(u32::try_from(position).unwrap_or(u32::MAX));
        timing::rest(position, None).max(far_back).min(timing::renew_every(self.session.timeout()))
    }
}
