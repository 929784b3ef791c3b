//! What a run says and reports about itself.

use std::time::Duration;

use crate::child::Survivor;
use crate::claim::{ClaimId, Entry};
use crate::clock::{Boot, ms};
use crate::exit::{Code, Error, Exit};
use crate::hold::lease::{Loss, OnLost};
use crate::hold::words::{End, Release};
use crate::report::{self, HolderView, Report, Silence, Terminal, Voice, Waiting, Who};
use crate::settings::{RunSettings, Settings};
use crate::signal;
use crate::store::{Look, StoreError};
use crate::text::instant;

/// The account of one run.
pub(super) struct Account<'a> {
    run: &'a RunSettings,
    pub(super) voice: Voice,
    pub(super) report: Report,
    began: Boot,
    granted: Option<Boot>,
    /// Whether the keeper was told to start the command: it may run from then on.
    pub(super) spawned: bool,
    /// Whether the command was started.
    pub(super) started: bool,
    waiting: Waiting,
    /// What the store said last of a wait that goes on.
    wait: Option<Wait>,
    /// It has not answered since.
    silent: Option<Silent>,
    silence: Silence,
    /// Why the last renewal failed.
    trouble: Option<String>,
    /// What a loss was seen with.
    pub(super) seen: Option<Look>,
    is_closed: bool,
    /// The terminal as it was before the command.
    terminal: Option<Terminal>,
    /// The same once the command is to be ended by us, who put it back then.
    put_back: Option<Terminal>,
    /// Those who were named as not to be stopped.
    named: Vec<Survivor>,
}

/// What a waiter was told.
struct Wait {
    position: usize,
    held: Look,
    now_ms: u64,
    at: Boot,
}

/// A store that does not answer.
struct Silent {
    trouble: String,
    since: Boot,
    until: Boot,
}

impl<'a> Account<'a> {
    pub(super) fn new(
        settings: &Settings,
        run: &'a RunSettings,
        voice: Voice,
        (claim, who): (ClaimId, Who),
        began: Boot,
    ) -> Self {
        let mut report = Report::new(&run.key, settings.store.url.name());
        (report.claim, report.who) = (Some(claim), who);
        Self {
            run,
            voice,
            report,
            began,
            granted: None,
            spawned: false,
            started: false,
            waiting: Waiting::default(),
            wait: None,
            silent: None,
            silence: Silence::default(),
            trouble: None,
            seen: None,
            is_closed: false,
            terminal: None,
            put_back: None,
            named: Vec::new(),
        }
    }

