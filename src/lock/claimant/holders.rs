//! Tracks the holders that block a claim, and decides when the key must be inspected to learn more.

use std::time::Duration;

use crate::claim::{ClaimId, Entry, Limit};
use crate::clock::BootInstant;
use crate::lock::message::AcquireFailure;
use crate::store::{ConnectionState, KeyStatus};
use crate::timing;

/// How often a key that another program holds is inspected again, since its holder may have changed.
const INSPECT_EVERY: Duration = Duration::from_secs(10);
/// How often a key that another program holds is inspected after [`timing::LONG_WAIT`]. On Redis an inspection takes a
/// dozen commands.
const INSPECT_IN_LONG_WAIT: Duration = Duration::from_secs(60);

/// What a claim does after it has inspected the key's holders.
#[derive(Clone, Copy, Debug)]
pub(super) enum AfterInspect {
    /// Keep waiting at this position, and repeat the request at `until`.
    Wait { position: usize, until: BootInstant },
    /// Stop acquiring, and report the key as busy.
    Leave,
}

/// What a claim knows about the holders and waiters ahead of it.
#[derive(Debug, Default)]
pub(super) struct Holders {
    /// The current holders.
    held: KeyStatus,
    /// When the key was last inspected because a program other than rlock holds it.
    inspected_at: Option<BootInstant>,
    /// Whether the main thread has asked for the full list of holders.
    lists_all: bool,
    /// The value of `--max-queue`. Cleared once the claim has joined the queue.
    max_queue: Option<usize>,
    /// The enclosing claim, if its adoption failed because the store did not know it.
    missed_claim: Option<ClaimId>,
    /// Whether a freeze has been in the claim's way.
    has_met_freeze: bool,
    /// Whether the queue has been inspected for a freeze.
    has_seen_queue: bool,
}

impl Holders {
    /// Requests an inspection of the key the next time that a reply lists only some of the holders.
    pub(super) fn list_all(&mut self) {
        self.lists_all = true;
    }

    pub(super) fn set_max_queue(&mut self, max_queue: Option<usize>) {
        self.max_queue = max_queue;
    }

    pub(super) fn set_missed_claim(&mut self, id: Option<ClaimId>) {
        self.missed_claim = id;
    }

    pub(super) fn is_missed_claim_among(&self, holders: &[Entry]) -> bool {
        holders.iter().any(|held| held.process && Some(held.id) == self.missed_claim)
    }

    pub(super) fn has_met_freeze(&self) -> bool {
        self.has_met_freeze
    }

    pub(super) fn is_freeze_unfinished(&self) -> bool {
        self.held.is_freeze_unfinished()
    }

    /// Returns true, once, if the holders have room for a claim with `limit`. Then only the waiters ahead keep that
    /// claim out, and an inspection shows whether one is a freeze.
    pub(super) fn take_look_at_queue(&mut self, limit: Limit) -> bool {
        let strictest = self.held.holders.iter().map(|held| held.limit).fold(limit, Limit::stricter);
        let count = self.held.holders.len() + self.held.more;
        let is_due = !self.has_seen_queue && count > 0 && strictest.allows(count + 1);
        self.has_seen_queue |= is_due;
        is_due
    }

    /// Records the holders, and returns whether they need an inspection. The result of an acquire request does not
    /// describe another program's lock, and its queue position may count dead waiters behind a live one.
    pub(super) fn note(
        &mut self,
        now: BootInstant,
        waited: Duration,
        count: usize,
        holders: Vec<Entry>,
        then: &AfterInspect,
    ) -> bool {
        let is_partial = !holders.is_empty() && count > holders.len();
        if is_partial && self.lists_all {
            self.lists_all = false;
        } else if !holders.is_empty() {
            let more = count.saturating_sub(holders.len());
            self.held = KeyStatus { holders, more, ..KeyStatus::default() };
            self.has_met_freeze |= self.held.has_freeze();
            self.inspected_at = None;
            if !self.exceeds_max_queue(then) {
                return false;
            }
        }
        let every = if waited < timing::LONG_WAIT { INSPECT_EVERY } else { INSPECT_IN_LONG_WAIT };
        let left = self.held.foreign.as_ref().and_then(|foreign| foreign.left).unwrap_or(every);
        let is_fresh = self.inspected_at.is_some_and(|inspected_at| now.since(inspected_at) < left.min(every));
        !is_fresh
    }

    /// Stores the `status` from an inspection that started at `began`, and returns `then` with the corrected queue
    /// position of claim `id`. A failed inspection only makes the message less specific.
    pub(super) fn inspected(
        &mut self,
        id: ClaimId,
        began: BootInstant,
        status: Option<KeyStatus>,
        mut then: AfterInspect,
    ) -> AfterInspect {
        let is_recount = self.exceeds_max_queue(&then);
        if let Some(status) = status {
            if is_recount && let AfterInspect::Wait { position, .. } = &mut then {
                // A claim that is missing from the queue has been granted meanwhile.
                let ahead = status.queue.iter().position(|waiter| waiter.id == id);
                *position = ahead.map_or(1, |ahead| ahead + status.foreign_queue.len() + 1).min(*position);
            }
            self.has_met_freeze |= status.has_freeze();
            self.held = status;
        } else if !is_recount {
            self.held = KeyStatus::default();
        }
        self.inspected_at = Some(began);
        then
    }

    pub(super) fn exceeds_max_queue(&self, then: &AfterInspect) -> bool {
        let AfterInspect::Wait { position, .. } = then else { return false };
        self.max_queue.is_some_and(|most| position.saturating_sub(1) > most)
    }

    /// The key's status at the store's present time.
    pub(super) fn status(&self, connection: &ConnectionState) -> Box<KeyStatus> {
        Box::new(self.held.at(connection.now_ms))
    }

    pub(super) fn busy(&self, waited: Option<Duration>, connection: &ConnectionState) -> AcquireFailure {
        AcquireFailure::Busy { held: self.status(connection), waited }
    }
}
