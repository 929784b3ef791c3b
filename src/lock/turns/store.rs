//! One run's turn as a store, so that a claimant applies `-n`, `--wait` and the other options for waiting to it.
//!
//! A turn ends with its processes, so every renewal succeeds. The kernel's wait for a lock cannot be cancelled, so a
//! waiter polls.

mod unused;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use super::place::TurnPlace;
use super::{Turn, Turns, now_ms};
use crate::claim::{
    AcquireRequest, AcquireResult, ClaimId, ClaimOptions, Detail, Entry, Op, OpResult, ReleaseResult, RenewResult,
};
use crate::clock::{BootInstant, ms};
use crate::key::Key;
use crate::net::cancel::Cancel;
use crate::net::extended_wait::Scout;
use crate::net::poll::{self, Woken};
use crate::store::StoreErrorKind::Unavailable;
use crate::store::doctor::{DoctorReport, DoctorRequest};
use crate::store::{
    ConnectionState, Features, Foreign, KeyStatus, Locking, OpRequest, Outcome, StoreError, StoreResult,
};
use crate::timing;

/// The pause between two looks of the first waiter. Each waiter ahead adds as much.
const POLL_EVERY: Duration = Duration::from_millis(10);

pub(crate) struct TurnStore {
    turns: Arc<Turns>,
    turn: Turn,
    cancel: Cancel,
    /// The request that the run has made.
    request: Option<AcquireRequest>,
    place: Option<TurnPlace>,
    is_taken: bool,
    /// The sibling that was last named as the holder.
    named: Option<Entry>,
}

impl TurnStore {
    pub(crate) fn new(turns: Arc<Turns>, turn: Turn, cancel: Cancel) -> Self {
        Self { turns, turn, cancel, request: None, place: None, is_taken: false, named: None }
    }

    /// The places of the siblings that go before `place` and still ask.
    fn ahead_of(&self, place: TurnPlace) -> impl Iterator<Item = io::Result<TurnPlace>> {
        let places = self.turns.places(&self.turn, place.last_ahead());
        places.filter(|other| other.as_ref().map_or(true, |other| other.is_kept(now_ms())))
    }

    /// How long a run at `place` may sleep. `None` if it may take its turn.
    fn pause(&self, place: TurnPlace) -> io::Result<Option<Duration>> {
        Ok(match self.ahead_of(place).next().transpose()? {
            Some(other) => Some((POLL_EVERY * (1 + place.ticket() - other.ticket())).min(timing::REFRESH)),
            None => (!self.turns.has_room(&self.turn)?).then_some(POLL_EVERY),
        })
    }

    fn move_to(&mut self, place: Option<TurnPlace>) -> io::Result<()> {
        self.turns.move_place(&self.turn, self.place, place)?;
        self.place = place;
        Ok(())
    }

    /// The place of a run that arrives now.
    fn new_place(&self, is_next: bool) -> io::Result<TurnPlace> {
        let others = self.turns.places(&self.turn, TurnPlace::last(is_next)).collect::<io::Result<Vec<_>>>()?;
        Ok(TurnPlace::behind(&others, is_next))
    }

    /// Returns the position that a run would get if it arrived now, and who has the turn. `None` if it would not wait.
    pub(crate) fn foresee(&mut self, is_next: bool) -> io::Result<Option<(usize, KeyStatus)>> {
        let place = self.new_place(is_next)?.asked_at(now_ms());
        if self.pause(place)?.is_none() {
            return Ok(None);
        }
        Ok(Some((self.ahead_of(place).count() + 1, self.holders()?)))
    }

    fn acquire(&mut self, request: &AcquireRequest, deadline: BootInstant) -> io::Result<AcquireResult> {
        let granted = AcquireResult::Granted { token: 0, left_ms: lasting(request.ttl_ms) };
        if self.is_taken {
            return Ok(granted);
        }
        self.request = Some(request.clone());
        let options = ClaimOptions::of(&request.metadata);
        let is_new = self.place.is_none();
        let place = self.place.map_or_else(|| self.new_place(options.next), Ok)?.asked_at(now_ms());

        // The runs under one permit share its slot.
        let wants_slot = options.wants_slot && self.turn.limit == self.turn.passed_on;
        let is_due = self.pause(place)?.is_none();
        let taken = if is_due { self.turns.take(&self.turn, wants_slot, deadline)? } else { None };
        if let Some(turn) = taken {
            self.turn = turn;
            self.is_taken = true;
            self.move_to(None)?;
            self.turns.restart_clock(turn.id)?;
            return Ok(granted);
        }

        if request.wait {
            self.move_to(Some(place))?;
        }
        let KeyStatus { holders, more, .. } = self.holders()?;
        let count = holders.len() + more;
        if !request.wait {
            return Ok(AcquireResult::Busy { count, holders });
        }
        // Counting is slow in a long queue, and only `--max-queue` needs the position, once.
        let position = if is_new { self.ahead_of(place).count() + 1 } else { 0 };
        if is_new {
            self.turns.restart_clock(self.turn.id)?;
        }
        Ok(AcquireResult::Waiting { position, next_expiry_ms: None, count, holders })
    }

