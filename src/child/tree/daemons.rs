//! Tells a command's background work, which needs its lock, from the daemons that it has started.
//!
//! A process is a daemon if it has left the command's session, if it ignores HUP although the command did not start
//! that way, or if it has changed a variable by which Jenkins finds a step's processes. The descendants of a daemon
//! belong to it. So does a process that reads from a daemon through a pipe, as `tee` does after `exec > >(tee log)`:
//! it cannot end before the daemon. So does the subshell that bash keeps for `cd dir && nohup server &`.

use std::collections::{HashSet, VecDeque};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::{env, fmt, iter};

use nix::unistd::{Pid, getsid};

use super::Tree;
use super::listing::Children;
use crate::child::{Program, simple_commands};
use crate::clock::BootInstant;
use crate::sys;
use crate::sys::descriptors::{Depth, Descriptor};
use crate::sys::proc::{self, Stat, listed_children};
use crate::text::shown;

/// The variables by which Jenkins finds the processes of a step or a build. It sets the first in every step.
const JENKINS_VARIABLES: [&str; 3] = ["JENKINS_SERVER_COOKIE", "JENKINS_NODE_COOKIE", "BUILD_ID"];

/// The programs that may start their command in a session of its own.
const NEW_SESSION: [&str; 3] = ["su", "runuser", "sudo"];

/// What a command has started with, and a daemon changes.
#[derive(Debug)]
pub(crate) struct CommandStart {
    /// rlock's session, and the one that the command's first process may have begun.
    sessions: [Option<Pid>; 2],
    /// Whether the command may also have a session that rlock has not seen begin.
    has_unseen_session: bool,
    ignores_hup: bool,
    jenkins_variables: Vec<(&'static str, OsString)>,
    /// The runs that queue for the command's own key. They count as daemons, or the run would wait for itself.
    pub(crate) rivals: Vec<Pid>,
}

impl CommandStart {
    pub(crate) fn of(program: &Program, first: Pid) -> Self {
        let is_jenkins = env::var_os(JENKINS_VARIABLES[0]).is_some();
        let names = JENKINS_VARIABLES.into_iter().filter(|_| is_jenkins);
        let commands = simple_commands::of_arguments(program.argv());
        let mut words = commands.iter().flat_map(|command| &command.words);
        Self {
            sessions: [getsid(None).ok(), Some(first)],
            has_unseen_session: words.any(|word| NEW_SESSION.iter().any(|name| Path::new(word).ends_with(name))),
            ignores_hup: sys::ignored_at_entry() & sys::bit(libc::SIGHUP) != 0 || program.path().ends_with("nohup"),
            jenkins_variables: names.filter_map(|name| Some((name, env::var_os(name)?))).collect(),
            rivals: Vec::new(),
        }
    }

    fn is_daemon(&self, pid: Pid, stat: &Stat) -> bool {
        // A nested run's keeper has its own session but guards work. Its relay is the reverse.
        if proc::is_keeper_name(&stat.comm) {
            return false;
        }
        // A missing variable shows nothing: `env -i` and sudo drop them all.
        let has_changed =
            |(name, value): &(&str, OsString)| proc::variable_of(pid, name).is_some_and(|it| it != *value);
        stat.comm.as_bytes() == proc::RELAY_NAME.to_bytes()
            || self.rivals.contains(&pid)
            || self.has_left_session(stat)
            || stat.ignores(libc::SIGHUP) && !self.ignores_hup
            || self.jenkins_variables.iter().any(has_changed)
            || self.only_awaits_daemon(stat)
    }

    /// In an unseen session, work is what a shell has started with `&`, which ignores INT and QUIT, and has outlived.
    fn has_left_session(&self, stat: &Stat) -> bool {
        let is_work = || {
            let is_orphaned = Stat::of(stat.session).is_none_or(|leader| leader.is_dead());
            // A subshell that has only just been forked ignores nothing yet.
            let is_new = stat.is_fork() && !stat.is_asleep();
            is_orphaned && (is_new || stat.ignores(libc::SIGINT) && stat.ignores(libc::SIGQUIT))
        };
        !(self.sessions.contains(&Some(stat.session)) || self.has_unseen_session && is_work())
    }

