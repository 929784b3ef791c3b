//! Sends a request about many keys, with one exchange for each master.

use std::slice;

use super::topology::slot;
use super::{Router, Trust};
use crate::clock::BootInstant;
use crate::key::Key;
use crate::store::StoreResult;
use crate::store::redis::Redis;

impl Router {
    /// Runs the reads of `send` on each master with the `keys` that it has, and returns a value for each key.
    pub(super) fn read_all<T>(
        &mut self,
        keys: &[Key],
        deadline: BootInstant,
        send: impl Fn(&mut Redis, &[Key], BootInstant) -> StoreResult<Vec<T>>,
    ) -> StoreResult<Vec<T>> {
        self.route_all(keys, |key| key, deadline, send, |_, _| Ok(()))
    }

    /// Runs `send` on each master with the `items` whose keys it has, and then `confirm`. Returns a value for each
    /// item. If a master of a cluster refuses them, sends its items one by one, because a redirect applies to a single
    /// key.
    pub(super) fn route_all<I: Clone, T>(
        &mut self,
        items: &[I],
        key_of: fn(&I) -> &Key,
        deadline: BootInstant,
        send: impl Fn(&mut Redis, &[I], BootInstant) -> StoreResult<Vec<T>>,
        confirm: fn(&mut Self, BootInstant) -> StoreResult<()>,
    ) -> StoreResult<Vec<T>> {
        let Some(first) = items.first().map(key_of) else { return Ok(Vec::new()) };
        let mut send_all = |node: &mut Redis| send(node, items, deadline);
        if items.len() == 1 || self.deployment.service.is_some() {
            let values = self.route(first, deadline, send_all)?;
            return confirm(self, deadline).map(|()| values);
        }
        if self.is_direct {
            if let Some(reply) = self.try_directly(deadline, &mut send_all) {
                return reply;
            }
            // The server is one node of a cluster, whose other masters are not known yet.
            self.named_node().client.take_redirect();
            self.trust = Trust::Suspect;
        }

        let allowed = deadline.left();
        self.locate(slot(first), deadline)?;
        let mut values: Vec<_> = items.iter().map(|_| None).collect();
        for master in self.topology.masters() {
            let is_there = |(_, item): &(usize, &I)| self.topology.master(slot(key_of(item))) == Some(&master);
            let (places, own): (Vec<_>, Vec<_>) =
                items.iter().enumerate().filter(is_there).map(|(at, item)| (at, item.clone())).unzip();
            if own.len() > 1 {
                let node = self.node(&master);
                let replies = send(node, &own, deadline);
                node.client.take_redirect();
                let replies = replies.and_then(|replies| confirm(self, deadline).map(|()| replies));
                if let Err(error) = &replies
                    && deadline.left().is_zero()
                {
                    self.trust = Trust::Suspect;
                    return Err(error.clone());
                }
                places.into_iter().zip(replies.unwrap_or_default()).for_each(|(at, reply)| values[at] = Some(reply));
            }
        }

        let mut all = Vec::new();
        for (item, value) in items.iter().zip(values) {
            if let Some(value) = value {
                all.push(value);
                continue;
            }
            let deadline = BootInstant::now() + allowed;
            all.extend(self.route(key_of(item), deadline, |node| send(node, slice::from_ref(item), deadline))?);
            confirm(self, deadline)?;
        }
        Ok(all)
    }
}
