//! Drives the store queries of `--once` and `--supersede=N`: the checks before the lock and before the command's start,
//! and the recording of a success between the command's end and the release.

use std::env;
use std::time::Duration;

use super::EventLoop;
use super::extension::Extension;
use crate::clock::BootInstant;
use crate::exit::{Exit, ExitKind};
use crate::job::once::ambiguity::Ambiguity;
use crate::job::once::attempt::Attempt;
use crate::job::{Cause, LogEntry};
use crate::lock::claimant::PrecheckResult;
use crate::lock::inherited;
use crate::lock::query::{Answer, Query};
use crate::report::{NotRecorded, OnceNotice};
use crate::run::admission::{Admission, AdmissionAction, AdmissionConfig, AdmissionPhase};
use crate::run::by_hand;
use crate::run::context::RunContext;
use crate::run::members::StoreLevel;
use crate::settings::OnceSettings;
use crate::store::StoreResult;

pub(in crate::run) fn config(context: &RunContext<'_>) -> AdmissionConfig {
    let RunContext { run, settings, members, owner, .. } = context;
    let claims = members.configured().map(|member| (member.claim, member.adopted()));
    let host = owner.host.clone().unwrap_or_default();
    let attempt = |once: &OnceSettings| {
        let mut invocation = once.invocation.clone();
        invocation.ambiguities.extend(env::var_os(inherited::AGAIN).map(|_| Ambiguity::OuterAgain));
        let is_tick = (invocation.cadence.is_some() || run.is_skip()) && !by_hand::is_watched(context);
        let metadata = context.metadata(StoreLevel::Configured);
        let entry = LogEntry { at_ms: run.launched_ms, limit: Some(run.limit), metadata, ..LogEntry::default() };
        Attempt::new(&once.work, run.once_name.as_deref(), context.job_note(once), host, claims)
            .spelled(run.keys.iter().map(|key| run.spellings.get(key).map(ToString::to_string)))
            .logged_as(entry)
            .on(invocation, is_tick)
    };

    AdmissionConfig {
        attempt: run.once.as_ref().map(attempt),
        supersedes: run.supersede,
        announcements: run
            .build
            .map(|_| vec![context.metadata(StoreLevel::Configured); run.keys.len()])
            .unwrap_or_default(),
        logs_to_read: by_hand::logs_to_read(context),
        wait: (context.began, run.wait),
        store: settings.store.url.name(),
        store_timeout: settings.store.timeout,
    }
}

impl EventLoop<'_, '_> {
    pub(super) fn check_before_lock(&mut self) {
        if self.context.precheck.is_none() {
            self.admission = Some(Admission::new(config(self.context), AdmissionPhase::BeforeLock, self.context.began));
        }
    }

    /// Defers the command's start if a `--once` or `--supersede=N` check, or a lease extension, must come first. Call
    /// it before passing the grant to the `Supervisor`, which would start the command.
    pub(super) fn check_under_lock(&mut self) {
        if self.context.run.once.is_some()
            || self.context.run.build.is_some()
            || by_hand::logs_to_read(self.context) > 0
        {
            self.supervisor.defer_start();
            self.admission = Some(Admission::new(config(self.context), AdmissionPhase::UnderLock, BootInstant::now()));
        } else if self.has_provisional_lease() {
            self.supervisor.defer_start();
            self.extension = Some(Extension::Due);
        }
    }

    /// Starts recording a `--once` success, and returns false if there is none. The lease is renewed meanwhile. Retries
    /// until `deadline` or the end of the current lease, since an unrecorded job runs again.
    pub(super) fn begin_recording(&mut self, deadline: BootInstant) -> bool {
        let deadline = self.deadline().filter(|_| !self.is_hurried).map_or(deadline, |lease| lease.max(deadline));
        let Some(admission) = &mut self.admission else { return false };
        admission.abandon();
        self.context.state.has_succeeded(self.supervisor.exit())
            && admission.begin_recording(BootInstant::now(), deadline)
    }

    /// Cancels the checks of `--once` and `--supersede=N`, and lets a run that never requested its lock log its end.
    /// Call it before the claims are released or given up.
    pub(super) fn end_admission(&mut self) {
        self.admission.iter_mut().for_each(Admission::abandon);
        let context = &self.context;
        let is_connected = BootInstant::now() >= context.began && context.state.outcome() != ExitKind::Unavailable;
        if context.precheck.is_none() && is_connected && context.settings.store.options.log.entries > 0 {
            self.clear(PrecheckResult::OnlyLog);
        }
    }

    fn clear(&mut self, precheck: PrecheckResult) {
        self.context.precheck = Some(precheck);
        self.reporter.end_progress();
        self.resources.lock.finish_precheck(precheck);
    }

