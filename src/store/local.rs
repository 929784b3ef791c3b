//! The local store: the locking rule of `claim.rs`, applied to files in a directory on this host.
//!
//! Every operation locks the key's directory, reads the record, runs the locking rule, writes the record, unlocks, and
//! wakes the claims that were served. A long queue continues in a file of its own (`local/layout/queue.rs`).
//!
//! Only the store's directory and each claim's FIFO (`local/wait/fifo.rs`) stay open between operations. An open record
//! would keep the disk from being remounted read-only, and with every waiter in the key's directory, `fuser` could not
//! tell which of them is stuck.
//!
//! A woken waiter confirms its grant here too. To start without that, it would need a grant for its whole ttl. But the
//! kernel reports only deaths, so a stopped waiter would then block the queue for its ttl instead of the grant window.
//!
//! The store's clock is `CLOCK_BOOTTIME`, aligned with the wall clock when the key's record was created. Setting the
//! wall clock therefore affects no lease, and tokens keep growing even if a record is lost.

mod claim_state;
mod client;
mod doctor;
mod history;
mod inspect;
mod layout;
mod listed;
mod once;
mod ops;
mod sweep;
mod url;
mod wait;

use std::collections::VecDeque;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::time::Duration;

use self::claim_state::ClaimState;
use self::client::host::Host;
use self::client::root::Root;
pub(crate) use self::url::LocalUrl;
use super::doctor::{DoctorReport, DoctorRequest};
use super::{
    Capabilities, ConnectionState, Foreign, KeyStatus, Limits, OptionSupport, SearchEvent, Store, StoreResult,
};
use crate::claim::{ClaimId, Detail, Op, OpResult};
use crate::clock::{self, BootInstant};
use crate::history::{History, LogEntry, Retention};
use crate::key::Key;
use crate::net::cancel::Cancel;
use crate::once::OnceRecord;
use crate::timing;

/// How soon a claim notices that its directory was deleted, or a revocation that its FIFO could not report.
const RECHECK: Duration = Duration::from_secs(1);

/// One user's or one group's local store.
pub(crate) struct Local {
    url: LocalUrl,
    retention: Retention,
    cancel: Cancel,
    /// Read on first use.
    host: Option<Host>,
    /// Kept so that a short run walks the path once, and a hand-over not at all. Renewals, refreshes and inspections
    /// are in no hurry: they walk it again, which checks the directories above.
    root: Option<Arc<Root>>,
    /// The claims that this store has enrolled or run an operation for.
    claims: Vec<(ClaimId, ClaimState)>,
    /// Wake-ups that [`Store::wait`], which returns one at a time, has yet to report.
    pending: VecDeque<ClaimId>,
    /// The last operation failed because its key's directory had no record at all.
    found_empty: bool,
    /// What the result of the last operation has left unsaid.
    detail: Option<Detail>,
    /// A warning not yet passed on to the user.
    warning: Option<String>,
}

impl Local {
    pub(crate) fn new(url: LocalUrl, retention: Retention, cancel: Cancel) -> Self {
        Self {
            url,
            retention,
            cancel,
            host: None,
            root: None,
            claims: Vec::new(),
            pending: VecDeque::new(),
            found_empty: false,
            detail: None,
            warning: None,
        }
    }
}

impl Store for Local {
    fn can(&self) -> Capabilities {
        Capabilities {
            least_ttl: timing::LEAST_TTL,
            greatest_ttl: timing::GREATEST_ACQUIRED_TTL,
            limits: Limits::Any,
            ordered: true,
            grant_window: true,
            condemn: true,
            detached: true,
            remembers: true,
            replicas: false,
            other_hosts: false,
        }
    }

    fn option_support(&self) -> OptionSupport {
        OptionSupport { slots: true, supersede: true, next: true }
    }

    fn enrol(&mut self, id: ClaimId) -> Option<BorrowedFd<'_>> {
        self.create_fifo(id)
    }

    fn join(&mut self, id: ClaimId) -> Option<BorrowedFd<'_>> {
        self.join_fifo(id)
    }

    fn name(&self) -> String {
        self.url.to_string()
    }

    fn line(&self) -> ConnectionState {
        ConnectionState { round_trip: None, is_up: true, clock: None, now_ms: clock::wall_ms(), ttl: None }
    }

    fn obey(&mut self, key: &Key, op: &Op, deadline: BootInstant) -> StoreResult<OpResult> {
        self.obey_noted(key, op, None, deadline)
    }

    fn obey_noted(
        &mut self,
        key: &Key,
        op: &Op,
        note: Option<&LogEntry>,
        deadline: BootInstant,
    ) -> StoreResult<OpResult> {
        self.operate(key, op, note, deadline)
    }

    fn look(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<KeyStatus> {
        self.inspect(key, deadline)
    }

    fn search(
        &mut self,
        pattern: Option<&str>,
        step: Duration,
        each: &mut dyn FnMut(SearchEvent) -> bool,
    ) -> StoreResult<()> {
        self.search_keys(pattern, step, each)
    }

    fn history(&mut self, keys: &[Key], newest: usize, deadline: BootInstant) -> StoreResult<Vec<History>> {
        keys.iter().map(|key| self.read_log(key, newest, deadline)).collect()
    }

    fn search_logs(
        &mut self,
        pattern: Option<&str>,
        _: Duration,
        each: &mut dyn FnMut(SearchEvent) -> bool,
    ) -> StoreResult<()> {
        history::search(&self.url, pattern, each)
    }

    fn keeps_records(&self) -> bool {
        true
    }

    fn offer_once(&mut self, key: &Key, offer: &OnceRecord, deadline: BootInstant) -> StoreResult<OnceRecord> {
        self.retry_if_full(key, deadline, |store| store.offer(key, offer, deadline))
    }

    fn once_records(&mut self, key: &Key, _: BootInstant) -> StoreResult<Vec<OnceRecord>> {
        self.read_once_records(key)
    }

    fn examine(&mut self, request: &DoctorRequest, step: Duration) -> StoreResult<DoctorReport> {
        self.diagnose(request, step)
    }

    fn remove_foreign(&mut self, key: &Key, shown: &Foreign, deadline: BootInstant) -> StoreResult<bool> {
        self.remove_newer(key, shown, deadline)
    }

    fn wait(&mut self, claims: &[(&Key, ClaimId)], until: BootInstant) -> StoreResult<Option<ClaimId>> {
        self.await_wake_up(claims, until)
    }

    fn rest(&self, position: usize, lapse: Option<Duration>) -> Duration {
        wait::refresh_interval(position, lapse)
    }

    fn detail(&mut self) -> Option<Detail> {
        self.detail.take()
    }

    fn warning(&mut self) -> Option<String> {
        self.warning.take()
    }
}
