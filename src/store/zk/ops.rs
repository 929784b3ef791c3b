//! Dispatches the operations on a claim to its session, and has the reads and writes that they share.

mod acquire;
mod release;
mod renew;

use std::collections::BTreeSet;
use std::mem;
use std::time::Duration;

use super::client::jute::{self, ANY_VERSION, NodeStat, Packet, ResponseOrCode, Znode};
use super::client::{LONGEST_MS, ZkSession};
use super::layout::{LEASES, LockNode, NodeData, Queue, Recipe};
use super::{ClaimState, Zk};
use crate::claim::{AcquireRequest, ClaimId, Op, OpResult, RenewRequest, RenewResult};
use crate::clock::{BootInstant, ms, wall_ms};
use crate::key::Key;
use crate::store::StoreErrorKind::{Cancelled, Config, Refused, Unavailable};
use crate::store::{StoreError, StoreResult};
use crate::timing;

/// A server's default for `maxSessionTimeout`: 20 ticks of 2 s.
const USUAL_LONGEST_SESSION: Duration = Duration::from_secs(40);

pub(super) const NOT_DETACHED: &str =
    "a claim cannot outlive its process, which keeps its ZooKeeper session alive; use `run` without --hold-at-least";

impl ClaimState {
    /// Updates the state from a read of the claim's node.
    /// Always copies the revocation flag with the version, or the next write would erase the flag.
    pub(super) fn observe(&mut self, node: &Znode) {
        let seen = NodeData::of(node);
        self.version = self.version.max(node.stat.version);
        self.data.revoked |= seen.revoked;
        if self.data.token.is_some() {
            self.data.since_ms = self.data.since_ms.or(seen.since_ms);
        }
    }

    /// Notes a renewed lease of `timeout` that counts from `extended`: sets the node to watch and when to renew.
    /// Returns how much of the lease was left when the operation `began`.
    fn renewed(&mut self, timeout: Duration, (began, extended): (BootInstant, BootInstant)) -> RenewResult {
        self.watching = self.path.iter().cloned().collect();
        self.renew_at = (extended < began).then(|| extended + timing::renew_every(timeout));
        RenewResult::Renewed { left_ms: ms((extended.min(began) + timeout).since(began)), restored: false }
    }
}

impl Zk {
    pub(super) fn operate(&mut self, key: &Key, op: &Op, deadline: BootInstant) -> StoreResult<OpResult> {
        let claim = (key.clone(), op.id());
        if let Op::Acquire(AcquireRequest { ttl_ms, .. }) | Op::Renew(RenewRequest { ttl_ms, .. }) = op {
            self.choose_session(&claim, Some(*ttl_ms));
            self.expire_revoked(deadline)?;
        } else {
            self.choose_session(&claim, None);
        }
        let mut state = self.claims.remove(&claim).unwrap_or_default();
        let result = match op {
            Op::Acquire(request) => self.acquire(key, request, &mut state, deadline).map(OpResult::Acquire),
            Op::Renew(request) => self.renew(key, request, &mut state, deadline).map(OpResult::Renew),
            Op::Release { id, .. } => self.release(key, *id, &state, deadline).map(OpResult::Release),
            Op::Revoke { id, .. } => self.revoke(key, *id, deadline).map(OpResult::Revoke),
            Op::Amend(_) | Op::Finish { .. } => Err(Config.error(format!("{}: {NOT_DETACHED}", self.session.url))),
        };
        let result = match result {
            // Treat a refusal as transient once the claim has a node: the password is probably being rotated.
            Err(error @ StoreError { kind: Refused, .. })
                if state.path.is_some() && !matches!(op, Op::Release { .. }) =>
            {
                self.session.log_in_again();
                Err(StoreError { kind: Unavailable, ..error })
            }
            result => result,
        };
        let is_over = match (op, &result) {
            (Op::Release { .. }, result) => !matches!(result, Err(StoreError { kind: Cancelled, .. })),
            (Op::Acquire(_), Err(StoreError { kind: Config | Refused, .. })) => true,
            (Op::Acquire(_), result) => result.is_ok() && state.session == 0,
            _ => false,
        };
        if is_over && self.claims.is_empty() {
            self.session.close();
        } else if !is_over && state.session != 0 {
            self.claims.insert(claim, state);
        }
        result
    }