    /// Whether this is a subshell that waits for a daemon which it has started on purpose. bash puts the path of the
    /// program that it starts into `_`.
    fn only_awaits_daemon(&self, stat: &Stat) -> bool {
        let Some(child) = stat.is_fork().then(|| stat.awaited_child()).flatten() else { return false };
        let is_detacher = |path: OsString| ["nohup", "setsid"].iter().any(|name| Path::new(&path).ends_with(name));
        let is_meant = self.rivals.contains(&child) || proc::variable_of(child, "_").is_some_and(is_detacher);
        is_meant && Stat::of(child).is_some_and(|stat| self.is_daemon(child, &stat))
    }
}

/// A background process that needs the command's lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackgroundProcess {
    pid: Pid,
    name: String,
}

impl BackgroundProcess {
    /// A subshell has its script's name, so the program that it waits for says more.
    pub(crate) fn or_its_program(self) -> Self {
        let child = Stat::of(self.pid).filter(Stat::is_fork).and_then(|stat| stat.awaited_child());
        child.and_then(|pid| Some(Self { pid, name: Stat::of(pid)?.comm })).unwrap_or(self)
    }
}

impl fmt::Display for BackgroundProcess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}` (pid {})", shown(&self.name, 32), self.pid)
    }
}

impl Tree {
    /// Excludes the daemons.
    #[must_use]
    pub(crate) fn without_daemons(self, command: &CommandStart) -> Self {
        let (daemons, others): (Vec<_>, Vec<_>) = self.sorted(command).partition(|(_, is_daemon)| *is_daemon);
        let mut spared: Vec<_> = daemons.iter().map(|(daemon, _)| daemon.pid).collect();
        let mut readers: Vec<_> = others.iter().filter_map(|(it, _)| Some((it.pid, input_pipe(it.pid)?))).collect();

        // A reader may feed the next, as in `nohup server | ts | logger &`.
        let mut checked = 0;
        while checked < spared.len() && !readers.is_empty() {
            let pipes = pipes_written_by(spared[checked]);
            spared.extend(readers.extract_if(.., |(_, pipe)| pipes.contains(pipe)).map(|(pid, _)| pid));
            checked += 1;
        }
        self.without(&spared)
    }

    /// Returns the oldest background process that is no daemon. It prefers one that reads from no pipe, which takes
    /// only a few reads of /proc. It can miss a process that forks and exits meanwhile.
    pub(crate) fn worker(&self, command: &CommandStart) -> Option<BackgroundProcess> {
        let workers = |tree: &Self| tree.sorted(command).filter_map(|(it, is_daemon)| (!is_daemon).then_some(it));
        workers(self)
            .find(|worker| input_pipe(worker.pid).is_none())
            .or_else(|| workers(&self.clone().without_daemons(command)).next())
    }

    /// Yields the live processes, parents first, each with whether it is a daemon. Leaves out a daemon's descendants.
    fn sorted<'a>(&self, command: &'a CommandStart) -> impl Iterator<Item = (BackgroundProcess, bool)> + use<'a> {
        let children = Children::new(listed_children);
        let except = self.except.clone();
        let mut parents: VecDeque<_> = self.roots().collect();
        let mut pending = VecDeque::new();
        iter::from_fn(move || {
            loop {
                let Some(pid) = pending.pop_front() else {
                    pending.extend(children.of(parents.pop_front()?).unwrap_or_default());
                    continue;
                };
                let Some(stat) = Stat::of(pid).filter(|stat| stat.needs_lock() && !except.contains(&pid)) else {
                    continue;
                };
                let is_daemon = command.is_daemon(pid, &stat);
                parents.extend((!is_daemon).then_some(pid));
                return Some((BackgroundProcess { pid, name: stat.comm }, is_daemon));
            }
        })
    }
}

/// The name of the pipe or FIFO that is the stdin of `pid`.
fn input_pipe(pid: Pid) -> Option<PathBuf> {
    let stdin = Descriptor { pid, number: libc::STDIN_FILENO };
    stdin.target().filter(|_| stdin.is_pipe())
}

/// The names of what `daemon` and its descendants have open for writing.
fn pipes_written_by(daemon: Pid) -> HashSet<PathBuf> {
    let mut family = vec![daemon];
    Tree::below(daemon).visit(listed_children, BootInstant::now(), |_, pid| family.push(pid));
    let descriptors = family.into_iter().flat_map(|pid| Depth::Shallow.descriptors_of(pid));
    descriptors.filter(|fd| fd.is_for_writing()).filter_map(Descriptor::target).collect()
}
