//! Reads the signs by which a process shows that it is no work of its command.

use std::collections::HashSet;
use std::env;
use std::ffi::OsString;
use std::path::PathBuf;

use nix::unistd::{Pid, getsid};

use super::rule::Role;
use super::{BackgroundProcess, user_change};
use crate::child::Program;
use crate::clock::BootInstant;
use crate::sys::descriptors::{Depth, Descriptor};
use crate::sys::dispositions::Dispositions;
use crate::sys::listeners::Listeners;
use crate::sys::proc::{self, Stat};
use crate::{sys, timing};

/// The variables by which Jenkins finds the processes of a step or a build. It sets the first in every step.
const JENKINS_VARIABLES: [&str; 3] = ["JENKINS_SERVER_COOKIE", "JENKINS_NODE_COOKIE", "BUILD_ID"];

/// The programs that ignore HUP while they install packages, and pass that on.
const INSTALLERS: [&str; 5] = ["apt", "apt-get", "aptitude", "dpkg", "unattended-upgr"];

/// The signals that a script ignores in what it starts with `&`.
const IGNORED_IN_BACKGROUND: [i32; 2] = [libc::SIGINT, libc::SIGQUIT];

/// What a command has started with, and a daemon changes.
#[derive(Debug)]
pub(crate) struct CommandStart {
    /// rlock's session, and the one that the command's first process may have begun.
    sessions: [Option<Pid>; 2],
    /// Whether the command may also have a session that rlock has not seen begin, and its work can be told there.
    has_unseen_session: bool,
    ignores_hup: bool,
    jenkins_variables: Vec<(&'static str, OsString)>,
    /// The files that rlock has open. Any process may have inherited them, such as a socket from systemd.
    passed_on: HashSet<PathBuf>,
    /// The pids and start times of the work that rlock has begun to stop.
    stopped: HashSet<(Pid, u64)>,
    /// The runs that queue for the command's own key. They count as daemons, or the run would wait for itself.
    pub(crate) rivals: Vec<Pid>,
}

impl CommandStart {
    pub(crate) fn of(program: &Program, first: Pid) -> Self {
        let is_jenkins = env::var_os(JENKINS_VARIABLES[0]).is_some();
        let names = JENKINS_VARIABLES.into_iter().filter(|_| is_jenkins);
        let changes_user = user_change::is_in(program.argv());
        let was_ignored = |signal| sys::ignored_at_entry() & sys::bit(signal) != 0;
        Self {
            sessions: [getsid(None).ok(), Some(first)],
            has_unseen_session: changes_user && !IGNORED_IN_BACKGROUND.into_iter().all(was_ignored),
            ignores_hup: was_ignored(libc::SIGHUP) || program.path().ends_with("nohup"),
            jenkins_variables: names.filter_map(|name| Some((name, env::var_os(name)?))).collect(),
            passed_on: Descriptor::all_of(Pid::this()).filter_map(Descriptor::target).collect(),
            stopped: HashSet::new(),
            rivals: Vec::new(),
        }
    }

    /// Makes this `work` stay work until it is dead.
    pub(crate) fn note_stopped(&mut self, work: impl Iterator<Item = BackgroundProcess>) {
        self.stopped.extend(work.map(|process| (process.pid, process.started)));
    }

    pub(super) fn has_stopped(&self, stat: &Stat) -> bool {
        self.stopped.contains(&(stat.pid, stat.started))
    }

    pub(super) fn sessions(&self) -> Vec<Pid> {
        self.sessions.into_iter().flatten().collect()
    }

