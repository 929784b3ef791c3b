//! The one event loop: it gathers what happened, asks [`super::next`], and carries out the answer.

use std::collections::VecDeque;
use std::io::ErrorKind::{BrokenPipe, ConnectionReset};
use std::mem::take;
use std::os::fd::AsFd;
use std::time::Duration;

use anyhow::Context as _;
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::time::TimeSpec;
use nix::sys::timer::TimerSetTimeFlags;
use nix::sys::timerfd::{ClockId, Expiration, TimerFd, TimerFlags};
use nix::unistd::Pid;

use super::account::Account;
use super::events::{Do, Input};
use super::next::Run;
use crate::child::{self, Program, Why};
use crate::claim::ClaimId;
use crate::clock::{Boot, poll_timeout};
use crate::exit::{Code, Exit};
use crate::hold::carrier::Handle;
use crate::hold::lease::Lease;
use crate::hold::words::{News, Order};
use crate::keeper::{self, Environment, Keeper, KeeperEvent};
use crate::nest::{self, Nest};
use crate::report::{Voice, Who};
use crate::settings::{RunSettings, Settings};
use crate::signal::{self, Signals};
use crate::timing;

/// How long the keeper may take to end.
const BURIAL: Duration = Duration::from_millis(200);
/// How long a release may take when nothing else can be heard.
const LAST_WORDS: Duration = Duration::from_secs(2);
/// How long the lines before a start or a stop may take.
const LINES: Duration = Duration::from_millis(200);

/// How long those that have not died in time are waited for before they are named.
const DYING: Duration = Duration::from_millis(200);

/// What a run has been given.
pub(super) struct Parts {
    pub(super) program: Program,
    pub(super) signals: Signals,
    pub(super) timer: TimerFd,
    pub(super) keeper: Keeper,
    pub(super) voice: Voice,
    pub(super) carrier: Handle,
    pub(super) state: Run,
    pub(super) nest: Nest,
    pub(super) claim: ClaimId,
    pub(super) who: Who,
    pub(super) began: Boot,
}

/// The loop and what it acts on.
pub(super) struct EventLoop<'a> {
    run: &'a RunSettings,
    program: Program,
    signals: Signals,
    /// None once it was let go.
    keeper: Option<Keeper>,
    /// The keeper's pid once it was let go.
    leaving: Option<Pid>,
    carrier: Handle,
    carrier_is_gone: bool,
    state: Run,
    nest: Nest,
    timer: TimerFd,
    first: Option<Pid>,
    account: Account<'a>,
    exit: Option<Exit>,
    /// We were stopped with the command, and have not seen the signal that let us go on.
    has_resumed: bool,
}

/// The loop's timer, to be opened while nothing is asked for yet.
pub(super) fn timer() -> anyhow::Result<TimerFd> {
    TimerFd::new(ClockId::CLOCK_BOOTTIME, TimerFlags::TFD_CLOEXEC | TimerFlags::TFD_NONBLOCK)
        .context(Code::Os.error("cannot open a timer (see ulimit -n)"))
}

impl<'a> EventLoop<'a> {
    pub(super) fn new(settings: &'a Settings, run: &'a RunSettings, parts: Parts) -> Self {
        let Parts { program, signals, timer, keeper, voice, carrier, state, nest, claim, who, began } = parts;
        let account = Account::new(settings, run, voice, (claim, who), began);
        Self {
            run,
            program,
            signals,
            keeper: Some(keeper),
            leaving: None,
            carrier,
            carrier_is_gone: false,
            state,
            nest,
            timer,
            first: None,
            account,
            exit: None,
            has_resumed: false,
        }
    }

