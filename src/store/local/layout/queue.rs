//! The queue file, which makes an operation cost the same however many claims wait.
//!
//! The first few waiters are kept in the state file. Each later waiter has a fixed slot in the queue file, and the
//! state file says which slots are in use and in what order. The locking rule runs on a part of the queue: both ends,
//! and the neighbours of the operation's claim. It walks a queue only from those points and stops at the first waiter
//! that stays. So if all waiters at the edges of the loaded part stay, the result holds for the whole queue; otherwise
//! more is loaded. Only a superseding claim needs the whole queue. Waiters with the option `next` all stay in the state
//! file.
//!
//! Writing the state file commits an operation. Before that, only a heartbeat or a slot that the state file has as free
//! is written, so a kill at any step harms no other claim. A waiter whose slot is damaged joins the queue again.

use std::collections::BTreeSet;
use std::iter;
use std::os::unix::fs::FileExt as _;

use nix::errno::Errno;
use nix::fcntl::OFlag;
use nix::unistd::{UnlinkatFlags, unlinkat};

use super::backlog::Backlog;
use super::saved::{Saved, is_in_range, is_superseding};
use super::state_file::{BLOCK, Frame, QUEUE, WITH_QUEUE};
use crate::claim::{ClaimId, ClaimOptions, Entry, Op};
use crate::store::local::client::key_dir::KeyDir;
use crate::store::local::url::QUEUE_FULL;
use crate::sys;

/// How many waiters stay in the state file before the queue file is used. For so few, a second file costs more.
const MOST_INLINE: usize = 4;
/// How many waiters are loaded at first from each end of the queue: in a hand-over, one is granted and one stays.
const FIRST_REACH: usize = 2;

/// Where a claim is thought to be in the queue file. It saves searching the whole file for the claim.
#[derive(Default)]
pub(in crate::store::local) struct SlotHint {
    /// Whether this store instance created the claim, and so is normally the only instance to queue it.
    pub(in crate::store::local) is_owner: bool,
    /// The block of the queue file where the claim was last seen. Another waiter may have reused it since.
    slot: Option<usize>,
}

/// A claim's position in the queue after an operation.
pub(in crate::store::local) struct QueuePosition {
    /// 1 for the head of the queue.
    pub(in crate::store::local) position: usize,
    /// The waiter directly ahead.
    pub(in crate::store::local) ahead: Option<Entry>,
}

/// A slot that was loaded from the queue file.
struct QueueSlot {
    slot_number: usize,
    /// The waiter in the slot; `None` if the slot is damaged.
    waiter: Option<Entry>,
    /// Whether the slot is at an edge of the loaded part of the queue: one of its neighbours was not loaded.
    is_edge: bool,
}

/// Whether [`apply`] may have to open the queue file.
pub(in crate::store::local) fn is_long(saved: &Saved) -> bool {
    !saved.backlog.is_empty() || saved.state.queue.len() >= MOST_INLINE
}

/// Runs `rule`, which applies `op` to the key's state, and updates the queue file. Repeats `rule` if too few waiters
/// were loaded for it. The caller must then write `saved`.
pub(in crate::store::local) fn apply<T>(
    key_dir: &KeyDir,
    saved: &mut Saved,
    op: &Op,
    hint: &mut SlotHint,
    rule: impl Fn(&mut Saved) -> T,
) -> nix::Result<(T, Option<QueuePosition>)> {
    let id = op.id();
    let backlog = saved.backlog.clone();
    let front: Vec<_> = saved.state.queue.iter().map(|waiter| waiter.id).collect();
    let is_inline = front.contains(&id) || saved.has_holder(id);
    let is_located = is_inline || hint.is_owner && !backlog.has_strays;
    let own = hint.slot.and_then(|slot| backlog.index_of(slot));
    // Confirming a grant or renewing a lease normally moves no waiter,
    // and loading the first waiter is enough to verify that.
    let is_extension = matches!(op, Op::Acquire(_) | Op::Renew(_)) && saved.has_holder(id);
    let centres = [Some(0), own, (matches!(op, Op::Acquire(_)) && !is_extension).then(|| backlog.len())];
    let mut reach = if is_extension { 1 } else { FIRST_REACH };
    if is_superseding(op) {
        reach = backlog.len();
    }
    let (result, slots) = loop {
        let indices = backlog.around(centres.into_iter().flatten(), reach);
        let for_retry = (indices.len() < backlog.len()).then(|| saved.clone());
        let slots = load(key_dir, saved, &backlog, &indices)?;
        let is_covered = is_located || saved.state.queue.iter().any(|waiter| waiter.id == id);
        let result = rule(saved);
        // A holder whose lease had expired may have joined the end of the queue, which was not read.
        let is_covered = is_covered && (!is_extension || saved.has_holder(id));
        let stays = |edge: &Entry| edge.id != id && saved.state.queue.iter().any(|waiter| waiter.id == edge.id);
        let edges_stay = slots.iter().filter(|slot| slot.is_edge).all(|slot| slot.waiter.as_ref().is_some_and(stays));
        match for_retry {
            Some(before) if !(is_covered && edges_stay) => *saved = before,
            _ => break (result, slots),
        }
        reach = if is_covered { reach * 4 } else { backlog.len() };
    };

    let at = saved.state.queue.iter().position(|waiter| waiter.id == id);
    let ahead = at.and_then(|at| saved.state.queue[..at].last().cloned());
    store(key_dir, saved, &front, &slots, id, hint)?;
    let inline_count = saved.state.queue.len();
    let in_file = || Some(inline_count + saved.backlog.index_of(hint.slot?)?);
    let index = at.and_then(|at| if at < inline_count { Some(at) } else { in_file() });
    Ok((result, index.map(|index| QueuePosition { position: index + 1, ahead })))
}

