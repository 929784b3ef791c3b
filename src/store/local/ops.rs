//! Acquire, renew, release and revoke: the locking rule, applied to the state file of a locked key.

use std::time::Duration;

use super::builds::{admits_build, has_build};
use super::claim_state::ClaimState;
use super::client::key_dir::{DirAccess, KeyDir, name_of};
use super::freezes::changes_freeze;
use super::history::{self, FullLog};
use super::inspect::for_display;
use super::layout::newer::NewerState;
use super::layout::queue::QueuePosition;
use super::layout::saved::Saved;
use super::layout::state_file::StateFile;
use super::layout::{Decoded, queue};
use super::sweep::SweepReason;
use super::wait::fifo::Fifos;
use super::{Local, lasting};
use crate::claim::{
    AcquireResult, Applied, ClaimId, Detail, Entry, Event, EventKind, Op, OpResult, ReleaseResult, RenewResult, State,
};
use crate::clock::{self, BootInstant};
use crate::job::{LogEntry, LogEvent, RunResult};
use crate::key::Key;
use crate::store::{Appended, Foreign, Intent, OpRequest, Outcome, StoreResult, policy};

/// One release in this many, chosen by its random claim id, also cleans up the store.
const SWEEP_EVERY: u128 = 256;
/// How long a log's compaction waits to lock the key's directory, and so delays an operation's result: time for dozens
/// of other operations.
const COMPACTION_WAIT: Duration = Duration::from_millis(10);

impl Local {
    /// Runs `op`, and now and then cleans up the store after a release.
    pub(super) fn operate(
        &mut self,
        request: OpRequest<'_>,
        deadline: BootInstant,
    ) -> StoreResult<(OpResult, Option<Detail>)> {
        let OpRequest { key, op, .. } = request;
        if matches!(op, Op::Renew(_)) {
            self.root = None;
        }
        let mut claim = std::mem::take(self.claim_state_mut(op.id()));
        let result = self.retry_if_full(key, deadline, |store| {
            if claim.directory.is_none() {
                store.restore_freeze(key, deadline)?;
            }
            store.restore_log(key, deadline)?;
            store.retry_if_empty(deadline, |store| store.try_operation(request, deadline, &mut claim))
        });
        let has_saved_freeze = std::mem::take(&mut claim.has_saved_freeze);
        *self.claim_state_mut(op.id()) = claim;
        if result.is_ok() && sweeps(op) {
            self.sweep(key, SweepReason::Routine);
        }
        self.update_mirror(deadline);
        if result.as_ref().is_ok_and(|(result, _)| admits_build(op, result)) {
            self.persist_build(key, deadline)?;
        }
        if has_saved_freeze {
            self.persist_freeze(key, deadline)?;
        }
        result
    }

    /// Appends `entry` to the key's log. A release that ends nothing runs the locking rule, so that dead and expired
    /// holders are logged first.
    pub(super) fn append_entry(&mut self, key: &Key, entry: &LogEntry, deadline: BootInstant) -> Outcome<Appended> {
        let outcome = policy::append_by_release(self, key, entry, deadline);
        // A run that ends without a request for this key has left a FIFO behind.
        if entry.event == LogEvent::Finished
            && let Ok(Some(root)) = self.root(false)
        {
            Fifos::new(&root).remove(entry.id);
        }
        outcome
    }

