//! Reads the logs of many keys in a cluster, with one exchange for each master.

use std::collections::HashMap;
use std::slice;

use super::Router;
use super::topology::slot;
use crate::clock::BootInstant;
use crate::history::History;
use crate::key::Key;
use crate::store::redis::history::history;
use crate::store::{Records as _, StoreResult};

impl Router {
    /// Reads the logs of `keys` with one request per master. If a request fails, reads its keys one by one, because a
    /// redirect applies to a single key.
    pub(super) fn history_by_master(
        &mut self,
        keys: &[Key],
        newest: usize,
        deadline: BootInstant,
    ) -> StoreResult<Vec<History>> {
        let allowed = deadline.left();
        let mut logs = HashMap::new();
        for master in self.topology.masters() {
            let is_there = |key: &&Key| self.topology.master(slot(key)) == Some(&master);
            let own: Vec<_> = keys.iter().filter(is_there).cloned().collect();
            if own.len() > 1 {
                let client = &mut self.node(&master).client;
                let read = history(client, &own, newest, deadline).unwrap_or_default();
                client.take_redirect();
                logs.extend(own.into_iter().zip(read));
            }
        }
        let mut all = Vec::new();
        for key in keys {
            match logs.remove(key) {
                Some(log) => all.push(log),
                None => all.extend(self.history(slice::from_ref(key), newest, BootInstant::now() + allowed)?),
            }
        }
        Ok(all)
    }
}
