//! Messages about the wait for the lock.

use std::time::Duration;

use super::Reporter;
use crate::claim::Owner;
use crate::clock::BootInstant;
use crate::job::LogEntry;
use crate::job::schedule::timetable::Timetable;
use crate::lock::cycle::KeyWait;
use crate::lock::message::AcquireFailure;
use crate::lock::traced;
use crate::report::{BusyIn, ClaimNotice, Deadlock, HolderView, Notice, RunNotice, trace_status};
use crate::run::context::RunContext;
use crate::run::members::StoreLevel;
use crate::store::KeyStatus;
use crate::text::short;

impl Reporter {
    /// Prints the start-up warnings and the jitter `delay`. May start a thread, so call it after the last fork.
    pub(in crate::run) fn begin_wait(&mut self, context: &RunContext<'_>, delay: Duration) {
        for warning in context.settings.warnings() {
            self.warning(warning);
        }
        if context.settings.store.unconfigured {
            self.logger.log(&Notice::Unconfigured(&self.report.store));
        }
        if !delay.is_zero() {
            self.trace(context, || format!("delayed by {} (--jitter)", short(delay)));
            let notice = Notice::Run(self.key(context), RunNotice::Delayed(delay));
            if self.logger.has_terminal() { self.logger.live(&notice) } else { self.logger.log(&notice) }
        }
        self.report.who = context.owner.clone();
        self.record_claims(context);
    }

    pub(in crate::run) fn record_claims(&mut self, context: &RunContext<'_>) {
        let claims = context.members.views(context.run.limit);
        self.report.claim = Some(claims[0].claim);
        self.report.token = claims[0].token;
        self.report.who.slot = claims[0].slot;
        self.report.claims = claims;
    }

    pub(in crate::run) fn queued(&mut self, context: &RunContext<'_>, position: usize, held: Box<KeyStatus>) {
        if let Some(warning) = self.wait_warning.take() {
            self.warning(&warning);
        }
        traced::set_waiting(true);
        trace_status(&context.members[self.subject].subject(), &held, Some(position));
        self.progress.queued(self.key(context), self.queue(context), context.began, position, held);
    }

    /// Where the claim that the present event concerns has asked for its key.
    fn queue(&self, context: &RunContext<'_>) -> BusyIn {
        match context.members[self.subject].level {
            StoreLevel::LocalFirst => BusyIn::LocalFirst,
            StoreLevel::Turn => BusyIn::Turns,
            StoreLevel::Configured => BusyIn::Store,
        }
    }

    pub(in crate::run) fn store_silent(
        &mut self,
        context: &RunContext<'_>,
        error: String,
        since: BootInstant,
        until: BootInstant,
    ) {
        if context.state.ended().is_some() {
            // Show the retries of a release only on a terminal, so that one that succeeds adds nothing to a log file.
            if !self.logger.can_be_live() {
                return;
            }
            self.progress.begin_release();
        }
        self.progress.silent(error, since, until);
    }

    /// Prints a progress line about the wait or an unresponsive store, if one is due.
    pub(in crate::run) fn show_progress(&mut self) {
        self.progress.show(&self.logger);
    }

    /// When to call [`Self::show_progress`] next.
    pub(in crate::run) fn next_progress_at(&self) -> Option<BootInstant> {
        self.progress.next_at(&self.logger)
    }

    pub(in crate::run) fn end_progress(&mut self) {
        self.progress.end();
    }

    pub(in crate::run) fn wait_suspended(&self, context: &RunContext<'_>) {
        self.logger.log(&Notice::WaitSuspended(self.key(context)));
    }

    pub(in crate::run) fn granted(&mut self, context: &RunContext<'_>) {
        self.record_claims(context);
        traced::set_waiting(false);
        self.trace_adoptions();
        self.progress.end();
        if let Some(claim) = self.report.claims.iter().find(|claim| claim.adopted)
            && context.run.hold_at_least.is_some()
        {
            self.logger.log(&Notice::Run(&claim.key, RunNotice::AdopterCannotKeep));
        }
        if let Some(claim) = self.report.claims.iter().find(|claim| claim.adopted)
            && context.run.expect.is_some()
            && context.run.timetable.as_ref().is_none_or(Timetable::is_asked_for)
        {
            self.logger.log(&Notice::Run(&claim.key, RunNotice::AdopterCannotExpect));
        }
        if self.progress.was_shown() {
            self.log(context, RunNotice::Obtained(Duration::from_millis(self.report.waited_ms)));
        }
    }