    fn key(&self) -> &'a str {
        self.run.key.as_str()
    }

    fn ended_as(&mut self, outcome: Code, why: String) {
        (self.report.outcome, self.report.why) = (outcome, Some(why));
    }

    pub(super) fn waits(&mut self, position: usize, held: Look, now_ms: u64) {
        self.report.waited_ms = ms(Boot::now().since(self.began));
        self.wait = Some(Wait { position, held, now_ms, at: Boot::now() });
        self.silent = None;
        self.tell();
    }

    pub(super) fn silent(&mut self, trouble: String, since: Boot, until: Boot) {
        self.silent = Some(Silent { trouble, since, until });
        self.tell();
    }

    pub(super) fn at_risk(&self, since: Boot, ends: Boot) {
        let (silent, left) = (Boot::now().since(since), ends.left());
        self.voice.say(&report::at_risk(self.key(), silent, left, self.trouble.as_deref(), self.run.on_lost));
    }

    /// Tells of the wait if it is time to. What the store said last goes on: leases run, the wait grows.
    pub(super) fn tell(&mut self) {
        if let Some(Silent { trouble, since, until }) = &self.silent {
            self.silence.tell(&self.voice, *since, Boot::now(), *until, trouble);
            return;
        }
        let Some(Wait { position, held, now_ms, at }) = &self.wait else { return };
        let (now, key) = (Boot::now(), self.run.key.as_str());
        let now_ms = now_ms + ms(now.since(*at));
        self.waiting.tell(&self.voice, now.since(self.began), key, *position, held, now_ms);
    }

    /// When [`Self::tell`] has something new though nothing happens.
    pub(super) fn tell_at(&self) -> Option<Boot> {
        if let Some(Silent { since, .. }) = &self.silent {
            return self.silence.next(&self.voice, *since, Boot::now());
        }
        self.wait.as_ref()?;
        Some(self.began + self.waiting.next(&self.voice, Boot::now().since(self.began))?)
    }

    /// The wait is over, or about to be.
    pub(super) fn waits_no_more(&mut self) {
        (self.wait, self.silent) = (None, None);
    }

    pub(super) fn hopeless(&mut self, around: &Entry) {
        let line = report::hopeless(self.key(), around);
        self.voice.say(&line);
        self.ended_as(Code::Config, line);
    }

    pub(super) fn granted(&mut self, number: u64) {
        self.waits_no_more();
        self.report.waited_ms = ms(Boot::now().since(self.began));
        self.report.token = Some(number);
        if self.waiting.is_told() {
            self.voice.say_waiting(&report::obtained(self.key(), Duration::from_millis(self.report.waited_ms)));
        }
        self.granted = Some(Boot::now());
    }

    pub(super) fn short_ttl(&self, round_trip: Duration) {
        self.voice.say(&report::short_ttl(self.run.ttl, round_trip));
    }

    pub(super) fn warned(&self, warning: &str) {
        self.voice.say(warning);
    }

    pub(super) fn clock_jumped(&self, ms: i64) {
        self.voice.say(&report::clock_jumped(self.key(), &self.report.store, ms));
    }

    pub(super) fn renewed(&mut self, restored: bool) {
        self.report.renewals += 1;
        self.trouble = None;
        if restored {
            self.voice.say_verbose(&report::restored(self.key()));
        }
    }

    pub(super) fn not_renewed(&mut self, why: String) {
        // A store that is away for hours is told of once, and again when it is away otherwise.
        if self.trouble.as_ref() != Some(&why) {
            self.voice.say_verbose(&report::not_renewed(self.key(), &why));
        }
        self.trouble = Some(why);
    }

    pub(super) fn keeper_gone(&mut self) {
        self.ends();
        let line = report::keeper_gone(self.key(), self.spawned);
        self.voice.say(&line);
        // Of a lease that was lost before, this is only a part.
        if self.report.outcome != Code::Lost {
            self.ended_as(Code::Software, line);
        }
    }

    /// Once the account is closed the thread ends as it should.
    pub(super) fn thread_gone(&mut self) {
        if !self.is_closed {
            let line = report::thread_gone(self.key(), self.granted.is_some());
            self.voice.say(&line);
            self.report.why = Some(line);
        }
    }

    pub(super) fn stops(&self, left: Option<Duration>) {
        self.voice.say(&report::stopped(self.key(), left));
    }

    pub(super) fn not_started(&mut self, error: &Error) {
        self.voice.say(&error.to_string());
        self.ended_as(error.code, error.to_string());
    }

    /// Says why the key was not obtained, and with which code rlock ends.
    pub(super) fn not_obtained(&mut self, end: End) -> Exit {
        self.waits_no_more();
        let key = self.key();
        self.report.waited_ms = ms(Boot::now().since(self.began));
        let (outcome, code, line) = match end {
            // Where it was not a signal, what it was has been said.
            End::GivenUp => return Code::Software.exit(),
            End::Busy { held, waited, now_ms } => {
                self.report.holder = held.holders.first().map(|one| HolderView::new(one, false, now_ms));
                let line = report::busy(key, &held, now_ms, waited);
                self.voice.say_busy(&line);
                self.ended_as(Code::Busy, line);
                return Exit::Code(self.run.busy_code);
            }
            End::Removed => (Code::Busy, self.run.busy_code, report::removed(key)),
            End::Silent { after, last: last @ StoreError::HostExhausted(_) } => {
                (Code::Software, Code::Os.number(), report::silent(after, &last))
            }
            End::Silent { after, last } => {
                (Code::Unavailable, Code::Unavailable.number(), report::silent(after, &last))
            }
            End::TooFew(text) => (Code::Unavailable, Code::Unavailable.number(), format!("{text}; not run")),
            End::Refused(text) => (Code::Refused, Code::Refused.number(), text),
            End::Config(text) => (Code::Config, Code::Config.number(), text),
            End::Limit(text) => (Code::Software, Code::Os.number(), text),
        };
        self.voice.say(&line);
        self.ended_as(outcome, line);
        Exit::Code(code)
    }

    /// The command is about to be started.
    pub(super) fn spawns(&mut self) {
        self.spawned = true;
        self.terminal = Terminal::now();
    }

    /// The command is about to be ended by us: what is said comes when a program that draws the whole screen is gone.
    fn ends(&mut self) {
        let Some(terminal) = self.terminal.take() else { return };
        if terminal.is_changed() {
            self.voice.hold();
        }
        self.put_back = Some(terminal);
    }

    pub(super) fn lost(&mut self, loss: Loss) {
        let on_lost = self.spawned.then_some(self.run.on_lost);
        if on_lost.is_some_and(|on_lost| on_lost != OnLost::Warn) {
            self.ends();
        }
        let line = report::lost(self.key(), loss, self.trouble.as_deref(), self.seen.as_ref(), on_lost);
        self.voice.say(&line);
        self.ended_as(Code::Lost, line);
        self.report.holder = self.seen.as_ref().and_then(|look| {
            let other = look.holders.iter().find(|held| Some(held.id) != self.report.claim)?;
            Some(HolderView::new(other, false, look.now_ms))
        });
    }

    pub(super) fn overran(&mut self) {
        self.ends();
        let run = self.run;
        let line =
            report::overran(self.key(), run.max_runtime.unwrap_or_default(), &signal::name(run.signal), run.grace);
        self.voice.say(&line);
        self.ended_as(Code::MaxRuntime, line);
    }

    /// Each of them is said once.
    pub(super) fn cannot_stop(&mut self, left: &[Survivor]) {
        if left.is_empty() {
            return;
        }
        self.report.unkilled = left.iter().map(|left| left.pid).collect();
        if left.iter().any(|left| !self.has_named(left)) {
            self.voice.say(&report::cannot_stop(left));
            self.named.extend_from_slice(left);
        }
    }

    /// Whether it was said that this process cannot be stopped.
    pub(super) fn has_named(&self, left: &Survivor) -> bool {
        self.named.iter().any(|named| (named.pid, named.why) == (left.pid, left.why))
    }

    pub(super) fn not_passed_on(&mut self, number: i32, left: Survivor) {
        if !self.has_named(&left) {
            self.voice.say(&report::not_passed_on(&signal::name(number), &left));
            self.named.push(left);
        }
    }

    pub(super) fn outlived(&self) {
        // It may take hours, in which this must be seen.
        self.voice.resume(None);
        self.voice.say(&report::outlived(self.key(), &self.report.unkilled));
    }

    pub(super) fn counted(&mut self, left: usize) {
        self.report.left_running = u32::try_from(left).unwrap_or(u32::MAX);
    }

    /// The command, if there was one, is over.
    pub(super) fn over(&mut self) {
        self.is_closed = true;
        if let Some(terminal) = self.put_back.take() {
            self.voice.resume(Some(terminal));
        }
        if let Some(granted) = self.granted {
            self.report.held_ms = Some(ms(Boot::now().since(granted)));
        }
    }

    /// The first process ended by itself, or of a signal that rlock passed on.
    pub(super) fn ran(&mut self) {
        if self.report.outcome == Code::Software {
            self.report.outcome = Code::Ok;
        }
    }

    /// A release that failed keeps the command's status; after a loss there is nothing more to say.
    pub(super) fn released(&mut self, release: &Release, lease_left: Duration) {
        if self.report.outcome == Code::Lost || !self.started {
            return;
        }
        let line = match release {
            Release::Done => return,
            Release::Kept { until_ms } => {
                let until = instant(*until_ms);
                self.voice.say_verbose(&report::kept(self.key(), &until));
                self.report.kept_until_at = Some(until);
                return;
            }
            Release::NotOurs => report::was_not_ours(self.key(), self.run.hold_at_least.is_some()),
            Release::Unanswered(why) if self.run.hold_at_least.is_some() => {
                report::not_kept(self.key(), why, lease_left)
            }
            Release::Unanswered(why) => report::unreleased(self.key(), why, lease_left),
        };
        self.voice.say(&line);
        self.report.why = Some(line);
    }

    /// A signal that came before there was a command is all that became of the run, also where the grant crossed it.
    pub(super) fn exits(&mut self, exit: Exit) {
        let is_told = self.report.outcome != Code::Software || self.report.why.is_some() || self.started;
        match exit {
            Exit::Signal(_) if !is_told && self.spawned => {
                let why = "a signal came before the keeper told of the start; the command may have run";
                self.ended_as(Code::Software, why.into());
            }
            Exit::Signal(_) if !is_told => self.ended_as(Code::Interrupted, "a signal ended the wait".into()),
            _ => {}
        }
        self.report.code = exit.shown();
        self.report.signal = if let Exit::Signal(number) = exit { Some(number) } else { None };
    }
}
