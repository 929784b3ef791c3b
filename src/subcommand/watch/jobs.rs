//! Reads and formats jobs for `status --watch`.

use std::collections::HashMap;
use std::time::Duration;

use super::subject::{Reading, Subject};
use crate::exit::ExitKind;
use crate::history::word;
use crate::report::job::{JobView, hints};
use crate::settings::{Patterns, Settings};
use crate::store::StoreErrorKind::{Config, Refused, Unavailable};
use crate::subcommand::client::RetryingClient;
use crate::subcommand::damage::Damage;
use crate::subcommand::{jobs, status};
use crate::text::shown;

#[derive(Clone)]
pub(super) struct WatchedJobs {
    patterns: Patterns,
    settings: Settings,
}

impl WatchedJobs {
    pub(super) fn new(settings: &Settings, patterns: Patterns) -> Self {
        Self { patterns, settings: settings.clone() }
    }

    fn is_shown(&self, job: &JobView) -> bool {
        job.problem || self.settings.output.quiet == 0
    }
}

impl Subject for WatchedJobs {
    type View = JobView;

    fn read(&self, client: &mut RetryingClient<'_>, step: Duration) -> Reading<JobView> {
        client.single_try = Some(step);
        let (jobs, damage) =
            status::read(client, &self.patterns, &self.settings).map_err(|error| match ExitKind::of(&error) {
                ExitKind::Config | ExitKind::Usage => Config.error(format!("{error:#}")),
                ExitKind::Refused => Refused.error(format!("{error:#}")),
                _ => Unavailable.error(format!("{error:#}")),
            })?;
        if jobs.is_empty() {
            return Err(Unavailable.error(jobs::none_found(&client.store.name(), &self.patterns)));
        }
        Ok((jobs, damage))
    }

    fn summary(jobs: &[JobView]) -> String {
        format!("problems: {} of {}", jobs.iter().filter(|job| job.problem).count(), jobs.len())
    }

    fn body(&self, _: &RetryingClient<'_>, jobs: &[JobView], width: usize) -> String {
        let table =
            status::table(&jobs.iter().filter(|job| self.is_shown(job)).cloned().collect::<Vec<_>>(), Some(width));
        if jobs.iter().any(|job| job.problem) { table + "\nFor advice, omit --watch.\n" } else { table }
    }

    fn changes(&self, _: &RetryingClient<'_>, known: &[JobView], latest: &[JobView], _: &Damage) -> Vec<JobView> {
        let known: HashMap<_, _> = known.iter().map(|job| (&job.key, job)).collect();
        let is_news = |job: &&JobView| match known.get(&job.key) {
            // Show a job's recovery from a problem even with `--quiet`.
            Some(old) => (old.state, &old.failure) != (job.state, &job.failure) && (old.problem || self.is_shown(job)),
            None => self.is_shown(job),
        };
        latest.iter().filter(is_news).cloned().collect()
    }

    fn line(job: &JobView) -> String {
        format!("{}  {}  {}", shown(&job.key, 120), word(job.state), hints::in_line(job)).trim_end().into()
    }
}
