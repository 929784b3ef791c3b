//! What a store remembers about each of its claims.

use std::os::fd::OwnedFd;
use std::time::Duration;

use super::client::path::FileId;
use super::layout::bystanders::MOST_WATCHED;
use super::layout::queue::{QueuePosition, SlotHint};
use super::layout::saved::Saved;
use super::wait::fifo::OwnFifo;
use super::{Local, RECHECK};
use crate::claim::{AcquireResult, ClaimId, Entry};
use crate::clock::BootInstant;

/// How long a waiter holds back after the key's directory was deleted, so that the holder can restore its claim first.
const HEAD_START: Duration = RECHECK.saturating_mul(2);

/// The state of a claim between two of its operations.
#[derive(Default)]
pub(super) struct ClaimState {
    /// The FIFO that shows the claim to be alive and receives its wake-ups, if this process created it.
    pub(super) fifo: Option<OwnFifo>,
    /// The FIFO of an adopted claim, held open to keep it alive. It is never read: wake-ups are for its creator.
    pub(super) joined: Option<OwnedFd>,
    /// Whether the claim's creator wants it to hold for as long as its FIFO is open.
    pub(super) is_lasting: bool,
    /// Whether the last operation has written the synced file of the claim's freeze.
    pub(super) has_saved_freeze: bool,
    /// The last acquire request left the claim in the queue.
    is_waiting: bool,
    pub(super) hint: SlotHint,
    /// The claims ahead whose death makes room for this one.
    pub(super) watched: Vec<ClaimId>,
    /// The key's directory as of the last operation.
    pub(super) directory: Option<FileId>,
    /// When this waiter first found that its directory had been replaced.
    pub(super) replaced_at: Option<BootInstant>,
    /// A copy of the key's state, kept while the claim holds exclusively, to rebuild a damaged state file.
    pub(super) backup: Option<Saved>,
    /// The state file's [`Saved::keep_until_us`] after the last operation, if no other claim had set it.
    own_keep_until_us: Option<u64>,
}

impl ClaimState {
    pub(super) fn wants_to_last(&self) -> bool {
        self.is_lasting && self.fifo.is_some()
    }

    /// The claim's FIFO, if this process keeps it open.
    pub(super) fn open_fifo(&self) -> Option<&OwnedFd> {
        self.fifo.as_ref().map(|fifo| &fifo.0).or(self.joined.as_ref())
    }

    /// Whether an acquire request that finds an empty state file must hold back. If the claim was queued, the directory
    /// was deleted, and the holder needs up to [`RECHECK`] to notice and restore its own claim.
    pub(super) fn yields_to_holder(&mut self) -> bool {
        self.is_waiting && BootInstant::now() < *self.replaced_at.get_or_insert_with(BootInstant::now) + HEAD_START
    }

    /// Whether no other claim with `--on-lost pause` needs the state file kept. Call it before applying the operation.
    pub(super) fn is_only_pauser(&self, saved: &Saved, now_us: u64) -> bool {
        saved.keep_until_us < Some(now_us) || saved.keep_until_us == self.own_keep_until_us
    }

    /// Updates how long the state file is kept after an operation. A claim with `--on-lost pause` has it kept for two
    /// days; that is cancelled once the only such claim `has_ended`.
    pub(super) fn track_pause(&mut self, saved: &mut Saved, is_only_pauser: bool, has_ended: bool) {
        if is_only_pauser && has_ended {
            saved.keep_until_us = None;
        }
        self.own_keep_until_us = if is_only_pauser { saved.keep_until_us } else { None };
    }

    /// Resets the claim's queue state and its copy of the key's state, after a newer rlock has replaced the state file.
    pub(super) fn forget_position(&mut self) {
        self.is_waiting = false;
        self.watched = Vec::new();
        self.backup = None;
    }

    /// Chooses the claims whose death a waiter watches for, and corrects its queue position in `result`: dead claims
    /// may have been removed since that was computed.
    pub(super) fn note_result(&mut self, result: &mut AcquireResult, queued: Option<QueuePosition>, holders: &[Entry]) {
        self.watched.clear();
        self.is_waiting = matches!(result, AcquireResult::Waiting { .. });
        let AcquireResult::Waiting { position, next_expiry_ms, .. } = result else { return };
        if let Some(queued) = queued {
            let ahead = queued.ahead.as_ref().map_or(holders, std::slice::from_ref);
            self.watched.extend(ahead.iter().filter(|entry| entry.process).map(|entry| entry.id).take(MOST_WATCHED));
            *position = queued.position;
        } else {
            // The claim was granted the key later in this same operation, so make it retry at once.
            *position = 1;
            *next_expiry_ms = Some(0);
        }
    }
}

impl Local {
    pub(super) fn claim_state(&self, id: ClaimId) -> Option<&ClaimState> {
        self.claims.get(&id)
    }

    /// Returns the state of claim `id`, and creates it if the claim is new.
    pub(super) fn claim_state_mut(&mut self, id: ClaimId) -> &mut ClaimState {
        self.claims.entry(id).or_default()
    }
}
