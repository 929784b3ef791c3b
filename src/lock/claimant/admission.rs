//! A claimant's part in the checks that come before its first request, and before the command.

use std::time::Duration;

use super::{Claimant, Phase};
use crate::claim::{Op, RenewRequest, without_supersede};
use crate::clock::BootInstant;
use crate::store::ConnectionState;

/// What the check before the first request has found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PrecheckResult {
    Acquire,
    /// The run may turn out to have nothing to do, so it waits without superseding.
    WaitInTurn,
    /// The run ends. Its release is to be sent all the same, for the log.
    OnlyLog,
}

impl Claimant {
    /// Makes the claimant send nothing before [`Self::clear`], if it `is_held_back`.
    pub(crate) fn held_back(self, is_held_back: bool) -> Self {
        Self { is_held_back, ..self }
    }

    pub(in crate::lock) fn clear(&mut self, precheck: PrecheckResult, now: BootInstant) {
        match precheck {
            PrecheckResult::Acquire => {}
            PrecheckResult::WaitInTurn => self.config.ask.record = without_supersede(&self.config.ask.record),
            PrecheckResult::OnlyLog => self.requests.note_requested(),
        }
        self.is_held_back = precheck == PrecheckResult::OnlyLog;
        self.tries.reset_store_timeout(now);
    }

    /// The timeout for a request of a check. Under the lock it is that of a renewal, which the request may delay.
    pub(in crate::lock) fn begin_query(&mut self, connection: &ConnectionState) -> Duration {
        if !self.is_held_back {
            return self.try_limit(connection);
        }
        self.tries.begin_query()
    }

    /// The renewal that announces the build in `record`, if the claim holds.
    pub(in crate::lock) fn announcement(&self, record: String) -> Option<Op> {
        let Phase::Holding { token } = self.phase else { return None };
        Some(Op::Renew(RenewRequest { number: None, record, ..self.renew_request(token) }))
    }
}
