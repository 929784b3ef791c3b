//! Tells a command's background work, which needs its lock, from the daemons that it has started.
//!
//! `signs.rs` reads what a process shows by itself, and `rule.rs` draws the conclusions for its relatives.

mod rule;
mod signs;
mod user_change;

use std::collections::{HashSet, VecDeque};
use std::time::Duration;
use std::{fmt, thread};

use nix::unistd::Pid;

use self::rule::{Relations, Role};
pub(crate) use self::signs::CommandStart;
use super::Tree;
use super::listing::Children;
use crate::clock::BootInstant;
use crate::sys::listeners::Listeners;
use crate::sys::proc::{self, Stat, listed_children};
use crate::text::shown;
use crate::timing;

/// A process that has outlived its command's first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackgroundProcess {
    pid: Pid,
    started: u64,
    session: Pid,
    name: String,
}

impl BackgroundProcess {
    fn of(stat: &Stat) -> Self {
        Self { pid: stat.pid, started: stat.started, session: stat.session, name: stat.comm.clone() }
    }

    fn stat(&self) -> Option<Stat> {
        Stat::of(self.pid).filter(|stat| stat.started == self.started && stat.needs_lock())
    }

    pub(crate) fn is_alive(&self) -> bool {
        self.stat().is_some()
    }

    /// Returns the process under its present name, if it stays in its session. A daemon that has only just been forked
    /// may be about to leave, so this waits until the process sleeps or has begun to work.
    pub(crate) fn if_staying(&self) -> Option<Self> {
        let deadline = BootInstant::now() + timing::SETTLE;
        loop {
            let stat = self.stat().filter(|stat| stat.session == self.session)?;
            if stat.is_asleep() || stat.ticks_used > 1 || deadline.left().is_zero() {
                return Some(Self::of(&stat));
            }
            thread::sleep(Duration::from_millis(1));
        }
    }
}

