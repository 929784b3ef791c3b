//! ZooKeeper. A claim is an ephemeral sequential node below its key's path, and the session is its lease.
//!
//! [`crate::claim::order`] says who holds. The token is the node's `czxid`, which keeps growing when an empty parent is
//! removed and its sequence starts over. Claims with one ttl share a session, which their asks and renewals keep
//! alive; the last drop ends it, so that a late request finds nothing to revive.

mod asking;
mod channel;
mod examine;
mod holding;
mod jute;
mod reading;
mod recipe;
mod session;
mod site;

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use self::jute::{Packet, Znode};
use self::reading::NodeData;
use self::recipe::Recipe;
use self::session::{LONGEST_MS, ZkSession};
pub use self::site::ZkUrl;
use super::doctor::{DoctorReport, DoctorRequest};
use super::{
    Capabilities, ConnectionState, Foreign, KeyStatus, Limits, Options, Requirement, SearchEvent, Store, StoreError,
    StoreResult,
};
use crate::claim::{AcquireRequest, ClaimId, Op, OpResult, RenewRequest, RenewResult};
use crate::clock::{BootInstant, ms, wall_ms};
use crate::key::Key;
use crate::net::cancel::Cancel;
use crate::timing;

#[doc(hidden)]
pub use crate::compat::in_zk::*;

const NOT_DETACHED: &str =
    "a claim cannot outlive its process, which keeps its ZooKeeper session alive; use `run` without --hold-at-least";

/// Each ask lists the whole queue, so a waiter rests at least this much for each place. The first 200 then ask 61 times a
/// second, not 124: 26 by the first 34, and 20 × ln(200 / 34) by the others.
const REST_PER_PLACE: Duration = Duration::from_millis(50);

/// What a store remembers of a node that it has created, or has tried to.
#[derive(Default)]
struct OwnNode {
    /// The session in which the node may exist, or 0.
    session: u64,
    /// Its path, once it was seen.
    path: Option<String>,
    data: NodeData,
    version: i32,
    /// The claim is woken when the watch on one of these paths has fired or was lost.
    watching: Vec<String>,
    /// A holder is also woken then, if its lease counts from before its last request.
    renew_at: Option<BootInstant>,
    /// When the lease of a condemned claim is over.
    expires: Option<BootInstant>,
}

impl OwnNode {
    /// Takes note of a read. The version never comes without the mark, or the next write would erase that.
    fn saw(&mut self, node: &Znode) {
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

type OwnNodes = BTreeMap<(Key, ClaimId), OwnNode>;

/// An ensemble as a store.
struct Zk {
    session: ZkSession,
    claims: OwnNodes,
    /// The sessions of claims with another ttl: a run may adopt one key and ask for another.
    others: Vec<(ZkSession, OwnNodes)>,
    /// The layout of a client that was seen on a key and does not wait for rlock.
    blind: Option<Recipe>,
    has_warned: bool,
}

impl Zk {
    fn new(site: &ZkUrl, options: &Options, cancel: &Cancel) -> Self {
        Self {
            session: ZkSession::new(site, options, cancel),
            claims: BTreeMap::new(),
            others: Vec::new(),
            blind: None,
            has_warned: false,
        }
    }

    /// Switches to the session that has `claim`, or else to one with the timeout `ttl_ms`.
    fn choose_session(&mut self, claim: &(Key, ClaimId), ttl_ms: Option<u64>) {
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
}

impl Store for Zk {
    fn name(&self) -> String {
        self.session.site.to_string()
    }

    fn can(&self) -> Capabilities {
        Capabilities {
            least_ttl: timing::LEAST_TTL,
            greatest_ttl: timing::GREATEST_TTL,
            limits: Limits::Any,
            ordered: true,
            grant_window: false,
            condemn: true,
            detached: false,
            remembers: false,
            replicas: false,
            other_hosts: true,
        }
    }

    fn refusal(&self, wanted: Requirement) -> Option<String> {
        match wanted {
            Requirement::Claim { detached: true, .. } => Some(NOT_DETACHED.into()),
            Requirement::Claim { replicas: 1.., .. } => {
                Some("a majority has every grant anyway; omit --wait-replicas".into())
            }
            _ => self.can().refusal(wanted),
        }
    }

    fn line(&self) -> ConnectionState {
        ConnectionState {
            round_trip: self.session.slowest_step(),
            is_up: self.session.channel.is_some(),
            // Sessions are timed by a monotonic clock, so a step of the server's wall clock is harmless.
            clock: None,
            now_ms: wall_ms(),
            ttl: Some(self.session.timeout()).filter(|timeout| !timeout.is_zero()),
        }
    }

    fn obey(&mut self, key: &Key, op: &Op, by: BootInstant) -> StoreResult<OpResult> {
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
            Op::Finish { .. } => Err(StoreError::Config(format!("{}: {NOT_DETACHED}", self.name()))),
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

    fn wait(&mut self, claims: &[(&Key, ClaimId)], until: BootInstant) -> StoreResult<Option<ClaimId>> {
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
                let is_over =
                    read_back.is_some_and(|node| node.map(|node| own.saw(&node)).is_err() || own.data.condemned);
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

    fn look(&mut self, key: &Key, by: BootInstant) -> StoreResult<KeyStatus> {
        self.see(key, by)
    }

    fn search(
        &mut self,
        pattern: Option<&str>,
        step: Duration,
        each: &mut dyn FnMut(SearchEvent) -> bool,
    ) -> StoreResult<()> {
        self.walk(pattern, step, each)
    }

    fn remove_foreign(&mut self, _: &Key, shown: &Foreign, by: BootInstant) -> StoreResult<bool> {
        let [path, czxid] = &shown.seen[..] else { return Ok(false) };
        let path = &*String::from_utf8_lossy(path);
        self.session.connect(by)?;
        let [_, response] = self.session.call([Packet::Sync, Packet::GetData { path, watch: false }], by)?;
        let node = self.session.found(response, path)?.filter(|node| *czxid == node.stat.czxid.to_be_bytes());
        let Some(node) = node else { return Ok(false) };
        let [response] = self.session.call([Packet::Delete { path, version: node.stat.version }], by)?;
        Ok(self.session.found(response, path)?.is_some())
    }

    fn examine(&mut self, exam: &DoctorRequest, step: Duration) -> StoreResult<DoctorReport> {
        self.examine_members(exam, step)
    }

    /// A watch reports the end of a lease. A waiter's asks keep its session alive.
    fn rest(&self, position: usize, _: Option<Duration>) -> Duration {
        let far_back = REST_PER_PLACE.saturating_mul(u32::try_from(position).unwrap_or(u32::MAX));
        timing::rest(position, None).max(far_back).min(timing::renew_every(self.session.timeout()))
    }

    fn warning(&mut self) -> Option<String> {
        let layout = self.blind.filter(|_| !mem::replace(&mut self.has_warned, true))?.name();
        Some(format!("another program uses this key and does not wait for rlock; add ?layout={layout} to the URL"))
    }
}

impl Drop for Zk {
    /// A claim that was not dropped keeps its lease: its command may still be running.
    fn drop(&mut self) {
        if self.claims.is_empty() && !std::thread::panicking() {
            self.session.close();
        }
    }
}
