//! Decides whether a run has held its key for too long, or a freeze has waited for too long.

use std::collections::HashSet;

use super::{Health, Problem};
use crate::claim::Owner;
use crate::clock::ms;
use crate::job::{LogEntry, RunResult};

/// How long a background process may keep a run open before the run is stuck.
pub(crate) const MOST_KEPT_OPEN_MS: u64 = 3_600_000;

/// How long a freeze may wait for its keys before it is stuck.
pub(crate) const MOST_FREEZE_WAIT_MS: u64 = 3_600_000;

/// Without `--warn-held`, a run may hold for this long, and for [`TIMES_LONGEST`] times its job's longest success.
pub(in crate::job) const LEAST_HELD_MS: u64 = 3_600_000;
const TIMES_LONGEST: u64 = 10;

/// How long a run may hold if its job has so far needed at most `longest_ms`.
pub(in crate::job) fn usual_limit_ms(longest_ms: u64) -> u64 {
    longest_ms.saturating_mul(TIMES_LONGEST).max(LEAST_HELD_MS)
}

impl Health<'_> {
    /// For each job's name, the problem of the oldest holder that is stuck. Then that of the oldest waiting freeze.
    pub(super) fn stuck(&self) -> Vec<Problem<'_>> {
        let kept_open =
            self.runs.iter().chain(&self.acquired).filter_map(|grant| Some((grant, self.kept_open(grant)?)));
        let overlong = self.runs.iter().filter_map(|grant| Some((grant, self.overlong(grant)?)));
        let mut names = HashSet::new();
        let first =
            kept_open.chain(overlong).filter(|(grant, _)| names.insert(grant.line().given_name().map(String::from)));
        let freeze = self.waiting_freezes.iter().min_by_key(|freeze| freeze.since_ms);
        let freeze = freeze.filter(|freeze| self.log.now_ms.saturating_sub(freeze.since_ms) > MOST_FREEZE_WAIT_MS);
        first.map(|(_, problem)| problem).chain(freeze.map(Problem::WaitingFreeze)).collect()
    }

    /// Whether the job of the run with this `grant` has succeeded before, and the run has not lasted far longer.
    pub(crate) fn is_like_a_success(&self, grant: &LogEntry) -> bool {
        let longest_ms = grant.owner().and_then(|owner| self.longest_success_ms(grant, &owner));
        let held_ms = self.log.now_ms.saturating_sub(grant.at_ms);
        longest_ms.is_some_and(|longest_ms| held_ms <= longest_ms.saturating_mul(TIMES_LONGEST))
    }

    fn kept_open<'b>(&'b self, grant: &'b LogEntry) -> Option<Problem<'b>> {
        let wait = self.log.background_wait(grant.id?)?;
        (self.log.now_ms.saturating_sub(wait.since_ms) > MOST_KEPT_OPEN_MS)
            .then_some(Problem::KeptOpen(grant, wait.why))
    }

    fn overlong<'b>(&self, grant: &'b LogEntry) -> Option<Problem<'b>> {
        let owner = grant.owner()?;
        let stated_ms = owner.warn_held_ms.or(self.configured.warn_held.map(ms));
        let most_ms = stated_ms.or_else(|| self.default_limit_ms(grant, &owner))?;
        (self.log.now_ms.saturating_sub(grant.at_ms) > most_ms).then_some(Problem::Stuck(grant, most_ms))
    }

    /// How long a run without `--warn-held` may hold. `None` if it is in nobody's way, or nothing says what is usual.
    fn default_limit_ms(&self, grant: &LogEntry, owner: &Owner) -> Option<u64> {
        let has_blocked = self.has_waiters || self.log.totals.blocked_ms >= Some(grant.at_ms);
        let may_hold_ms = owner.may_hold_ms.filter(|_| has_blocked)?;
        let longest_ms = if owner.is_hold() {
            // `rlock hold -n -k db 9` never learns whether its script has succeeded.
            self.log.totals.longest_hold_ms(grant)
        } else {
            self.longest_success_ms(grant, owner)
        };
        Some(usual_limit_ms(longest_ms?).max(may_hold_ms))
    }

    /// The longest success with the run's name, or without a name with its program. The log adds those that the
    /// job lacks.
    fn longest_success_ms(&self, grant: &LogEntry, owner: &Owner) -> Option<u64> {
        let line = grant.line();
        let is_own = |program: Option<&str>| owner.once_name.is_some() || program == owner.cmd.as_deref();
        let stored = self.stored_successes(&line).filter(|(program, _)| is_own(Some(program)));

        let since_ms = self.log.totals.last_retirement_ms();
        let logged = self.log.entries.iter().filter(|run| {
            let is_success = run.result == Some(RunResult::Succeeded) && Some(run.at_ms) > since_ms;
            is_success && run.line().name() == line.name() && is_own(run.program().as_deref())
        });
        stored.map(|(_, success)| success.longest_ms).chain(logged.filter_map(|run| run.held_ms)).max()
    }
}
