//! The end of a run, as its log entry, its report and its metrics. All three take their result from the log entry.

use std::time::Duration;

use super::Reporter;
use crate::claim::Limit;
use crate::clock::{BootInstant, ms, wall_ms};
use crate::exit::{Error, Exit, ExitKind};
use crate::history::{ALREADY_DONE, Cause, LogEntry, RunResult, word};
use crate::report::metrics::run_file::{self, Health};
use crate::report::{Notice, ReportFile, RunNotice, metrics, within};
use crate::run::context::RunContext;

/// How long a hung file system may delay the exit.
const METRICS_TIMEOUT: Duration = Duration::from_secs(2);

impl Reporter {
    /// Ends the wait or the hold, and returns the log entry of a run that ends in `outcome` and `exit`.
    pub(in crate::run) fn log_entry(&mut self, context: &RunContext<'_>, outcome: ExitKind, exit: Exit) -> LogEntry {
        self.progress.end();
        self.end_hold(context);
        let is_interrupted = matches!(exit, Exit::Signal(_)) && !context.is_spawned;
        let outcome = if is_interrupted { ExitKind::Interrupted } else { outcome };
        let waited_ms =
            if context.granted.is_some() { self.report.waited_ms } else { ms(BootInstant::now().since(context.began)) };
        let mut entry = LogEntry {
            held_ms: self.report.held_ms,
            waited_ms: Some(waited_ms),
            renewals: Some(self.report.renewals),
            ..LogEntry::finished(outcome, exit.shown()).with_cause(context.cause)
        };
        let signal = if let Exit::Signal(number) = exit { Some(number) } else { self.report.signal };
        entry = entry.with_signal(signal).with_stderr(context.stderr.as_deref());
        entry = entry.with_killed_late_ms(self.report.killed_late_ms).with_command_code(context.code_behind(exit));
        let ended_ms = wall_ms();
        let granted_ms = entry.held_ms.filter(|_| context.is_spawned).map(|held_ms| ended_ms.saturating_sub(held_ms));
        let timetable = context.run.timetable.as_ref();
        entry = entry.with_due(timetable.and_then(|it| it.due(context.run.launched_ms, granted_ms, ended_ms)));
        let is_revoked = self.status_at_loss.as_ref().is_some_and(|status| status.revocation.is_some());
        if outcome == ExitKind::Lost && is_revoked {
            entry.result = Some(RunResult::ForceReleased);
        } else if context.cause == Some(Cause::Stopped) {
            entry.result = Some(RunResult::Failed);
        } else if context.done_at_ms.is_some() {
            entry.result = Some(RunResult::Busy);
            entry.outcome = Some(ALREADY_DONE.into());
        } else if context.holding.is_some() && outcome == ExitKind::Ok {
            entry.result = Some(RunResult::Released);
            entry.outcome = Some(word(RunResult::Released));
        }
        if context.holding.is_some() && outcome == ExitKind::Ok {
            // Only its parent learns how a script has ended.
            entry.code = None;
        }
        entry
    }

    /// Completes the report with the `result` of the run, and returns the log entry that says the same.
    pub(in crate::run) fn conclude(&mut self, context: &RunContext<'_>, result: &anyhow::Result<Exit>) -> LogEntry {
        self.report.outcome = context.outcome;
        match result {
            Ok(exit) => self.record_exit(context, *exit),
            Err(error) => self.record_error(context, error),
        }
        self.check_recorded(context);
        let summary = self.log_entry(context, self.report.outcome, Exit::Code(self.report.code));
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

    /// A signal before the command's start is the outcome, even if the grant arrived after it.
    fn record_exit(&mut self, context: &RunContext<'_>, exit: Exit) {
        let report = &mut self.report;
        report.code = exit.shown();
        let Exit::Signal(number) = exit else { return };
        report.signal = Some(number);
        if report.outcome != ExitKind::Software || report.why.is_some() || context.is_started {
            return;
        }
        if context.is_spawned {
            report.why = Some("a signal came before the keeper confirmed the start; the command may have run".into());
        } else {
            report.outcome = ExitKind::Interrupted;
            report.why = Some("a signal ended the wait".into());
        }
    }

    fn record_error(&mut self, context: &RunContext<'_>, error: &anyhow::Error) {
        let Some(error) = error.downcast_ref::<Error>() else { return };
        self.report.code = error.code.number();
        self.report.why = Some(error.to_string());
        self.report.who = context.owner.clone();
    }

    fn write_metrics(&self, context: &RunContext<'_>, summary: &LogEntry) {
        let Some(path) = &context.run.metrics else { return };
        let health = match context.done_at_ms {
            Some(at_ms) => Health::SucceededAt(at_ms),
            None if summary.is_failure() => Health::FailedAt(wall_ms()),
            None if summary.is_skip() => Health::Unknown,
            // Even if the clock was set back.
            None => Health::SucceededAt(u64::MAX),
        };
        let keys = context.run.keys.clone();
        let report = self.report.clone();
        let result = summary.result;
        let is_shared = context.run.limit == Limit::SHARED;
        let job = context.job();
        let target = path.clone();
        let written = within(METRICS_TIMEOUT, move || {
            run_file::write(&target, |keys| metrics::of_run(keys, &report, result), &keys, health, is_shared, job)
        });
        match written {
            Ok(None) => {}
            Ok(Some(other)) => self.logger.log(&Notice::MetricsReplaced(path, &other)),
            Err(error) => self.logger.log(&Notice::MetricsNotWritten(path, &error)),
        }
    }
}
