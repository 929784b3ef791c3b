//! What happens next in a run: the state of the one event loop and its pure decisions.
//!
//! An [`Input`] and the present instant go in, [`Do`]s come out. Nothing here reads a clock, a socket or a process.

use std::iter;
use std::mem;
use std::time::Duration;

use super::events::{Do, Input, Manner};
use crate::child::Ending;
use crate::clock::Boot;
use crate::exit::{Code, Exit};
use crate::hold::lease::{Act, Lease, Loss};
use crate::{signal, timing};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Asking for the key, or giving up and ending like this.
    Asking { giving_up: Option<Exit> },
    /// The key is ours, but the lease has too little left: a renewal must come first, by `until`.
    Late { until: Boot },
    /// The keeper was told to start the command.
    Starting,
    /// The command runs.
    Running,
    /// The first process ended; what it left is being counted.
    Counting,
    /// What it left got the signal and gets KILL at `kill_at`.
    Ending { kill_at: Boot },
    /// The tree is being killed.
    Killing,
    /// The tree was killed, and some could not be: the key is held on until they have ended. They are looked at next at
    /// `look_at`.
    Outlived { look_at: Boot },
    /// The key is being given back.
    Releasing,
    /// Over.
    Over,
}

impl Phase {
    /// Whether there may be a command that a lost lease must end.
    fn has_command(self) -> bool {
        matches!(self, Self::Starting | Self::Running | Self::Counting | Self::Ending { .. } | Self::Outlived { .. })
    }
}

/// How often the tree is looked at while it ends.
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// How often those are looked at, and killed once more, who could not be ended: it may take hours.
const OUTLIVED_EVERY: Duration = Duration::from_millis(100);

/// The state of a run.
pub struct Run {
    manner: Manner,
    phase: Phase,
    lease: Option<Lease>,
    /// What is left of the command is ended with this: the stop signal that came while it ran, or TERM where its first
    /// process died of a signal.
    stop: Option<i32>,
    /// The lease is lost and the command is being stopped, or was.
    loss: Option<Loss>,
    /// When the keeper was told to start the command.
    spawned: Option<Boot>,
    /// The command was started.
    is_started: bool,
    /// The command has run too long, had its signal, and gets KILL at this instant.
    overrun: Option<Boot>,
    /// Signals that came before the command had started.
    early: Vec<i32>,
    /// Nobody is there to release the key.
    leave: bool,
    /// Some could not be killed, and that was said.
    has_outlived: bool,
    exit: Exit,
    look_at: Option<Boot>,
}

impl Run {
    /// A run that has just asked for the key.
    pub fn new(manner: Manner) -> Self {
        Self {
            manner,
            phase: Phase::Asking { giving_up: None },
            lease: None,
            stop: None,
            loss: None,
            spawned: None,
            is_started: false,
            overrun: None,
            early: Vec::new(),
            leave: false,
            has_outlived: false,
            exit: Code::Software.exit(),
            look_at: None,
        }
    }

    /// The lease, once there is one.
    pub fn lease(&self) -> Option<&Lease> {
        self.lease.as_ref()
    }

    /// When [`Input::Tick`] is due at the latest.
    pub fn wake_at(&self) -> Option<Boot> {
        let lease = self.lease.as_ref().filter(|_| self.phase.has_command()).and_then(Lease::next_at);
        let ending = match self.phase {
            Phase::Ending { kill_at: at } | Phase::Late { until: at } | Phase::Outlived { look_at: at } => Some(at),
            _ => None,
        };
        let overrun = self.overrun_at().filter(|_| matches!(self.phase, Phase::Starting | Phase::Running));
        [lease, ending, overrun, self.look_at].into_iter().flatten().min()
    }

    /// When something is due since the command runs too long: its signal, then its KILL.
    fn overrun_at(&self) -> Option<Boot> {
        self.overrun.or(self.spawned.zip(self.manner.max_runtime).map(|(spawned, most)| spawned + most))
    }

