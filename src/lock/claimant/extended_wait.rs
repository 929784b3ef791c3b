//! Decides how long to keep waiting for a reply after its try has timed out.
//!
//! A holder waits until its command is due to be killed, and a release until its retry deadline. An acquire request
//! waits until `--store-timeout` or `--wait` expires.

use super::{Claimant, Phase};
use crate::clock::BootInstant;
use crate::lock::message::ClaimEvent;
use crate::net::extended_wait::WaitLimits;
use crate::store::ConnectionState;
use crate::timing;

/// The kind of store call that a claim is waiting on.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::lock) enum RequestKind {
    Request,
    Query,
    Listen,
}

/// How a claim reports that an answer is overdue.
#[derive(Clone, Copy)]
pub(in crate::lock) enum Overdue {
    NotRenewed,
    Silent { since: BootInstant, until: BootInstant },
}

impl Overdue {
    pub(in crate::lock) fn event(self, error: String) -> ClaimEvent {
        match self {
            Self::NotRenewed => ClaimEvent::NotRenewed(error),
            Self::Silent { since, until } => ClaimEvent::Silent { error, since, until },
        }
    }
}

impl Claimant {
    /// Returns how long to keep waiting for an overdue reply, and how to report the delay. `None` if the try's timeout
    /// is final: rlock is giving up, or has no use for a late reply.
    pub(in crate::lock) fn extended_wait(
        &self,
        request_kind: RequestKind,
        now: BootInstant,
        connection: &ConnectionState,
    ) -> Option<(WaitLimits, Overdue)> {
        let holder = |until| {
            let limit = timing::try_limit(self.ttl(), connection.round_trip, false);
            WaitLimits { until, first_try: limit, longest_try: limit }
        };
        let waiter = |until| {
            let first_try = timing::waiter_try_limit(connection.round_trip, false);
            let silent = Overdue::Silent { since: self.tries.responded_at(), until: self.tries.store_timeout_at() };
            (WaitLimits { until, first_try, longest_try: timing::LONGEST_WAITERS_TRY }, silent)
        };

        match (&self.phase, request_kind) {
            // The wait for a `--once` or `--supersede` reply may outlast the lease, because a `--once` success is still
            // worth storing then.
            (Phase::Holding { .. }, RequestKind::Query) => {
                Some((holder(self.kill_due_at().max(now + self.config.store_timeout)), Overdue::NotRenewed))
            }
            (Phase::Holding { .. }, _) => Some((holder(self.kill_due_at()), Overdue::NotRenewed)),
            // Ignore `--wait` here: the main thread enforces the deadline of its `--once` queries.
            (Phase::Acquiring | Phase::Pending, RequestKind::Query) => Some(waiter(now + self.config.store_timeout)),
            (Phase::Acquiring | Phase::InspectingHolders { .. }, RequestKind::Request) => {
                Some(waiter(self.tries.gives_up_at()))
            }
            (&Phase::Releasing { deadline: until, .. }, RequestKind::Request) => {
                Some((holder(until), Overdue::Silent { since: self.schedule.sent(), until }))
            }
            _ => None,
        }
    }

    /// Until when the worker may neglect this claim while it waits for a reply to `other`; `None` unless this claim
    /// holds. Held claims are lost together anyway, but a waiting claim must not delay a renewal.
    pub(in crate::lock) fn yields_until(&self, other: &Self) -> Option<BootInstant> {
        let is_equal = matches!(other.phase, Phase::Holding { .. } | Phase::Releasing { .. });
        let until = if is_equal { self.kill_due_at() } else { self.schedule.due() };
        matches!(self.phase, Phase::Holding { .. }).then_some(until)
    }

    /// When the command gets KILL, unless the lease is renewed.
    fn kill_due_at(&self) -> BootInstant {
        let ttl = self.schedule.ttl();
        (self.schedule.sent() + ttl).before(timing::margin(ttl) + timing::slack(ttl, 0))
    }
}