    /// The role that a process shows by itself. An orphan has no `parent`, and `sessions` are the command's.
    pub(super) fn sign(&self, stat: &Stat, parent: Option<&Stat>, sessions: &[Pid], listeners: &mut Listeners) -> Role {
        // A nested run's keeper has a session of its own, but guards work.
        if proc::is_keeper_name(&stat.comm) {
            return Role::Work;
        }
        if stat.comm.as_bytes() == proc::RELAY_NAME.to_bytes() {
            return Role::Relay;
        }

        let is_orphan = parent.is_none();
        let has_left_session = self.has_left_session(stat, sessions);
        // A shell that has become `tail -f` by an exec may have started work before.
        let is_follower = is_orphan && follows_file(stat);
        let is_daemon = is_orphan && has_left_session
            || is_follower && !proc::has_live_child(stat.pid, None)
            || self.rivals.contains(&stat.pid)
            || !self.ignores_hup && Dispositions::of(stat.pid).ignores(libc::SIGHUP)
            || self.hides_from_jenkins(stat.pid);
        let listens = !is_daemon && self.listens(stat.pid, listeners);
        if is_daemon || listens && stat.had_started_by(BootInstant::now().before(timing::SETTLE).since_boot()) {
            Role::Daemon
        } else if has_left_session {
            Role::Detached
        } else if listens {
            Role::Starting
        } else if is_follower || is_orphan && stat.comm == "sleep" {
            Role::Idle
        } else {
            Role::Work
        }
    }

    /// In an unseen session, work is what a shell has started with `&`, and has outlived.
    pub(super) fn has_left_session(&self, stat: &Stat, sessions: &[Pid]) -> bool {
        let is_work = || {
            let is_orphaned = Stat::of(stat.session).is_none_or(|leader| leader.is_dead());
            // A subshell that has only just been forked ignores nothing yet.
            let is_new = stat.is_fork() && !stat.is_asleep();
            let signals = Dispositions::of(stat.pid);
            is_orphaned && (is_new || IGNORED_IN_BACKGROUND.into_iter().all(|signal| signals.ignores(signal)))
        };
        !(sessions.contains(&stat.session) || self.has_unseen_session && is_work())
    }

    /// A missing variable shows nothing: `env -i` and sudo drop them all.
    fn hides_from_jenkins(&self, pid: Pid) -> bool {
        self.jenkins_variables.iter().any(|(name, value)| proc::variable_of(pid, name).is_some_and(|it| it != *value))
    }

    fn listens(&self, pid: Pid, listeners: &mut Listeners) -> bool {
        let mut files = Descriptor::all_of(pid).filter_map(Descriptor::target);
        files.any(|file| !self.passed_on.contains(&file) && listeners.contains(pid, &file))
    }

    /// The name of the pipe or FIFO that is the stdin of `pid`, unless it is rlock's too.
    pub(super) fn input_pipe(&self, pid: Pid) -> Option<PathBuf> {
        let stdin = Descriptor { pid, number: libc::STDIN_FILENO };
        stdin.target().filter(|name| !self.passed_on.contains(name) && stdin.is_pipe())
    }
}

/// Whether `pid` is known to have no stdin.
pub(super) fn has_closed_stdin(pid: Pid) -> bool {
    Descriptor { pid, number: libc::STDIN_FILENO }.target().is_none() && !proc::hides_descriptors(pid)
}

/// Whether the process and its descendants are work, whatever they show.
pub(super) fn is_installer(stat: &Stat) -> bool {
    INSTALLERS.contains(&stat.comm.as_str())
}

/// The session that su or sudo has begun for its `child`, as in `su postgres -c pg_dump &`. It is the command's.
pub(super) fn session_started_for(child: &Stat, parent: &Stat) -> Option<Pid> {
    (child.session == child.pid && user_change::PROGRAMS.contains(&parent.comm.as_str())).then_some(child.session)
}

/// The names of what `pid` has open for writing.
pub(super) fn files_written_by(pid: Pid) -> Vec<PathBuf> {
    Depth::Shallow.descriptors_of(pid).filter(|fd| fd.is_for_writing()).filter_map(Descriptor::target).collect()
}

/// Whether the process is `tail -f`. Any other tail ends by itself, and may be work, as in `tail -n +2 rows | load &`.
fn follows_file(stat: &Stat) -> bool {
    let is_follow = |word: &String| match word.strip_prefix("--") {
        Some(long) => long.starts_with('f'),
        None => word.starts_with(['-', '+']) && word.contains(['f', 'F']),
    };
    stat.comm == "tail" && proc::arguments_of(stat.pid).iter().skip(1).any(is_follow)
}
