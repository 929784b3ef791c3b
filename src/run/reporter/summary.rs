//! Writes a run's [`Ending`] to its log entry, its report and its metrics.

use std::time::Duration;

use super::Reporter;
use crate::claim::{ClaimId, Owner};
use crate::clock::{self, BootInstant, ms, wall_ms};
use crate::exit::NOT_RUN;
use crate::job::{Cause, LogEntry};
use crate::report::metrics::run_file::{self, MeasuredRun};
use crate::report::{Notice, ReportFile, RunNotice, RunOutcome, metrics, within};
use crate::run::context::RunContext;
use crate::run::ending::Ending;
use crate::text::{abridged, cut_with_ellipsis};

/// How long a hung file system may delay the exit.
const METRICS_TIMEOUT: Duration = Duration::from_secs(2);
/// How much of the cause of a refusal the log keeps, in characters and in bytes.
const LONGEST_CAUSE: usize = 160;
const LONGEST_CAUSE_BYTES: usize = 256;

impl Reporter {
    /// Returns the log entry of `ending`, with the run's counts and how long it has waited for or held the lock.
    pub(in crate::run) fn log_entry(&mut self, context: &RunContext<'_>, ending: &Ending) -> LogEntry {
        self.progress.end();
        self.end_hold(context);

        let waited_ms = if context.state.granted().is_some() {
            self.report.waited_ms
        } else {
            ms(BootInstant::now().since(context.began))
        };
        let entry = LogEntry {
            held_ms: self.report.held_ms,
            waited_ms: Some(waited_ms),
            renewals: Some(self.report.renewals),
            ..ending.log_entry()
        };

        let ended_ms = wall_ms();
        let granted_ms =
            entry.held_ms.filter(|_| context.state.is_spawned()).map(|held_ms| ended_ms.saturating_sub(held_ms));
        let timetable = context.run.timetable.as_ref();
        let most_attempts = context.run.once.as_ref().and_then(|once| once.work.attempts);
        entry
            .with_attempts_left(most_attempts.zip(self.report.attempt).map(|(most, used)| most.saturating_sub(used)))
            .with_marked(if self.report.recorded == Some(true) { &self.marked } else { &[] })
            .with_owed(self.is_owed)
            .with_same_program(self.has_same_program)
            .with_stopped_work(self.stopped_work.clone())
            .with_why_refused(ending.why().or(self.report.why.as_deref()).map(without_advice))
            .with_stderr(context.stderr.as_deref())
            .with_killed_late_ms(self.report.killed_late_ms)
            .with_loss(self.loss)
            .with_command_code(context.state.remapped_code(ending.exit()))
            .with_due(timetable.and_then(|it| it.due(context.run.launched_ms, granted_ms, ended_ms)))
    }

    /// Completes the report with the run's `ending`, and returns the matching log entry.
    pub(in crate::run) fn conclude(&mut self, context: &RunContext<'_>, ending: &Ending) -> LogEntry {
        self.report.code = ending.exit().shown();
        self.report.signal = ending.signal();
        if let Some(why) = ending.why() {
            self.report.why = Some(why.into());
        }
        // Copy the run's identity into the report again, since an early error ends the run before `begin_wait` does so.
        self.report.who = Owner { slot: self.report.who.slot, ..context.owner.clone() };
        self.check_recorded(context);
        let summary = self.log_entry(context, ending);
        self.report.outcome = RunOutcome::of(ending.outcome(), &summary);
        self.report.result = summary.verdict();
        self.report.cause = summary.cause();
        self.report.command_code = summary.command_code();
        if let Some(code) = summary.command_code() {
            self.log(context, RunNotice::CountsAsZero(code));
        }
        summary
    }

    /// Writes the report to `file`, and the metrics.
    pub(in crate::run) fn finish(self, context: &RunContext<'_>, summary: &LogEntry, file: Option<ReportFile>) {
        if let Some(file) = file {
            let written = file.write(&self.report);
            if let Err(error) = written {
                self.logger.log(&Notice::ReportNotWritten(&error));
            }
        }
        self.write_metrics(context, summary);
        self.flush();
    }

    fn write_metrics(&self, context: &RunContext<'_>, summary: &LogEntry) {
        let Some(path) = &context.run.metrics else { return };
        let keys = context.run.keys.clone();
        let report = self.report.clone();
        let result = summary.result;
        let run = measured(context, summary);
        let target = path.clone();
        let written = within(METRICS_TIMEOUT, move || {
            run_file::write(&target, &|keys| metrics::of_run(keys, run.name().as_deref(), &report, result), &keys, &run)
        });
        match written {
            Ok(None) => {}
            Ok(Some(other)) => self.logger.log(&Notice::MetricsReplaced(path, &other)),
            Err(error) => self.logger.log(&Notice::MetricsNotWritten(path, &error)),
        }
    }
}

/// Shortens an `error` to its cause, for the log. A quoted key or ID may have a semicolon of its own.
fn without_advice(error: &str) -> String {
    let error = error.trim_start_matches(NOT_RUN);
    let mut causes = error.match_indices("; ").map(|(at, _)| &error[..at]);
    let cause = causes.find(|cause| cause.matches('`').count().is_multiple_of(2)).unwrap_or(error);
    cut_with_ellipsis(&abridged(cause, LONGEST_CAUSE), LONGEST_CAUSE_BYTES)
}

/// The run as its metrics file sees it, which needs no store.
fn measured(context: &RunContext<'_>, summary: &LogEntry) -> MeasuredRun {
    // No later run would replace the file of a name that was refused.
    let once_name = context.run.once_name.clone().filter(|_| summary.cause() != Some(Cause::UnusableName));
    let entry = LogEntry {
        at_ms: wall_ms(),
        // The ID only tells the run from the others in the file.
        id: Some(ClaimId::from_bits(clock::wall().as_nanos() << 32 | u128::from(std::process::id()))),
        limit: Some(context.run.limit),
        metadata: Owner { once_name, ..context.owner.clone() }.to_members(),
        ..summary.clone()
    };
    let done_ms = context.state.done_at_ms().filter(|_| summary.cause() != Some(Cause::NewSchedule));
    let emptying = context.emptied_stdout.as_ref().and_then(|it| it.failure(&entry));
    MeasuredRun { entry, step_of: context.job(), done_ms, emptying }
}
