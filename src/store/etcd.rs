//! etcd, through its JSON gateway, in the layout of `etcdctl lock`.
//!
//! A claim is a key under `KEY/` with a lease, and the revisions that created these keys are their order. The server
//! knows no rule: each client reads the list and works out whether it holds. Every write is conditional on what was
//! read, so that a late one changes nothing.

mod api;
mod asking;
mod ending;
mod examine;
mod gateway;
mod layout;
mod looking;
mod passing;
mod reading;
mod renewing;
mod replaying;
mod watching;

use std::collections::HashMap;
use std::fmt;
use std::time::Duration;

use self::gateway::Gateway;
use self::layout::{EtcdTicket, TicketState};
use self::watching::Vigil;
use super::doctor::{DoctorReport, DoctorRequest};
use super::endpoints::Endpoints;
use super::{
    Capabilities, ClaimOutcome, ConnectionState, Foreign, KeyStatus, Limits, Options, SearchEvent, Store, StoreError,
    StoreResult, StoreUrl,
};
use crate::claim::{AcquireResult, ClaimId, Limit, Op, OpResult};
use crate::clock::{self, BootInstant};
use crate::history::{LogEntry, LogEvent};
use crate::key::Key;
use crate::net::cancel::Cancel;
use crate::net::tls::TlsFiles;
use crate::timing;

const SCHEME_AND_PORT: (&str, u16) = ("etcd", 2379);
/// How much longer a waiter sleeps for each one ahead of it. The server sorts the whole list for each ask, so 200
/// waiters ask 50 times a second rather than 200.
const REST_PER_POSITION: Duration = Duration::from_millis(50);

/// The URL of an etcd cluster.
#[derive(Debug)]
pub(crate) struct EtcdUrl(Endpoints);

impl EtcdUrl {
    /// Parses the part after `etcd://` or `etcds://`. The error completes the sentence "the URL …".
    pub(crate) fn parse(rest: &str, is_tls: bool) -> Result<Self, String> {
        let members = Endpoints::parse(rest, SCHEME_AND_PORT, is_tls, |_, _| Ok(false))?;
        if members.path.len() > 1 {
            return Err("has a path, which means nothing to etcd; make it part of the key".into());
        }
        Ok(Self(members))
    }
}

impl fmt::Display for EtcdUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl StoreUrl for EtcdUrl {
    fn open(&self, options: &Options, cancel: &Cancel) -> Box<dyn Store> {
        Box::new(Etcd {
            gateway: Gateway::new(self.0.clone(), options, cancel),
            claims: HashMap::new(),
            ttl: None,
            heartbeat: timing::LEAST_TTL,
            failed_after: Duration::ZERO,
            queued_after: Duration::ZERO,
            spent: Vec::new(),
        })
    }

    /// A new leader adds its election timeout, 1 s by default, and looks for expired leases twice a second.
    fn blocks_after_outage(&self, ttl: Duration) -> Option<Duration> {
        Some(ttl + Duration::from_secs(2))
    }

    fn login(&self) -> Option<String> {
        Some(format!("{self} {:?}", self.0.user))
    }

    fn has_password(&self) -> bool {
        self.0.password.is_some()
    }

    fn tls(&self) -> Vec<TlsFiles> {
        self.0.tls.iter().cloned().collect()
    }

    fn advice(&self, error: &StoreError) -> Option<&'static str> {
        matches!(error, StoreError::Indeterminate(_))
            .then_some("check that most members are up (etcdctl endpoint health), and whether they want etcds://")
    }
}

