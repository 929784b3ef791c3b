//! Tombstones, which keep an ended claim from coming back. Each lasts for the claim's ttl and a minute.
//!
//! A tombstone is normally stored at `KEY:rlock1:gone:CLAIM`. If the key has a slash, that lies below a shorter name,
//! and `etcdctl lock` on that name would wait for it. So it then goes under rlock's root, unless the claim's owner
//! would not look there: an earlier release, or a user without that permission. A user who may write to neither place
//! leaves no tombstone.

use crate::claim::ClaimId;
use crate::clock::{BootInstant, ms};
use crate::key::Key;
use crate::store::StoreErrorKind::{Refused, Unavailable};
use crate::store::etcd::Etcd;
use crate::store::etcd::client::api;
use crate::store::etcd::layout::{self, REVOKED};
use crate::store::{StoreError, StoreResult};
use crate::timing;

impl Etcd {
    /// Returns the etcd keys that could show that the claim has ended,
    /// except those that this user is known to lack access to.
    pub(super) fn visible_tombstones(&mut self, key: &Key, id: ClaimId) -> Vec<Vec<u8>> {
        let mut names = layout::tombstone_names(key, id);
        names.retain(|name| !self.claim_state(key, id).hidden_tombstones.contains(name));
        names
    }

    /// Reads why the claim ended from the etcd key that it left behind, at `revision`, or now for 0. Remembers which of
    /// that key's possible names this user may not read.
    pub(crate) fn read_tombstone(
        &mut self,
        key: &Key,
        id: ClaimId,
        revision: i64,
        deadline: BootInstant,
    ) -> StoreResult<Option<Vec<u8>>> {
        let mut value = None;
        for name in self.visible_tombstones(key, id) {
            match self.client.range(&api::as_of(api::single(&name), revision), deadline) {
                Err(StoreError { kind: Refused, .. }) => self.claim_state(key, id).hidden_tombstones.push(name),
                found => value = value.or(found?.kvs.pop().map(|kv| kv.value)),
            }
        }
        Ok(value)
    }

    /// Reads the etcd keys that could show that the claim has ended. Returns whether one of them newly turns out to be
    /// forbidden to this user, which could explain a refused request.
    pub(super) fn finds_hidden_tombstone(
        &mut self,
        key: &Key,
        id: ClaimId,
        deadline: BootInstant,
    ) -> StoreResult<bool> {
        let known = self.claim_state(key, id).hidden_tombstones.len();
        self.read_tombstone(key, id, 0, deadline)?;
        Ok(self.claim_state(key, id).hidden_tombstones.len() > known)
    }

    /// Writes the etcd key that keeps an ended claim from coming back, unless it exists.
    pub(super) fn write_tombstone(
        &mut self,
        key: &Key,
        id: ClaimId,
        cause: &[u8],
        ttl_ms: u64,
        deadline: BootInstant,
    ) -> StoreResult<()> {
        let mut names = self.visible_tombstones(key, id);
        let ticket = if ttl_ms == 0 || names.len() > 1 { self.read_ticket(key, id, deadline)?.0 } else { None };
        if ticket.as_ref().is_some_and(|ticket| !ticket.claim.sees_root) {
            names.retain(|name| !layout::is_under_root(name));
        }
        // If the caller names no ttl, use the claim's: a repeated `rlock release` must still find the note that the
        // claim has ended.
        let ttl_ms = ticket.filter(|_| ttl_ms == 0).map_or(ttl_ms, |ticket| ticket.claim.ttl_ms);
        let lease = match self.client.grant_lease(0, ttl_ms.saturating_add(ms(timing::TOMBSTONE)), deadline) {
            // On a full database, release without noting that the claim has ended. The note only guards against a late
            // acquire, which cannot be stored either.
            Err(StoreError { kind: Unavailable, .. }) if cause != REVOKED => return Ok(()),
            lease => lease?,
        };
        let cause = self.claim_state(key, id).tombstone_value.unwrap_or(cause);
        for name in names {
            let create = api::txn(&[api::is_at(&name, 0)], &[api::put(&name, cause, lease.id)], &[]);
            match self.client.txn(&create, deadline) {
                Err(StoreError { kind: Refused, .. }) => {}
                done => return done.map(drop),
            }
        }
        self.client.revoke_lease(lease.id, deadline)
    }
}
