//! What a run prints on stderr and records in its report, its log entry and its metrics.
//!
//! The reporter only reads the [`RunContext`]: it decides nothing about the lock, the command or the result.

mod admission;
mod command;
mod lease;
mod pause;
mod summary;
mod traced;
mod wait;

use std::collections::BTreeMap;
use std::time::Duration;

use super::context::RunContext;
use crate::child::script_stderr::Announcement;
use crate::child::{Script, Survivor};
use crate::clock::{BootInstant, ms};
use crate::job::{JobSchedule, LogEntry};
use crate::lock::member::MemberId;
use crate::report::{Logger, Notice, Report, RunNotice, Terminal, WaitProgress};

/// How long a blocked stderr may delay the exit.
const EXIT_FLUSH_TIMEOUT: Duration = Duration::from_millis(500);

/// The output of one run.
pub(super) struct Reporter {
    logger: Logger,
    script: Option<Script>,
    report: Report,
    progress: WaitProgress,
    /// A warning to print when the run first has to wait.
    wait_warning: Option<String>,
    has_named_own_job: bool,
    /// Which of the run's claims the latest event concerns. Messages name its key.
    subject: MemberId,
    /// The claims whose last renewal failed, and why.
    renewal_errors: BTreeMap<MemberId, String>,
    /// The kind of reason for which the run first lost a lease.
    loss: Option<&'static str>,
    /// The text that names the background work which rlock has stopped.
    stopped_work: Option<String>,
    /// The log entry that says who removed this run from a queue.
    removal: Option<LogEntry>,
    /// When `--on-lost pause` paused the command, if it is paused now.
    paused_since: Option<BootInstant>,
    /// The terminal as it was before the command.
    terminal: Option<Terminal>,
    /// The terminal settings to restore. Set once rlock kills the command, which then cannot restore them itself.
    to_restore: Option<Terminal>,
    /// The processes already reported as unstoppable.
    reported: Vec<Survivor>,
    /// The jobs whose present period the run marks as done if it records its success.
    marked: Vec<JobSchedule>,
    /// Whether the run has skipped a period that stays owed.
    is_owed: bool,
    /// Whether the run was refused its period for another command line of its own program.
    has_same_program: bool,
}

impl Reporter {
    pub(super) fn new(context: &RunContext<'_>) -> Self {
        let RunContext { settings, run, .. } = context;
        Self {
            logger: Logger::new(settings.output),
            script: context.work.script().cloned(),
            report: Report { limit: run.limit.into(), ..Report::new(&run.keys[0], settings.store.url.name()) },
            progress: WaitProgress::every(run.wait_log).within(run.wait),
            wait_warning: run.wait_warning.clone(),
            has_named_own_job: false,
            subject: MemberId::from_index(0),
            renewal_errors: BTreeMap::new(),
            loss: None,
            stopped_work: None,
            removal: None,
            paused_since: None,
            terminal: None,
            to_restore: None,
            reported: Vec::new(),
            marked: Vec::new(),
            is_owed: false,
            has_same_program: false,
        }
    }

    pub(super) fn report(&self) -> &Report {
        &self.report
    }

    fn key<'c>(&self, context: &'c RunContext<'_>) -> &'c str {
        context.members[self.subject].key.as_str()
    }

    pub(super) fn log(&self, context: &RunContext<'_>, notice: RunNotice<'_>) {
        self.logger.log(&Notice::Run(self.key(context), notice));
    }

    /// Prints `notice`, and puts it in the `--report` as the reason for the outcome.
    pub(super) fn explain(&mut self, context: &RunContext<'_>, notice: RunNotice<'_>) {
        self.explain_with(&Notice::Run(self.key(context), notice));
    }

    fn explain_with(&mut self, notice: &Notice<'_>) {
        self.announce(notice);
        self.report.why = Some(notice.to_string());
    }

    /// Prints `notice`. For a `hold`, also writes it to the script's current stderr, which may have been redirected.
    fn announce(&self, notice: &Notice<'_>) {
        self.logger.log(notice);
        if let Some(script) = self.script.as_ref().filter(|script| script.is_admitted()) {
            Announcement::make(&notice.to_string(), Some(script), false);
        }
    }

    pub(super) fn warning(&self, text: &str) {
        self.logger.log(&Notice::Warning(text));
    }

    /// Waits for the pending lines to be written, unless stderr is blocked.
    pub(super) fn flush(&self) {
        self.logger.finish(EXIT_FLUSH_TIMEOUT);
    }

    /// Makes later messages name the key of the claim `member`, and updates the counters of `--report`. Call it before
    /// reporting an event.
    pub(super) fn begin_event(&mut self, context: &RunContext<'_>, member: MemberId, unproven_reclaims: u64) {
        self.subject = member;
        self.report.unproven_reclaims = unproven_reclaims;
        if context.state.granted().is_none() {
            self.report.waited_ms = ms(BootInstant::now().since(context.began));
        }
    }
}
