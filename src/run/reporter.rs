//! What a run prints on stderr and records in its report, its log entry and its metrics.
//!
//! The reporter only reads the [`RunContext`]: it decides nothing about the lock, the command or the result.

mod admission;
mod summary;

use std::collections::BTreeMap;
use std::slice;
use std::time::Duration;

use super::context::RunContext;
use super::members::Level;
use crate::child::script_stderr::Announcement;
use crate::child::{HIDDEN, Script, Survivor};
use crate::clock::{BootInstant, ms};
use crate::exit::{Error, ExitKind};
use crate::history::LogEntry;
use crate::history::jobs::JobSchedule;
use crate::history::timetable::Timetable;
use crate::keeper::PauseEvent;
use crate::lock::inherited::ClaimList;
use crate::lock::lease::{Loss, OnLost};
use crate::lock::member::MemberId;
use crate::lock::message::{AcquireFailure, Release};
use crate::report::{
    ClaimNotice, Deadlock, HolderView, Logger, Notice, Owner, PauseNotice, Report, RunNotice, Terminal, WaitProgress,
};
use crate::settings::RunSettings;
use crate::store::KeyStatus;
use crate::text::instant;

/// How long a blocked stderr may delay the exit.
const EXIT_FLUSH_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a blocked stderr may delay the command's start, or a stop by job control.
const BRIEF_FLUSH_TIMEOUT: Duration = Duration::from_millis(200);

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
}

