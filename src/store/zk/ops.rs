//! The operations on a claim.

mod acquire;
mod release;
mod renew;

use std::mem;
use std::time::Duration;

use super::client::jute::{self, ANY_VERSION, Packet, Returned, Znode};
use super::client::{LONGEST_MS, ZkSession};
use super::layout::{LEASES, Lineup, LockNode, NodeData, Recipe};
use super::{OwnNode, Zk};
use crate::claim::{AcquireRequest, ClaimId, Op, OpResult, RenewRequest, RenewResult};
use crate::clock::{BootInstant, ms};
use crate::key::Key;
use crate::store::{StoreError, StoreResult};
use crate::timing;

pub(super) const NOT_DETACHED: &str =
    "a claim cannot outlive its process, which keeps its ZooKeeper session alive; use `run` without --hold-at-least";

impl OwnNode {
    /// Takes note of a read. The version never comes without the mark, or the next write would erase that.
    pub(super) fn saw(&mut self, node: &Znode) {
        let seen = NodeData::of(node);
        self.version = self.version.max(node.stat.version);
        self.data.condemned |= seen.condemned;
        if self.data.token.is_some() {
            self.data.since_ms = self.data.since_ms.or(seen.since_ms);
        }
    }

    /// The answer for a lease of `timeout` from `extended`, as it stood when the operation `began`.
    fn renewed(&mut self, timeout: Duration, (began, extended): (BootInstant, BootInstant)) -> RenewResult {
        self.watching = self.path.iter().cloned().collect();
        self.renew_at = (extended < began).then(|| extended + timing::renew_every(timeout));
        RenewResult::Renewed { left_ms: ms((extended.min(began) + timeout).since(began)), restored: false }
    }
}

impl Zk {
    pub(super) fn apply(&mut self, key: &Key, op: &Op, by: BootInstant) -> StoreResult<OpResult> {
        let claim = (key.clone(), op.id());
        if let Op::Ask(AcquireRequest { ttl_ms, .. }) | Op::Renew(RenewRequest { ttl_ms, .. }) = op {
            self.choose_session(&claim, Some(*ttl_ms));
            self.expire(by)?;
        } else {
            self.choose_session(&claim, None);
        }
        let mut own = self.claims.remove(&claim).unwrap_or_default();
        let said = match op {
            Op::Ask(ask) => self.ask(key, ask, &mut own, by).map(OpResult::Ask),
            Op::Renew(renew) => self.renew(key, renew, &mut own, by).map(OpResult::Renew),
            Op::Drop { id, .. } => self.drop_claim(key, *id, &own, by).map(OpResult::Drop),
            Op::Condemn { id, .. } => self.condemn(key, *id, by).map(OpResult::Condemn),
            Op::Finish { .. } => Err(StoreError::Config(format!("{}: {NOT_DETACHED}", self.session.site))),
        };
        let is_over = match (op, &said) {
            (Op::Drop { .. }, said) => said != &Err(StoreError::Cancelled),
            (Op::Ask(_), Err(StoreError::Config(_) | StoreError::Refused(_))) => true,
            (Op::Ask(_), said) => said.is_ok() && own.session == 0,
            _ => false,
        };
        if is_over && self.claims.is_empty() {
            self.session.close();
        } else if !is_over && own.session != 0 {
            self.claims.insert(claim, own);
        }
        said
    }

    /// Switches to the session that has `claim`, or else to one with the timeout `ttl_ms`.
    pub(super) fn choose_session(&mut self, claim: &(Key, ClaimId), ttl_ms: Option<u64>) {
        if self.claims.contains_key(claim) {
            return;
        }
        let asked_ms = ttl_ms.map_or(self.session.asked_ms, |ms| i32::try_from(ms).unwrap_or(LONGEST_MS));
        let known = self.others.iter().position(|(_, claims)| claims.contains_key(claim));
        if let Some(at) = known.or_else(|| self.others.iter().position(|(session, _)| session.asked_ms == asked_ms)) {
            mem::swap(&mut self.session, &mut self.others[at].0);
            mem::swap(&mut self.claims, &mut self.others[at].1);
        } else if self.session.asked_ms != asked_ms {
            if self.claims.is_empty() {
                self.session.close();
            } else {
                let new = ZkSession::new(&self.session.site, &self.session.options, &self.session.cancel);
                self.others.push((mem::replace(&mut self.session, new), mem::take(&mut self.claims)));
            }
            self.session.asked_ms = asked_ms;
        }
    }

    /// Lists the key's nodes right after the packets `first`, and returns their responses too.
    pub(super) fn lineup(
        &mut self,
        key: &Key,
        first: &[Packet<'_>],
        by: BootInstant,
    ) -> StoreResult<(Lineup, Vec<Returned>)> {
        self.lineup_between(key, first, None, by)
    }

    /// Like [`Self::lineup`], with one more packet after the listing.
    fn lineup_between(
        &mut self,
        key: &Key,
        first: &[Packet<'_>],
        last: Option<Packet<'_>>,
        by: BootInstant,
    ) -> StoreResult<(Lineup, Vec<Returned>)> {
        let recipe = self.session.site.recipe;
        let path = self.session.site.path(key);
        // In this order, because Curator takes its lease before it leaves the queue.
        let parents = [Some(recipe.queue(&path)), (recipe == Recipe::Semaphore).then(|| format!("{path}/{LEASES}"))];
        let lists = parents.iter().flatten().map(|path| Packet::GetChildren { path, watch: false });
        let packets: Vec<_> = first.iter().copied().chain(lists).chain(last).collect();
        let mut responses = self.session.call_all(&packets, by)?;
        let listings = responses.drain(first.len()..packets.len() - usize::from(last.is_some()));
        let mut names = [Vec::new(), Vec::new()];
        for (names, response) in names.iter_mut().zip(listings) {
            *names = self.session.found(response, &path)?.unwrap_or_default().children;
        }
        let lineup = Lineup::new(recipe, &path, &names[0], &names[1]);
        self.blind = self.blind.or(lineup.blind);
        Ok((lineup, responses))
    }

    /// Reads the nodes; `None` for one that has gone. One that may not be read counts as empty, in an unknown session.
    pub(super) fn read(&mut self, names: &[LockNode], by: BootInstant) -> StoreResult<Vec<Option<Znode>>> {
        let packets: Vec<_> = names.iter().map(|name| Packet::GetData { path: &name.path, watch: false }).collect();
        let responses = self.session.call_all(&packets, by)?.into_iter().zip(names);
        let found = responses.map(|(response, name)| match response {
            Err(jute::NO_AUTH) => Ok(Some(Znode::default())),
            response => self.session.found(response, &name.path),
        });
        found.collect()
    }

    fn delete<'a>(&mut self, names: impl Iterator<Item = &'a LockNode>, by: BootInstant) -> StoreResult<()> {
        let paths: Vec<_> = names.map(|name| &name.path).collect();
        let packets: Vec<_> = paths.iter().map(|path| Packet::Delete { path, version: ANY_VERSION }).collect();
        for (path, response) in paths.iter().zip(self.session.call_all(&packets, by)?) {
            self.session.found(response, path)?;
        }
        Ok(())
    }
}
