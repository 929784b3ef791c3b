//! A claimant's part in the `--once` and `--supersede` checks, which run before it acquires and before the command
//! starts.

use std::time::Duration;

use super::{Claimant, Phase};
use crate::claim::{Op, RenewRequest, without_supersede};
use crate::clock::BootInstant;
use crate::store::ConnectionState;

/// How a claim proceeds after the `--once` check that precedes its first acquire request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PrecheckResult {
    Acquire,
    /// The run may turn out to have nothing to do, so it waits without superseding.
    WaitInTurn,
    /// The run ends without acquiring. It still sends a release, which carries its log entry.
    OnlyLog,
}

impl Claimant {
    /// If `is_held_back`, makes the claimant send nothing until [`Self::finish_precheck`] ends the `--once` check.
    pub(crate) fn held_back(self, is_held_back: bool) -> Self {
        Self { is_held_back, ..self }
    }

    pub(in crate::lock) fn finish_precheck(&mut self, precheck: PrecheckResult, now: BootInstant) {
        match precheck {
            PrecheckResult::Acquire => {}
            PrecheckResult::WaitInTurn => {
                self.config.request.metadata = without_supersede(&self.config.request.metadata);
            }
            PrecheckResult::OnlyLog => self.requests.note_requested(),
        }
        self.is_held_back = precheck == PrecheckResult::OnlyLog;
        self.tries.reset_store_timeout(now);
    }

    /// Returns the timeout for a `--once` or `--supersede` query. Under the lock it is a renewal's timeout, since the
    /// query may delay a renewal.
    pub(in crate::lock) fn begin_query(&mut self, connection: &ConnectionState) -> Duration {
        if !self.is_held_back {
            return self.try_limit(connection);
        }
        self.tries.begin_query()
    }

    /// Returns the renewal that tells the store that the `--supersede` build in `metadata` is about to start; `None`
    /// unless the claim holds.
    pub(in crate::lock) fn announcement(&self, metadata: String) -> Option<Op> {
        let Phase::Holding { token } = self.phase else { return None };
        Some(Op::Renew(RenewRequest { token: None, metadata, ..self.renew_request(token) }))
    }
}
