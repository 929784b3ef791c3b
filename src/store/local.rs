//! The local store: the rule of `claim.rs`, applied to files in a directory on this host.
//!
//! Every operation locks the key's directory, reads the record, runs the rule, writes the record, unlocks, and wakes
//! the claims that were served. A long queue continues in a file of its own (`local/queue.rs`).
//!
//! Only the store's directory and each claim's FIFO (`local/fifo.rs`) stay open between operations. An open record would
//! keep the disk from being remounted read-only, and with every waiter in the key's directory, `fuser` could not tell
//! which of them is stuck.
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
use self::client::key_dir::{self, Access, Folder, key_in, name_of};
use self::client::root::Root;
use self::history::FullLog;
use self::layout::newer::Newer;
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

/// How soon a claim notices that its directory was deleted, or a condemnation that its FIFO could not report.
const RECHECK: Duration = Duration::from_secs(1);
/// Each position in the queue adds this to the refresh interval, so that a long queue does not hog the directory lock.
const REFRESH_PER_PLACE: Duration = Duration::from_millis(20);
/// Shorter than the heartbeat, with time to spare for the operation.
const LONGEST_REFRESH: Duration = Duration::from_secs(6);
/// One drop in this many, chosen by its random claim id, also cleans up the store.
const SWEEP_EVERY: u128 = 256;
/// How long a compaction waits for the key's lock, and so delays an answer: time for dozens of other operations.
const COMPACTION_WAIT: Duration = Duration::from_millis(10);

/// One user's or one group's local store.
pub(crate) struct Local {
    location: LocalUrl,
    retention: Retention,
    cancel: Cancel,
    /// Read on first use.
    host: Option<Host>,
    /// Kept so that a short run walks the path once, and a hand-over not at all. Renewals, refreshes and looks are in no
    /// hurry: they walk it again, which checks the directories above.
    root: Option<Arc<Root>>,
    /// The claims that this store has enrolled or run an operation for.
    claims: Vec<(ClaimId, ClaimState)>,
    /// Wake-ups that [`Store::wait`], which returns one at a time, has yet to report.
    pending: VecDeque<ClaimId>,
    /// The last operation failed because its key's directory had no record at all.
    found_empty: bool,
}

