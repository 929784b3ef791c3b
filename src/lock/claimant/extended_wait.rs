//! Decides for how long the answer to a request is worth waiting for, once its try has timed out.

use super::{Claimant, Phase};
use crate::clock::BootInstant;
use crate::lock::message::ClaimEvent;
use crate::net::extended_wait::WaitLimits;
use crate::store::ConnectionState;
use crate::timing;

/// What a claim waits for.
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
    /// `None` if a try's timeout is final: rlock is giving up, or has no use for a late answer.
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
            // A success is worth recording even after the lease.
            (Phase::Holding { .. }, RequestKind::Query) => {
                Some((holder(self.lease_of_use_until().max(now + self.config.store_timeout)), Overdue::NotRenewed))
            }
            (Phase::Holding { .. }, _) => Some((holder(self.lease_of_use_until()), Overdue::NotRenewed)),
            // The main thread owns the deadline of its queries.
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

    /// Until when this claim lets the worker wait for an answer to another. Claims that hold are lost together,
    /// but a wait must not delay a renewal.
    pub(in crate::lock) fn yields_until(&self, other: &Self) -> Option<BootInstant> {
        let is_equal = matches!(other.phase, Phase::Holding { .. } | Phase::Releasing { .. });
        let until = if is_equal { self.lease_of_use_until() } else { self.schedule.due() };
        matches!(self.phase, Phase::Holding { .. }).then_some(until)
    }

    /// When the command gets KILL, unless the lease is renewed.
    fn lease_of_use_until(&self) -> BootInstant {
        let ttl = self.schedule.ttl();
        (self.schedule.sent() + ttl).before(timing::margin(ttl) + timing::slack(ttl, 0))
    }
}