impl fmt::Display for BackgroundProcess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}` (pid {})", shown(&self.name, 32), self.pid)
    }
}

/// The live processes of a tree, parents first, each with its role. It can miss one that forks and exits meanwhile.
pub(crate) struct Census {
    stats: Vec<Stat>,
    relations: Vec<Relations>,
    signs: Vec<Role>,
    roles: Vec<Role>,
}

impl Tree {
    pub(crate) fn census(&self, command: &CommandStart) -> Census {
        let (stats, mut relations) = self.relatives();
        let mut listeners = Listeners::default();
        let mut sessions = command.sessions();
        let mut signs = Vec::new();
        let mut installs = Vec::new();
        for (stat, relation) in stats.iter().zip(&mut relations) {
            let parent = relation.parent.map(|at| &stats[at]);
            sessions.extend(parent.and_then(|parent| signs::session_started_for(stat, parent)));
            let is_installing = signs::is_installer(stat) || relation.parent.is_some_and(|at| installs[at]);
            installs.push(is_installing);
            signs.push(if relation.parent.is_some_and(|at| signs[at] == Role::Daemon) {
                // That spares the search for its sockets.
                Role::Daemon
            } else if is_installing {
                Role::Work
            } else {
                command.sign(stat, parent, &sessions, &mut listeners)
            });
            relation.is_stopped = command.has_stopped(stat);
            relation.input = command.input_pipe(stat.pid);
        }

        if relations.iter().any(|it| it.input.is_some()) && signs.iter().any(|sign| *sign != Role::Work) {
            for (stat, relation) in stats.iter().zip(&mut relations) {
                relation.outputs = signs::files_written_by(stat.pid);
            }
        }
        Census { roles: rule::roles(&relations, signs.clone()), stats, relations, signs }
    }

    /// Lists the live processes, parents first, with how they depend on their parents and children.
    fn relatives(&self) -> (Vec<Stat>, Vec<Relations>) {
        let children = Children::new(listed_children);
        let mut seen: HashSet<Pid> = self.except.iter().chain(&self.through).copied().collect();
        let (mut stats, mut relations): (Vec<Stat>, Vec<Relations>) = (Vec::new(), Vec::new());
        for root in self.roots() {
            let mut parents = VecDeque::from([(root, None::<usize>)]);
            while let Some((pid, parent)) = parents.pop_front() {
                let listed = children.of(pid).unwrap_or_default();
                let found: Vec<_> = listed.into_iter().filter(|child| seen.insert(*child)).map(Stat::of).collect();
                if let Some(at) = parent.filter(|_| !found.is_empty()) {
                    relations[at].is_waiting = found.iter().all(Option::is_some) && stats[at].is_still_asleep();
                }
                // A nested run's witness is idle, and ends with its keeper.
                let counts = |stat: &Stat| stat.needs_lock() && stat.comm.as_bytes() != proc::WITNESS_NAME.to_bytes();
                for stat in found.into_iter().flatten().filter(counts) {
                    parents.push_back((stat.pid, Some(stats.len())));
                    let birth = (stat.started, stat.pid.as_raw());
                    relations.push(Relations {
                        parent,
                        birth,
                        is_subshell: stat.is_subshell(),
                        ..Relations::default()
                    });
                    stats.push(stat);
                }
            }
        }
        (stats, relations)
    }
}

impl Census {
    /// The processes that need no lock.
    pub(crate) fn spared(&self) -> Vec<Pid> {
        self.those(|role| role != Role::Work).map(|at| self.stats[at].pid).collect()
    }

    /// The processes that need the lock.
    pub(crate) fn work(&self) -> impl Iterator<Item = BackgroundProcess> {
        self.those(|role| role == Role::Work).map(|at| BackgroundProcess::of(&self.stats[at]))
    }

    /// The work that a message names: the oldest, and preferably the first of its pipeline.
    pub(crate) fn worker(&self) -> Option<BackgroundProcess> {
        self.first_of_pipeline().or_else(|| self.work().next())
    }

    /// The oldest work that reads from no pipe of the command.
    fn first_of_pipeline(&self) -> Option<BackgroundProcess> {
        self.named(self.those(|role| role == Role::Work).filter(|at| self.relations[*at].input.is_none()))
    }

    /// Whether all work reads from a pipe of the command, or has closed its stdin, as `tee` does just before it exits.
    pub(crate) fn has_only_readers(&self) -> bool {
        let is_reader = |at: usize| self.relations[at].input.is_some() || signs::has_closed_stdin(self.stats[at].pid);
        self.those(|role| role == Role::Work).all(is_reader)
    }

    /// Whether some work may turn out to be the wrapper of a listener that is starting.
    pub(crate) fn is_unsettled(&self) -> bool {
        let is_work = |at: usize| self.roles[at] == Role::Work;
        self.those(|role| role == Role::Starting).any(|at| self.relations[at].parent.is_some_and(is_work))
    }

    /// The oldest process, whatever its role.
    pub(crate) fn any(&self) -> Option<BackgroundProcess> {
        self.named(self.those(|role| role != Role::Relay))
    }

    /// The processes of the command's session that need no lock, and are not rlock's. A server comes before its
    /// wrapper and its reader.
    pub(crate) fn spared_in_session(&self, command: &CommandStart) -> Vec<BackgroundProcess> {
        let sessions = command.sessions();
        let is_named = |stat: &Stat| !proc::is_helper_name(&stat.comm) && !command.has_left_session(stat, &sessions);
        let mut spared: Vec<_> =
            self.those(|role| role != Role::Work).filter(|at| is_named(&self.stats[*at])).collect();
        // A run that waits for the key will have the lock, so its wrapper and its reader are no news.
        if self.stats.iter().any(|stat| command.rivals.contains(&stat.pid)) {
            spared.retain(|at| self.signs[*at] != Role::Work);
        }
        spared.sort_by_cached_key(|at| (self.signs[*at] == Role::Work, self.relations[*at].is_subshell));
        spared.into_iter().map(|at| BackgroundProcess::of(&self.stats[at])).collect()
    }

    fn those(&self, is_wanted: impl Fn(Role) -> bool) -> impl Iterator<Item = usize> {
        (0..self.roles.len()).filter(move |at| is_wanted(self.roles[*at]))
    }

    /// Returns the first of the `candidates`. The child of a subshell or of an idle process says more.
    fn named(&self, mut candidates: impl Iterator<Item = usize>) -> Option<BackgroundProcess> {
        let mut named = candidates.next()?;
        for at in candidates {
            let is_only_parent = self.relations[named].is_subshell || self.signs[named] == Role::Idle;
            if is_only_parent && self.relations[at].parent == Some(named) {
                named = at;
            }
        }
        Some(BackgroundProcess::of(&self.stats[named]))
    }
}
