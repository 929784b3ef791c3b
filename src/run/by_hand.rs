//! Reads from the logs of a run's keys what its success would mean for their jobs. A scheduled run reads no log.

use std::io::{self, IsTerminal as _};

use super::context::RunContext;
use super::members::StoreLevel;
use crate::exit::ExitKind;
use crate::job::schedule::period::is_period;
use crate::job::{Configured, Health, History, JobSchedule, LogEntry};
use crate::report::job::effects;
use crate::report::ticked;
use crate::settings::RunSettings;

const LOG_UNREAD: &str =
    "cannot read the key's log, so this run counts for a scheduled job only with that job's name or command line";

/// What the success of a run would mean.
#[derive(Default)]
pub(super) struct Outlook {
    /// The jobs whose present period it would mark as done.
    pub(super) marked: Vec<JobSchedule>,
    /// What to tell the user before the start.
    pub(super) warnings: Vec<String>,
}

/// Whether a person is likely to read the run's messages.
pub(super) fn is_watched(context: &RunContext<'_>) -> bool {
    io::stderr().is_terminal() || context.settings.output.verbose || context.run.dry_run.is_some()
}

/// Whether the run is watched, and `-q` has not silenced it. `--skip` alone silences only a scheduler's runs.
fn wants_warnings(context: &RunContext<'_>) -> bool {
    is_watched(context) && (context.settings.output.quiet == 0 || context.run.is_skip())
}

/// Whether the run may mark the period of a job other than that of its own schedule.
fn may_mark(run: &RunSettings) -> bool {
    run.once.as_ref().is_some_and(|once| (run.expect.is_none() || once.work.again) && is_period(&once.work.id))
}

/// For how many of its keys the run needs the log. A `hold` and a nested run count for no job.
pub(super) fn logs_to_read(context: &RunContext<'_>) -> usize {
    let RunContext { run, settings, members, work, .. } = context;
    let is_nested = members.configured().all(|member| member.outer.is_some());
    if is_nested || !work.has_exit_code() || settings.store.options.log.entries == 0 {
        0
    } else if run.expect.is_none() && wants_warnings(context) {
        run.keys.len()
    } else {
        may_mark(run).into()
    }
}

/// Judges the run by the `logs` of its first keys.
pub(super) fn outlook(context: &RunContext<'_>, logs: &[History]) -> Outlook {
    let run = context.run;
    let configured = Configured::default();
    let mut outlook = Outlook::default();
    let mut mentioned = Vec::new();

    for (key, log) in run.keys.iter().zip(logs) {
        let health = Health::new(log, Vec::new(), false, &configured);
        let metadata = context.metadata(StoreLevel::Configured);
        let success =
            LogEntry { at_ms: log.now_ms, limit: Some(run.limit), metadata, ..LogEntry::finished(ExitKind::Ok, 0) };
        if *key == run.keys[0] {
            outlook.marked = health.marked_by(&success);
        }
        for caveat in health.caveats(&success.with_marked(&outlook.marked)) {
            if !mentioned.contains(&caveat.job) {
                let effect = effects::of_run(key.as_str(), &health, &caveat);
                outlook.warnings.push(format!("{}: {effect}", ticked(key.as_str())));
                mentioned.push(caveat.job);
            }
        }
    }

    if logs.is_empty() && may_mark(run) && logs_to_read(context) > 0 {
        outlook.warnings.push(LOG_UNREAD.into());
    }
    if !wants_warnings(context) {
        outlook.warnings.clear();
    }
    outlook
}
