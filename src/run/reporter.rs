//! What a run says on stderr and records in its report.

mod pause;

use std::collections::BTreeMap;
use std::time::Duration;

use super::events::Input;
use super::members::Claims;
use crate::child::Survivor;
use crate::clock::{BootInstant, ms};
use crate::exit::{Exit, ExitKind};
use crate::history::{LogEntry, RunResult};
use crate::lock::claim_file::ClaimInfo;
use crate::lock::handle::LockHandle;
use crate::lock::lease::{Loss, OnLost};
use crate::lock::message::{AcquireFailure, ClaimCommand, ClaimEvent, Release};
use crate::report::{
    Deadlock, HolderView, Logger, Notice, Owner, PauseNotice, Report, RunNotice, Terminal, WaitProgress,
};
use crate::settings::{RunSettings, Settings};
use crate::store::KeyStatus;
use crate::text::instant;
use crate::timing;

/// The account of one run.
pub(super) struct Account<'a> {
    pub(super) settings: &'a Settings,
    pub(super) run: &'a RunSettings,
    pub(super) claims: Claims,
    /// The member that the latest news concerns; lines name its key.
    subject: usize,
    /// The last member that was ordered to list all holders.
    listed: Option<usize>,
    /// The ttl in force, which is an adopted claim's own.
    pub(super) ttl: Duration,
    pub(super) voice: Logger,
    pub(super) report: Report,
    pub(super) progress: WaitProgress,
    /// When the wait for the key began, after any `--jitter`.
    pub(super) began: BootInstant,
    pub(super) granted: Option<BootInstant>,
    /// The keeper was told to start the command, which may run from then on.
    pub(super) is_spawned: bool,
    /// The keeper confirmed the start.
    pub(super) is_started: bool,
    /// When the command, if there was one, was over.
    closed: Option<BootInstant>,
    /// When the current pause began.
    paused: Option<BootInstant>,
    /// The members whose last renewal failed, and why.
    renewal_errors: BTreeMap<usize, String>,
    /// The state of the key when the store reported the lease lost.
    look_at_loss: Option<Box<KeyStatus>>,
    /// The terminal as it was before the command.
    terminal: Option<Terminal>,
    /// Moved here from `terminal` once rlock ends the command, which then cannot restore the terminal itself.
    to_restore: Option<Terminal>,
    /// The processes already reported as unstoppable.
    reported: Vec<Survivor>,
}

impl<'a> Account<'a> {
    pub(super) fn new(settings: &'a Settings, run: &'a RunSettings) -> Self {
        Self {
            settings,
            run,
            claims: Claims::new(),
            subject: 0,
            listed: None,
            ttl: run.ttl,
            voice: Logger::new(settings.output),
            report: Report { limit: run.limit.into(), ..Report::new(&run.keys[0], settings.store.url.name()) },
            progress: WaitProgress::every(run.wait_log),
            began: BootInstant::now(),
            granted: None,
            is_spawned: false,
            is_started: false,
            closed: None,
            paused: None,
            renewal_errors: BTreeMap::new(),
            look_at_loss: None,
            terminal: None,
            to_restore: None,
            reported: Vec::new(),
        }
    }

    /// The wait begins after `delay`. May start threads, so call it after the last fork.
    pub(super) fn begin(&mut self, delay: Duration) {
        if let Some(warning) = &self.settings.warning {
            self.voice.say(&Notice::Warning(warning));
        }
        if self.settings.store.unconfigured {
            self.voice.say(&Notice::Unconfigured(&self.report.store));
        }
        if !delay.is_zero() {
            let notice = Notice::Run(self.key(), RunNotice::Delayed(delay));
            if self.voice.has_terminal() { self.voice.live(&notice) } else { self.voice.say(&notice) }
        }
        self.report.who = Owner::here(self.run);
        self.report_claims();
        self.began = BootInstant::now() + delay;
    }