impl Local {
    pub(crate) fn new(location: LocalUrl, retention: Retention, cancel: Cancel) -> Self {
        Self {
            location,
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
    fn change(
        &mut self,
        key: &Key,
        by: BootInstant,
        op: &Op,
        note: Option<&LogEntry>,
        claim: &mut ClaimState,
    ) -> StoreResult<OpResult> {
        let id = op.id();
        let host = self.host()?;
        let folder = self.lock_or_create(key, by, &host)?;
        claim.directory = Some(folder.identity);
        let (mut record, fifos) = self.read(&folder, Access::Change)?;
        fifos.assume_alive(claim.fifo.as_ref().map(|_| id));
        let is_rebuilt = record.is_broken();
        let mut saved = match &claim.backup {
            Some(backup) if is_rebuilt && backup.key == key.as_str() => backup.clone(),
            _ => match self.decode(&folder, &record, Some(key), &fifos)? {
                Decoded::Known(saved) => saved,
                Decoded::Foreign(newer) => {
                    drop(record);
                    let said = newer.answer(op);
                    self.log(&folder, key, history::entries(op, &said, note, &[], 0));
                    fifos.remove((claim.fifo.is_some() && is_last(op, &said)).then_some(id));
                    claim.forget_place();
                    return Ok(said);
                }
            },
        };
        if matches!(op, Op::Ask(_)) && saved.state == State::default() && claim.yields_to_holder() {
            return Err(self.location.unavailable(format!("the directory of `{key}` was removed while in use")));
        }
        claim.replaced_at = None;
        let was_long = queue::is_long(&saved);
        if was_long {
            // A run must fit in 16 descriptors.
            record.close_one();
        }

        let now_us = saved.now_us(&host);
        let applied = queue::apply(&folder, &mut saved, op, &mut claim.ticket, |saved| saved.obey(op, &fifos, now_us));
        let ((mut said, events, mut ended), place) = applied.map_err(self.location.cannot("update the queue"))?;
        if is_last(op, &said) {
            ended.push(id);
            // The owner's operations are sequential, so none can arrive after this one.
            if claim.fifo.is_some() {
                saved.remove_tombstone(id);
            }
        }
        // A claim without a process needs its FIFO only to wait; later it would look dead once an adopter had ended.
        if matches!((op, &said), (Op::Ask(ask), OpResult::Ask(AcquireResult::Granted { .. })) if !ask.process) {
            ended.push(id);
        }
        saved.upgrade_if_alone(claim.fifo.as_ref().map(|_| id));
        self.write(&folder, record, &saved, place.is_some())?;
        if was_long {
            queue::discard_if_unused(&folder, &saved);
        }
        let full = self.log(&folder, key, history::entries(op, &said, note, &events, saved.now_us(&host) / 1000));

        // Unlock first: a woken claim needs the directory at once.
        drop(folder);
        wake_affected(&fifos, events, id);
        fifos.remove(ended);
        drop(fifos);
        self.compact(key, full, by);
        match &mut said {
            OpResult::Ask(answer) => claim.note_answer(answer, place, &saved.state.holders),
            OpResult::Renew(RenewResult::Renewed { restored, .. }) => *restored |= is_rebuilt,
            _ => {}
        }
        to_wall_clock(entries_of(&mut said), saved.now_us(&host) / 1000, clock::wall_ms());
        claim.backup = claim.fifo.as_ref().and_then(|_| saved.into_backup(id));
        Ok(said)
    }

    /// Close the record first: the log needs its descriptors. A failure to write the log undoes nothing.
    fn log(&self, folder: &Folder, key: &Key, entries: Vec<LogEntry>) -> Option<FullLog> {
        history::append(folder, key, entries, self.retention).ok()?
    }

    /// Best effort: a later writer makes up for a failure.
    fn compact(&mut self, key: &Key, full: Option<FullLog>, by: BootInstant) {
        let Some(full) = full else { return };
        let _ = full.compact(key, self.retention, || {
            self.lock(&name_of(key), Access::Change, by.min(BootInstant::now() + COMPACTION_WAIT)).ok()?
        });
    }

    fn tracked(&self, id: ClaimId) -> Option<&ClaimState> {
        self.claims.iter().find(|(known, _)| *known == id).map(|(_, claim)| claim)
    }

    /// Like [`Self::tracked`], but adds a claim that is new.
    fn track(&mut self, id: ClaimId) -> &mut ClaimState {
        let at = self.claims.iter().position(|(known, _)| *known == id).unwrap_or_else(|| {
            self.claims.push((id, ClaimState::default()));
            self.claims.len() - 1
        });
        &mut self.claims[at].1
    }

    fn lock_or_create(&mut self, key: &Key, by: BootInstant, host: &Host) -> StoreResult<Folder> {
        let name = name_of(key);
        loop {
            if let Some(folder) = self.lock(&name, Access::Change, by)? {
                return Ok(folder);
            }
            if let Some(root) = self.root(true)? {
                Folder::create(&self.location, &root, &name, &Saved::new(host, key.as_str(), 0).encode())?;
            }
            if by.left().is_zero() {
                return Err(self.location.unavailable("the directory keeps being removed; find out what removes it"));
            }
        }
    }

    /// Call this before opening anything else: descriptors may be scarce.
    fn host(&mut self) -> StoreResult<Host> {
        let host = self.host.map_or_else(|| Host::read(&self.location), Ok)?;
        Ok(*self.host.insert(host))
    }

    /// Whether other processes can still find the claim's FIFO, and the key's directory has not been replaced.
    fn can_be_woken(&self, key: &Key, id: ClaimId) -> bool {
        let Some(ClaimState { fifo: Some(fifo), directory, .. }) = self.tracked(id) else { return false };
        let current = || Folder::identity_of(self.root.as_ref().filter(|root| root.is_at(&self.location))?, key);
        !fifo.is_unlinked() && (directory.is_none() || current() == *directory)
    }

    /// Blocks until some of `claims` should check their key, or until `until`. Returns all of those: a claim whose FIFO
    /// was deleted qualifies every time, and must not hide the others.
    fn listen(&mut self, claims: &[(&Key, ClaimId)], until: BootInstant) -> StoreResult<VecDeque<ClaimId>> {
        let fifos = self.root(false)?.as_ref().map(Fifos::new);
        let mut fds = Vec::new();
        let mut watched = Vec::new();
        for (id, claim) in claims.iter().filter_map(|(_, id)| Some((*id, self.tracked(*id)?))) {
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
    fn look_in(&mut self, name: &str, key: Option<&Key>, by: BootInstant) -> StoreResult<Option<(String, KeyStatus)>> {
        let host = self.host()?;
        let Some(folder) = self.lock(name, Access::Look, by)? else { return Ok(None) };
        let (record, fifos) = self.read(&folder, Access::Look)?;
        let mut saved = match self.decode(&folder, &record, key, &fifos)? {
            Decoded::Known(saved) => saved,
            Decoded::Foreign(Newer { key, number, foreign }) => {
                let look =
                    KeyStatus { number, foreign: Some(foreign), now_ms: clock::wall_ms(), ..KeyStatus::default() };
                return Ok(Some((key.or_else(|| text::decode(name)).unwrap_or_else(|| name.to_owned()), look)));
            }
        };
        drop(record);
        queue::load_all(&folder, &mut saved).map_err(self.location.cannot("read the queue"))?;
        let store_ms = saved.now_us(&host) / 1000;
        let now_ms = clock::wall_ms();
        drop(folder);
        let State { number, mut holders, mut queue, traces } = saved.state;
        for entries in [&mut holders, &mut queue] {
            entries.retain(|entry| entry.until_ms > store_ms && !(entry.process && fifos.is_dead(entry.id)));
            to_wall_clock(entries, store_ms, now_ms);
        }
        let marked = traces.iter().filter(|trace| trace.condemned && trace.until_ms > store_ms).map(|trace| trace.id);
        let condemned = marked.filter(|id| holders.iter().any(|held| held.id == *id)).collect();
        Ok(Some((saved.key, KeyStatus { holders, queue, condemned, number, now_ms, ..KeyStatus::default() })))
    }

    /// Removes the directories of idle keys and the FIFOs of dead claims. Best effort: a later sweep gets the rest.
    ///
    /// Leaves out the key that was just `dropped`: its next holder needs the directory now.
    fn sweep(&mut self, dropped: &str) {
        let (Ok(host), Ok(Some(root))) = (self.host(), self.root(false)) else { return };
        for name in
            Folder::names(Some(&root), &self.location).unwrap_or_default().into_iter().filter(|name| name != dropped)
        {
            // The deadline is now, which skips directories that are in use.
            let locked = self.lock(&name, Access::Change, BootInstant::now());
            let Ok(Some(folder)) = locked else { continue };
            let Ok((record, fifos)) = self.read(&folder, Access::Look) else { continue };
            let Ok(Decoded::Known(mut saved)) = self.decode(&folder, &record, None, &fifos) else { continue };
            let now_us = saved.now_us(&host);
            let is_idle = |saved: &mut Saved| {
                saved.expire_dead(&fifos, None, now_us);
                saved.state.at(now_us).serve();
                saved.is_idle(now_us)
            };
            // The queue file of a busy key is not worth reading.
            if is_idle(&mut saved) && queue::load_all(&folder, &mut saved).is_ok() && is_idle(&mut saved) {
                // Frees the descriptors that the removal needs.
                drop(record);
                folder.remove();
            }
        }
        Fifos::new(&root).sweep();
        Folder::sweep(&root);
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
        // The first ask will report any problem with the directory.
        let root = self.root(true).ok()??;
        let claim = self.track(id);
        claim.fifo = OwnFifo::create(&root, id).ok().or(claim.fifo.take());
        claim.ticket.is_owner = claim.fifo.is_some();
        claim.fifo.as_ref().map(|fifo| fifo.0.as_fd())
    }

    fn join(&mut self, id: ClaimId) -> Option<BorrowedFd<'_>> {
        let fd = Fifos::new(&self.root(false).ok()??).join(id)?;
        Some(OwnedFd::as_fd(self.track(id).joined.insert(fd)))
    }

    fn name(&self) -> String {
        self.location.to_string()
    }

    fn line(&self) -> ConnectionState {
        ConnectionState { round_trip: None, is_up: true, clock: None, now_ms: clock::wall_ms(), ttl: None }
    }

    fn obey(&mut self, key: &Key, op: &Op, by: BootInstant) -> StoreResult<OpResult> {
        self.obey_noted(key, op, None, by)
    }

    fn obey_noted(&mut self, key: &Key, op: &Op, note: Option<&LogEntry>, by: BootInstant) -> StoreResult<OpResult> {
        if matches!(op, Op::Renew(_)) {
            self.root = None;
        }
        let mut claim = std::mem::take(self.track(op.id()));
        let said = self.retry_if_empty(by, |store| store.change(key, by, op, note, &mut claim));
        *self.track(op.id()) = claim;
        if said.is_ok() && matches!(op, Op::Drop { id, .. } if id.bits() % SWEEP_EVERY == 0) {
            self.sweep(&name_of(key));
        }
        said
    }

    fn look(&mut self, key: &Key, by: BootInstant) -> StoreResult<KeyStatus> {
        self.root = None;
        let found = self.retry_if_empty(by, |store| store.look_in(&name_of(key), Some(key), by))?;
        let look =
            found.map_or_else(|| KeyStatus { now_ms: clock::wall_ms(), ..KeyStatus::default() }, |(_, look)| look);
        Ok(KeyStatus { whose: Some(self.location.whose()), ..look })
    }

    fn search(
        &mut self,
        pattern: Option<&str>,
        step: Duration,
        each: &mut dyn FnMut(SearchEvent) -> bool,
    ) -> StoreResult<()> {
        let is_wanted = |key: &str| pattern.is_none_or(|pattern| glob::matches(pattern.as_bytes(), key.as_bytes()));
        self.root = None;
        let mut names = Folder::names(self.root(false)?.as_deref(), &self.location)?;
        // A damaged or stuck key must not fail a search for others.
        names.retain(|name| key_in(name).is_none_or(|key| is_wanted(&key)));
        let all = names.len() as u64;
        for (name, searched) in names.into_iter().zip(0..) {
            if !each(SearchEvent::Searched(searched, Some(all))) {
                break;
            }
            let by = BootInstant::now() + step;
            let found = self.retry_if_empty(by, |store| store.look_in(&name, None, by))?;
            let Some((key, look)) = found else { continue };
            if let (true, Ok(key)) = (is_wanted(&key) && !look.is_unknown(), Key::parse(&key))
                && !each(SearchEvent::Key(Box::new(Listed { key, look })))
            {
                break;
            }
        }
        Ok(())
    }

    fn history(&mut self, keys: &[Key], newest: usize, _: BootInstant) -> StoreResult<Vec<History>> {
        keys.iter().map(|key| history::history(&self.location, key, newest)).collect()
    }

    fn search_logs(
        &mut self,
        pattern: Option<&str>,
        _: Duration,
        each: &mut dyn FnMut(SearchEvent) -> bool,
    ) -> StoreResult<()> {
        history::search(&self.location, pattern, each)
    }

    fn examine(&mut self, exam: &DoctorRequest, step: Duration) -> StoreResult<DoctorReport> {
        self.checkup(exam, step)
    }

    fn remove_foreign(&mut self, key: &Key, shown: &Foreign, by: BootInstant) -> StoreResult<bool> {
        let host = self.host()?;
        let locked = self.lock(&name_of(key), Access::Change, by)?;
        let Some(folder) = locked else { return Ok(false) };
        let (record, fifos) = self.read(&folder, Access::Change)?;
        match self.decode(&folder, &record, Some(key), &fifos)? {
            Decoded::Foreign(Newer { number, foreign, .. }) if foreign.seen == shown.seen => {
                self.write(&folder, record, &Saved::new(&host, key.as_str(), number), false).map(|()| true)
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
        if let Some(fifo) = woken.and_then(|id| self.tracked(id)?.fifo.as_ref()) {
            fifo.drain();
        } else {
            self.root = None;
        }
        Ok(woken)
    }

    /// Only the first waiter wakes when a lease expires: the others learn of deaths from the kernel.
    fn rest(&self, position: usize, lapse: Option<Duration>) -> Duration {
        let behind = u32::try_from(position.saturating_sub(1)).unwrap_or(u32::MAX);
        let refresh = (timing::REFRESH + REFRESH_PER_PLACE.saturating_mul(behind)).min(LONGEST_REFRESH);
        lapse.filter(|_| behind == 0).map_or(refresh, |lapse| lapse.min(refresh))
    }
}

/// Wakes the claims that an operation for claim `id` has condemned, and the others that it has served.
fn wake_affected(fifos: &Fifos, events: Vec<Event>, id: ClaimId) {
    for Event { what, entry } in events {
        if what == EventKind::Condemned || what == EventKind::Served && entry.id != id {
            fifos.wake(entry.id);
        }
    }
}

/// Whether an operation with this answer ends its claim.
fn is_last(op: &Op, said: &OpResult) -> bool {
    matches!(said, OpResult::Ask(AcquireResult::Busy { .. } | AcquireResult::Gone))
        || matches!(op, Op::Drop { .. } | Op::Finish { .. })
}

fn entries_of(said: &mut OpResult) -> &mut [Entry] {
    match said {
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