    /// Locks the key, applies `request` to its state file, and wakes the claims that are affected.
    fn try_operation(
        &mut self,
        request @ OpRequest { key, op, note, .. }: OpRequest<'_>,
        deadline: BootInstant,
        claim: &mut ClaimState,
    ) -> StoreResult<(OpResult, Option<Detail>)> {
        let id = op.id();
        let is_registered = claim.fifo.is_some();
        let host = self.host()?;
        let mirrored = has_build(op).then(|| self.mirrored_build(key, deadline)).transpose()?;
        let key_dir = self.lock_or_create(key, deadline, &host)?;
        claim.directory = Some(key_dir.identity);
        // Read the build file before opening the state file, because descriptors may be scarce.
        let build = mirrored.map(|mirrored| self.begin_build(&key_dir, mirrored)).transpose()?;
        let (mut state_file, fifos) = self.read(&key_dir, DirAccess::Write)?;
        fifos.assume_alive(is_registered.then_some(id));
        let is_rebuilt = state_file.is_broken();
        let mut saved = match self.decode_for(request, claim, (&key_dir, &fifos), &state_file)? {
            Decoded::Known(saved) => saved,
            Decoded::Foreign(newer) => {
                drop(state_file);
                return Ok((self.apply_to_newer(&newer, (&key_dir, &fifos), key, op, note, claim), None));
            }
        };
        if matches!(op, Op::Acquire(_)) && saved.state == State::default() && claim.yields_to_holder() {
            return Err(self.url.unavailable(format!("the directory of `{key}` was removed while in use")));
        }
        claim.replaced_at = None;
        let build = build.map(|build| build.merged_into(&mut saved.memory));
        let was_long = queue::is_long(&saved);
        if was_long {
            // Free a descriptor for the queue file: a run must fit in 16 descriptors.
            state_file.close_one();
        }

        let now_us = saved.now_us(&host);
        let changes_freeze = changes_freeze(request, &saved);
        let is_only_pauser = claim.is_only_pauser(&saved, now_us);
        let is_lasting = lasting::before(op, &mut saved.state.holders, now_us / 1000) || claim.wants_to_last();
        let applied = queue::apply(&key_dir, &mut saved, op, &mut claim.hint, |saved| saved.apply(op, &fifos, now_us));
        let (applied, position) = applied.map_err(self.url.cannot("update the queue"))?;
        let (applied, mut ended) = applied.map_err(|why| self.damage_error(&key_dir, Some(key), &why))?;
        let Applied { mut result, detail, events, displaced } = applied;
        if is_lasting {
            lasting::after(op, &mut result, &mut saved.state.holders, claim.open_fifo());
        }
        let has_ended = is_registered && ends_claim(op, &result);
        trim_tombstone(&mut saved, request, has_ended, now_us);
        claim.track_pause(&mut saved, is_only_pauser, has_ended);
        ended.extend(is_done_with_fifo(op, &result).then_some(id));
        self.write(&key_dir, state_file, &saved, position.is_some())?;
        key_dir.note_use(&host);
        if was_long {
            queue::discard_if_unused(&key_dir, &saved);
        }
        self.finish_build(&key_dir, build, &saved.memory);
        claim.has_saved_freeze = changes_freeze && self.save_freeze(&key_dir, &saved, &host);
        let entries = history::entries(op, &result, note, &events, saved.now_us(&host) / 1000);
        let full = self.log(&key_dir, key, entries, saved.state.holders.len() + saved.bystanders.count());

        // Unlock first: a woken claim needs the directory at once.
        drop(key_dir);
        wake_affected(fifos, events, displaced, ended, id);
        self.compact(key, full, deadline);
        complete(&mut result, claim, position, &saved, is_rebuilt, now_us);
        for_display(entries_of(&mut result), saved.now_us(&host) / 1000, clock::wall_ms());
        claim.backup = if is_registered { saved.into_backup(id) } else { None };
        Ok((result, detail))
    }

    /// Decodes as much of a state file as `request` needs. Replaces a broken file with the claim's backup, if any.
    fn decode_for(
        &mut self,
        OpRequest { key, op, .. }: OpRequest<'_>,
        claim: &ClaimState,
        (key_dir, fifos): (&KeyDir, &Fifos),
        state_file: &StateFile,
    ) -> StoreResult<Decoded> {
        if let Some(backup) = claim.backup.as_ref().filter(|it| state_file.is_broken() && it.key == key.as_str()) {
            return Ok(Decoded::Known(backup.clone()));
        }
        // A sweep removes the FIFOs of dead holders, after which nothing shows their death. So check them all first.
        let subject = (!sweeps(op)).then(|| op.id());
        let decoded = self.decode_unless_damaged(key_dir, state_file, Some(key), fifos, subject)?;
        decoded.map_err(|why| self.damage_error(key_dir, Some(key), &why))
    }

    /// The result of `op` on a key that a newer rlock holds.
    fn apply_to_newer(
        &mut self,
        newer: &NewerState,
        (key_dir, fifos): (&KeyDir, &Fifos),
        key: &Key,
        op: &Op,
        note: Option<&LogEntry>,
        claim: &mut ClaimState,
    ) -> OpResult {
        let result = policy::result_if_held_by(&newer.foreign, op);
        self.log(key_dir, key, history::entries(op, &result, note, &[], 0), 0);
        fifos.remove((claim.fifo.is_some() && ends_claim(op, &result)).then(|| op.id()));
        claim.forget_position();
        result
    }

    /// Appends to the key's log, and returns the log if it is due for compaction. An error only leaves a warning. Close
    /// the state file first to free its descriptors.
    fn log(&mut self, key_dir: &KeyDir, key: &Key, entries: Vec<LogEntry>, holders: usize) -> Option<FullLog> {
        if entries.is_empty() || self.retention.entries == 0 {
            return None;
        }
        self.plan_task(history::mirror::task_for(key));
        let has_end = entries.iter().any(policy::is_own_end);
        history::append(key_dir, key, entries, holders, self.retention).unwrap_or_else(|error| {
            if has_end {
                let why = self.url.failed("write the log", crate::sys::errno_of(&error));
                self.warning = Some(policy::not_logged(key, &why));
            }
            None
        })
    }