    pub(super) fn key(&self) -> &'a str {
        let keys = &self.run.keys;
        let subject = &self.claims.all[self.subject].key;
        keys[keys.binary_search(subject).unwrap_or_default()].as_str()
    }

    pub(super) fn say(&self, incident: RunNotice<'_>) {
        self.voice.say(&Notice::Run(self.key(), incident));
    }

    /// Says `notice` and records it as the reason for `outcome`.
    pub(super) fn conclude(&mut self, outcome: ExitKind, notice: &Notice<'_>) {
        self.voice.say(notice);
        self.report.outcome = outcome;
        self.report.why = Some(notice.to_string());
    }

    /// Reads the workers' news up to the next that concerns the supervisor.
    pub(super) fn next_input(&mut self, lock: &mut LockHandle) -> Option<Input> {
        loop {
            let Ok((member, news)) = lock.next()? else { return Some(self.thread_gone()) };
            self.subject = member;
            self.report.unproven_reclaims = lock.unproven_reclaims();
            if let Some(input) = self.hear(news, lock) {
                return Some(input);
            }
        }
    }

    fn hear(&mut self, news: ClaimEvent, lock: &mut LockHandle) -> Option<Input> {
        if self.granted.is_none() {
            self.report.waited_ms = ms(BootInstant::now().since(self.began));
        }
        match news {
            ClaimEvent::Waiting { held, .. } if self.is_deadlocked(&held) => return Some(Input::SelfDeadlock),
            ClaimEvent::Waiting { position, held } => {
                if held.more > 0 && self.listed.replace(self.subject) != Some(self.subject) && self.claims.is_nested() {
                    lock.send_to([self.subject], ClaimCommand::ListHolders);
                }
                self.progress.queued(self.key(), self.began, position, held);
            }
            // A release that succeeds in the end leaves nothing in a log.
            ClaimEvent::Silent { .. } if self.closed.is_some() && !self.voice.can_be_live() => {}
            ClaimEvent::Silent { error, since, until } => self.progress.silent(error, since, until),
            ClaimEvent::NotAdopted => {
                self.claims.all[self.subject].outer.take()?.gate.leave();
                self.report_claims();
            }
            ClaimEvent::Granted { sent, left, ttl, .. } => {
                self.ttl = ttl;
                self.obtained(lock.lock_set.numbers());
                return Some(Input::Granted { sent, left });
            }
            ClaimEvent::NotObtained(end) => return Some(Input::NotObtained(self.not_obtained(&end))),
            // Every member on the configured store notices these; one line is enough.
            ClaimEvent::ShortTtl(_) | ClaimEvent::ClockJumped(_) if self.subject != self.claims.first_level => {}
            ClaimEvent::ShortTtl(round_trip) => self.voice.say(&Notice::ShortTtl { ttl: self.ttl, round_trip }),
            ClaimEvent::Warning(text) => self.voice.say(&Notice::Warning(&text)),
            ClaimEvent::ClockJumped(ms) => self.say(RunNotice::ClockJumped { store: &self.report.store, ms }),
            ClaimEvent::Renewed { sent, left, restored } => {
                self.report.renewals += 1;
                self.renewal_errors.remove(&self.subject);
                if restored {
                    self.say(RunNotice::Restored);
                }
                return Some(Input::Renewed { sent, left });
            }
            // An outage may last hours: report only a change of the error.
            ClaimEvent::NotRenewed(error) if self.renewal_errors.get(&self.subject) == Some(&error) => {}
            ClaimEvent::NotRenewed(error) => {
                self.say(RunNotice::NotRenewed(&error));
                self.renewal_errors.insert(self.subject, error);
            }
            ClaimEvent::Lost(loss, look) => {
                self.look_at_loss = look;
                return Some(Input::Lost(loss));
            }
            ClaimEvent::Released(release) => {
                self.claims.may_still_hold = matches!(release, Release::Unanswered(_));
                self.progress.end();
                self.released(&release);
                return Some(Input::Released);
            }
        }
        self.progress.show(&self.voice);
        None
    }

    fn report_claims(&mut self) {
        let claims = self.claims.views(self.run.limit);
        self.report.claim = Some(claims[0].claim);
        self.report.token = claims[0].token;
        self.report.claims = claims;
    }

    fn obtained(&mut self, numbers: Vec<u64>) {
        let limit = self.run.limit;
        let ttl_ms = ms(self.run.ttl);
        let acquired = self.report.who.acquired;
        let record = self.report.who.pause_at_most_ms.map(|_| self.report.who.to_members());
        let charter = |key, number| ClaimInfo {
            store: self.report.store.clone(),
            key,
            limit,
            ttl_ms,
            number,
            acquired,
            record: record.clone(),
        };
        self.claims.granted(numbers, charter);
        self.report_claims();
        self.granted = Some(BootInstant::now());
        self.progress.end();
        if self.run.hold_at_least.is_some()
            && let Some(claim) = self.report.claims.iter().find(|claim| claim.adopted)
        {
            self.voice.say(&Notice::Run(&claim.key, RunNotice::AdopterCannotKeep));
        }
        if self.progress.was_shown() {
            self.say(RunNotice::Obtained(Duration::from_millis(self.report.waited_ms)));
        }
    }

    /// Whether one of the holders is waiting for this run to end. Says so once.
    fn is_deadlocked(&mut self, held: &KeyStatus) -> bool {
        let key = &self.claims.all[self.subject].key;
        let is_open = self.run.reenter && self.report.outcome != ExitKind::Usage;
        let mut holders = held.holders.iter().filter(|_| is_open);
        if let Some(why) = holders.find_map(|holder| self.claims.deadlock(key, holder, &self.report.who)) {
            self.conclude(ExitKind::Usage, &Notice::SelfDeadlock(self.key(), why));
        }
        self.report.outcome == ExitKind::Usage
    }

    fn not_obtained(&mut self, end: &AcquireFailure) -> Exit {
        self.progress.end();
        let (code, notice) = match end {
            // The supervisor gave the order and knows the exit; the reason has been said.
            AcquireFailure::GivenUp => return ExitKind::Software.exit(),
            AcquireFailure::Busy { held, .. } | AcquireFailure::QueueFull { held, .. } if self.is_deadlocked(held) => {
                return ExitKind::Usage.exit();
            }
            AcquireFailure::HeldAround => {
                let outer = self.claims.all[self.subject].outer.as_ref().filter(|_| self.run.command.is_some());
                let upgrade =
                    outer.map(|outer| Deadlock::Upgrade { held: outer.charter.limit, wanted: self.run.limit });
                (ExitKind::Usage, Notice::SelfDeadlock(self.key(), upgrade.unwrap_or(Deadlock::AcquiredAgain)))
            }
            AcquireFailure::Lost(loss, look) => {
                self.look_at_loss.clone_from(look);
                return self.lost(*loss);
            }
            AcquireFailure::Busy { held, waited } => {
                let is_first_level = self.subject < self.claims.first_level;
                self.busy(held, Notice::Busy { key: self.key(), held, waited: *waited, is_first_level })
            }
            AcquireFailure::QueueFull { held, waiting } => {
                self.busy(held, Notice::QueueFull { key: self.key(), held, waiting: *waiting })
            }
            AcquireFailure::Removed => (ExitKind::Busy, Notice::Run(self.key(), RunNotice::Removed)),
            AcquireFailure::Silent { after, last } => {
                let code = if last.is_transient() { last.code() } else { ExitKind::Unavailable };
                let advice = self.settings.store.url.advice(last).filter(|_| self.subject >= self.claims.first_level);
                (code, Notice::StoreTimedOut { last, after: *after, advice })
            }
            AcquireFailure::Failed(error) => (error.code(), Notice::StoreFailed(error)),
        };
        self.conclude(code, &notice);
        if code == ExitKind::Busy { Exit::Code(self.run.busy_code) } else { code.exit() }
    }

    /// Records the oldest holder. If it exceeds `--warn-held`, a line that cannot be silenced replaces `notice`.
    fn busy<'b>(&mut self, held: &'b KeyStatus, notice: Notice<'b>) -> (ExitKind, Notice<'b>)
    where
        'a: 'b,
    {
        self.report.holder = held.holders.first().map(|holder| HolderView::new(holder, false, held.now_ms));
        let exceeded = self.run.warn_held.filter(|most| held.is_held_longer_than(*most));
        (ExitKind::Busy, exceeded.map_or(notice, |most| Notice::HeldTooLong { key: self.key(), held, most }))
    }

    /// A failed release is only a warning: the command's status stands. After a loss there is nothing to add.
    fn released(&mut self, release: &Release) {
        if self.report.outcome == ExitKind::Lost || !self.is_started {
            return;
        }
        let keep = self.run.hold_at_least.is_some();
        let incident = match release {
            Release::Done => return,
            Release::Kept { until_ms } => {
                self.report.kept_until_at = Some(instant(*until_ms));
                return self.say(RunNotice::Kept { until_ms: *until_ms });
            }
            Release::NotOurs => RunNotice::WasNotHeld { keep },
            Release::Unanswered(error) => self.not_released(keep, error),
        };
        self.remark(incident);
    }

    fn not_released<'b>(&self, keep: bool, error: &'b str) -> RunNotice<'b> {
        if let Some(blocks) = self.blocks_after_outage() {
            return RunNotice::NotReleasedInOutage { keep, error, blocks };
        }
        // A renewal may have reached the store just before the release, and gone unanswered.
        let left = (self.closed.unwrap_or_else(BootInstant::now) + self.ttl).left();
        RunNotice::NotReleased { keep, error, left }
    }

    /// How long the lease can outlast an outage of the store, if the outage restarts it.
    pub(super) fn blocks_after_outage(&self) -> Option<Duration> {
        self.settings.store.url.blocks_after_outage(self.ttl)
    }

    /// The time between the first signal and KILL under the ttl in force.
    pub(super) fn grace(&self) -> Duration {
        timing::grace_within(self.ttl, self.run.is_grace_chosen.then_some(self.run.grace))
    }

    /// Makes a member whose renewal failed the subject, and returns its error.
    fn blame_renewal(&mut self) -> Option<String> {
        let (member, error) = self.renewal_errors.first_key_value()?;
        self.subject = *member;
        Some(error.clone())
    }

    pub(super) fn at_risk(&mut self, since: BootInstant, ends: BootInstant) {
        let error = self.blame_renewal();
        let error = error.as_deref();
        let on_lost = self.run.on_lost;
        self.say(RunNotice::AtRisk { silent: BootInstant::now().since(since), left: ends.left(), error, on_lost });
    }

    pub(super) fn lost(&mut self, loss: Loss) -> Exit {
        let on_lost = self.is_spawned.then(|| self.action_at(loss));
        if on_lost.is_some_and(|on_lost| on_lost != OnLost::Warn) {
            self.before_kill();
        }
        let error = if loss == Loss::Late { self.blame_renewal() } else { None };
        let look = self.look_at_loss.clone().unwrap_or_default();
        let own = self.claims.all[self.subject].in_force();
        let is_given_up = self.report.unproven_reclaims > 0 && look.holders.iter().any(|holder| holder.id == own);
        let incident = if loss == Loss::Gone && is_given_up {
            RunNotice::LostTooOften { on_lost }
        } else {
            RunNotice::Lost { loss, error: error.as_deref(), look: &look, on_lost }
        };
        let incident = self.lost_in_pause(loss, error.as_deref()).map_or(incident, RunNotice::Pause);
        self.conclude(ExitKind::Lost, &Notice::Run(self.key(), incident));
        let other = look.holders.iter().find(|holder| holder.id != own);
        self.report.holder = other.map(|other| HolderView::new(other, false, look.now_ms));
        ExitKind::Lost.exit()
    }

    /// Says `incident` and notes it in the report, without changing the outcome.
    pub(super) fn remark(&mut self, incident: RunNotice<'_>) {
        self.conclude(self.report.outcome, &Notice::Run(self.key(), incident));
    }

    pub(super) fn overran(&mut self) {
        self.before_kill();
        let in_force = RunSettings { grace: self.grace(), ..self.run.clone() };
        let incident = self.paused.map_or(RunNotice::Overran(&in_force), |_| RunNotice::Pause(PauseNotice::Overran));
        self.conclude(ExitKind::MaxRuntime, &Notice::Run(self.key(), incident));
    }

    pub(super) fn keeper_gone(&mut self) -> Input {
        self.before_kill();
        let notice = Notice::Run(self.key(), RunNotice::KeeperGone { is_spawned: self.is_spawned });
        // An earlier loss remains the outcome.
        match self.report.outcome {
            ExitKind::Lost => self.voice.say(&notice),
            _ => self.conclude(ExitKind::Software, &notice),
        }
        Input::KeeperGone
    }

    /// Once the account is closed, the worker is expected to end.
    fn thread_gone(&mut self) -> Input {
        if self.closed.is_none() {
            self.remark(RunNotice::ThreadGone { is_held: self.granted.is_some() });
        }
        Input::ThreadGone
    }

    pub(super) fn before_spawn(&mut self) {
        self.is_spawned = true;
        self.terminal = Terminal::now();
    }

    /// Holds further lines back until a full-screen program is gone, since it would wipe them.
    pub(super) fn before_kill(&mut self) {
        let Some(terminal) = self.terminal.take() else { return };
        if terminal.is_changed() {
            self.voice.hold();
        }
        self.to_restore = Some(terminal);
    }

    /// Reports processes that rlock could not stop, unless all of them were reported before.
    pub(super) fn cannot_stop(&mut self, survivors: &[Survivor]) {
        if !survivors.is_empty() {
            self.report.unkilled = survivors.iter().map(|survivor| survivor.pid).collect();
        }
        self.report_once(survivors, &Notice::CannotStop(survivors));
    }

    pub(super) fn report_once(&mut self, survivors: &[Survivor], notice: &Notice<'_>) {
        if !survivors.iter().all(|survivor| self.has_reported(survivor)) {
            self.voice.say(notice);
            self.reported.extend_from_slice(survivors);
        }
    }

    pub(super) fn has_reported(&self, survivor: &Survivor) -> bool {
        self.reported.iter().any(|known| (known.pid, known.why) == (survivor.pid, survivor.why))
    }

    pub(super) fn outlived(&self) {
        // This state may last hours, so the line cannot wait for the terminal to be restored.
        self.voice.resume(None);
        self.say(RunNotice::Outlived(&self.report.unkilled));
    }

    /// The first process ended by itself, or of a signal that rlock forwarded.
    pub(super) fn ran(&mut self) {
        if self.report.outcome == ExitKind::Software {
            self.report.outcome = ExitKind::Ok;
        }
    }

    /// The command, if there was one, is over.
    pub(super) fn close(&mut self) {
        self.closed = Some(BootInstant::now());
        self.end_pause(BootInstant::now());
        if let Some(terminal) = self.to_restore.take() {
            self.voice.resume(Some(terminal));
        }
        self.report.held_ms = self.held_ms();
    }

    fn held_ms(&self) -> Option<u64> {
        self.report.held_ms.or(self.granted.map(|granted| ms(BootInstant::now().since(granted))))
    }

    /// Ends the wait or the hold, and returns the log entry of a run that ends in `exit`.
    pub(super) fn summarise(&mut self, exit: Exit) -> LogEntry {
        self.progress.end();
        self.report.held_ms = self.held_ms();
        let Report { outcome, held_ms, waited_ms, renewals, .. } = self.report;
        let outcome = if matches!(exit, Exit::Signal(_)) && !self.is_spawned { ExitKind::Interrupted } else { outcome };
        let waited_ms = Some(if held_ms.is_some() { waited_ms } else { ms(BootInstant::now().since(self.began)) });
        let mut entry =
            LogEntry { held_ms, waited_ms, renewals: Some(renewals), ..LogEntry::finished(outcome, exit.shown()) };
        if outcome == ExitKind::Lost && self.look_at_loss.as_ref().is_some_and(|look| look.revocation.is_some()) {
            entry.result = Some(RunResult::ForceReleased);
        }
        entry
    }

    /// Records the exit. A signal before the command's start is the outcome, even if the grant arrived after it.
    pub(super) fn exit(&mut self, exit: Exit) {
        let report = &mut self.report;
        report.code = exit.shown();
        let Exit::Signal(number) = exit else { return };
        report.signal = Some(number);
        if report.outcome != ExitKind::Software || report.why.is_some() || self.is_started {
            return;
        }
        if self.is_spawned {
            report.why = Some("a signal came before the keeper confirmed the start; the command may have run".into());
        } else {
            report.outcome = ExitKind::Interrupted;
            report.why = Some("a signal ended the wait".into());
        }
    }
}