    pub(super) fn account(&self) -> &Account<'a> {
        &self.account
    }

    /// Turns until the run is over.
    pub(super) fn run(&mut self) -> anyhow::Result<Exit> {
        loop {
            if let Some(exit) = self.exit {
                self.bury_keeper(Boot::now() + BURIAL);
                self.account.exits(exit);
                return Ok(exit);
            }
            if let Err(error) = self.sleep() {
                self.abandon();
                return Err(error);
            }
            // The keeper first, since it tells things in their order; then the deadline; and signals before the store,
            // so that nothing is spawned after a stop signal.
            self.hear_keeper();
            self.feed(Input::Tick);
            self.account.tell();
            self.hear_signals();
            self.hear_carrier();
        }
    }

    /// Nothing can be heard any more: the command is ended, and then the key given back.
    fn abandon(&mut self) {
        let now = Boot::now();
        let by = self.state.lease().map_or(now + BURIAL, Lease::deadline).min(now + BURIAL);
        let left = self.keeper.as_ref().map(|keeper| keeper.tree().kill(by)).unwrap_or_default();
        self.account.cannot_stop(&left);
        if let Some(keeper) = self.keeper.take().filter(|_| left.is_empty()) {
            self.leaving = Some(keeper.done());
            self.carrier.give_up(now + LAST_WORDS);
        }
        self.account.over();
    }

    /// Waits for the keeper's end, until `by` at most.
    fn bury_keeper(&self, by: Boot) {
        let Some(pid) = self.leaving else { return };
        while !keeper::reap_exited(pid) && Boot::now() < by {
            // A failure is a turn for nothing.
            let _ = poll(&mut [PollFd::new(self.signals.as_fd(), PollFlags::POLLIN)], poll_timeout(by.left()));
            while self.signals.read().is_some() {}
        }
    }

    fn sleep(&mut self) -> anyhow::Result<()> {
        let failed = || Code::Os.error("cannot wait for events");
        match [self.state.wake_at(), self.account.tell_at()].into_iter().flatten().min() {
            Some(at) => {
                let flags = TimerSetTimeFlags::TFD_TIMER_ABSTIME;
                self.timer.set(Expiration::OneShot(TimeSpec::from(at.since_boot())), flags).with_context(failed)?;
            }
            None => self.timer.unset().with_context(failed)?,
        }
        let mut fds = vec![
            PollFd::new(self.signals.as_fd(), PollFlags::POLLIN),
            PollFd::new(self.timer.as_fd(), PollFlags::POLLIN),
        ];
        if !self.carrier_is_gone {
            fds.push(PollFd::new(self.carrier.as_fd(), PollFlags::POLLIN));
        }
        if let Some(keeper) = self.keeper.as_ref().filter(|keeper| !keeper.is_gone()) {
            fds.push(PollFd::new(keeper.as_fd(), PollFlags::POLLIN));
        }
        match poll(&mut fds, PollTimeout::NONE) {
            Ok(_) | Err(Errno::EINTR) => Ok(()),
            Err(errno) => Err(errno).with_context(failed),
        }
    }

    fn hear_signals(&mut self) {
        while let Some(received) = self.signals.read() {
            if received.signal == libc::SIGCHLD {
                if let Some(keeper) = &mut self.keeper {
                    keeper.resume_if_stopped();
                    keeper.reap();
                }
                continue;
            }
            // The keeper's end, which is heard of by itself.
            if received.is_from_descriptor() {
                continue;
            }
            let (keeper, sender) = (self.keeper.as_ref(), received.sender);
            let from_command = keeper.zip(sender).is_some_and(|(keeper, sender)| keeper.is_first(sender));
            // Whoever let a stopped job go on has let the command go on with us.
            if received.signal == libc::SIGCONT && take(&mut self.has_resumed) && !self.is_first_stopped() {
                continue;
            }
            let from_terminal = received.is_from_terminal();
            self.feed(Input::Signal { number: received.signal, from_terminal, from_command });
        }
    }

    fn hear_keeper(&mut self) {
        while let Some(event) = self.keeper.as_mut().and_then(Keeper::try_recv) {
            let input = match event {
                KeeperEvent::Started { pid } => {
                    self.first = Some(Pid::from_raw(pid));
                    self.account.started = true;
                    Input::Started
                }
                KeeperEvent::NotStarted { errno } => self.not_started(errno),
                KeeperEvent::Stopped { signal } => Input::Stopped(signal),
                KeeperEvent::Continued => continue,
                KeeperEvent::Ended(ending) => {
                    // A signal to the whole group may have ended it, and ours be unread.
                    self.hear_signals();
                    self.account.ran();
                    Input::Ended(ending)
                }
                KeeperEvent::Signalled { left } | KeeperEvent::Killed { left } => {
                    self.account.cannot_stop(&left);
                    Input::KeeperActed
                }
                KeeperEvent::Gone => self.keeper_gone(),
            };
            self.feed(input);
        }
    }

    fn keeper_gone(&mut self) -> Input {
        self.account.keeper_gone();
        Input::KeeperGone
    }

    fn hear_carrier(&mut self) {
        if self.carrier_is_gone {
            return;
        }
        self.carrier.clear();
        loop {
            match self.carrier.next() {
                Ok(None) => return,
                Ok(Some(news)) => {
                    // After its last word it ends as it should.
                    self.carrier_is_gone = matches!(news, News::NotObtained(_) | News::Released(_));
                    self.take(news);
                    if self.carrier_is_gone {
                        return;
                    }
                }
                Err(_) => {
                    self.carrier_is_gone = true;
                    self.account.thread_gone();
                    self.feed(Input::ThreadGone);
                    return;
                }
            }
        }
    }

    fn take(&mut self, news: News) {
        let input = match news {
            News::Waiting { position, held, now_ms } => {
                let Some(around) = held.holders.iter().find(|one| self.nest.has(one.id)) else {
                    self.account.waits(position, held, now_ms);
                    return;
                };
                self.account.hopeless(around);
                Input::Hopeless
            }
            News::Silent { trouble, since, until } => {
                self.account.silent(trouble, since, until);
                return;
            }
            News::Granted { number, sent, left } => {
                self.account.granted(number);
                Input::Granted { sent, left }
            }
            News::ShortTtl(round_trip) => {
                self.account.short_ttl(round_trip);
                return;
            }
            News::Warning(text) => {
                self.account.warned(&text);
                return;
            }
            News::ClockJumped(ms) => {
                self.account.clock_jumped(ms);
                return;
            }
            News::NotObtained(end) => Input::NotObtained(self.account.not_obtained(end)),
            News::Renewed { sent, left, restored } => {
                self.account.renewed(restored);
                let until = Boot::now() + timing::COUNTING;
                let tasks = self.keeper.as_ref().map(|keeper| keeper.tree().tasks(timing::MOST_TASKS, until));
                self.feed(Input::Counted(tasks.unwrap_or_default()));
                Input::Renewed { sent, left }
            }
            News::NotRenewed(why) => {
                self.account.not_renewed(why);
                return;
            }
            News::Lost(loss, look) => {
                self.account.seen = look;
                Input::Lost(loss)
            }
            News::Released(release) => {
                let left = self.state.lease().map(|lease| lease.deadline().left());
                self.account.released(&release, left.unwrap_or_default());
                Input::Released
            }
        };
        self.feed(input);
    }

    fn feed(&mut self, input: Input) {
        let mut inputs = VecDeque::from([input]);
        while let Some(input) = inputs.pop_front() {
            for todo in self.state.next(input, Boot::now()) {
                inputs.extend(self.carry_out(todo));
            }
        }
    }

    /// Does it, and says what came of it where something did.
    fn carry_out(&mut self, todo: Do) -> Option<Input> {
        match todo {
            Do::GiveUp => {
                self.account.waits_no_more();
                self.carrier.order(Order::give_up(Boot::now()));
            }
            Do::Spawn => return self.spawn(),
            Do::Tell(instants) => {
                if let Some(keeper) = &self.keeper {
                    let ends_at = self.state.lease().map(Lease::ends_at);
                    keeper.set_instants(instants, ends_at);
                    keeper.resume();
                }
            }
            Do::Forward(number) => {
                // It may have ended meanwhile; its pid is still its own.
                let left = self.first.and_then(|first| child::signal(first, number));
                if let Some(left) = left {
                    self.account.not_passed_on(number, left);
                }
            }
            Do::SignalTree(number) => {
                let left = self.keeper.as_ref().map(|keeper| keeper.tree().signal(number)).unwrap_or_default();
                self.account.cannot_stop(&left);
            }
            Do::KillTree { by } => return Some(self.kill_tree(by)),
            Do::Count => {
                let count = self.keeper.as_ref().map_or(0, Keeper::count);
                self.account.counted(count);
                return Some(Input::Left(count));
            }
            Do::SayLost(loss) => self.account.lost(loss),
            Do::SayAtRisk { since, ends } => self.account.at_risk(since, ends),
            Do::SayOverrun => self.account.overran(),
            Do::SayOutlived => self.account.outlived(),
            // It may have gone on since.
            Do::StopSelf(_) if self.first.is_some() && !self.is_first_stopped() => {}
            Do::StopSelf(number) => return Some(self.stop(number)),
            Do::Release { keep_until } => {
                let now = Boot::now();
                let deadline = self.state.lease().map_or(now, Lease::deadline);
                self.let_go(Order::release(deadline, now, keep_until));
            }
            Do::Leave => self.let_go(Order::Leave),
            Do::LeaveToKeeper => {
                // What we close tells it that it is alone.
                self.keeper = None;
                self.let_go(Order::Leave);
            }
            Do::Finish(exit) => self.exit = Some(exit),
        }
        None
    }

    fn spawn(&mut self) -> Option<Input> {
        if self.account.voice.has_terminal() {
            // What the command prints must not stand behind a live line.
            self.account.voice.finish(LINES);
        }
        let environment = self.environment();
        self.account.spawns();
        let told = self.keeper.as_mut().map(|keeper| keeper.spawn(environment));
        self.keeper.iter().for_each(Keeper::resume);
        let error = told?.err()?;
        Some(match error.kind() {
            BrokenPipe | ConnectionReset => self.keeper_gone(),
            _ => self.not_started(error.raw_os_error().unwrap_or(libc::E2BIG)),
        })
    }

    fn stop(&mut self, number: i32) -> Input {
        self.account.stops(self.state.lease().map(|lease| lease.deadline().left()));
        self.account.voice.finish(LINES);
        signal::stop_self(number);
        self.has_resumed = self.first.is_some();
        Input::Tick
    }

    /// The release first: others wait for it, and there is nobody left for the keeper to end.
    fn let_go(&mut self, order: Order) {
        self.carrier.order(order);
        if let Some(keeper) = self.keeper.take() {
            self.leaving = Some(keeper.done());
        }
        self.account.over();
    }

    fn environment(&self) -> Environment {
        let claim = self.account.report.claim.map(|claim| self.nest.with(claim, &self.run.key));
        let token = self.account.report.token.map(|token| token.to_string());
        let pairs = [("RLOCK_KEY", Some(self.run.key.to_string())), ("RLOCK_TOKEN", token), (nest::CLAIM, claim)];
        let set = pairs.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect();
        Environment { set, unset: Vec::new() }
    }

    fn is_first_stopped(&self) -> bool {
        self.first.is_some_and(crate::proc::is_stopped)
    }

    fn kill_tree(&mut self, by: Boot) -> Input {
        let kill = |by| self.keeper.as_ref().map(|keeper| keeper.tree().kill(by)).unwrap_or_default();
        let mut left = kill(by);
        // Who is about to be dead is not to be ended by hand.
        if left.iter().any(|left| left.why == Why::NotDead && !self.account.has_named(left)) {
            left = kill(Boot::now() + DYING);
        }
        self.account.cannot_stop(&left);
        Input::Killed { all: left.is_empty() }
    }

    fn not_started(&mut self, errno: i32) -> Input {
        // The keeper found the lease too old to start anything, also where a renewal was on its way.
        if errno == libc::ETIME {
            return Input::KeeperActed;
        }
        let error = self.program.not_started(errno);
        self.account.not_started(&error);
        Input::NotStarted(error.code.number())
    }
}
