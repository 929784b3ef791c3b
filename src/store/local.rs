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
mod layout;
mod url;
mod wait;

use std::collections::VecDeque;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::time::Duration;

use nix::poll::PollFlags;

use self::claim_state::ClaimState;
use self::client::host::Host;
use self::client::key_dir::{self, Access, KeyDir, key_in, name_of};
use self::client::root::Root;
use self::history::FullLog;
use self::layout::newer::NewerRecord;
use self::layout::saved::Saved;
use self::layout::{Decoded, queue};
pub(crate) use self::url::LocalUrl;
use self::wait::fifo::{Fifos, Liveness, OwnFifo, is_ready};
use super::doctor::{DoctorReport, DoctorRequest};
use super::{
    Capabilities, ConnectionState, Foreign, KeyStatus, Limits, Listed, Options, SearchEvent, Store, StoreResult,
    StoreUrl, glob,
};
use crate::claim::{AcquireResult, ClaimId, Entry, Event, EventKind, Op, OpResult, ReleaseResult, RenewResult, State};
use crate::clock::{self, BootInstant};
use crate::history::{History, LogEntry, Retention};
use crate::key::Key;
use crate::net::cancel::Cancel;
use crate::net::poll::Woken;
use crate::{text, timing};

/// How soon a claim notices that its directory was deleted, or a revocation that its FIFO could not report.
const RECHECK: Duration = Duration::from_secs(1);
/// Each position in the queue adds this to the refresh interval, so that a long queue does not hog the directory lock.
const REFRESH_PER_POSITION: Duration = Duration::from_millis(20);
/// Shorter than the heartbeat, with time to spare for the operation.
const LONGEST_REFRESH: Duration = Duration::from_secs(6);
/// One release in this many, chosen by its random claim id, also cleans up the store.
const SWEEP_EVERY: u128 = 256;
/// How long a compaction waits for the key's lock, and so delays the result: time for dozens of other operations.
const COMPACTION_WAIT: Duration = Duration::from_millis(10);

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
        }
    }

    /// Runs one operation on a key.
    fn try_operation(
        &mut self,
        key: &Key,
        deadline: BootInstant,
        op: &Op,
        note: Option<&LogEntry>,
        claim: &mut ClaimState,
    ) -> StoreResult<OpResult> {
        let id = op.id();
        let host = self.host()?;
        let key_dir = self.lock_or_create(key, deadline, &host)?;
        claim.directory = Some(key_dir.identity);
        let (mut record, fifos) = self.read(&key_dir, Access::Write)?;
        fifos.assume_alive(claim.fifo.as_ref().map(|_| id));
        let is_rebuilt = record.is_broken();
        let mut saved = match &claim.backup {
            Some(backup) if is_rebuilt && backup.key == key.as_str() => backup.clone(),
            _ => match self.decode(&key_dir, &record, Some(key), &fifos)? {
                Decoded::Known(saved) => saved,
                Decoded::Foreign(newer) => {
                    drop(record);
                    let result = newer.result_of(op);
                    self.log(&key_dir, key, history::entries(op, &result, note, &[], 0));
                    fifos.remove((claim.fifo.is_some() && ends_claim(op, &result)).then_some(id));
                    claim.forget_position();
                    return Ok(result);
                }
            },
        };
        if matches!(op, Op::Ask(_)) && saved.state == State::default() && claim.yields_to_holder() {
            return Err(self.url.unavailable(format!("the directory of `{key}` was removed while in use")));
        }
        claim.replaced_at = None;
        let was_long = queue::is_long(&saved);
        if was_long {
            // A run must fit in 16 descriptors.
            record.close_one();
        }

        let now_us = saved.now_us(&host);
        let applied = queue::apply(&key_dir, &mut saved, op, &mut claim.hint, |saved| saved.apply(op, &fifos, now_us));
        let ((mut result, events, mut ended), position) = applied.map_err(self.url.cannot("update the queue"))?;
        if ends_claim(op, &result) {
            ended.push(id);
            // The owner's operations are sequential, so none can arrive after this one.
            if claim.fifo.is_some() {
                saved.remove_tombstone(id);
            }
        }
        // A claim without a process needs its FIFO only to wait; later it would look dead once an adopter had ended.
        if matches!((op, &result), (Op::Ask(request), OpResult::Ask(AcquireResult::Granted { .. })) if !request.process)
        {
            ended.push(id);
        }
        saved.upgrade_if_alone(claim.fifo.as_ref().map(|_| id));
        self.write(&key_dir, record, &saved, position.is_some())?;
        if was_long {
            queue::discard_if_unused(&key_dir, &saved);
        }
        let full = self.log(&key_dir, key, history::entries(op, &result, note, &events, saved.now_us(&host) / 1000));

        // Unlock first: a woken claim needs the directory at once.
        drop(key_dir);
        wake_affected(&fifos, events, id);
        fifos.remove(ended);
        drop(fifos);
        self.compact(key, full, deadline);
        match &mut result {
            OpResult::Ask(result) => claim.note_result(result, position, &saved.state.holders),
            OpResult::Renew(RenewResult::Renewed { restored, .. }) => *restored |= is_rebuilt,
            _ => {}
        }
        to_wall_clock(entries_of(&mut result), saved.now_us(&host) / 1000, clock::wall_ms());
        claim.backup = claim.fifo.as_ref().and_then(|_| saved.into_backup(id));
        Ok(result)
    }

    /// Close the record first: the log needs its descriptors. A failure to write the log undoes nothing.
    fn log(&self, key_dir: &KeyDir, key: &Key, entries: Vec<LogEntry>) -> Option<FullLog> {
        history::append(key_dir, key, entries, self.retention).ok()?
    }

    /// Best effort: a later writer makes up for a failure.
    fn compact(&mut self, key: &Key, full: Option<FullLog>, deadline: BootInstant) {
        let Some(full) = full else { return };
        let _ = full.compact(key, self.retention, || {
            self.lock(&name_of(key), Access::Write, deadline.min(BootInstant::now() + COMPACTION_WAIT)).ok()?
        });
    }

    fn claim_state(&self, id: ClaimId) -> Option<&ClaimState> {
        self.claims.iter().find(|(known, _)| *known == id).map(|(_, claim)| claim)
    }

    /// Like [`Self::claim_state`], but adds a claim that is new.
    fn claim_state_mut(&mut self, id: ClaimId) -> &mut ClaimState {
        let at = self.claims.iter().position(|(known, _)| *known == id).unwrap_or_else(|| {
            self.claims.push((id, ClaimState::default()));
            self.claims.len() - 1
        });
        &mut self.claims[at].1
    }

    fn lock_or_create(&mut self, key: &Key, deadline: BootInstant, host: &Host) -> StoreResult<KeyDir> {
        let name = name_of(key);
        loop {
            if let Some(key_dir) = self.lock(&name, Access::Write, deadline)? {
                return Ok(key_dir);
            }
            if let Some(root) = self.root(true)? {
                KeyDir::create(&self.url, &root, &name, &Saved::new(host, key.as_str(), 0).encode())?;
            }
            if deadline.left().is_zero() {
                return Err(self.url.unavailable("the directory keeps being removed; find out what removes it"));
            }
        }
    }

    /// Call this before opening anything else: descriptors may be scarce.
    fn host(&mut self) -> StoreResult<Host> {
        let host = self.host.map_or_else(|| Host::read(&self.url), Ok)?;
        Ok(*self.host.insert(host))
    }

    /// Whether other processes can still find the claim's FIFO, and the key's directory has not been replaced.
    fn can_be_woken(&self, key: &Key, id: ClaimId) -> bool {
        let Some(ClaimState { fifo: Some(fifo), directory, .. }) = self.claim_state(id) else { return false };
        let current = || KeyDir::identity_of(self.root.as_ref().filter(|root| root.is_at(&self.url))?, key);
        !fifo.is_unlinked() && (directory.is_none() || current() == *directory)
    }

    /// Blocks until some of `claims` should check their key, or until `until`. Returns all of those: a claim whose FIFO
    /// was deleted qualifies every time, and must not hide the others.
    fn listen(&mut self, claims: &[(&Key, ClaimId)], until: BootInstant) -> StoreResult<VecDeque<ClaimId>> {
        let fifos = self.root(false)?.as_ref().map(Fifos::new);
        let mut fds = Vec::new();
        let mut watched = Vec::new();
        for (id, claim) in claims.iter().filter_map(|(_, id)| Some((*id, self.claim_state(*id)?))) {
            fds.extend(claim.fifo.as_ref().map(|fifo| (id, fifo.0.as_fd())));
            for ahead in &claim.watched {
                match fifos.as_ref().map_or(Liveness::Unknown, |fifos| fifos.liveness(*ahead)) {
                    Liveness::Dead => return Ok([id].into()),
                    Liveness::Alive(fd) => watched.push((id, fd)),
                    Liveness::Unknown => {}
                }
            }
        }
        drop(fifos);
        // The write end of a FIFO is never readable; it reports an error once the last reader is gone.
        fds.extend(watched.iter().map(|(id, fd)| (*id, fd.as_fd())));
        let polled: Vec<_> = fds.iter().map(|(_, fd)| (fd as &dyn AsFd, PollFlags::POLLIN)).collect();
        let is_woken = |id| fds.iter().any(|(owner, fd)| *owner == id && is_ready(*fd));
        loop {
            let is_any = key_dir::wait(&polled, &self.cancel, until.min(BootInstant::now() + RECHECK))? == Woken::Ready;
            if let (true, [(_, id)]) = (is_any, claims) {
                return Ok([*id].into());
            }
            let due = claims.iter().filter(|(key, id)| is_woken(*id) || !self.can_be_woken(key, *id));
            let due: VecDeque<_> = due.map(|(_, id)| *id).collect();
            if !due.is_empty() || until.left().is_zero() {
                return Ok(due);
            }
        }
    }

    /// The key stored in directory `name` and its state; `None` if there is no such directory.
    fn inspect_dir(
        &mut self,
        name: &str,
        key: Option<&Key>,
        deadline: BootInstant,
    ) -> StoreResult<Option<(String, KeyStatus)>> {
        let host = self.host()?;
        let Some(key_dir) = self.lock(name, Access::Read, deadline)? else { return Ok(None) };
        let (record, fifos) = self.read(&key_dir, Access::Read)?;
        let mut saved = match self.decode(&key_dir, &record, key, &fifos)? {
            Decoded::Known(saved) => saved,
            Decoded::Foreign(NewerRecord { key, token, foreign }) => {
                let status = KeyStatus {
                    number: token,
                    foreign: Some(foreign),
                    now_ms: clock::wall_ms(),
                    ..KeyStatus::default()
                };
                return Ok(Some((key.or_else(|| text::decode(name)).unwrap_or_else(|| name.to_owned()), status)));
            }
        };
        drop(record);
        queue::load_all(&key_dir, &mut saved).map_err(self.url.cannot("read the queue"))?;
        let store_ms = saved.now_us(&host) / 1000;
        let now_ms = clock::wall_ms();
        drop(key_dir);
        let State { number: token, mut holders, mut queue, traces: tombstones } = saved.state;
        for entries in [&mut holders, &mut queue] {
            entries.retain(|entry| entry.until_ms > store_ms && !(entry.process && fifos.is_dead(entry.id)));
            to_wall_clock(entries, store_ms, now_ms);
        }
        let marked = tombstones.iter().filter(|mark| mark.condemned && mark.until_ms > store_ms).map(|mark| mark.id);
        let revoked = marked.filter(|id| holders.iter().any(|held| held.id == *id)).collect();
        Ok(Some((
            saved.key,
            KeyStatus { holders, queue, condemned: revoked, number: token, now_ms, ..KeyStatus::default() },
        )))
    }

    /// Removes the directories of idle keys and the FIFOs of dead claims. Best effort: a later sweep gets the rest.
    ///
    /// Leaves out the key that was just `released`: its next holder needs the directory now.
    fn sweep(&mut self, released: &str) {
        let (Ok(host), Ok(Some(root))) = (self.host(), self.root(false)) else { return };
        for name in
            KeyDir::names(Some(&root), &self.url).unwrap_or_default().into_iter().filter(|name| name != released)
        {
            // The deadline is now, which skips directories that are in use.
            let locked = self.lock(&name, Access::Write, BootInstant::now());
            let Ok(Some(key_dir)) = locked else { continue };
            let Ok((record, fifos)) = self.read(&key_dir, Access::Read) else { continue };
            let Ok(Decoded::Known(mut saved)) = self.decode(&key_dir, &record, None, &fifos) else { continue };
            let now_us = saved.now_us(&host);
            let is_idle = |saved: &mut Saved| {
                saved.expire_dead(&fifos, None, now_us);
                saved.state.at(now_us).serve();
                saved.is_idle(now_us)
            };
            // The queue file of a busy key is not worth reading.
            if is_idle(&mut saved) && queue::load_all(&key_dir, &mut saved).is_ok() && is_idle(&mut saved) {
                // Frees the descriptors that the removal needs.
                drop(record);
                key_dir.remove();
            }
        }
        Fifos::new(&root).sweep();
        KeyDir::sweep(&root);
        history::sweep(&root);
    }
}

