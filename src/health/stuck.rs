//! Decides whether a run has held its key for too long.

use std::collections::HashSet;

use super::{Health, Problem};
use crate::claim::metadata::OwnerMembers;
use crate::clock::ms;
use crate::history::{LogEntry, RunResult};

/// How long a background process may keep a run open before the run is stuck.
pub(crate) const MOST_KEPT_OPEN_MS: u64 = 3_600_000;

/// Without `--warn-held`, a run may hold for this long, and for [`TIMES_LONGEST`] times its job's longest success.
const LEAST_HELD_MS: u64 = 3_600_000;
const TIMES_LONGEST: u64 = 10;

impl Health<'_> {
    /// For each job's name, the problem of the oldest holder that is stuck.
    pub(super) fn stuck(&self) -> Vec<Problem<'_>> {
        let kept_open =
            self.runs.iter().chain(&self.acquired).filter_map(|grant| Some((grant, self.kept_open(grant)?)));
        let overlong = self.runs.iter().filter_map(|grant| Some((grant, self.overlong(grant)?)));
        let mut names = HashSet::new();
        let first =
            kept_open.chain(overlong).filter(|(grant, _)| names.insert(grant.line().given_name().map(String::from)));
        first.map(|(_, problem)| problem).collect()
    }

    fn kept_open<'b>(&'b self, grant: &'b LogEntry) -> Option<Problem<'b>> {
        let wait = self.log.background_wait(grant.id?)?;
        (self.log.now_ms.saturating_sub(wait.since_ms) > MOST_KEPT_OPEN_MS)
            .then_some(Problem::KeptOpen(grant, wait.why))
    }

    fn overlong<'b>(&self, grant: &'b LogEntry) -> Option<Problem<'b>> {
        let owner = OwnerMembers::of(&grant.metadata)?;
        let stated_ms = owner.warn_held_ms.or(self.configured.warn_held.map(ms));
        let most_ms = stated_ms.or_else(|| self.usual_limit_ms(grant, &owner))?;
        (self.log.now_ms.saturating_sub(grant.at_ms) > most_ms).then_some(Problem::Stuck(grant, most_ms))
    }

    /// How long a run without `--warn-held` may hold. `None` if it is in nobody's way, or nothing says what is usual.
    fn usual_limit_ms(&self, grant: &LogEntry, owner: &OwnerMembers) -> Option<u64> {
        let has_blocked = self.has_waiters || self.log.totals.blocked_ms >= Some(grant.at_ms);
        if owner.standby || !has_blocked {
            return None;
        }
        let usual_ms = self.longest_success_ms(grant)?.saturating_mul(TIMES_LONGEST);
        Some(usual_ms.max(LEAST_HELD_MS).max(owner.max_runtime_ms.unwrap_or(0)))
    }

    /// The longest success of the run's job, under any of its schedules. The log adds those of earlier releases.
    fn longest_success_ms(&self, grant: &LogEntry) -> Option<u64> {
        let own = self.jobs.clone().add(grant, false);
        let jobs = self.jobs().filter(|(line, _)| {
            own.iter().any(|it| it.matches(line) || it.given_name().is_some() && it.name() == line.name())
        });
        let successes = self.log.entries.iter().filter(|run| {
            run.result == Some(RunResult::Succeeded) && Some(run.at_ms) > self.log.totals.last_retirement_ms()
        });
        let logged = successes.filter(|run| own.iter().any(|it| it.matches(&run.line()))).map(|run| run.held_ms);
        jobs.map(|(_, job)| job.longest_ms()).chain(logged).max()?
    }
}