    /// Names one of the siblings that have a turn, and counts the others.
    fn holders(&mut self) -> io::Result<KeyStatus> {
        let siblings = self.turns.children_of(self.turn.parent).collect::<io::Result<Vec<_>>>()?;
        let known = self.named.take().filter(|named| siblings.iter().any(|sibling| sibling.id == named.id));
        self.named = known.or_else(|| siblings.first().map(|it| self.turns.entry(it.id, it.limit, it.slot)));
        let ttl_ms = self.request.as_ref().map_or(0, |request| request.ttl_ms);
        let holders = self.named.iter().map(|named| Entry { until_ms: now_ms() + ttl_ms, ttl_ms, ..named.clone() });
        let more = siblings.len().saturating_sub(1);
        Ok(KeyStatus { holders: holders.collect(), more, now_ms: now_ms(), ..KeyStatus::default() })
    }

    /// The run itself, as a claim.
    fn own_entry(&self) -> Entry {
        let Turn { id, limit, .. } = self.turn;
        let metadata = self.request.as_ref().map(|request| request.metadata.clone()).unwrap_or_default();
        Entry { id, limit, process: true, token: 0, since_ms: now_ms(), until_ms: now_ms(), ttl_ms: 0, metadata }
    }

    fn release(&mut self) -> ReleaseResult {
        self.turns.leave();
        self.place = None;
        if self.is_taken { ReleaseResult::Held(Box::new(self.own_entry())) } else { ReleaseResult::Unknown }
    }
}

/// What is left of a lease that ends with its processes.
fn lasting(ttl_ms: u64) -> u64 {
    ttl_ms + ms(timing::LASTING)
}

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn failed(error: io::Error) -> StoreError {
    Unavailable.error(format!("cannot take a turn among the nested runs: {error}"))
}

impl Locking for TurnStore {
    fn name(&self) -> String {
        "the turns of nested runs".into()
    }

    fn features(&self) -> Features {
        Features::all()
    }

    fn connection(&self) -> ConnectionState {
        ConnectionState { is_up: true, now_ms: now_ms(), ..ConnectionState::default() }
    }

    fn scout(&self, _: &[&Key]) -> Option<Scout> {
        None
    }

    fn apply(&mut self, request: OpRequest<'_>, deadline: BootInstant) -> Outcome {
        let result = match request.op {
            Op::Acquire(request) => self.acquire(request, deadline).map(OpResult::Acquire).map_err(failed),
            Op::Renew(request) => {
                Ok(OpResult::Renew(RenewResult::Renewed { left_ms: lasting(request.ttl_ms), restored: false }))
            }
            Op::Amend(_) => Ok(OpResult::Renew(RenewResult::Gone)),
            Op::Release { .. } | Op::Finish { .. } | Op::Revoke { .. } => Ok(OpResult::Release(self.release())),
        };
        Outcome { detail: self.turn.slot.map(Detail::Slot), ..Outcome::of(result, self) }
    }

    fn wait(&mut self, _: &[(&Key, ClaimId)], until: BootInstant) -> StoreResult<Option<ClaimId>> {
        while !until.left().is_zero() {
            let pause = self.place.map_or(Ok(Some(until.left())), |place| self.pause(place)).map_err(failed)?;
            let Some(pause) = pause else { return Ok(Some(self.turn.id)) };
            let woken = poll::wait(&[], &self.cancel, until.min(BootInstant::now() + pause));
            if woken == Woken::Cancelled {
                return Err(StoreError::cancelled());
            }
        }
        Ok(None)
    }

    fn refresh_interval(&self, _: usize, _: Option<Duration>) -> Duration {
        timing::REFRESH
    }

    /// The queue ends with the run itself, and does not say who is ahead.
    fn inspect(&mut self, _: &Key, _: BootInstant) -> StoreResult<KeyStatus> {
        let unnamed = Entry { id: self.turn.parent, metadata: String::new(), ..self.own_entry() };
        let ahead = self.place.iter().flat_map(|place| self.ahead_of(*place)).map(|_| unnamed.clone());
        let queue = ahead.chain(self.place.map(|_| self.own_entry())).collect();
        Ok(KeyStatus { queue, ..self.holders().map_err(failed)? })
    }

    fn remove_foreign(&mut self, _: &Key, _: &Foreign, _: BootInstant) -> StoreResult<bool> {
        unused::refuse()
    }

    fn diagnose(&mut self, _: &DoctorRequest, _: Duration) -> StoreResult<DoctorReport> {
        unused::refuse()
    }

    fn take_warning(&mut self) -> Option<String> {
        None
    }
}
