//! A run without processes, threads or a lease, for the tests of jobs and alarms.
//!
//! It calls the run's real parts in the order of the event loop: the checks of `--once`, the messages, the result, the
//! log entry and the metrics. Its caller plays the lock and the command, on a [simulated host](crate::testing::host).

use std::mem;
use std::time::Duration;

use super::admission::{Admission, AdmissionAction, AdmissionPhase};
use super::context::RunContext;
use super::emptied_stdout::EmptiedStdout;
use super::ending::Ending;
use super::event_loop::admission::config;
use super::members::{Member, Members, StoreLevel};
use super::reporter::Reporter;
use super::state::RunState;
use super::{by_hand, late_log};
use crate::child::ChildStatus;
use crate::claim::{ClaimId, Entry, Owner};
use crate::clock::{BootInstant, ms};
use crate::exit::{Error, Exit, ExitKind};
use crate::job::{Cause, LogEntry};
use crate::lock::claimant::PrecheckResult;
use crate::lock::message::AcquireFailure;
use crate::lock::query::{Answer, Query};
use crate::settings::{RunSettings, Settings};
use crate::store::{Backend, KeyStatus};

/// How a simulated command ends.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum CommandEnd {
    Code(u8),
    /// rlock got TERM, and the command then exited with 0.
    Stopped,
    /// `--max-runtime` stopped the command.
    Overran,
}

pub(crate) struct SimulatedRun {
    settings: Settings,
    pub(crate) run: RunSettings,
    pub(crate) owner: Owner,
    /// The run's claim on each of its keys.
    pub(crate) id: ClaimId,
    members: Members,
    state: RunState,
    began: BootInstant,
    precheck: Option<PrecheckResult>,
    has_met_freeze: bool,
    stderr: Option<String>,
    /// The older file that the shell has emptied for the command's stdout.
    pub(crate) emptied_file: Option<String>,
    reporter: Option<Reporter>,
    admission: Option<Admission>,
}

impl SimulatedRun {
    pub(crate) fn new(settings: Settings, run: RunSettings, owner: Owner, id: ClaimId) -> Self {
        let context = RunContext::new(&settings, &run);
        let reporter = Some(Reporter::new(&context));
        let RunContext { members, state, began, precheck, .. } = context;
        let (stderr, admission) = (None, None);
        Self {
            settings,
            run,
            owner,
            id,
            members,
            state,
            began,
            precheck,
            has_met_freeze: false,
            stderr,
            emptied_file: None,
            reporter,
            admission,
        }
    }