    /// What is to be done about `input` at `now`.
    pub fn next(&mut self, input: Input, now: Boot) -> Vec<Do> {
        // The deadline goes first: after a pause what came in may be long out of date. But the keeper tells things in
        // their order, and an end that comes before its own signals came before any deadline; so nothing that is read
        // with it brings the deadline between. A tick follows them.
        let mut todo = match input {
            Input::Started
            | Input::NotStarted(_)
            | Input::Stopped(_)
            | Input::Ended(_)
            | Input::Left(_)
            | Input::Counted(_)
            | Input::Signal { .. } => Vec::new(),
            _ => self.tick(now),
        };
        match input {
            Input::Stopped(number) if signal::is_job_control(number) => todo.push(Do::StopSelf(number)),
            Input::Tick | Input::Stopped(_) => {}
            Input::Signal { number, from_terminal, from_command } => {
                todo.extend(self.signalled(number, from_terminal, from_command, now));
            }
            Input::Granted { sent, left } => todo.extend(self.granted(sent, left, now)),
            Input::Hopeless => {
                if let Phase::Asking { giving_up: giving_up @ None } = &mut self.phase {
                    *giving_up = Some(Code::Usage.exit());
                    todo.push(Do::GiveUp);
                }
            }
            Input::NotObtained(exit) => {
                let exit = match self.phase {
                    Phase::Asking { giving_up: None } => exit,
                    Phase::Asking { giving_up: Some(exit) } => exit,
                    _ => self.exit,
                };
                todo.extend([Do::Leave, self.finish(exit)]);
            }
            Input::Renewed { sent, left } => todo.extend(self.renewed(sent, left, now)),
            // The keeper hears of it with the renewal that follows.
            Input::Counted(tasks) => self.lease.iter_mut().for_each(|lease| lease.counted(tasks)),
            Input::Lost(loss) => todo.extend(self.lost(loss, now)),
            Input::Released => todo.push(self.finish(self.exit)),
            Input::ThreadGone => todo.extend(self.thread_gone()),
            Input::Started => todo.extend(self.started()),
            Input::NotStarted(code) => {
                if self.phase == Phase::Starting {
                    self.exit = Exit::Code(code);
                    todo.extend(self.release());
                }
            }
            Input::Ended(ending) => todo.extend(self.ended(ending)),
            Input::KeeperActed => todo.extend(self.keeper_acted(now)),
            Input::KeeperGone => todo.extend(self.keeper_gone(now)),
            Input::Left(count) => todo.extend(self.left(count, now)),
            Input::Killed { all } => todo.extend(self.killed(all, now)),
        }
        todo
    }

    fn renewed(&mut self, sent: Boot, left: Duration, now: Boot) -> Vec<Do> {
        let Some(lease) = &mut self.lease else { return Vec::new() };
        lease.renewed(sent, left);
        let instants = Do::Tell(lease.instants());
        let spawns = matches!(self.phase, Phase::Late { .. }) && lease.is_held(now);
        iter::once(instants).chain(spawns.then(|| self.spawn(now))).collect()
    }

    fn lost(&mut self, loss: Loss, now: Boot) -> Vec<Do> {
        let mut todo = Vec::new();
        if matches!(self.phase, Phase::Late { .. }) {
            todo.extend(self.lost_for_good(loss));
            todo.extend(self.release());
        }
        let act = self.lease.as_mut().and_then(|lease| lease.lost(loss, now));
        todo.extend(self.act(act, now));
        todo
    }