/// What this process remembers of a claim. It saves requests; any process can renew or drop a claim without it.
#[derive(Default)]
struct ClaimState {
    /// The claim's key as last seen, and an instant after which its lease was renewed.
    seen: Option<(EtcdTicket, BootInstant)>,
    /// This process asked for the claim and stands behind it.
    is_owner: bool,
    /// A request went unanswered, and may still arrive.
    is_unsure: bool,
    /// The lease named after the claim was asked for. It is never granted again: a late revocation could end it.
    has_leased: bool,
    /// The last revision at which it is known to have held.
    held_at: i64,
    /// What its tombstone is to say, whichever operation leaves it.
    epitaph: Option<&'static [u8]>,
    /// The entry right behind it, as last seen.
    successor: Option<api::KeyValue>,
    gap: Option<reading::Gap>,
    vigil: Vigil,
}

struct Etcd {
    gateway: Gateway,
    /// By the name of the claim's key.
    claims: HashMap<Vec<u8>, ClaimState>,
    /// See [`ConnectionState::ttl`].
    ttl: Option<Duration>,
    /// The length of the last waiter's lease.
    heartbeat: Duration,
    /// How long the last operation took, if it was an ask that failed.
    failed_after: Duration,
    /// The same for an ask that was told to wait, which takes up to six requests.
    queued_after: Duration,
    /// The leases of dropped claims that are yet to be revoked.
    spent: Vec<i64>,
}

impl Etcd {
    fn memo(&mut self, key: &Key, id: ClaimId) -> &mut ClaimState {
        self.claims.entry(layout::ticket_name(key, id)).or_default()
    }

    /// Renewals wait while a request is under way, and an expired claim is not restored. So beside a held claim, nothing
    /// for a waiter may take longer than the interval between renewals.
    fn sparing_holders(&self, waiter: ClaimId, by: BootInstant) -> BootInstant {
        let tickets = self.claims.values().filter_map(|memo| Some(&memo.seen.as_ref()?.0));
        let held = tickets.filter(|ticket| ticket.claim.state == TicketState::Granted && ticket.claim.id != waiter);
        held.map(|ticket| BootInstant::now() + timing::renew_every(ticket.ttl())).fold(by, BootInstant::min)
    }

    /// The claim's key, and the header of the response.
    fn ticket(
        &mut self,
        key: &Key,
        id: ClaimId,
        by: BootInstant,
    ) -> StoreResult<(Option<EtcdTicket>, api::ResponseHeader)> {
        let found = self.gateway.range(&api::single(&layout::ticket_name(key, id)), by)?;
        Ok((found.kvs.first().and_then(EtcdTicket::parse).filter(|ticket| ticket.claim.id == id), found.header))
    }

    /// Stores a changed ticket; `None` if somebody else has changed or deleted it since it was read.
    fn rewrite(&mut self, ticket: &EtcdTicket, by: BootInstant) -> StoreResult<Option<EtcdTicket>> {
        let done = self.gateway.txn(&api::txn(&[ticket.is_unchanged()], &[ticket.put()], &[]), by)?;
        Ok(done.succeeded.then(|| ticket.clone().written_at(done.header.revision)))
    }
}

impl Store for Etcd {
    fn name(&self) -> String {
        self.gateway.members.to_string()
    }

    fn can(&self) -> Capabilities {
        Capabilities {
            least_ttl: timing::LEAST_TTL,
            greatest_ttl: timing::GREATEST_TTL,
            limits: Limits::Any,
            ordered: true,
            grant_window: false,
            condemn: true,
            detached: true,
            remembers: false,
            replicas: false,
            other_hosts: true,
        }
    }

    fn line(&self) -> ConnectionState {
        // A retry gets 8 round trips, so this doubles its time. Otherwise waiters that give up on a long list too soon
        // would keep a busy server from ever catching up.
        let round_trip =
            self.gateway.round_trip().map(|measured| measured.max(self.failed_after / 4).max(self.queued_after));
        let is_up = self.gateway.http.is_up();
        ConnectionState { round_trip, is_up, clock: None, now_ms: clock::wall_ms(), ttl: self.ttl }
    }