    pub(in crate::run) fn deadlock(&mut self, context: &RunContext<'_>, deadlock: Deadlock) {
        self.explain_with(&Notice::SelfDeadlock(self.key(context), deadlock));
    }

    pub(in crate::run) fn cycle(&mut self, context: &RunContext<'_>, waits: &[KeyWait]) {
        self.progress.end();
        self.explain_with(&Notice::Claim(self.key(context), ClaimNotice::Cycle(waits)));
    }

    pub(in crate::run) fn possible_cycle(&self, context: &RunContext<'_>, waits: &[KeyWait]) {
        self.logger.log(&Notice::Claim(self.key(context), ClaimNotice::PossibleCycle(waits)));
    }

    /// Says once that the run's own CI job has the key.
    pub(in crate::run) fn held_by_own_job(&mut self, context: &RunContext<'_>) {
        if !self.has_named_own_job {
            self.has_named_own_job = true;
            self.log(context, RunNotice::HeldByOwnJob);
        }
    }

    pub(in crate::run) fn record_removal(&mut self, entry: Option<&LogEntry>) {
        self.removal = entry.cloned();
    }

    /// Adds the superseding run to the report, given its claim metadata.
    pub(in crate::run) fn record_successor(&mut self, metadata: &str) {
        self.report.successor = Some(Owner::from_members(metadata));
    }

    pub(in crate::run) fn not_obtained(&mut self, context: &RunContext<'_>, failure: AcquireFailure) {
        self.trace_limit(context, &failure);
        let key = self.key(context);
        let member = &context.members[self.subject];
        let queue = self.queue(context);

        match failure {
            // rlock gave up the wait itself, and has already printed why.
            AcquireFailure::GivenUp => {}
            AcquireFailure::HeldAround => {
                let deadlock = match &member.outer {
                    Some(outer) if context.run.command.is_some() => {
                        Deadlock::Upgrade { held: outer.limit(), wanted: context.run.limit }
                    }
                    _ if context.run.github_job.is_some() => Deadlock::OwnJobAgain,
                    _ => Deadlock::AcquiredAgain,
                };
                self.deadlock(context, deadlock);
            }
            AcquireFailure::ClaimEnded => self.claim_ended(context),
            AcquireFailure::Lost(loss, _) => self.lost(context, loss),
            AcquireFailure::Busy { held, waited } => {
                self.busy(context, &held, &Notice::Busy { key, held: &held, waited, queue });
            }
            AcquireFailure::QueueFull { held, waiting } => {
                self.busy(context, &held, &Notice::QueueFull { key, held: &held, waiting });
            }
            AcquireFailure::Removed => self.removed(context),
            AcquireFailure::Silent { after, last } => {
                let advice = context.settings.store.url.advice(&last).filter(|_| queue == BusyIn::Store);
                self.explain_with(&Notice::StoreTimedOut { last: &last, after, advice });
            }
            AcquireFailure::Failed(error) => self.explain_with(&Notice::StoreRefused(&error)),
        }
    }

    pub(super) fn removed(&mut self, context: &RunContext<'_>) {
        let removal = self.removal.take();
        match self.report.successor.clone() {
            Some(by) => {
                self.explain_with(&Notice::Superseded { key: self.key(context), build: context.run.build, by: &by });
            }
            None => self.explain(context, removal.as_ref().map_or(RunNotice::Removed, RunNotice::RemovedBy)),
        }
    }

    /// Reports a busy key and its oldest holder. Past `--warn-held`, a warning that cannot be silenced replaces
    /// `notice`.
    fn busy(&mut self, context: &RunContext<'_>, held: &KeyStatus, notice: &Notice<'_>) {
        self.report.holder = held.holders.first().map(|holder| HolderView::new(holder, false, held.now_ms));
        match context.run.warn_held {
            Some(most) if held.is_held_longer_than(most) => {
                self.explain_with(&Notice::HeldTooLong { key: self.key(context), held, most });
            }
            _ => self.explain_with(notice),
        }
    }
}