    /// Lends the run's parts to `work`. A context borrows its settings, so it cannot be kept between two steps.
    fn step<T>(&mut self, work: impl FnOnce(&mut RunContext<'_>, &mut Reporter, &mut Option<Admission>) -> T) -> T {
        let mut context = RunContext {
            members: mem::take(&mut self.members),
            state: mem::replace(&mut self.state, RunState::new()),
            owner: self.owner.clone(),
            options: self.run.claim_options(),
            began: self.began,
            precheck: self.precheck,
            has_met_freeze: self.has_met_freeze,
            stderr: self.stderr.clone(),
            emptied_stdout: self.emptied_file.clone().map(EmptiedStdout::Output),
            ..RunContext::new(&self.settings, &self.run)
        };
        let result = work(&mut context, self.reporter.as_mut().unwrap(), &mut self.admission);
        RunContext { members: self.members, state: self.state, precheck: self.precheck, .. } = context;
        result
    }

    /// The run's claim, as a store keeps it from `now_ms` on.
    pub(crate) fn claim(&self, now_ms: u64) -> Entry {
        let ttl_ms = ms(self.run.ttl);
        Entry {
            id: self.id,
            limit: self.run.limit,
            process: self.run.command.is_some(),
            token: 1,
            since_ms: now_ms,
            until_ms: now_ms + ttl_ms,
            ttl_ms,
            metadata: self.owner.to_metadata(self.run.claim_options()),
        }
    }

    /// Ends the run with an `error` before its first request.
    pub(crate) fn fail(&mut self, error: &Error, cause: Option<Cause>) -> Exit {
        self.state.on_error(error);
        if let Some(cause) = cause {
            self.state.note_cause(cause);
        }
        self.reporter.as_mut().unwrap().not_started(error);
        error.code.exit()
    }

    /// Checks `--once` before the lock. Returns the exit if the run has nothing to do.
    pub(crate) fn begin(&mut self, store: &mut dyn Backend) -> Option<Exit> {
        for key in &self.run.keys {
            self.members.add(Member::new(key, StoreLevel::Configured, self.id));
        }
        self.state.on_workers_started();
        self.step(|context, reporter, admission| {
            reporter.begin_wait(context, Duration::ZERO);
            if context.precheck.is_some() {
                return None;
            }
            let admission =
                admission.insert(Admission::new(config(context), AdmissionPhase::BeforeLock, context.began));
            decide(admission, context, reporter, store)
        })
    }

    pub(crate) fn on_queued(&mut self, held: &KeyStatus) {
        self.has_met_freeze |= held.has_freeze();
    }

    /// Gives up on a key that is `held`. Returns the exit, and the entry that the claim's last request carries.
    pub(crate) fn on_busy(&mut self, held: KeyStatus) -> (Exit, LogEntry) {
        let waited = self.run.wait.filter(|wait| !wait.is_zero());
        let cause = match waited {
            None => None,
            Some(_) if self.has_met_freeze => Some(Cause::Frozen),
            Some(_) => Some(Cause::TimedOut),
        };
        let entry = LogEntry::finished(ExitKind::Busy, self.run.busy_code).with_cause(cause);
        let exit = self.step(|context, reporter, _| {
            let failure = AcquireFailure::Busy { held: Box::new(held), waited };
            let exit = context.on_not_obtained(&failure);
            reporter.not_obtained(context, failure);
            exit
        });
        (exit, entry)
    }

    /// Checks `--once` under the lock, and starts the command. Returns the exit if the run has nothing to do.
    pub(crate) fn on_granted(&mut self, store: &mut dyn Backend) -> Option<Exit> {
        self.state.on_granted();
        let declined = self.step(|context, reporter, admission| {
            let under_lock = Admission::new(config(context), AdmissionPhase::UnderLock, BootInstant::now());
            decide(admission.insert(under_lock), context, reporter, store)
        });
        if declined.is_none() {
            self.state.on_started();
        }
        declined
    }

    /// Ends the command, which has printed `stderr`, and records a success of `--once`.
    pub(crate) fn on_command_end(&mut self, end: CommandEnd, stderr: Option<&str>, store: &mut dyn Backend) -> Exit {
        let code = if let CommandEnd::Code(code) = end { code } else { 0 };
        let status = self.state.on_command_ended(ChildStatus::Code(code.into()), &self.run.success_codes);
        let mut exit = Exit::Code(if status == ChildStatus::Code(0) { 0 } else { code });
        match end {
            CommandEnd::Code(_) => {}
            CommandEnd::Stopped => self.state.note_cause(Cause::Stopped),
            CommandEnd::Overran => {
                self.state.on_overrun();
                exit = ExitKind::MaxRuntime.exit();
            }
        }

        if self.state.has_succeeded(exit) {
            self.step(|context, reporter, admission| {
                let admission = admission.as_mut().unwrap();
                if admission.begin_recording(BootInstant::now(), BootInstant::NEVER) {
                    decide(admission, context, reporter, store);
                }
            });
        } else if self.run.keep_stderr {
            self.stderr = stderr.map(Into::into);
        }
        exit
    }

    /// The entry that the run sends with its release.
    pub(crate) fn log_entry(&mut self, exit: Exit) -> LogEntry {
        self.step(|context, reporter, _| reporter.log_entry(context, &Ending::at_release(context, exit)))
    }

    /// Writes the log entries that no request has carried, and the metrics.
    pub(crate) fn exit(mut self, exit: Exit) {
        let mut spare = self.step(|context, _, _| Reporter::new(context));
        self.step(|context, reporter, _| {
            let summary = reporter.conclude(context, &Ending::at_exit(context, &Ok(exit), true));
            late_log::write(context, &summary, reporter);
            mem::swap(reporter, &mut spare);
            spare.finish(context, &summary, None);
        });
    }
}

/// Answers the queries of `admission` until it decides. Returns the exit if the command must not start.
fn decide(
    admission: &mut Admission,
    context: &mut RunContext<'_>,
    reporter: &mut Reporter,
    store: &mut dyn Backend,
) -> Option<Exit> {
    let (keys, now) = (&context.run.keys, BootInstant::now());
    loop {
        match admission.next(now).expect("the store answers at once") {
            AdmissionAction::Send(index, Query::Once(request)) => {
                admission.on_answer(Answer::fetch(store, &keys[index], &request, now), now);
                continue;
            }
            AdmissionAction::Send(index, Query::Log(newest)) => {
                admission.on_answer(Answer::read_log(store, &keys[index], newest, now), now);
                continue;
            }
            AdmissionAction::Clear(precheck) => context.precheck = Some(precheck),
            AdmissionAction::Admit(attempt) => {
                reporter.admitted(&keys[0], attempt, &admission.ambiguities(None));
                reporter.foresee(by_hand::outlook(context, &admission.take_logs()));
            }
            AdmissionAction::Refuse(index, record) => {
                reporter.refused(context, &keys[index], &record, &admission.ambiguities(Some(&record)));
                return Some(context.on_refused(&record));
            }
            AdmissionAction::Object(index, objection) => {
                reporter.objected(keys, index, &objection);
                return Some(context.on_objection(&objection));
            }
            AdmissionAction::Recorded => reporter.recorded(),
            other => panic!("not simulated: {other:?}"),
        }
        return None;
    }
}