    fn tick(&mut self, now: Boot) -> Vec<Do> {
        match self.phase {
            Phase::Starting | Phase::Running | Phase::Ending { .. } | Phase::Outlived { .. } => {}
            Phase::Late { until } if now >= until => {
                let said = self.lost_for_good(Loss::Late);
                return said.into_iter().chain(self.release()).collect();
            }
            _ => return Vec::new(),
        }
        let act = self.lease.as_mut().and_then(|lease| lease.due(now));
        let mut todo = self.act(act, now);
        if self.loss.is_none() && self.overrun_at().is_some_and(|at| now >= at) {
            todo.extend(self.overrun(now));
        }
        match self.phase {
            Phase::Ending { kill_at } if now >= kill_at => todo.push(self.kill(now)),
            Phase::Outlived { look_at } if now >= look_at => todo.push(self.kill(now)),
            Phase::Starting if self.look_at.is_some_and(|at| now >= at) => {
                self.exit = self.stop.map_or(self.exit, Exit::Signal);
                todo.push(self.kill(now));
            }
            Phase::Ending { .. } if self.look_at.is_some_and(|at| now >= at) => {
                self.look_at = Some(now + LOOK_EVERY);
                todo.push(Do::Count);
            }
            _ => {}
        }
        todo
    }

    fn act(&mut self, act: Option<Act>, now: Boot) -> Vec<Do> {
        let Some(act) = act else { return Vec::new() };
        match act {
            Act::AtRisk { since, ends } if self.phase.has_command() => vec![Do::SayAtRisk { since, ends }],
            Act::AtRisk { .. } => Vec::new(),
            Act::Warn(loss) if matches!(self.phase, Phase::Outlived { .. }) => {
                [Do::SayLost(loss)].into_iter().chain(self.leave_to_keeper()).collect()
            }
            Act::Warn(loss) => vec![Do::SayLost(loss)],
            Act::Signal(_) | Act::Kill(_) if !self.phase.has_command() => Vec::new(),
            // There is nothing yet that a signal could ask to end, and what would start after it must not; or all have
            // had KILL.
            Act::Signal(loss) if !matches!(self.phase, Phase::Starting | Phase::Outlived { .. }) => {
                let said = self.lost_for_good(loss);
                let instants = self.lease.as_ref().and_then(Lease::instants);
                said.into_iter().chain([Do::SignalTree(self.manner.signal), Do::Tell(instants)]).collect()
            }
            Act::Signal(loss) | Act::Kill(loss) => {
                let said = self.lost_for_good(loss);
                said.into_iter().chain([self.kill(now)]).collect()
            }
        }
    }

    /// The command has run as long as it may: the signal to its tree, and KILL after the grace. One that has ended, and
    /// only what it left is being ended, has run in time.
    fn overrun(&mut self, now: Boot) -> Vec<Do> {
        let is_first = self.overrun.is_none();
        let todo = match self.phase {
            Phase::Running if is_first => {
                self.overrun = Some(now + self.manner.plan.grace);
                vec![Do::SayOverrun, Do::SignalTree(self.manner.signal)]
            }
            Phase::Starting => vec![Do::SayOverrun, self.kill(now)],
            Phase::Running => vec![self.kill(now)],
            _ => return Vec::new(),
        };
        self.exit = Code::MaxRuntime.exit();
        todo
    }

    fn spawn(&mut self, now: Boot) -> Do {
        self.phase = Phase::Starting;
        self.spawned = Some(now);
        Do::Spawn
    }

    fn lost_for_good(&mut self, loss: Loss) -> Option<Do> {
        let first = self.loss.is_none();
        self.loss.get_or_insert(loss);
        self.exit = Code::Lost.exit();
        first.then_some(Do::SayLost(loss))
    }

    /// The keeper has signalled or killed the tree: it need not get the signal again, but KILL follows in time, also
    /// where a renewal was on its way.
    fn keeper_acted(&mut self, now: Boot) -> Vec<Do> {
        let act = self.lease.as_mut().and_then(|lease| lease.lost(Loss::Late, now));
        let mut todo = self.act(act, now);
        todo.retain(|todo| !matches!(todo, Do::SignalTree(_)));
        todo.extend(self.lost_for_good(Loss::Late));
        todo
    }