impl Reporter {
    pub(super) fn new(context: &RunContext<'_>) -> Self {
        let RunContext { settings, run, .. } = context;
        Self {
            logger: Logger::new(settings.output),
            script: context.work.script().cloned(),
            report: Report { limit: run.limit.into(), ..Report::new(&run.keys[0], settings.store.url.name()) },
            progress: WaitProgress::every(run.wait_log),
            wait_warning: run.wait_warning.clone(),
            has_named_own_job: false,
            subject: MemberId::from_index(0),
            renewal_errors: BTreeMap::new(),
            removal: None,
            paused_since: None,
            terminal: None,
            to_restore: None,
            reported: Vec::new(),
            marked: Vec::new(),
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

/// Messages about the wait for the lock.
impl Reporter {
    /// Prints the start-up warnings and the jitter `delay`. May start a thread, so call it after the last fork.
    pub(super) fn begin_wait(&mut self, context: &RunContext<'_>, delay: Duration) {
        for warning in context.settings.warnings() {
            self.warning(warning);
        }
        if context.settings.store.unconfigured {
            self.logger.log(&Notice::Unconfigured(&self.report.store));
        }
        if !delay.is_zero() {
            let notice = Notice::Run(self.key(context), RunNotice::Delayed(delay));
            if self.logger.has_terminal() { self.logger.live(&notice) } else { self.logger.log(&notice) }
        }
        self.report.who = context.owner.clone();
        self.record_claims(context);
    }

    pub(super) fn record_claims(&mut self, context: &RunContext<'_>) {
        let claims = context.members.views(context.run.limit);
        self.report.claim = Some(claims[0].claim);
        self.report.token = claims[0].token;
        self.report.who.slot = claims[0].slot;
        self.report.claims = claims;
    }

    pub(super) fn queued(&mut self, context: &RunContext<'_>, position: usize, held: Box<KeyStatus>) {
        if let Some(warning) = self.wait_warning.take() {
            self.warning(&warning);
        }
        self.progress.queued(self.key(context), context.began, position, held);
    }

    pub(super) fn store_silent(
        &mut self,
        context: &RunContext<'_>,
        error: String,
        since: BootInstant,
        until: BootInstant,
    ) {
        // Show the retries of a release only on a terminal, so that a release that succeeds adds nothing to a log file.
        if context.state.ended().is_none() || self.logger.can_be_live() {
            self.progress.silent(error, since, until);
        }
    }

    /// Prints a progress line about the wait or an unresponsive store, if one is due.
    pub(super) fn show_progress(&mut self) {
        self.progress.show(&self.logger);
    }

    /// When to call [`Self::show_progress`] next.
    pub(super) fn next_progress_at(&self) -> Option<BootInstant> {
        self.progress.next_at(&self.logger)
    }

    pub(super) fn end_progress(&mut self) {
        self.progress.end();
    }

    pub(super) fn wait_suspended(&self, context: &RunContext<'_>) {
        self.logger.log(&Notice::WaitSuspended(self.key(context)));
    }

    pub(super) fn granted(&mut self, context: &RunContext<'_>) {
        self.record_claims(context);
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

    pub(super) fn deadlock(&mut self, context: &RunContext<'_>, deadlock: Deadlock) {
        self.explain_with(&Notice::SelfDeadlock(self.key(context), deadlock));
    }

    /// Says once that the run's own CI job has the key.
    pub(super) fn held_by_own_job(&mut self, context: &RunContext<'_>) {
        if !self.has_named_own_job {
            self.has_named_own_job = true;
            self.log(context, RunNotice::HeldByOwnJob);
        }
    }

    pub(super) fn record_removal(&mut self, entry: Option<&LogEntry>) {
        self.removal = entry.cloned();
    }

    /// Adds the superseding run to the report, given its claim metadata.
    pub(super) fn record_successor(&mut self, metadata: &str) {
        self.report.successor = Some(Owner::from_members(metadata));
    }

    pub(super) fn not_obtained(&mut self, context: &RunContext<'_>, failure: AcquireFailure) {
        let key = self.key(context);
        let member = &context.members[self.subject];
        let is_first_level = member.level == Level::LocalFirst;
        match failure {
            // rlock gave up the wait itself, and has already printed why.
            AcquireFailure::GivenUp => {}
            AcquireFailure::HeldAround => {
                let deadlock = match &member.outer {
                    Some(outer) if context.run.command.is_some() => {
                        Deadlock::Upgrade { held: outer.info.limit, wanted: context.run.limit }
                    }
                    _ => Deadlock::AcquiredAgain,
                };
                self.deadlock(context, deadlock);
            }
            AcquireFailure::Lost(loss, _) => self.lost(context, loss),
            AcquireFailure::Busy { held, waited } => {
                self.busy(context, &held, &Notice::Busy { key, held: &held, waited, is_first_level });
            }
            AcquireFailure::QueueFull { held, waiting } => {
                self.busy(context, &held, &Notice::QueueFull { key, held: &held, waiting });
            }
            AcquireFailure::Removed => self.removed(context),
            AcquireFailure::Silent { after, last } => {
                let advice = if is_first_level { None } else { context.settings.store.url.backend().advice(&last) };
                self.explain_with(&Notice::StoreTimedOut { last: &last, after, advice });
            }
            AcquireFailure::Failed(error) => self.explain_with(&Notice::StoreFailed(&error)),
        }
    }

    fn removed(&mut self, context: &RunContext<'_>) {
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

/// Messages about the lease, from the grant to the release.
impl Reporter {
    pub(super) fn short_ttl(&self, context: &RunContext<'_>, round_trip: Duration) {
        if self.is_first_in_store(context) {
            self.logger.log(&Notice::ShortTtl { ttl: context.ttl, round_trip });
        }
    }

    pub(super) fn clock_jumped(&self, context: &RunContext<'_>, ms: i64) {
        if self.is_first_in_store(context) {
            self.log(context, RunNotice::ClockJumped { store: &self.report.store, ms });
        }
    }

    /// Whether the current event concerns the run's first claim in the configured store. All claims notice the same
    /// problems of the store, so only the first warns.
    fn is_first_in_store(&self, context: &RunContext<'_>) -> bool {
        context.members.ids_at(Level::Configured).next() == Some(self.subject)
    }

    pub(super) fn renewed(&mut self, context: &RunContext<'_>, restored: bool, is_store_slow: bool) {
        self.report.renewals += 1;
        if is_store_slow {
            self.renewal_errors.insert(self.subject, format!("{} answers too slowly; raise --ttl", self.report.store));
        } else {
            self.renewal_errors.remove(&self.subject);
        }
        if restored {
            self.log(context, RunNotice::Restored);
        }
    }

    /// Prints a renewal's error unless it repeats the previous one, since an outage may last hours.
    pub(super) fn not_renewed(&mut self, context: &RunContext<'_>, error: String) {
        if self.renewal_errors.get(&self.subject) != Some(&error) {
            self.log(context, RunNotice::NotRenewed(&error));
            self.renewal_errors.insert(self.subject, error);
        }
    }

    /// Returns the error of a claim whose renewal failed, and makes later messages name that claim's key.
    fn select_failed_renewal(&mut self) -> Option<String> {
        let (member, error) = self.renewal_errors.first_key_value()?;
        self.subject = *member;
        Some(error.clone())
    }

    pub(super) fn at_risk(&mut self, context: &RunContext<'_>, since: BootInstant, ends: BootInstant) {
        let error = self.select_failed_renewal();
        let silent = BootInstant::now().since(since);
        let on_lost = context.run.on_lost;
        self.log(context, RunNotice::AtRisk { silent, left: ends.left(), error: error.as_deref(), on_lost });
    }

    pub(super) fn lost(&mut self, context: &RunContext<'_>, loss: Loss) {
        let on_lost = context.state.is_spawned().then(|| self.effect_of(context, loss));
        if on_lost.is_some_and(|on_lost| on_lost != OnLost::Warn) {
            self.before_kill();
        }
        let error = if loss == Loss::Late { self.select_failed_renewal() } else { None };
        let mut status = context.state.status_at_loss().cloned().unwrap_or_default();
        let own = context.members[self.subject].claim_in_force();
        let is_given_up = self.report.unproven_reclaims > 0 && status.holders.iter().any(|holder| holder.id == own);
        // Leave the run's own claim out of the reported holders. It is still listed if rlock has declined to reclaim
        // it.
        status.holders.retain(|holder| holder.id != own);
        let notice = if let Some(notice) = self.lost_in_pause(context, loss, error.as_deref()) {
            RunNotice::Pause(notice)
        } else if loss == Loss::Gone && is_given_up {
            RunNotice::LostTooOften { on_lost }
        } else {
            RunNotice::Lost { loss, error: error.as_deref(), look: &status, on_lost }
        };
        self.explain(context, notice);
        self.report.holder = status.holders.first().map(|other| HolderView::new(other, false, status.now_ms));
    }

    /// Reports that the thread that talks to the store has ended, unless the command is over and that is expected.
    pub(super) fn thread_gone(&mut self, context: &RunContext<'_>) {
        if context.state.ended().is_none() {
            self.explain(context, RunNotice::ThreadGone { is_held: context.state.granted().is_some() });
        }
    }

    /// Reports the result of the release, unless the lease was lost or the command never started. A failure only warns,
    /// and keeps the exit status.
    pub(super) fn released(&mut self, context: &RunContext<'_>, release: &Release) {
        self.progress.end();
        if context.state.outcome() == ExitKind::Lost || !context.state.is_started() {
            return;
        }
        let keep = context.run.hold_at_least.is_some();
        match release {
            Release::Done => {}
            Release::Kept { until_ms } => {
                self.report.kept_until_at = Some(instant(*until_ms));
                self.log(context, RunNotice::Kept { until_ms: *until_ms });
            }
            Release::NotOurs => self.explain(context, RunNotice::WasNotHeld { keep }),
            Release::Unanswered(error) => {
                let notice = if let Some(blocks) = context.blocks_after_outage() {
                    RunNotice::NotReleasedInOutage { keep, error, blocks }
                } else {
                    // Assume a full ttl from the command's end: an unanswered renewal may have reached the store just
                    // then.
                    let ttl = context.requested_ttl.unwrap_or(context.ttl);
                    let left = (context.state.ended().unwrap_or_else(BootInstant::now) + ttl).left();
                    RunNotice::NotReleased { keep, error, left }
                };
                self.explain(context, notice);
            }
        }
    }

    /// Warns that a run that never started could not release these `claims`, if there are any.
    pub(super) fn may_stay_held(&self, context: &RunContext<'_>, claims: &ClaimList) {
        let Some((_, first)) = claims.0.first() else { return };
        let ttl = context.run.ttl;
        let after_outage = context.settings.store.url.backend().blocks_after_outage(ttl);
        self.logger.log(&Notice::Run(first.as_str(), RunNotice::MayStayHeld { claims, ttl, after_outage }));
    }

    /// Warns that a failed `rlock acquire` could not release its keys.
    pub(super) fn left_held(&self, context: &RunContext<'_>) {
        self.logger.log(&Notice::Claim(self.key(context), ClaimNotice::LeftHeld(&context.members.references())));
    }
}

/// Messages about the command and its processes.
impl Reporter {
    /// Clears the progress line before the command prints, and saves the terminal's settings.
    pub(super) fn before_spawn(&mut self, context: &RunContext<'_>) {
        self.check_order(context);
        if self.logger.has_terminal() {
            self.flush_briefly();
        }
        self.terminal = context.work.save_terminal();
    }

    pub(super) fn flush_briefly(&self) {
        self.logger.finish(BRIEF_FLUSH_TIMEOUT);
    }

    pub(super) fn tree_stopped(&mut self, context: &RunContext<'_>, signal: i32) {
        if signal == libc::SIGKILL {
            return self.announce(&Notice::Run(self.key(context), RunNotice::TreeStopped(signal)));
        }
        self.explain(context, context.work.stop_notice(signal));
    }

    pub(super) fn not_started(&mut self, error: &Error) {
        self.explain_with(&Notice::Error(error));
    }

    /// Prints that job control is about to stop rlock. `deadline` is the lease's deadline, if the lock is held.
    pub(super) fn suspended(&self, context: &RunContext<'_>, deadline: Option<BootInstant>) {
        match deadline {
            Some(deadline) if context.run.on_lost.pause_at_most().is_some() => {
                self.log(context, RunNotice::Pause(PauseNotice::Suspended(deadline.left())));
            }
            Some(deadline) => self.log(context, RunNotice::Suspended(deadline.left())),
            None => self.wait_suspended(context),
        }
        self.logger.finish(BRIEF_FLUSH_TIMEOUT);
    }

    pub(super) fn overran(&mut self, context: &RunContext<'_>) {
        self.before_kill();
        if self.paused_since.is_some() {
            self.explain(context, RunNotice::Pause(PauseNotice::Overran));
        } else {
            let in_force = RunSettings { grace: context.kill_delay(), ..context.run.clone() };
            self.explain(context, RunNotice::Overran(&in_force));
        }
    }

    pub(super) fn keeper_gone(&mut self, context: &RunContext<'_>) {
        self.before_kill();
        let notice = RunNotice::KeeperGone { is_spawned: context.state.is_spawned() };
        if context.state.outcome() == ExitKind::Lost {
            self.log(context, notice);
        } else {
            self.explain(context, notice);
        }
    }

    /// Holds rlock's messages back until a full-screen command has been killed, since it would wipe them.
    pub(super) fn before_kill(&mut self) {
        let Some(terminal) = self.terminal.take() else { return };
        if terminal.is_changed() {
            self.logger.hold();
        }
        self.to_restore = Some(terminal);
    }

    pub(super) fn not_forwarded(&mut self, signal: i32, first: &Survivor) {
        self.log_once(slice::from_ref(first), &Notice::NotForwarded(signal, first));
    }

    /// Reports processes that rlock could not stop.
    pub(super) fn cannot_stop(&mut self, survivors: &[Survivor]) {
        if !survivors.is_empty() {
            self.report.unkilled =
                survivors.iter().map(|survivor| survivor.pid).filter(|pid| *pid != HIDDEN.as_raw()).collect();
        }
        self.log_once(survivors, &Notice::CannotStop(survivors));
    }

    /// Logs `notice` unless all of `survivors` were reported before.
    fn log_once(&mut self, survivors: &[Survivor], notice: &Notice<'_>) {
        if !survivors.iter().all(|survivor| self.has_reported(survivor)) {
            self.logger.log(notice);
            self.reported.extend_from_slice(survivors);
        }
    }

    pub(super) fn has_reported(&self, survivor: &Survivor) -> bool {
        self.reported.iter().any(|known| known.pid == survivor.pid && known.why == survivor.why)
    }

    pub(super) fn has_reported_hidden(&self) -> bool {
        self.reported.iter().any(|known| known.pid == HIDDEN.as_raw())
    }

    pub(super) fn killed_late(&mut self, context: &RunContext<'_>, by: Duration) {
        self.report.killed_late_ms = Some(ms(by).max(1));
        self.log(context, RunNotice::KilledLate(by));
    }

    pub(super) fn record_left_running(&mut self, count: usize) {
        self.report.left_running = count;
    }

    pub(super) fn outlived(&self, context: &RunContext<'_>) {
        // Print held-back lines now, without restoring the terminal: the survivors may live for hours.
        self.logger.resume(None);
        self.log(context, RunNotice::Outlived(&self.report.unkilled));
    }

    /// Notes how long the command was paused and the lock was held. Restores the terminal if rlock killed the command.
    pub(super) fn command_over(&mut self, context: &RunContext<'_>) {
        self.end_pause(BootInstant::now());
        if let Some(terminal) = self.to_restore.take() {
            self.logger.resume(Some(terminal));
        }
        self.end_hold(context);
    }

    /// Stores how long the lock was held, on the first call only. A run that is skipped under the lock gets no such
    /// time.
    fn end_hold(&mut self, context: &RunContext<'_>) {
        let is_declined = context.state.done_at_ms().is_some() || context.state.outcome() == ExitKind::Busy;
        if self.report.held_ms.is_none() && !is_declined {
            self.report.held_ms = context.state.granted().map(|granted| ms(BootInstant::now().since(granted)));
        }
    }
}

/// Messages about `--on-lost pause`.
impl Reporter {
    pub(super) fn pause_event(&mut self, context: &RunContext<'_>, event: &PauseEvent) {
        let error = self.select_failed_renewal();
        let notice = match event {
            PauseEvent::Paused(at) => {
                self.paused_since = Some(BootInstant::at(*at));
                self.report.pauses += 1;
                let at_most = context.run.on_lost.pause_at_most().unwrap_or_default();
                PauseNotice::Paused { at_most, error: error.as_deref() }
            }
            PauseEvent::Resumed(at) => PauseNotice::Resumed(self.end_pause(BootInstant::at(*at))),
            PauseEvent::Failed(obstacle) => PauseNotice::Failed(obstacle),
        };
        self.log(context, RunNotice::Pause(notice));
    }

    /// Adds the current pause of `--on-lost pause` to the total in `--report`. Returns its length, or zero if none.
    fn end_pause(&mut self, at: BootInstant) -> Duration {
        let length = self.paused_since.take().map(|since| at.since(since)).unwrap_or_default();
        self.report.paused_ms += ms(length);
        length
    }

    /// Returns what happens to the command after `loss`, for the message about it.
    fn effect_of(&self, context: &RunContext<'_>, loss: Loss) -> OnLost {
        match context.run.on_lost {
            OnLost::Pause(_) if self.paused_since.is_some() || loss == Loss::Late => OnLost::Kill,
            OnLost::Pause(_) => OnLost::Terminate,
            on_lost => on_lost,
        }
    }

    /// Returns a specific notice if `--on-lost pause` ran out of time, or another run held the key during the pause.
    fn lost_in_pause<'e>(
        &self,
        context: &RunContext<'_>,
        loss: Loss,
        error: Option<&'e str>,
    ) -> Option<PauseNotice<'e>> {
        let since = self.paused_since?;
        let at_most = context.run.on_lost.pause_at_most()?;
        let last_token = context.state.status_at_loss().filter(|status| status.is_free()).map(|status| status.number);
        match loss {
            Loss::Late if BootInstant::now() >= since + at_most => Some(PauseNotice::Expired { at_most, error }),
            Loss::Gone if last_token > context.members[self.subject].token => Some(PauseNotice::Overtaken),
            _ => None,
        }
    }
}