    fn obey(&mut self, key: &Key, op: &Op, by: BootInstant) -> StoreResult<OpResult> {
        let began = BootInstant::now();
        let said = match op {
            Op::Ask(ask) => self.ask(key, ask, self.sparing_holders(ask.id, by)).map(OpResult::Ask),
            Op::Renew(renew) => self.renew(key, renew, by).map(OpResult::Renew),
            &Op::Drop { id, ttl_ms } => self.drop_claim(key, id, ttl_ms, by).map(OpResult::Drop),
            &Op::Finish { id, left_ms, ttl_ms } => self.finish(key, id, left_ms, ttl_ms, by).map(OpResult::Renew),
            &Op::Condemn { id, ttl_ms } => self.condemn(key, id, ttl_ms, by).map(OpResult::Condemn),
        };
        let is_failed_ask = matches!((op, &said), (Op::Ask(_), Err(_)));
        self.failed_after = if is_failed_ask { BootInstant::now().since(began) } else { Duration::ZERO };
        let is_queued = matches!(said, Ok(OpResult::Ask(AcquireResult::Waiting { .. })));
        self.queued_after = if is_queued { BootInstant::now().since(began) } else { Duration::ZERO };
        if said.is_err() {
            self.memo(key, op.id()).is_unsure = true;
            self.close_watches();
        }
        said
    }

    fn obey_noted(&mut self, key: &Key, op: &Op, note: Option<&LogEntry>, by: BootInstant) -> StoreResult<OpResult> {
        // `release` and `force-release` send the same operations. Only the note tells them apart.
        self.memo(key, op.id()).epitaph =
            note.filter(|note| note.event == LogEvent::Finished).map(|_| layout::RELEASED);
        self.obey(key, op, by)
    }

    fn wait(&mut self, claims: &[(&Key, ClaimId)], until: BootInstant) -> StoreResult<Option<ClaimId>> {
        self.listen(claims, until)
    }

    fn look(&mut self, key: &Key, by: BootInstant) -> StoreResult<KeyStatus> {
        self.describe(key, by)
    }

    fn search(
        &mut self,
        pattern: Option<&str>,
        step: Duration,
        each: &mut dyn FnMut(SearchEvent) -> bool,
    ) -> StoreResult<()> {
        self.scan(pattern, step, each)
    }

    fn remove_foreign(&mut self, key: &Key, shown: &Foreign, by: BootInstant) -> StoreResult<bool> {
        let listing = self.listing(key, by)?;
        let Some((kv, _)) = listing.all.iter().find(|(kv, _)| layout::snapshot(kv) == shown.seen) else {
            return Ok(false);
        };
        let removal = api::txn(&[api::is_at(&kv.key, kv.mod_revision)], &[api::delete(&kv.key)], &[]);
        Ok(self.gateway.txn(&removal, by)?.succeeded)
    }

    fn retrace(
        &mut self,
        key: &Key,
        id: ClaimId,
        grant: Option<(Limit, u64)>,
        by: BootInstant,
    ) -> StoreResult<Option<ClaimOutcome>> {
        match self.trace_lapse(key, id, grant, by) {
            // A full database takes no mark, and waiting would not help.
            Err(StoreError::Unavailable(_)) => Ok(grant.map(|_| ClaimOutcome::Untraced)),
            verdict => verdict,
        }
    }

    fn examine(&mut self, exam: &DoctorRequest, step: Duration) -> StoreResult<DoctorReport> {
        self.check_up(exam, step)
    }

    /// A waiter's asks renew its lease. An expiry wakes it like a release.
    fn rest(&self, position: usize, _lapse: Option<Duration>) -> Duration {
        let ahead = u32::try_from(position.saturating_sub(1)).unwrap_or(u32::MAX);
        // A slow server is asked less often: 1/4 + 1/8 + … + 1/800 = 1.5 asks of 200 waiters are under way at a time.
        (timing::REFRESH + REST_PER_POSITION.max(self.queued_after * 4) * ahead)
            .min(timing::renew_every(self.heartbeat))
    }
}