    fn signalled(&mut self, number: i32, from_terminal: bool, from_command: bool, now: Boot) -> Vec<Do> {
        match &mut self.phase {
            Phase::Asking { .. } if number == libc::SIGTSTP => vec![Do::StopSelf(number)],
            Phase::Asking { giving_up } if signal::is_deadly(number) && giving_up.is_none() => {
                *giving_up = Some(Exit::Signal(number));
                vec![Do::GiveUp]
            }
            Phase::Late { .. } if signal::is_deadly(number) => {
                self.exit = Exit::Signal(number);
                self.release()
            }
            Phase::Starting | Phase::Running => {
                if signal::is_stop(number) {
                    self.stop.get_or_insert(number);
                    if self.phase == Phase::Starting {
                        // A start may hang: its file on a server that is silent, or itself stopped on the way.
                        self.look_at.get_or_insert(now + self.manner.plan.grace);
                    }
                }
                if from_command || !self.manner.forward || !signal::is_forwardable(number) {
                    Vec::new()
                } else if self.phase == Phase::Starting {
                    // What the terminal gave to all came too early for the command, or may have.
                    self.early.push(number);
                    Vec::new()
                } else if from_terminal {
                    Vec::new()
                } else {
                    vec![Do::Forward(number)]
                }
            }
            _ => Vec::new(),
        }
    }

    /// A command is started only under a lease that is held now: this process may have been stopped since the answer.
    fn granted(&mut self, sent: Boot, left: Duration, now: Boot) -> Vec<Do> {
        let lease = Lease::granted(self.manner.plan, sent, left);
        let (instants, deadline, is_held) = (lease.instants(), lease.deadline(), lease.is_held(now));
        self.lease = Some(lease);
        match self.phase {
            Phase::Asking { giving_up: None } if !is_held => {
                self.phase = Phase::Late { until: (now + timing::LONGEST_TRY).max(deadline) };
                Vec::new()
            }
            Phase::Asking { giving_up: None } => {
                vec![Do::Tell(instants), self.spawn(now)]
            }
            // It was told to give up, and the grant crossed that word on its way: the same order releases it.
            Phase::Asking { giving_up: Some(exit) } => {
                self.exit = exit;
                self.phase = Phase::Releasing;
                Vec::new()
            }
            _ => Vec::new(),
        }
    }

    fn started(&mut self) -> Vec<Do> {
        if self.phase != Phase::Starting {
            return Vec::new();
        }
        self.phase = Phase::Running;
        self.is_started = true;
        self.look_at = None;
        self.early.drain(..).map(Do::Forward).collect()
    }

    fn ended(&mut self, ending: Ending) -> Vec<Do> {
        if !matches!(self.phase, Phase::Starting | Phase::Running) {
            return Vec::new();
        }
        if self.loss.is_none() && self.overrun.is_none() {
            self.exit = match ending {
                Ending::Code(code) => Exit::Code(u8::try_from(code).unwrap_or(u8::MAX)),
                Ending::Signal(number) => Exit::Signal(number),
            };
            // Whoever dies of a signal has not ended its children, as it may when it ends by itself.
            if matches!(ending, Ending::Signal(_)) {
                self.stop.get_or_insert(libc::SIGTERM);
            }
        }
        self.phase = Phase::Counting;
        vec![Do::Count]
    }

    /// After an ordinary end what is left runs on; after a stop signal, a death by signal or a loss it is ended first.
    fn left(&mut self, count: usize, now: Boot) -> Vec<Do> {
        match self.phase {
            Phase::Counting | Phase::Ending { .. } | Phase::Killing if count == 0 => self.release(),
            Phase::Killing => self.outlived(now),
            Phase::Counting => match (self.stop, self.loss, self.overrun) {
                (None, None, None) => self.release(),
                // The whole tree has had its signal, and the lease says when KILL comes.
                (_, Some(_), _) => {
                    let kill_at = self.lease.as_ref().and_then(Lease::next_at).unwrap_or(now);
                    self.end(kill_at, now)
                }
                (_, None, Some(kill_at)) => self.end(kill_at, now),
                (Some(number), None, None) => {
                    let mut todo = self.end(now + self.manner.plan.grace, now);
                    todo.insert(0, Do::SignalTree(number));
                    todo
                }
            },
            _ => Vec::new(),
        }
    }

