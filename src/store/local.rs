//! The local store: the locking rule of `claim.rs`, applied to files in a directory on this host.
//!
//! Every operation locks the key's directory, reads the state file, runs the locking rule, rewrites the state file,
//! unlocks, and wakes the claims that were granted the key. A long queue continues in a file of its own
//! (`local/layout/queue.rs`), and most of a crowd of holders stays unparsed (`local/layout/bystanders.rs`).
//!
//! Only the store's directory and each claim's FIFO (`local/wait/fifo.rs`) stay open between operations. An open state
//! file would keep the disk from being remounted read-only, and with every waiter in the key's directory, `fuser` could
//! not tell which of them is stuck.
//!
//! As in other stores, a woken waiter must confirm its grant. Otherwise the grant would have to last its whole ttl. The
//! kernel reports only deaths, so a stopped waiter would then block the queue for its ttl instead of the grant window.
//!
//! The store's clock is `CLOCK_BOOTTIME`, aligned with the wall clock when the key's state file was created. Setting
//! the wall clock therefore affects no lease. A token is the previous token plus 1 or the store's time in microseconds,
//! whichever is higher, so tokens keep growing even if a state file is lost.

mod builds;
mod claim_state;
mod client;
mod doctor;
mod freezes;
mod history;
mod inspect;
mod lasting;
mod layout;
mod mirror;
mod once;
mod ops;
#[cfg(test)]
mod power_cut_tests;
mod sweep;
mod synced;
mod transfer;
mod url;
mod wait;

use std::collections::{BTreeMap, VecDeque};
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::time::Duration;

use self::claim_state::ClaimState;
use self::client::flock::QueuedThreads;
use self::client::host::Host;
use self::client::root::Root;
use self::mirror::Copier;
pub(crate) use self::url::LocalUrl;
use super::bulk::BulkValues;
use super::doctor::{DoctorReport, DoctorRequest};
use super::{
    Appended, Backend, Batches, ClaimOutcome, ConnectionState, Features, Foreign, KeyStatus, Liveness, Locking,
    Obstacle, OpRequest, Outcome, PastClaim, Records, Recovers, Repairs, SearchQuery, StoreResult, Visit, Voter,
    WriteFault,
};
use crate::claim::{ClaimId, Limit};
use crate::clock::{self, BootInstant};
use crate::job::once::OnceRecord;
use crate::job::{History, LogEntry, Retention};
use crate::key::Key;
use crate::net::background::Background;
use crate::net::cancel::Cancel;
use crate::net::extended_wait::Scout;
use crate::sys;

/// How soon a claim notices that its directory was deleted, or a revocation that its FIFO could not report.
const RECHECK: Duration = Duration::from_secs(1);

/// One user's or one group's local store.
pub(crate) struct Local {
    url: LocalUrl,
    retention: Retention,
    cancel: Cancel,
    /// The host's boot id and clock offset, read on first use.
    host: Option<Host>,
    /// The store's open directory, cached so that a short run resolves the path once and a hand-over not at all.
    /// Renewals, refreshes and inspections are less urgent: they resolve it again, which rechecks the ancestors.
    root: Option<Arc<Root>>,
    /// The claims that this store has created a FIFO or run an operation for.
    claims: BTreeMap<ClaimId, ClaimState>,
    /// Whether a release has swept the store.
    has_swept: bool,
    /// Wake-ups that [`Locking::wait`], which returns one at a time, has yet to report.
    pending: VecDeque<ClaimId>,
    /// Whether the current operation will be retried if its key's directory has no state file.
    awaits_state_file: bool,
    /// The last operation failed because its key's directory had no state file at all.
    found_empty: bool,
    /// A warning not yet passed on to the user.
    warning: Option<String>,
    queued: QueuedThreads,
    copier: Copier,
    /// A background read of the store's mirror that is still running after its deadline.
    mirror_reader: Option<Arc<Background<()>>>,
}

impl Local {
    pub(crate) fn new(url: LocalUrl, retention: Retention, cancel: Cancel) -> Self {
        Self {
            url,
            retention,
            cancel,
            host: None,
            root: None,
            claims: BTreeMap::new(),
            has_swept: false,
            pending: VecDeque::new(),
            awaits_state_file: false,
            found_empty: false,
            warning: None,
            queued: QueuedThreads::new(),
            copier: Copier::default(),
            mirror_reader: None,
        }
    }
}

impl Locking for Local {
    fn features(&self) -> Features {
        Features { replicas: false, other_hosts: false, ..Features::all() }
    }

    fn name(&self) -> String {
        self.url.to_string()
    }

    fn connection(&self) -> ConnectionState {
        ConnectionState { round_trip: None, is_up: true, clock: None, now_ms: clock::wall_ms(), ttl: None }
    }

    fn scout(&self, _: &[&Key]) -> Option<Scout> {
        None
    }