    /// Compacts the key's log if it is full. Best effort: after a failure, a later writer compacts it.
    fn compact(&mut self, key: &Key, full: Option<FullLog>, deadline: BootInstant) {
        let Some(full) = full else { return };
        let _ = full.compact(key, self.retention, || {
            self.lock(&name_of(key), DirAccess::Write, deadline.min(BootInstant::now() + COMPACTION_WAIT)).ok()?
        });
    }

    /// Frees a key whose state file is damaged or from a newer rlock, if the file still matches `shown`.
    pub(super) fn delete_foreign(&mut self, key: &Key, shown: &Foreign, deadline: BootInstant) -> StoreResult<bool> {
        let host = self.host()?;
        let locked = self.lock(&name_of(key), DirAccess::Write, deadline)?;
        let Some(key_dir) = locked else { return Ok(false) };
        let (state_file, fifos) = self.read(&key_dir, DirAccess::Write)?;
        let token = match self.decode_unless_damaged(&key_dir, &state_file, Some(key), &fifos, None)? {
            Ok(Decoded::Foreign(NewerState { token, foreign, .. })) if foreign.seen == shown.seen => token,
            Err(_) if *shown == Foreign::damaged_state_file() => 0,
            _ => return Ok(false),
        };
        self.write(&key_dir, state_file, &Saved::new(&host, key.as_str(), token), false).map(|()| true)
    }
}

/// Whether `op` is followed by a sweep of the store.
fn sweeps(op: &Op) -> bool {
    matches!(op, Op::Release { id, .. } | Op::Finish { id, .. } if id.bits() % SWEEP_EVERY == 0)
}

/// Removes or shortens the note that a claim has ended, where that is safe: it keeps the key's directory on disk.
fn trim_tombstone(saved: &mut Saved, request: OpRequest<'_>, has_ended_here: bool, now_us: u64) {
    let id = request.op.id();
    if has_ended_here || request.intent == Intent::Append {
        // This process made the claim and sends its operations in order, so no late one can revive the claim.
        saved.remove_tombstone(id);
    } else if request.note.is_some_and(|note| note.result == Some(RunResult::Released)) {
        // `rlock release` has waited for the adopters, so nobody is left who could restore the claim.
        saved.shorten_tombstone(id, now_us);
    }
}

/// Adds to an operation's `result` all holders and the claim's position in the whole queue, or whether the state file
/// was rebuilt.
fn complete(
    result: &mut OpResult,
    claim: &mut ClaimState,
    position: Option<QueuePosition>,
    saved: &Saved,
    is_rebuilt: bool,
    now_us: u64,
) {
    match result {
        OpResult::Acquire(result) => {
            saved.bystanders.add_to(result, now_us / 1000);
            claim.note_result(result, position, &saved.state.holders);
        }
        OpResult::Renew(RenewResult::Renewed { restored, .. }) => *restored |= is_rebuilt,
        _ => {}
    }
}

/// Wakes the claims that an operation has revoked or superseded, and any claim but `id` that it has granted the key.
/// Then removes the FIFOs of the claims that have `ended`, and closes the directory.
fn wake_affected(fifos: Fifos, events: Vec<Event>, displaced: Vec<ClaimId>, ended: Vec<ClaimId>, id: ClaimId) {
    for waiter in displaced {
        fifos.wake(waiter);
    }
    for Event { what: kind, entry } in events {
        if kind == EventKind::Revoked || kind == EventKind::Served && entry.id != id {
            fifos.wake(entry.id);
        }
    }
    fifos.remove(ended);
    drop(fifos);
}

/// Whether an operation with this result ends its claim.
fn ends_claim(op: &Op, result: &OpResult) -> bool {
    matches!(result, OpResult::Acquire(AcquireResult::Busy { .. } | AcquireResult::Gone))
        || matches!(op, Op::Release { .. } | Op::Finish { .. })
}

/// Whether the claim's FIFO can be removed after this result. A claim that outlives its process, as with
/// `rlock acquire`, needs its FIFO only to wait; if the FIFO stayed, the claim would look dead once a step had ended.
fn is_done_with_fifo(op: &Op, result: &OpResult) -> bool {
    let is_granted = matches!(result, OpResult::Acquire(AcquireResult::Granted { .. }));
    let has_no_process = matches!(op, Op::Acquire(request) if !request.process);
    ends_claim(op, result) || is_granted && has_no_process
}

fn entries_of(result: &mut OpResult) -> &mut [Entry] {
    match result {
        OpResult::Acquire(AcquireResult::Waiting { holders, .. } | AcquireResult::Busy { holders, .. }) => holders,
        OpResult::Release(ReleaseResult::Held(entry) | ReleaseResult::Waited(entry)) => std::slice::from_mut(entry),
        _ => &mut [],
    }
}