    /// Switches to the session that has `claim`, or else to one with the timeout `ttl_ms`.
    pub(super) fn choose_session(&mut self, claim: &(Key, ClaimId), ttl_ms: Option<u64>) {
        if self.claims.contains_key(claim) {
            return;
        }
        let requested_ms = ttl_ms.map_or(self.session.requested_ms, |ms| i32::try_from(ms).unwrap_or(LONGEST_MS));
        let known = self.others.iter().position(|(_, claims)| claims.contains_key(claim));
        if let Some(at) =
            known.or_else(|| self.others.iter().position(|(session, _)| session.requested_ms == requested_ms))
        {
            mem::swap(&mut self.session, &mut self.others[at].0);
            mem::swap(&mut self.claims, &mut self.others[at].1);
        } else if self.session.requested_ms != requested_ms {
            if self.claims.is_empty() {
                self.session.close();
            } else {
                let new = ZkSession::new(&self.session.url, &self.session.options, &self.session.cancel);
                self.others.push((mem::replace(&mut self.session, new), mem::take(&mut self.claims)));
            }
            self.session.requested_ms = requested_ms;
        }
    }

    /// Lists the key's nodes right after the packets `first`, and returns their responses too.
    pub(super) fn list_queue(
        &mut self,
        key: &Key,
        first: &[Packet<'_>],
        deadline: BootInstant,
    ) -> StoreResult<(Queue, Vec<ResponseOrCode>)> {
        self.list_queue_between(key, first, None, deadline)
    }

    /// Like [`Self::list_queue`], with one more packet after the listing.
    fn list_queue_between(
        &mut self,
        key: &Key,
        first: &[Packet<'_>],
        last: Option<Packet<'_>>,
        deadline: BootInstant,
    ) -> StoreResult<(Queue, Vec<ResponseOrCode>)> {
        let recipe = self.session.url.recipe;
        let path = self.session.url.path(key);
        // List a Curator semaphore's queue before its holders, so as to miss no client: each creates its holder node
        // before it leaves the queue.
        let parents =
            [Some(recipe.queue_path(&path)), (recipe == Recipe::Semaphore).then(|| format!("{path}/{LEASES}"))];
        let lists = parents.iter().flatten().map(|path| Packet::GetChildren { path, watch: false });
        let packets: Vec<_> = first.iter().copied().chain(lists).chain(last).collect();
        let mut responses = self.session.call_all(&packets, deadline)?;
        let listings = responses.drain(first.len()..packets.len() - usize::from(last.is_some()));
        let mut names = [Vec::new(), Vec::new()];
        for (names, response) in names.iter_mut().zip(listings) {
            *names = self.session.found(response, &path)?.unwrap_or_default().children;
        }
        let known = mem::take(&mut self.foreign_locks);
        for (parent, names) in parents.iter().flatten().zip(&mut names) {
            self.leave_out_data(parent, names, &known, deadline)?;
        }
        let queue = Queue::new(recipe, &path, &names[0], &names[1]);
        self.other_layout = self.other_layout.or(queue.other_layout);
        Ok((queue, responses))
    }

    /// Removes persistent nodes from the `names` below `parent`, since they are an application's data and not locks.
    /// The paths in `known` are locks, and are not checked again.
    fn leave_out_data(
        &mut self,
        parent: &str,
        names: &mut Vec<String>,
        known: &BTreeSet<String>,
        deadline: BootInstant,
    ) -> StoreResult<()> {
        let ambiguous = names.iter().filter_map(|name| LockNode::parse(parent, name)).filter(LockNode::may_be_data);
        let (locks, unknown): (Vec<_>, Vec<_>) = ambiguous.map(|node| node.path).partition(|path| known.contains(path));
        self.foreign_locks.extend(locks);
        let packets: Vec<_> = unknown.iter().map(|path| Packet::Exists(path)).collect();
        let responses = self.session.call_all(&packets, deadline)?;
        let mut data = BTreeSet::new();
        for (path, response) in unknown.into_iter().zip(responses) {
            let is_persistent = response.is_ok_and(|node| node.stat.owner == 0);
            if is_persistent { &mut data } else { &mut self.foreign_locks }.insert(path);
        }
        names.retain(|name| data.is_empty() || !data.contains(&format!("{parent}/{name}")));
        Ok(())
    }

    /// Reads the nodes, with `None` for a deleted node. An unreadable claim gets a stand-in, and any other
    /// unreadable node counts as empty. The session of both is unknown.
    pub(super) fn read(&mut self, names: &[LockNode], deadline: BootInstant) -> StoreResult<Vec<Option<Znode>>> {
        let packets: Vec<_> = names.iter().map(|name| Packet::GetData { path: &name.path, watch: false }).collect();
        let responses = self.session.call_all(&packets, deadline)?;
        let is_closed =
            |name: &LockNode, response: &ResponseOrCode| name.id.is_some() && matches!(response, Err(jute::NO_AUTH));
        let closed = names.iter().zip(&responses).filter(|(name, response)| is_closed(name, response));
        let mut dates = self.creation_times(closed.map(|(name, _)| name), deadline)?.into_iter();

        let found = names.iter().zip(responses).map(|(name, response)| match response {
            _ if is_closed(name, &response) => Ok(dates.next().flatten().map(|since_ms| self.stand_in(since_ms))),
            Err(jute::NO_AUTH) => Ok(Some(Znode::default())),
            response => self.session.found(response, &name.path),
        });
        found.collect()
    }

    /// Returns when each unreadable node was created, with `None` for a deleted node. If the server hides even that, it
    /// takes the time of the node's parent, so that a claim is never shown as younger than it is.
    fn creation_times<'a>(
        &mut self,
        names: impl Iterator<Item = &'a LockNode>,
        deadline: BootInstant,
    ) -> StoreResult<Vec<Option<u64>>> {
        let paths: Vec<_> = names.map(|name| [&name.path, name.path.rsplit_once('/').unwrap_or_default().0]).collect();
        let packets: Vec<_> = paths.iter().flatten().map(|path| Packet::Exists(path)).collect();
        let responses = self.session.call_all(&packets, deadline)?;
        let times = paths.iter().zip(responses.chunks(2)).map(|([path, _], both)| {
            let response = if matches!(both[0], Err(jute::NO_AUTH)) { &both[1] } else { &both[0] };
            Ok(self.session.found(response.clone(), path)?.map(|node| node.stat.ctime_ms))
        });
        times.collect()
    }

    /// Returns the node that is shown for an unreadable claim. It counts as just renewed.
    fn stand_in(&self, since_ms: u64) -> Znode {
        let data = NodeData::unreadable(since_ms, ms(self.longest_session())).encode();
        let stat = NodeStat { ctime_ms: since_ms, mtime_ms: wall_ms(), ..NodeStat::default() };
        Znode { data, stat, ..Znode::default() }
    }

    /// Estimates the longest timeout that another client's session can have.
    pub(super) fn longest_session(&self) -> Duration {
        let timeout = self.session.timeout();
        if self.session.requested_ms == LONGEST_MS { timeout } else { timeout.max(USUAL_LONGEST_SESSION) }
    }

    fn delete<'a>(&mut self, names: impl Iterator<Item = &'a LockNode>, deadline: BootInstant) -> StoreResult<()> {
        let paths: Vec<_> = names.map(|name| &name.path).collect();
        let packets: Vec<_> = paths.iter().map(|path| Packet::Delete { path, version: ANY_VERSION }).collect();
        for (path, response) in paths.iter().zip(self.session.call_all(&packets, deadline)?) {
            self.session.found(response, path)?;
        }
        Ok(())
    }
}