impl StoreUrl for LocalUrl {
    fn open(&self, options: &Options, cancel: &Cancel) -> Box<dyn Store> {
        Box::new(Local::new(self.clone(), options.log, cancel.clone()))
    }
}

impl Store for Local {
    fn can(&self) -> Capabilities {
        Capabilities {
            least_ttl: timing::LEAST_TTL,
            greatest_ttl: timing::GREATEST_TTL,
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

    fn enrol(&mut self, id: ClaimId) -> Option<BorrowedFd<'_>> {
        // The first acquire request will report any problem with the directory.
        let root = self.root(true).ok()??;
        let claim = self.claim_state_mut(id);
        claim.fifo = OwnFifo::create(&root, id).ok().or(claim.fifo.take());
        claim.hint.is_owner = claim.fifo.is_some();
        claim.fifo.as_ref().map(|fifo| fifo.0.as_fd())
    }

    fn join(&mut self, id: ClaimId) -> Option<BorrowedFd<'_>> {
        let fd = Fifos::new(&self.root(false).ok()??).join(id)?;
        Some(OwnedFd::as_fd(self.claim_state_mut(id).joined.insert(fd)))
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
        if matches!(op, Op::Renew(_)) {
            self.root = None;
        }
        let mut claim = std::mem::take(self.claim_state_mut(op.id()));
        let result = self.retry_if_empty(deadline, |store| store.try_operation(key, deadline, op, note, &mut claim));
        *self.claim_state_mut(op.id()) = claim;
        if result.is_ok() && matches!(op, Op::Drop { id, .. } if id.bits() % SWEEP_EVERY == 0) {
            self.sweep(&name_of(key));
        }
        result
    }

