//! Messages between a simulated run and the server, and how they get lost, delayed or duplicated.

use std::time::Duration;

use super::connection::{Call, Response, Woken};
use super::server::Health;
use super::world::{SimEvent, World};
use crate::claim::{AcquireResult, Applied, EventKind, Op, OpResult};
use crate::store::StoreError;
use crate::store::StoreErrorKind::Indeterminate;
use crate::testing::clock::{MS, S, Time, nanos};

/// The longest delay of a late or duplicated message. The store remembers a released claim for far longer.
const LATE: Time = 15 * S;
/// The server checks BLPOP timeouts ten times a second.
const TICK: Time = 100 * MS;

/// A request in flight.
#[derive(Clone, Debug)]
pub(crate) struct Message {
    pub(crate) claim: usize,
    /// The serial number of the sender's wait for the reply; `None` for a fire-and-forget request or an operator's.
    pub(crate) turn: Option<u64>,
    pub(crate) call: Call,
    pub(crate) sent: Time,
}

/// A request whose reply a simulated run is waiting for.
pub(crate) struct PendingRequest {
    pub(crate) call: Call,
    /// When it reaches the server: empty if it is lost, `None` if it has not been sent yet.
    pub(crate) arrives: Option<Vec<Time>>,
}

impl World {
    /// Draws a one-way latency.
    pub(crate) fn latency(&mut self) -> Time {
        let latency = self.plan.latency;
        latency + if self.random.one_in(4) { self.random.skewed(latency) } else { self.random.below(latency / 4 + 1) }
    }

    /// Draws the arrival times of a message sent now, `to` the server or from it: none if lost, two if duplicated.
    fn arrivals(&mut self, owner: usize, to: bool) -> Vec<Time> {
        let now = self.now;
        let (cut_to, cut_from) = self.owners[owner].cut;
        let cut_until = if to { cut_to } else { cut_from };
        let mut first = now + self.latency();
        if cut_until > now {
            // TCP retransmits when the link is back, unless it has given up by then.
            if self.random.one_in(2) {
                return Vec::new();
            }
            first = cut_until + self.random.below(S);
        }
        if self.random.ppm(self.plan.lost_ppm) {
            return Vec::new();
        }
        if self.random.ppm(self.plan.late_ppm) {
            first += self.random.skewed(S).min(LATE);
        }
        let mut arrivals = vec![first];
        if self.random.ppm(self.plan.twice_ppm) {
            self.checker.claims[owner].duplicated = true;
            arrivals.push(first + self.random.skewed(2 * S).min(LATE));
        }
        arrivals
    }

    /// Sends a request from the simulated run `owner`, connecting first if necessary.
    pub(crate) fn request(&mut self, owner: usize, call: Call, connected: bool) {
        let turn = self.owners[owner].turn;
        if let Call::Op(op) = &call {
            self.checker.on_send(owner, op);
        }
        self.owners[owner].pending = Some(PendingRequest { call: call.clone(), arrives: None });
        let fired = self.owners[owner].is_cancel_fired;
        if connected {
            self.transmit(owner, turn, call);
        } else if !fired {
            // The handshake takes a round trip.
            let there = self.arrivals(owner, true);
            let back = self.arrivals(owner, false);
            if self.server.health == Health::Down {
                let refused = Woken::Failed(Indeterminate.error("refused"));
                let time = self.latency() + self.latency();
                self.after(time, SimEvent::Woken(owner, turn, refused));
            } else if let (Some(there), Some(back)) = (there.first(), back.first()) {
                self.at(there + (back - self.now), SimEvent::Dialled(owner, turn, call));
            }
        }
        if fired {
            self.after(0, SimEvent::Woken(owner, turn, Woken::Failed(StoreError::cancelled())));
        }
    }

    pub(crate) fn dialled(&mut self, owner: usize, turn: u64, call: Call) {
        if self.owners[owner].turn == turn {
            self.transmit(owner, turn, call);
        }
    }

    fn transmit(&mut self, owner: usize, turn: u64, call: Call) {
        let arrivals = self.arrivals(owner, true);
        let message = Message { claim: owner, turn: Some(turn), call, sent: self.now };
        for at in &arrivals {
            self.at(*at, SimEvent::Arrives(message.clone()));
        }
        if let Some(pending) = &mut self.owners[owner].pending {
            pending.arrives = Some(arrivals);
        }
    }

