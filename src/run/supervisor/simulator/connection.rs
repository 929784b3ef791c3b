//! A simulated run's side of its connection to the server: what it waits for, and how each wait ends.

use std::time::Duration;

use super::owner::Owner;
use crate::claim::{AcquireResult, Detail, Op, OpResult};
use crate::clock::BootInstant;
use crate::lock::claimant;
use crate::store::StoreErrorKind::Cancelled;
use crate::store::{ConnectionState, KeyStatus, Outcome, StoreError};
use crate::timing;

/// How late a BLPOP may time out, as in the Redis store.
const TICK: Duration = Duration::from_millis(110);
/// The shortest wait that is worth a BLPOP, as in the Redis store.
const LEAST_WAIT: Duration = Duration::from_millis(50);

/// A request to the server.
#[derive(Clone, Debug)]
pub(crate) enum Call {
    Op(Op),
    Inspect,
    /// A wait for a wake-up, as with BLPOP on the claim's own Redis list.
    Listen(Duration),
}

/// The server's reply.
#[derive(Clone, Debug)]
pub(crate) enum Response {
    Op(OpResult, Option<Detail>),
    Status,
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
    Reply { sent: BootInstant },
    /// A wake-up, in BLPOP.
    WakeUp { until: BootInstant },
    /// The rest of a wait for a wake-up, too short for a BLPOP.
    Remainder { until: BootInstant },
    /// A timer, or a command from the main thread.
    Rest,
}

/// A claim's end of a connection to the server.
#[derive(Default)]
pub(crate) struct Connection {
    pub(crate) is_up: bool,
    round_trips: [Option<Duration>; 2],
    /// When the last acquire request was answered with a place in the queue.
    queued: Option<BootInstant>,
}

impl Connection {
    pub(crate) fn shown(&self) -> ConnectionState {
        let round_trip = self.round_trips.into_iter().flatten().min();
        ConnectionState { round_trip, is_up: self.is_up, ..ConnectionState::default() }
    }

    /// The BLPOP that fits into `left`, unless it would be too short.
    pub(crate) fn listen(&self, left: Duration) -> Option<Call> {
        let round_trip = self.shown().round_trip.unwrap_or_default();
        left.checked_sub(TICK + round_trip * 3).filter(|rest| *rest > LEAST_WAIT).map(Call::Listen)
    }
}

impl Owner {
    /// Tells the claim's state machine how its wait ended. If the wait continues, returns when it will end instead.
    pub(crate) fn handle_result(&mut self, now: BootInstant, woken: Woken, is_blind: bool) -> Option<BootInstant> {
        let Some(claimant) = &mut self.claimant else { return None };
        let is_cancelled = matches!(woken, Woken::Failed(StoreError { kind: Cancelled, .. }));
        if !matches!(self.waits, Waits::Rest | Waits::Remainder { .. }) {
            self.connection.is_up = !matches!(woken, Woken::Failed(_));
        }
        let rest = if is_blind { |_, _| Duration::from_secs(24 * 3600) } else { timing::rest_in_crowd };
        match (self.waits, woken) {
            (Waits::Reply { sent }, Woken::Response(response, round_trip)) => {
                self.connection.round_trips = [Some(round_trip), self.connection.round_trips[0]];
                self.connection.queued = match response {
                    Response::Op(OpResult::Acquire(AcquireResult::Waiting { .. }), _) => Some(now),
                    _ => None,
                };
                let (received, detail) = match response {
                    Response::Op(result, detail) => (claimant::Response::Op(result), detail),
                    _ => (claimant::Response::Inspect(KeyStatus::default()), None),
                };
                // This store never reclaims a lock, so it does not matter whether the command has started.
                let outcome = Outcome { detail, ..Outcome::new(Ok(received), self.connection.shown()) };
                claimant.on_outcome((sent, now), outcome, false, rest);
            }
            (Waits::Reply { sent }, Woken::Failed(error)) => {
                claimant.on_outcome((sent, now), Outcome::new(Err(error), self.connection.shown()), false, rest);
            }
            (Waits::WakeUp { until }, Woken::Response(Response::WakeUp(false), _)) => {
                let is_due = self.connection.queued.is_some_and(|answered| now >= answered + timing::EARLY_REFRESH);
                if !is_due || self.connection.listen(until.since(now)).is_some() {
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
            self.is_cancel_fired = false;
            claimant.interrupted(self.commands.pop_front(), now);
        }
        None
    }
}