    pub(super) fn drive_admission(&mut self) {
        let overdue = self.resources.lock.take_overdue().zip(self.admission.as_mut());
        if let Some((error, since, until)) = overdue.and_then(|(error, admission)| admission.on_overdue(error)) {
            self.reporter.store_silent(self.context, error, since, until);
        }
        let answer = self.resources.lock.take_answer();
        self.advance_admission(answer);
    }

    fn advance_admission(&mut self, answer: Option<StoreResult<Answer>>) {
        let Some(admission) = &mut self.admission else { return };
        let now = BootInstant::now();
        if let Some((error, since, until)) = answer.and_then(|answer| admission.on_answer(answer, now)) {
            self.reporter.store_silent(self.context, error, since, until);
        }
        if let Some(action) = admission.next(now) {
            self.perform_admission(action);
        }
    }

    /// Sends `query` for the key at `index`, unless this host knows the answer.
    fn send_query(&mut self, index: usize, query: Query) {
        if let Some(presence) = self.context.presence(index, &query) {
            return self.advance_admission(Some(Ok(Answer::Presence(presence))));
        }
        self.resources.lock.query(self.context.members.of_key(index), query);
    }

    fn perform_admission(&mut self, action: AdmissionAction) {
        let run = self.context.run;
        let ambiguities = |refused| self.admission.as_ref().map(|it| it.ambiguities(refused)).unwrap_or_default();

        match action {
            AdmissionAction::Send(index, query) => self.send_query(index, query),
            AdmissionAction::Clear(precheck) => {
                self.reporter.trace_once(self.context, || "is not done yet".into());
                self.clear(precheck);
            }
            AdmissionAction::Admit(attempt) => {
                self.reporter.trace_once(self.context, || format!("runs as attempt {}", attempt.unwrap_or(1)));
                self.reporter.admitted(&run.keys[0], attempt, &ambiguities(None));
                let logs = self.admission.as_mut().map(Admission::take_logs).unwrap_or_default();
                self.reporter.foresee(by_hand::outlook(self.context, &logs));
                self.extend_and_start();
            }
            AdmissionAction::Refuse(index, record) => {
                self.reporter.refused(self.context, &run.keys[index], &record, &ambiguities(Some(&record)));
                let exit = self.context.on_refused(&record);
                self.end_unstarted(exit);
            }
            AdmissionAction::Object(index, objection) => {
                self.reporter.objected(&run.keys, index, &objection);
                let exit = self.context.on_objection(&objection);
                self.end_unstarted(exit);
            }
            AdmissionAction::GiveWay(index, successor) => {
                self.reporter.gave_way(self.context, self.context.members.of_key(index), &successor);
                self.decline_as_busy(Some(Cause::Superseded));
            }
            AdmissionAction::Await(index, record) => {
                self.reporter.trace_once(self.context, || "is running in another attempt; waiting".into());
                self.reporter.awaits(&run.keys[index], &record);
            }
            AdmissionAction::Busy(index, record) => {
                self.reporter.not_admitted(&run.keys[index], &OnceNotice::StillRuns(&record));
                self.decline_as_busy((run.wait != Some(Duration::ZERO)).then_some(Cause::TimedOut));
            }
            AdmissionAction::Undecided(error, after) => {
                self.reporter.undecided(self.context, &error, after);
                self.hurry();
                self.decline(error.code(), error.code().exit());
            }
            AdmissionAction::Recorded => {
                self.reporter.trace_once(self.context, || "is recorded as done".into());
                self.reporter.recorded();
                self.release_after_answer();
            }
            AdmissionAction::Overtaken => {
                self.reporter.not_recorded(self.context, NotRecorded::Overtaken);
                self.release_after_answer();
            }
            AdmissionAction::Unconfirmed(error) => {
                self.reporter.not_recorded(self.context, NotRecorded::Unconfirmed(&error));
                self.send_release();
            }
        }
    }

    /// Releases with a fresh `--store-timeout`, since recording the success may have used up the planned time.
    fn release_after_answer(&mut self) {
        if let Some(planned) = self.planned_release.as_mut()
            && !self.is_hurried
        {
            planned.retry_until = BootInstant::now() + self.context.settings.store.timeout;
        }
        self.send_release();
    }

    fn decline_as_busy(&mut self, cause: Option<Cause>) {
        if let Some(cause) = cause {
            self.context.state.note_cause(cause);
        }
        self.decline(ExitKind::Busy, Exit::Code(self.context.run.busy_code));
    }

    fn decline(&mut self, outcome: ExitKind, exit: Exit) {
        self.context.state.on_not_run(outcome);
        self.end_unstarted(exit);
    }

    fn end_unstarted(&mut self, exit: Exit) {
        let actions = self.supervisor.decline(exit);
        self.perform_all(actions);
    }
}