    fn end(&mut self, kill_at: Boot, now: Boot) -> Vec<Do> {
        self.phase = Phase::Ending { kill_at };
        self.look_at = Some(now + LOOK_EVERY);
        Vec::new()
    }

    fn kill(&mut self, now: Boot) -> Do {
        (self.phase, self.look_at) = (Phase::Killing, None);
        if self.has_outlived {
            return Do::KillTree { by: now };
        }
        // Long enough for a tree that dies slowly, and while the lease is lost never past the deadline that is ahead.
        // While it is held nothing is heard of renewals meanwhile: of what they leave, 1/3 of the ttl at least, this
        // takes a part, and whoever lives then is killed once more.
        let slack = timing::slack(self.manner.plan.ttl, 0);
        let deadline = self.lease.as_ref().map_or(now, Lease::deadline);
        let by = if self.loss.is_some() { deadline } else { now + self.manner.plan.ttl / 10 };
        Do::KillTree { by: by.max(now + slack) }
    }

    /// Nobody gets the key while something lives that should be dead, unless the lease is lost.
    fn killed(&mut self, all: bool, now: Boot) -> Vec<Do> {
        match self.phase {
            Phase::Killing if all && self.has_outlived => vec![Do::Count],
            Phase::Killing if all => self.release(),
            Phase::Killing if self.loss.is_some() => self.leave_to_keeper(),
            Phase::Killing => self.outlived(now),
            _ => Vec::new(),
        }
    }

    fn outlived(&mut self, now: Boot) -> Vec<Do> {
        self.phase = Phase::Outlived { look_at: now + OUTLIVED_EVERY };
        let is_first = !mem::replace(&mut self.has_outlived, true);
        if is_first { vec![Do::SayOutlived] } else { Vec::new() }
    }

    fn leave_to_keeper(&mut self) -> Vec<Do> {
        vec![Do::LeaveToKeeper, self.finish(self.exit)]
    }

    fn keeper_gone(&mut self, now: Boot) -> Vec<Do> {
        match self.phase {
            Phase::Starting | Phase::Running | Phase::Counting | Phase::Ending { .. } => {
                if self.loss.is_none() {
                    self.exit = Code::Software.exit();
                }
                vec![self.kill(now)]
            }
            Phase::Asking { .. } | Phase::Late { .. } => {
                self.exit = Code::Software.exit();
                self.phase = Phase::Releasing;
                vec![Do::GiveUp]
            }
            Phase::Killing | Phase::Outlived { .. } | Phase::Releasing | Phase::Over => Vec::new(),
        }
    }

    /// Without the thread nobody renews: the deadline ends the command, and the lease lapses by itself.
    fn thread_gone(&mut self) -> Vec<Do> {
        self.leave = true;
        match self.phase {
            Phase::Asking { .. } | Phase::Late { .. } => vec![Do::Leave, self.finish(Code::Software.exit())],
            Phase::Releasing => vec![self.finish(self.exit)],
            _ => Vec::new(),
        }
    }

    fn release(&mut self) -> Vec<Do> {
        if matches!(self.phase, Phase::Releasing | Phase::Over) {
            return Vec::new();
        }
        self.look_at = None;
        if self.leave {
            return vec![Do::Leave, self.finish(self.exit)];
        }
        self.phase = Phase::Releasing;
        vec![Do::Release { keep_until: self.keep_until() }]
    }

    /// A command that ran keeps the key for the next one's sake; a lease that is lost keeps nothing.
    fn keep_until(&self) -> Option<Boot> {
        let started = self.spawned.filter(|_| self.loss.is_none() && self.is_started)?;
        self.manner.hold_at_least.map(|least| started + least)
    }

    fn finish(&mut self, exit: Exit) -> Do {
        self.phase = Phase::Over;
        Do::Finish(exit)
    }
}

#[cfg(test)]
mod tests;
