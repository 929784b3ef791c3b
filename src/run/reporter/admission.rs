//! The messages and report fields of `--once` and `--supersede`.

use std::io::{self, IsTerminal as _};
use std::time::Duration;

use super::Reporter;
use crate::ci;
use crate::job::once::OnceRecord;
use crate::job::once::ambiguity::Ambiguity;
use crate::job::once::attempt::Objection;
use crate::key::Key;
use crate::lock::claimant::PrecheckResult;
use crate::lock::member::MemberId;
use crate::report::{NotRecorded, Notice, OnceNotice, RunNotice};
use crate::run::by_hand::Outlook;
use crate::run::context::RunContext;
use crate::settings::Slip;
use crate::store::StoreError;

const CUT_ID: &str = "the ID may end where a variable is empty, so this may be new work (check that variable)";

impl Reporter {
    pub(in crate::run) fn admitted(&mut self, key: &Key, attempt: Option<u32>, ambiguities: &[Ambiguity]) {
        self.report.attempt = attempt;
        for text in self.warn_of_settings(ambiguities) {
            self.logger.log(&Notice::Once(key.as_str(), &OnceNotice::RunsDespite(&text)));
        }
    }

    /// Says before the start what the run means for the jobs of its keys, and keeps that for the run's log entry.
    pub(in crate::run) fn foresee(&mut self, Outlook { marked, warnings }: Outlook) {
        self.marked = marked;
        for warning in &warnings {
            self.warning(warning);
        }
        if !warnings.is_empty() {
            self.flush_briefly();
        }
    }

    /// Takes the reasons why `--once` may skip or repeat a run against the user's intent. Prints those that concern
    /// settings as warnings, and returns the texts of the others.
    fn warn_of_settings(&mut self, ambiguities: &[Ambiguity]) -> Vec<String> {
        self.progress.end();
        let (settings, others): (Vec<_>, Vec<_>) =
            ambiguities.iter().partition(|it| matches!(it, Ambiguity::Setting(_)));
        for ambiguity in settings {
            self.warning(&ambiguity.text());
        }
        others.into_iter().map(Ambiguity::text).collect()
    }

    pub(in crate::run) fn not_admitted(&mut self, key: &Key, notice: &OnceNotice<'_>) {
        self.progress.end();
        self.explain_with(&Notice::Once(key.as_str(), notice));
    }

    /// Reports that `--once` fails the run, for its key at `index`.
    pub(in crate::run) fn objected(&mut self, keys: &[Key], index: usize, objection: &Objection) {
        // After a refused retry of `--once v7`, the program's next success may end the failure. A second job would be
        // refused again right after it.
        self.has_same_program = matches!(objection, Objection::TakenPeriod(rival) if rival.has_same_program);
        self.not_admitted(&keys[index], &OnceNotice::Objected(objection, keys));
    }

    /// Reports a skip because `record` shows that the ID is done, or has no attempts left.
    pub(in crate::run) fn refused(
        &mut self,
        context: &RunContext<'_>,
        key: &Key,
        record: &OnceRecord,
        ambiguities: &[Ambiguity],
    ) {
        let run = context.run;
        let is_new_schedule = ambiguities.iter().any(Ambiguity::is_of_closure);
        self.is_owed = record.is_owed();
        let mut ambiguities = self.warn_of_settings(ambiguities);
        // This replaces the other ambiguities. It is said at every skip, since each may drop different work.
        if run.once.as_ref().is_some_and(|once| Slip::in_id(&once.work.id).is_some()) {
            ambiguities = vec![CUT_ID.into()];
        }

        // On a terminal, explain the skip even with `--skip`: somebody is probably trying a crontab line by hand.
        let quiet = self.logger.output().quiet;
        // The same goes for an ID in CI: the job may be a rollback, and its log is all that anybody will see.
        let is_id_in_ci = run.once.as_ref().is_some_and(|once| once.rule.is_none()) && ci::System::detect().is_some();
        let is_watched = (io::stderr().is_terminal() || is_id_in_ci) && (quiet < 2 || run.is_skip());
        // With `--supersede`, explain a skip for a finished ID too: another deploy may have replaced that ID's deploy.
        let is_deploy = run.supersede && quiet == 0;

        let notice = match record.done {
            _ if is_new_schedule => OnceNotice::NotCaughtUp(record, &ambiguities),
            _ if !ambiguities.is_empty() => OnceNotice::Ambiguous(record, &ambiguities),
            true if is_watched || is_deploy => OnceNotice::DoneInView(record),
            true => OnceNotice::AlreadyDone(record),
            false if is_watched || self.logger.output().verbose => OnceNotice::NoAttemptsInView(record),
            false => OnceNotice::NoAttemptsLeft(record),
        };
        self.not_admitted(key, &notice);
    }

    pub(in crate::run) fn awaits(&mut self, key: &Key, record: &OnceRecord) {
        self.progress.end();
        self.logger.log(&Notice::Once(key.as_str(), &OnceNotice::Awaited(record)));
    }

    /// Reports that a higher build, with the claim metadata `successor`, has superseded this run on `member`'s key.
    pub(in crate::run) fn gave_way(&mut self, context: &RunContext<'_>, member: MemberId, successor: &str) {
        self.progress.end();
        self.subject = member;
        self.record_successor(successor);
        self.removed(context);
    }

    /// Warns if `--supersede` without a build number has no effect. Only the queue orders such runs, so the order is
    /// unknown after adopting a claim or waiting for a failed attempt.
    pub(super) fn check_order(&self, context: &RunContext<'_>) {
        if !context.options.goes_by_arrival() {
            return;
        }
        if let Some(claim) = self.report.claims.iter().find(|claim| claim.adopted) {
            self.logger.log(&Notice::Run(&claim.key, RunNotice::AdopterCannotSupersede));
        } else if context.precheck == Some(PrecheckResult::WaitInTurn) {
            self.logger.log(&Notice::Once(self.key(context), &OnceNotice::RetryCannotSupersede));
        }
    }

    /// Reports that the check of `--once` or `--supersede=N` has failed with the error `last`, after trying for
    /// `after`.
    pub(in crate::run) fn undecided(&mut self, context: &RunContext<'_>, last: &StoreError, after: Duration) {
        self.progress.end();
        let advice = context.settings.store.url.advice(last);
        let notice = if last.is_transient() {
            Notice::StoreTimedOut { last, after, advice }
        } else {
            Notice::StoreRefused(last)
        };
        self.explain_with(&notice);
    }

    pub(in crate::run) fn recorded(&mut self) {
        self.progress.end();
        self.report.recorded = Some(true);
    }

    /// Warns that the command exited with 0, but its ID is not known to be recorded as done.
    pub(in crate::run) fn not_recorded(&mut self, context: &RunContext<'_>, why: NotRecorded<'_>) {
        let Some(once) = &context.run.once else { return };
        self.progress.end();
        self.report.recorded = Some(false);
        self.explain_with(&Notice::Once(
            context.run.keys[0].as_str(),
            &OnceNotice::NotRecorded { id: &once.work.id, why },
        ));
    }

    /// Warns if the run exits with 0 without having tried to record its `--once` success.
    pub(super) fn check_recorded(&mut self, context: &RunContext<'_>) {
        if self.report.code == 0 && self.report.attempt.is_some() && self.report.recorded.is_none() {
            let why = if context.state.cause().is_some() { NotRecorded::Stopped } else { NotRecorded::NotHeld };
            self.not_recorded(context, why);
        }
    }
}
