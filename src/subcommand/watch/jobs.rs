//! Reads and formats jobs for `status --watch`.

use std::collections::HashMap;
use std::time::Duration;

use super::subject::{Reading, Subject};
use crate::exit::ExitKind;
use crate::job::word;
use crate::report::job::rows::RowView;
use crate::report::job::{JobView, hints};
use crate::settings::{Patterns, Settings};
use crate::store::StoreErrorKind::{Config, Refused, Unavailable};
use crate::subcommand::client::RetryingClient;
use crate::subcommand::damage::Damage;
use crate::subcommand::jobs::FoundJobs;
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

    /// Whether a job that was `old` and is `new` gets a line. A recovery from a problem does even with `--quiet`.
    fn is_news(&self, old: Option<&RowView>, new: &RowView) -> bool {
        let is_shown = new.problem || self.settings.output.quiet == 0;
        old.map_or(is_shown, |old| (old.state, &old.failure) != (new.state, &new.failure) && (old.problem || is_shown))
    }

    /// Returns the key `new` if it has changed since `old`. For text, it has only the jobs that have changed.
    fn change(&self, old: Option<&JobView>, new: &JobView) -> Option<JobView> {
        let before = |job: &RowView| old?.jobs.iter().find(|it| it.name == job.name);
        let mut news: Vec<_> = new.jobs.iter().filter(|job| self.is_news(before(job), job)).cloned().collect();
        // A problem also ends when its row is gone, as after `retire --job`.
        let is_gone = |job: &RowView| job.problem && new.jobs.iter().all(|it| it.name != job.name);
        if news.is_empty() && !old?.jobs.iter().any(is_gone) {
            return None;
        }
        if news.is_empty() || self.settings.output.json {
            news.clone_from(&new.jobs);
        }
        let mut key = new.clone();
        key.jobs = news;
        Some(key)
    }
}

impl Subject for WatchedJobs {
    type View = JobView;

    fn read(&self, client: &mut RetryingClient<'_>, step: Duration) -> Reading<JobView> {
        client.single_try = Some(step);
        let FoundJobs { jobs, retired, damage } =
            status::read(client, &self.patterns, &self.settings).map_err(|error| match ExitKind::of(&error) {
                ExitKind::Config | ExitKind::Usage => Config.error(format!("{error:#}")),
                ExitKind::Refused => Refused.error(format!("{error:#}")),
                _ => Unavailable.error(format!("{error:#}")),
            })?;
        if jobs.is_empty() {
            return Err(Unavailable.error(jobs::none_found(&client.store.name(), &self.patterns, &retired)));
        }
        Ok((jobs, damage))
    }

    fn summary(keys: &[JobView]) -> String {
        let jobs = || keys.iter().flat_map(|key| &key.jobs);
        format!("problems: {} of {}", jobs().filter(|job| job.problem).count(), jobs().count())
    }

    fn body(&self, _: &RetryingClient<'_>, jobs: &[JobView], width: usize) -> String {
        let table = status::table(jobs, &self.settings, Some(width));
        if jobs.iter().any(|job| job.problem) { table + "\nFor advice, omit --watch.\n" } else { table }
    }

    fn changes(&self, _: &RetryingClient<'_>, known: &[JobView], latest: &[JobView], _: &Damage) -> Vec<JobView> {
        let known: HashMap<_, _> = known.iter().map(|job| (&job.key, job)).collect();
        latest.iter().filter_map(|key| self.change(known.get(&key.key).copied(), key)).collect()
    }

    fn lines(key: &JobView) -> Vec<String> {
        let line =
            |job: &RowView| format!("{}  {}  {}", shown(&key.key, 120), word(job.state), hints::row_in_line(job));
        key.jobs.iter().map(|job| line(job).trim_end().into()).collect()
    }
}