    fn apply(&mut self, request: OpRequest<'_>, deadline: BootInstant) -> Outcome {
        match self.operate(request, deadline) {
            Ok((result, detail)) => Outcome { detail, ..Outcome::of(Ok(result), self) },
            Err(error) => Outcome::of(Err(error), self),
        }
    }

    fn inspect(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<KeyStatus> {
        self.key_status(key, deadline)
    }

    fn diagnose(&mut self, request: &DoctorRequest, step: Duration) -> StoreResult<DoctorReport> {
        self.diagnosis(request, step)
    }

    fn remove_foreign(&mut self, key: &Key, shown: &Foreign, deadline: BootInstant) -> StoreResult<bool> {
        self.delete_foreign(key, shown, deadline)
    }

    fn wait(&mut self, claims: &[(&Key, ClaimId)], until: BootInstant) -> StoreResult<Option<ClaimId>> {
        self.await_wake_up(claims, until)
    }

    fn refresh_interval(&self, position: usize, next_expiry: Option<Duration>) -> Duration {
        wait::refresh_interval(position, next_expiry)
    }

    fn take_warning(&mut self) -> Option<String> {
        self.warning.take()
    }

    fn write_fault(&mut self, _: Option<&Key>, _: BootInstant) -> Option<WriteFault> {
        if self.url.open(false).ok()?.is_some_and(|root| sys::fs::is_read_only_for_all(&root.fd)) {
            let why = format!("the file system of {} is read-only; see the kernel's log for disk errors", self.url);
            return Some(WriteFault::Refuses(why));
        }
        self.lack_of_room().map(WriteFault::CannotLog)
    }

    fn check_acquire(&mut self, _: &Key, _: Limit, _: BootInstant) -> StoreResult<()> {
        client::path::check_creatable(&self.url)
    }
}

impl Records for Local {
    fn append(&mut self, key: &Key, entry: &LogEntry, deadline: BootInstant) -> Outcome<Appended> {
        self.append_entry(key, entry, deadline)
    }

    fn history(&mut self, keys: &[Key], newest: usize, deadline: BootInstant) -> StoreResult<Vec<History>> {
        let allowed = deadline.left();
        keys.iter().map(|key| self.read_log(key, newest, deadline, allowed)).collect()
    }

    fn read_once(&mut self, key: &Key, id: &str, deadline: BootInstant) -> StoreResult<Option<OnceRecord>> {
        self.read_once_record(key, id, deadline)
    }

    fn offer_once(&mut self, key: &Key, offer: &OnceRecord, deadline: BootInstant) -> StoreResult<OnceRecord> {
        self.retry_if_full(key, deadline, |store| store.offer(key, offer, deadline))
    }

    fn once_records(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Vec<OnceRecord>> {
        self.read_once_records(key, deadline)
    }

    fn trace(&mut self, _: PastClaim<'_>, _: BootInstant) -> StoreResult<Option<ClaimOutcome>> {
        Ok(None)
    }
}

impl Backend for Local {
    fn search(&mut self, query: SearchQuery<'_>, visit: Visit<'_>) -> StoreResult<()> {
        if query.scope.has_logged_keys() {
            history::search(self, query.pattern, query.request_timeout, visit)?;
        }
        if query.scope.has_recorded_keys() {
            self.search_work(query.pattern, query.request_timeout, visit)?;
        }
        if query.scope.has_keys_in_use() {
            self.search_keys(query.pattern, query.request_timeout, visit)?;
        }
        Ok(())
    }

    fn statuses(&mut self, keys: &[Key], deadline: BootInstant) -> StoreResult<BulkValues<KeyStatus>> {
        Ok(keys.iter().map(|key| self.inspect(key, deadline).ok()).collect())
    }

    fn obstacles(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Vec<Obstacle>> {
        self.retry_if_empty(deadline, |store| store.highest_build(key, deadline)).map(Vec::from_iter)
    }

    fn batches(&mut self) -> Option<&mut dyn Batches> {
        None
    }

    fn liveness(&mut self) -> Option<&mut dyn Liveness> {
        Some(self)
    }

    fn recovers(&mut self) -> Option<&mut dyn Recovers> {
        None
    }

    fn repairs(&mut self) -> Option<&mut dyn Repairs> {
        Some(self)
    }

    fn voter(&mut self) -> Option<&mut dyn Voter> {
        None
    }
}

impl Liveness for Local {
    fn register(&mut self, id: ClaimId) -> Option<BorrowedFd<'_>> {
        self.create_fifo(id)
    }

    fn make_lasting(&mut self, id: ClaimId) {
        self.claim_state_mut(id).is_lasting = true;
    }

    fn register_adopter(&mut self, id: ClaimId) -> Option<BorrowedFd<'_>> {
        self.join_fifo(id)
    }
}

impl Repairs for Local {
    fn is_damaged(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<bool> {
        self.has_damaged_state_file(key, deadline)
    }

    fn check_records(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<()> {
        self.synced_build(key, deadline)?;
        self.read_once_records(key, deadline).map(drop)
    }
}
