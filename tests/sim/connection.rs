//! The carrier's side of the connection: what it waits for, and how each wait ends.

use std::time::Duration;

use rlock::claim::{AcquireResult, Op, OpResult};
use rlock::clock::BootInstant;
use rlock::lock::claimant::Heard;
use rlock::store::{self, KeyStatus, StoreError};
use rlock::timing;

use crate::owner::Owner;

/// As in the Redis store: how late a BLPOP may time out, and the shortest wait that is worth a BLPOP.
const TICK: Duration = Duration::from_millis(110);
const LEAST_WAIT: Duration = Duration::from_millis(50);
/// As there: the longest BLPOP of a waiter near the head.
const LONGEST_BLOCK: Duration = Duration::from_millis(800);

/// A request to the server.
#[derive(Clone, Debug)]
pub(crate) enum Call {
    Op(Op),
    Look,
    /// BLPOP on the claim's wake list.
    Listen(Duration),
}

/// The server's reply.
#[derive(Clone, Debug)]
pub(crate) enum Response {
    Said(OpResult),
    Looked,
    WakeUp(bool),
}

/// How a wait ended.
#[derive(Clone, Debug)]
pub(crate) enum Woken {
    Response(Response, Duration),
    Failed(StoreError),
    Time,
}

/// What the claim waits for.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Waits {
    /// The reply to a request.
    Answer { sent: BootInstant },
    /// A wake-up, in BLPOP.
    WakeUp { until: BootInstant },
    /// The remainder of such a wait, too short for a BLPOP.
    Remainder { until: BootInstant },
    /// An instant, or an order.
    Rest,
}

/// A claim's end of a connection to the server.
#[derive(Default)]
pub(crate) struct Line {
    pub(crate) is_up: bool,
    round_trips: [Option<Duration>; 2],
    /// The position that the last ask found, and when it was answered.
    queued: Option<(usize, BootInstant)>,
}

impl Line {
    pub(crate) fn shown(&self) -> store::Line {
        let round_trip = self.round_trips.into_iter().flatten().min();
        store::Line { round_trip, is_up: self.is_up, ..store::Line::default() }
    }

    /// The BLPOP that fits into `left`, unless it would be too short.
    pub(crate) fn listen(&self, left: Duration) -> Option<Call> {
        let round_trip = self.shown().round_trip.unwrap_or_default();
        let rest = left.checked_sub(TICK + round_trip * 3).filter(|rest| *rest > LEAST_WAIT)?;
        let is_near = self.queued.is_some_and(|(position, _)| position <= timing::NEAR);
        let parts = if is_near { rest.as_micros().div_ceil(LONGEST_BLOCK.as_micros()) } else { 1 };
        Some(Call::Listen(rest / u32::try_from(parts).expect("a few")))
    }
}

impl Owner {
    /// Tells the claimant how its wait ended. If the wait continues, returns its end instead.
    pub(crate) fn hear(&mut self, now: BootInstant, woken: Woken, is_blind: bool) -> Option<BootInstant> {
        let Some(claimant) = &mut self.claimant else { return None };
        let is_cancelled = matches!(woken, Woken::Failed(StoreError::Cancelled));
        if !matches!(self.waits, Waits::Rest | Waits::Remainder { .. }) {
            self.line.is_up = !matches!(woken, Woken::Failed(_));
        }
        let rest = if is_blind { |_, _| Duration::from_secs(24 * 3600) } else { timing::rest_in_crowd };
        match (self.waits, woken) {
            (Waits::Answer { sent }, Woken::Response(response, round_trip)) => {
                self.line.round_trips = [Some(round_trip), self.line.round_trips[0]];
                self.line.queued = match response {
                    Response::Said(OpResult::Ask(AcquireResult::Waiting { position, .. })) => Some((position, now)),
                    _ => None,
                };
                let heard = match response {
                    Response::Said(said) => Heard::Said(said),
                    _ => Heard::Look(KeyStatus::default()),
                };
                claimant.heard((sent, now), &self.line.shown(), rest, Ok(heard));
            }
            (Waits::Answer { sent }, Woken::Failed(error)) => {
                claimant.heard((sent, now), &self.line.shown(), rest, Err(error));
            }
            (Waits::WakeUp { until }, Woken::Response(Response::WakeUp(false), _)) => {
                let is_due = self.line.queued.is_some_and(|(_, answered)| now >= answered + timing::EARLY_REFRESH);
                if !is_due || self.line.listen(until.since(now)).is_some() {
                    return Some(until);
                }
                claimant.listened(now, until, Ok(true));
            }
            (Waits::WakeUp { until }, Woken::Response(..)) => claimant.listened(now, until, Ok(true)),
            (Waits::WakeUp { until } | Waits::Remainder { until }, Woken::Failed(error)) => {
                claimant.listened(now, until, Err(error));
            }
            (Waits::Remainder { until }, _) => claimant.listened(now, until, Ok(false)),
            (Waits::Rest, _) | (_, Woken::Time) => {}
        }
        if is_cancelled {
            self.is_fired = false;
            claimant.interrupted(self.orders.pop_front(), now);
        }
        None
    }
}
