//! What a run says on stderr and records in its report.

use std::time::Duration;

use super::events::Input;
use crate::child::Survivor;
use crate::claim::ClaimId;
use crate::clock::{Boot, ms};
use crate::exit::{Code, Exit};
use crate::hold::lease::{Lease, Loss, OnLost};
use crate::hold::words::{End, News, Release};
use crate::nest::{self, Nest};
use crate::report::{HolderView, Incident, Notice, Report, Terminal, Voice, WaitProgress, Who};
use crate::settings::{RunSettings, Settings};
use crate::store::Look;
use crate::text::instant;

/// The account of one run.
pub(super) struct Account<'a> {
    pub(super) settings: &'a Settings,
    pub(super) run: &'a RunSettings,
    pub(super) nest: Nest,
    pub(super) voice: Voice,
    pub(super) report: Report,
    pub(super) progress: WaitProgress,
    /// When the wait for the key began, after any `--jitter`.
    pub(super) began: Boot,
    granted: Option<Boot>,
    /// The keeper was told to start the command, which may run from then on.
    is_spawned: bool,
    /// The keeper confirmed the start.
    pub(super) is_started: bool,
    is_closed: bool,
    /// Why the last renewal failed.
    renewal_error: Option<String>,
    /// The state of the key when the store reported the lease lost.
    look_at_loss: Option<Box<Look>>,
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
            nest: Nest::read(std::env::var_os(nest::CLAIM).as_deref()),
            voice: Voice::new(settings.output),
            report: Report::new(&run.key, settings.store.url.name()),
            progress: WaitProgress::default(),
            began: Boot::now(),
            granted: None,
            is_spawned: false,
            is_started: false,
            is_closed: false,
            renewal_error: None,
            look_at_loss: None,
            terminal: None,
            to_restore: None,
            reported: Vec::new(),
        }
    }

    /// The wait begins after `delay`. May start threads, so call it after the last fork.
    pub(super) fn begin(&mut self, claim: ClaimId, delay: Duration) {
        if let Some(warning) = &self.settings.warning {
            self.voice.say(&Notice::Warning(warning));
        }
        if self.settings.store.unconfigured {
            self.voice.say(&Notice::Unconfigured(&self.report.store));
        }
        if !delay.is_zero() {
            let notice = Notice::Run(self.key(), Incident::Delayed(delay));
            if self.voice.has_terminal() { self.voice.live(&notice) } else { self.voice.say(&notice) }
        }
        (self.report.claim, self.report.who) = (Some(claim), Who::here(&self.run.command, self.run.label.as_deref()));
        self.began = Boot::now() + delay;
    }

    pub(super) fn key(&self) -> &'a str {
        self.run.key.as_str()
    }

    pub(super) fn say(&self, incident: Incident<'_>) {
        self.voice.say(&Notice::Run(self.key(), incident));
    }

    /// Says `notice` and records it as the reason for `outcome`.
    pub(super) fn conclude(&mut self, outcome: Code, notice: &Notice<'_>) {
        self.voice.say(notice);
        (self.report.outcome, self.report.why) = (outcome, Some(notice.to_string()));
    }

    /// Takes the carrier's news; returns the part that concerns the supervisor.
    pub(super) fn hear(&mut self, news: News, lease: Option<&Lease>) -> Option<Input> {
        let waited = Boot::now().since(self.began);
        if self.granted.is_none() {
            self.report.waited_ms = ms(waited);
        }
        match news {
            News::Waiting { position, held } => {
                if let Some(outer) = held.holders.iter().find(|holder| self.nest.has(holder.id)) {
                    self.conclude(Code::Usage, &Notice::SelfDeadlock(self.key(), outer.id));
                    return Some(Input::SelfDeadlock);
                }
                self.progress.queued(self.key(), self.began, position, held);
            }
            News::Silent { error, since, until } => self.progress.silent(error, since, until),
            News::Granted { number, sent, left } => {
                self.progress.end();
                (self.report.token, self.granted) = (Some(number), Some(Boot::now()));
                if self.progress.was_shown() {
                    self.say(Incident::Obtained(waited));
                }
                return Some(Input::Granted { sent, left });
            }
            News::NotObtained(end) => return Some(Input::NotObtained(self.not_obtained(&end))),
            News::ShortTtl(round_trip) => self.voice.say(&Notice::ShortTtl { ttl: self.run.ttl, round_trip }),
            News::Warning(text) => self.voice.say(&Notice::Warning(&text)),
            News::ClockJumped(ms) => self.say(Incident::ClockJumped { store: &self.report.store, ms }),
            News::Renewed { sent, left, restored } => {
                self.report.renewals += 1;
                self.renewal_error = None;
                if restored {
                    self.say(Incident::Restored);
                }
                return Some(Input::Renewed { sent, left });
            }
            // An outage may last hours: report only a change of the error.
            News::NotRenewed(error) if self.renewal_error.as_ref() == Some(&error) => {}
            News::NotRenewed(error) => {
                self.say(Incident::NotRenewed(&error));
                self.renewal_error = Some(error);
            }
            News::Lost(loss, look) => {
                self.look_at_loss = look;
                return Some(Input::Lost(loss));
            }
            News::Released(release) => {
                self.released(&release, lease.map(|lease| lease.deadline().left()).unwrap_or_default());
                return Some(Input::Released);
            }
        }
        self.progress.show(&self.voice);
        None
    }

    fn not_obtained(&mut self, end: &End) -> Exit {
        self.progress.end();
        let (code, notice) = match end {
            // The supervisor gave the order and knows the exit; the reason has been said.
            End::GivenUp => return Code::Software.exit(),
            End::Busy { held, waited } => {
                self.report.holder = held.holders.first().map(|holder| HolderView::new(holder, false, held.now_ms));
                (Code::Busy, Notice::Busy { key: self.key(), held, waited: *waited })
            }
            End::Removed => (Code::Busy, Notice::Run(self.key(), Incident::Removed)),
            End::Silent { after, last } => {
                let code = if last.is_transient() { last.code() } else { Code::Unavailable };
                (code, Notice::StoreTimedOut { last, after: *after, advice: self.settings.store.url.advice(last) })
            }
            End::Failed(error) => (error.code(), Notice::StoreFailed(error)),
        };
        self.conclude(code, &notice);
        if code == Code::Busy { Exit::Code(self.run.busy_code) } else { code.exit() }
    }

    /// A failed release is only a warning: the command's status stands. After a loss there is nothing to add.
    fn released(&mut self, release: &Release, left: Duration) {
        if self.report.outcome == Code::Lost || !self.is_started {
            return;
        }
        let keep = self.run.hold_at_least.is_some();
        let incident = match release {
            Release::Done => return,
            Release::Kept { until_ms } => {
                self.report.kept_until_at = Some(instant(*until_ms));
                return self.say(Incident::Kept { until_ms: *until_ms });
            }
            Release::NotOurs => Incident::WasNotHeld { keep },
            Release::Unanswered(error) => Incident::NotReleased { keep, error, left },
        };
        self.conclude(self.report.outcome, &Notice::Run(self.key(), incident));
    }

    pub(super) fn at_risk(&self, since: Boot, ends: Boot) {
        let (error, on_lost) = (self.renewal_error.as_deref(), self.run.on_lost);
        self.say(Incident::AtRisk { silent: Boot::now().since(since), left: ends.left(), error, on_lost });
    }

    pub(super) fn lost(&mut self, loss: Loss) {
        let on_lost = self.is_spawned.then_some(self.run.on_lost);
        if on_lost.is_some_and(|on_lost| on_lost != OnLost::Warn) {
            self.before_kill();
        }
        let (error, look) = (self.renewal_error.clone(), self.look_at_loss.clone().unwrap_or_default());
        let incident = Incident::Lost { loss, error: error.as_deref(), look: &look, on_lost };
        self.conclude(Code::Lost, &Notice::Run(self.key(), incident));
        let other = look.holders.iter().find(|holder| Some(holder.id) != self.report.claim);
        self.report.holder = other.map(|other| HolderView::new(other, false, look.now_ms));
    }

    pub(super) fn overran(&mut self) {
        self.before_kill();
        self.conclude(Code::MaxRuntime, &Notice::Run(self.key(), Incident::Overran(self.run)));
    }

    pub(super) fn keeper_gone(&mut self) -> Input {
        self.before_kill();
        let notice = Notice::Run(self.key(), Incident::KeeperGone { is_spawned: self.is_spawned });
        // An earlier loss remains the outcome.
        match self.report.outcome {
            Code::Lost => self.voice.say(&notice),
            _ => self.conclude(Code::Software, &notice),
        }
        Input::KeeperGone
    }

    /// Once the account is closed, the carrier is expected to end.
    pub(super) fn thread_gone(&mut self) -> Input {
        if !self.is_closed {
            let incident = Incident::ThreadGone { is_held: self.granted.is_some() };
            self.conclude(self.report.outcome, &Notice::Run(self.key(), incident));
        }
        Input::ThreadGone
    }

    pub(super) fn before_spawn(&mut self) {
        (self.is_spawned, self.terminal) = (true, Terminal::now());
    }

    /// Holds further lines back until a full-screen program is gone, since it would wipe them.
    fn before_kill(&mut self) {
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
        self.say(Incident::Outlived(&self.report.unkilled));
    }

    /// The first process ended by itself, or of a signal that rlock forwarded.
    pub(super) fn ran(&mut self) {
        if self.report.outcome == Code::Software {
            self.report.outcome = Code::Ok;
        }
    }

    /// The command, if there was one, is over.
    pub(super) fn close(&mut self) {
        self.is_closed = true;
        if let Some(terminal) = self.to_restore.take() {
            self.voice.resume(Some(terminal));
        }
        self.report.held_ms = self.granted.map(|granted| ms(Boot::now().since(granted)));
    }

    /// Records the exit. A signal before the command's start is the outcome, even if the grant arrived after it.
    pub(super) fn exit(&mut self, exit: Exit) {
        let report = &mut self.report;
        report.code = exit.shown();
        let Exit::Signal(number) = exit else { return };
        report.signal = Some(number);
        if report.outcome != Code::Software || report.why.is_some() || self.is_started {
            return;
        }
        if self.is_spawned {
            report.why = Some("a signal came before the keeper confirmed the start; the command may have run".into());
        } else {
            (report.outcome, report.why) = (Code::Interrupted, Some("a signal ended the wait".into()));
        }
    }
}