/// Moves every waiter into `saved`'s own queue, for reading.
pub(in crate::store::local) fn load_all(key_dir: &KeyDir, saved: &mut Saved) -> nix::Result<()> {
    let backlog = std::mem::take(&mut saved.backlog);
    load(key_dir, saved, &backlog, &(0..backlog.len()).collect()).map(drop)
}

/// Deletes the queue file once the state file no longer refers to it. If that fails, the file is reused later.
pub(in crate::store::local) fn discard_if_unused(key_dir: &KeyDir, saved: &Saved) {
    if saved.backlog.is_empty() {
        let _ = unlinkat(&*key_dir.fd, QUEUE, UnlinkatFlags::NoRemoveDir);
    }
}

/// Appends the waiters at `indices` to `saved`'s queue. The file does not stay open: descriptors may be scarce.
fn load(
    key_dir: &KeyDir,
    saved: &mut Saved,
    backlog: &Backlog,
    indices: &BTreeSet<usize>,
) -> nix::Result<Vec<QueueSlot>> {
    if indices.is_empty() {
        return Ok(Vec::new());
    }
    let file = match key_dir.open(QUEUE, OFlag::O_RDONLY) {
        Err(Errno::ENOENT) => None,
        file => Some(file?),
    };
    let mut slots = Vec::new();
    let last = backlog.len() - 1;
    for (index, slot_number) in indices.iter().filter_map(|&index| Some((index, backlog.slot_at(index)?))) {
        let frame = file.as_ref().map(|file| Frame::read(file, offset(slot_number), BLOCK)).transpose()?;
        let waiter = frame.filter(Frame::is_intact).and_then(|frame| saved.extras.parse(&frame.text).ok());
        let waiter = waiter.filter(is_in_range);
        let is_edge = [index.saturating_sub(1), last.min(index + 1)].iter().any(|next| !indices.contains(next));
        saved.state.queue.extend(waiter.clone());
        slots.push(QueueSlot { slot_number, waiter, is_edge });
    }
    Ok(slots)
}

/// Writes each waiter of `saved`'s queue back to where it was loaded from: the state file (`front`) or one of the queue
/// file's `slots`. An operation keeps their order, and can add only the claim `id`: at the end, or among the waiters
/// with the option `next`, who come first.
fn store(
    key_dir: &KeyDir,
    saved: &mut Saved,
    front: &[ClaimId],
    slots: &[QueueSlot],
    id: ClaimId,
    hint: &mut SlotHint,
) -> nix::Result<()> {
    let Saved { state, backlog, extras, .. } = saved;
    let write = |slot: usize, waiter: &Entry| {
        let text = extras.encode(waiter);
        let bytes = Frame::encode(WITH_QUEUE, 1, &text);
        if bytes.len() > BLOCK {
            return Err(QUEUE_FULL);
        }
        let file = key_dir.open(QUEUE, OFlag::O_WRONLY | OFlag::O_CREAT)?;
        file.write_all_at(&bytes, offset(slot)).map(|()| text.len()).map_err(|error| sys::errno_of(&error))
    };
    // Choose a new waiter's block in the queue file before freeing any:
    // freed blocks stay in use until the state file is written.
    let free = backlog.free_slot();
    let mut waiters = std::mem::take(&mut state.queue).into_iter().peekable();
    state.queue = iter::from_fn(|| waiters.next_if(|waiter| ClaimOptions::of(&waiter.metadata).next)).collect();
    state.queue.extend(front.iter().filter_map(|id| waiters.next_if(|waiter| waiter.id == *id)));
    for QueueSlot { slot_number, waiter: before, .. } in slots {
        let Some(waiter) = before.as_ref().and_then(|before| waiters.next_if(|waiter| waiter.id == before.id)) else {
            backlog.remove(*slot_number);
            continue;
        };
        if waiter.id == id {
            hint.slot = Some(*slot_number);
        }
        if Some(&waiter) != before.as_ref() {
            write(*slot_number, &waiter)?;
        }
    }
    let Some(newcomer) = waiters.next() else { return Ok(()) };
    if backlog.is_empty() && state.queue.len() < MOST_INLINE {
        state.queue.push(newcomer);
    } else {
        let slot = free.ok_or(QUEUE_FULL)?;
        backlog.push(slot, write(slot, &newcomer)?);
        backlog.has_strays |= !hint.is_owner;
        hint.slot = Some(slot);
    }
    Ok(())
}

/// Returns the byte offset of `slot`. One block per slot is enough: a claim's metadata of 1 KiB at most doubles when it
/// is escaped, and the rest is 250 bytes.
fn offset(slot: usize) -> u64 {
    (slot * BLOCK) as u64
}