    /// Handles a request whose reply the simulated run has given up on. A release is then also sent on every earlier
    /// connection that has an unanswered request.
    pub(crate) fn unanswered(&mut self, owner: usize, turn: u64) {
        let Some(PendingRequest { call, arrives }) = self.owners[owner].pending.take() else { return };
        let Some(arrives) = arrives.or_else(|| matches!(call, Call::Op(Op::Release { .. })).then(Vec::new)) else {
            return;
        };
        match call {
            Call::Listen(_) => {
                if let Some(at) = self.arrivals(owner, true).first() {
                    let after_it = arrives.iter().max().map_or(*at, |came| (came + 1).max(*at));
                    self.at(after_it, SimEvent::Unlisten(owner, turn, false));
                }
            }
            Call::Inspect => {}
            Call::Op(Op::Release { .. }) => {
                for before in std::mem::take(&mut self.owners[owner].unanswered) {
                    let at = (before + 1).max(self.now + self.plan.latency);
                    let message = Message { claim: owner, turn: None, call: call.clone(), sent: self.now };
                    self.at(at, SimEvent::Arrives(message));
                }
                self.owners[owner].unanswered.extend(arrives.iter().max());
            }
            Call::Op(_) => self.owners[owner].unanswered.extend(arrives.iter().max()),
        }
    }

    pub(crate) fn arrives(&mut self, message: Message) {
        match self.server.health {
            Health::Frozen => self.backlog.push(message),
            Health::Down => {
                if let Some(turn) = message.turn {
                    let time = self.latency();
                    let reset = Woken::Failed(Indeterminate.error("reset"));
                    self.after(time, SimEvent::Woken(message.claim, turn, reset));
                }
            }
            Health::Up => self.serve(message),
        }
    }

    fn serve(&mut self, message: Message) {
        let Message { claim, turn, call, sent } = message;
        self.checker.counts.requests += 1;
        if let Call::Listen(time) = call {
            let Some(turn) = turn else { return };
            if self.server.listen(self.now, claim, turn) {
                self.respond(claim, Some(turn), &Response::WakeUp(true), sent);
            } else {
                let time = nanos(time) + self.random.below(TICK);
                self.after(time, SimEvent::Unlisten(claim, turn, true));
            }
            return;
        }
        let key = self.plan.owners[claim].key;
        let (response, events, displaced) = if let Call::Op(op) = &call {
            let old = self.server.keys[key].clone();
            let Applied { result, detail, events, displaced } = self.server.operate(self.now, key, op.clone());
            self.checker.on_op(&self.server, claim, op, &old, &events);
            (Response::Op(result, detail), events, displaced)
        } else {
            (Response::Status, Vec::new(), Vec::new())
        };
        self.checker.on_reply(&self.server.keys[key], key);
        if matches!(response, Response::Op(OpResult::Acquire(AcquireResult::Granted { .. }), _)) {
            self.checker.on_confirm(&self.server.keys[key], claim);
        }
        if self.trace {
            let events: Vec<_> = events.iter().map(|event| (event.what, event.entry.id)).collect();
            println!("  reply to {claim}: {response:?}, {events:?}");
        }
        let woken = events.iter().filter(|event| matches!(event.what, EventKind::Served | EventKind::Revoked));
        for id in woken.map(|event| event.entry.id).chain(displaced) {
            if let Some((who, turn)) = self.server.wake(self.now, id) {
                self.respond(who, Some(turn), &Response::WakeUp(true), self.now);
            }
        }
        self.respond(claim, turn, &response, sent);
    }

    pub(crate) fn unlisten(&mut self, owner: usize, turn: u64, responds: bool) {
        let was_listening = self.server.unlisten(owner, turn);
        if was_listening && responds && self.server.health == Health::Up {
            self.respond(owner, Some(turn), &Response::WakeUp(false), self.now);
        }
    }

    fn respond(&mut self, owner: usize, turn: Option<u64>, response: &Response, sent: Time) {
        let Some(turn) = turn else { return };
        for at in self.arrivals(owner, false) {
            let round_trip = Duration::from_nanos(at - sent);
            self.at(at, SimEvent::Woken(owner, turn, Woken::Response(response.clone(), round_trip)));
        }
    }
}
