//! Tombstones, which keep a claim that was ended from coming back.
//!
//! One lies beside its key, at `KEY:rlock1:gone:CLAIM`. If the key has a slash, that is below a shorter name, and
//! `etcdctl lock` on that name would wait for it. So it lies apart, under rlock's root, unless the claim's owner would
//! not look there: an earlier release, or a user without that permission. A user who may write neither does without.

use crate::claim::ClaimId;
use crate::clock::{BootInstant, ms};
use crate::key::Key;
use crate::store::etcd::Etcd;
use crate::store::etcd::client::api;
use crate::store::etcd::layout::{self, REVOKED};
use crate::store::{StoreError, StoreResult};
use crate::timing;

impl Etcd {
    /// The claim's possible tombstones, without those that this user is known not to see.
    pub(super) fn visible_tombstones(&mut self, key: &Key, id: ClaimId) -> Vec<Vec<u8>> {
        let mut names = layout::tombstone_names(key, id);
        names.retain(|name| !self.claim_state(key, id).hidden_tombstones.contains(name));
        names
    }

    /// The value of the claim's tombstone at `revision`, or now for 0. Notes those that this user may not read.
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
                Err(StoreError::Refused(_)) => self.claim_state(key, id).hidden_tombstones.push(name),
                found => value = value.or(found?.kvs.pop().map(|kv| kv.value)),
            }
        }
        Ok(value)
    }

    /// After a refusal: whether it may be due to a tombstone that this user has turned out not to see.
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

    /// Leaves a tombstone, unless the claim has one.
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
            names.retain(|name| !layout::is_apart(name));
        }
        // An owner names no ttl, but a repeated `release` looks for the tombstone.
        let ttl_ms = ticket.filter(|_| ttl_ms == 0).map_or(ttl_ms, |ticket| ticket.claim.ttl_ms);
        let lease = match self.client.grant_lease(0, ttl_ms.saturating_add(ms(timing::TOMBSTONE)), deadline) {
            // A full database takes no ticket either, and must not prevent a release.
            Err(StoreError::Unavailable(_)) if cause != REVOKED => return Ok(()),
            lease => lease?,
        };
        let cause = self.claim_state(key, id).tombstone_value.unwrap_or(cause);
        for name in names {
            let create = api::txn(&[api::is_at(&name, 0)], &[api::put(&name, cause, lease.id)], &[]);
            match self.client.txn(&create, deadline) {
                Err(StoreError::Refused(_)) => {}
                done => return done.map(drop),
            }
        }
        self.client.revoke_lease(lease.id, deadline)
    }
}