    fn look(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<KeyStatus> {
        self.root = None;
        let found = self.retry_if_empty(deadline, |store| store.inspect_dir(&name_of(key), Some(key), deadline))?;
        let status =
            found.map_or_else(|| KeyStatus { now_ms: clock::wall_ms(), ..KeyStatus::default() }, |(_, status)| status);
        Ok(KeyStatus { whose: Some(self.url.whose()), ..status })
    }

    fn search(
        &mut self,
        pattern: Option<&str>,
        step: Duration,
        each: &mut dyn FnMut(SearchEvent) -> bool,
    ) -> StoreResult<()> {
        let is_wanted = |key: &str| pattern.is_none_or(|pattern| glob::matches(pattern.as_bytes(), key.as_bytes()));
        self.root = None;
        let mut names = KeyDir::names(self.root(false)?.as_deref(), &self.url)?;
        // A damaged or stuck key must not fail a search for others.
        names.retain(|name| key_in(name).is_none_or(|key| is_wanted(&key)));
        let all = names.len() as u64;
        for (name, searched) in names.into_iter().zip(0..) {
            if !each(SearchEvent::Searched(searched, Some(all))) {
                break;
            }
            let deadline = BootInstant::now() + step;
            let found = self.retry_if_empty(deadline, |store| store.inspect_dir(&name, None, deadline))?;
            let Some((key, status)) = found else { continue };
            if let (true, Ok(key)) = (is_wanted(&key) && !status.is_unknown(), Key::parse(&key))
                && !each(SearchEvent::Key(Box::new(Listed { key, look: status })))
            {
                break;
            }
        }
        Ok(())
    }

    fn history(&mut self, keys: &[Key], newest: usize, _: BootInstant) -> StoreResult<Vec<History>> {
        keys.iter().map(|key| history::history(&self.url, key, newest)).collect()
    }

    fn search_logs(
        &mut self,
        pattern: Option<&str>,
        _: Duration,
        each: &mut dyn FnMut(SearchEvent) -> bool,
    ) -> StoreResult<()> {
        history::search(&self.url, pattern, each)
    }

    fn examine(&mut self, request: &DoctorRequest, step: Duration) -> StoreResult<DoctorReport> {
        self.diagnose(request, step)
    }

    fn remove_foreign(&mut self, key: &Key, shown: &Foreign, deadline: BootInstant) -> StoreResult<bool> {
        let host = self.host()?;
        let locked = self.lock(&name_of(key), Access::Write, deadline)?;
        let Some(key_dir) = locked else { return Ok(false) };
        let (record, fifos) = self.read(&key_dir, Access::Write)?;
        match self.decode(&key_dir, &record, Some(key), &fifos)? {
            Decoded::Foreign(NewerRecord { token, foreign, .. }) if foreign.seen == shown.seen => {
                self.write(&key_dir, record, &Saved::new(&host, key.as_str(), token), false).map(|()| true)
            }
            _ => Ok(false),
        }
    }

    fn wait(&mut self, claims: &[(&Key, ClaimId)], until: BootInstant) -> StoreResult<Option<ClaimId>> {
        self.pending.retain(|pending| claims.iter().any(|(_, id)| id == pending));
        if self.pending.is_empty() {
            self.pending = self.listen(claims, until)?;
        }
        let woken = self.pending.pop_front();
        if let Some(fifo) = woken.and_then(|id| self.claim_state(id)?.fifo.as_ref()) {
            fifo.drain();
        } else {
            self.root = None;
        }
        Ok(woken)
    }

    /// Only the first waiter wakes when a lease expires: the others learn of deaths from the kernel.
    fn rest(&self, position: usize, lapse: Option<Duration>) -> Duration {
        let behind = u32::try_from(position.saturating_sub(1)).unwrap_or(u32::MAX);
        let refresh = (timing::REFRESH + REFRESH_PER_POSITION.saturating_mul(behind)).min(LONGEST_REFRESH);
        lapse.filter(|_| behind == 0).map_or(refresh, |lapse| lapse.min(refresh))
    }
}

/// Wakes the claims that an operation for claim `id` has revoked, and the others that it has served.
fn wake_affected(fifos: &Fifos, events: Vec<Event>, id: ClaimId) {
    for Event { what: kind, entry } in events {
        if kind == EventKind::Condemned || kind == EventKind::Served && entry.id != id {
            fifos.wake(entry.id);
        }
    }
}

/// Whether an operation with this result ends its claim.
fn ends_claim(op: &Op, result: &OpResult) -> bool {
    matches!(result, OpResult::Ask(AcquireResult::Busy { .. } | AcquireResult::Gone))
        || matches!(op, Op::Drop { .. } | Op::Finish { .. })
}

fn entries_of(result: &mut OpResult) -> &mut [Entry] {
    match result {
        OpResult::Ask(AcquireResult::Waiting { holders, .. } | AcquireResult::Busy { holders, .. }) => holders,
        OpResult::Drop(ReleaseResult::Held(entry) | ReleaseResult::Waited(entry)) => std::slice::from_mut(entry),
        _ => &mut [],
    }
}

/// Converts store times for display, given both clocks at one instant: they differ once the wall clock has been set.
fn to_wall_clock(entries: &mut [Entry], store_ms: u64, wall_ms: u64) {
    for ms in entries.iter_mut().flat_map(|entry| [&mut entry.since_ms, &mut entry.until_ms]) {
        *ms = wall_ms.saturating_add(*ms).saturating_sub(store_ms);
    }
}
