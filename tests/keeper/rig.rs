//! Starts a parent, sends it commands, and observes its processes.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::Duration;

use kit::promptly;
use nix::unistd::Pid;
use rlock::child::ChildStatus;
use rlock::clock::BootInstant;
use rlock::keeper::{Environment, KeeperEvent};
use rlock::sys;
use tempfile::TempDir;

use crate::parent;

/// Only a hang takes this long.
pub(crate) const PATIENCE: Duration = Duration::from_secs(10);

#[must_use]
pub(crate) struct Rig<'a> {
    through: Vec<&'a str>,
    take: &'a str,
    is_typing: bool,
    dir: TempDir,
}

impl<'a> Rig<'a> {
    /// A parent with a fresh working directory.
    pub(crate) fn new() -> Self {
        Self { through: Vec::new(), take: "-", is_typing: false, dir: TempDir::new().unwrap() }
    }

    /// Starts the parent through this wrapper command.
    pub(crate) fn through(mut self, args: &[&'a str]) -> Self {
        self.through = args.to_vec();
        self
    }

    /// The parent takes this descriptor for itself.
    pub(crate) fn taking(mut self, fd: &'a str) -> Self {
        self.take = fd;
        self
    }

    /// With a standard input that [`Parent::type_in`] writes to.
    pub(crate) fn typing(mut self) -> Self {
        self.is_typing = true;
        self
    }

    pub(crate) fn path(&self) -> &Path {
        self.dir.path()
    }

    /// Starts the parent, which forks the keeper. The command is not spawned yet.
    #[track_caller]
    pub(crate) fn start(self, command: &[&str]) -> Parent {
        let address = self.path().join("socket");
        let listener = UnixListener::bind(&address).unwrap();
        let own = std::env::current_exe().unwrap();
        let mut args: Vec<_> = self.through.iter().map(std::ffi::OsString::from).collect();
        args.extend([own.into(), parent::ROLE.into(), address.into(), self.take.into()]);
        args.extend(command.iter().map(std::ffi::OsString::from));
        let child = kit::isolated(&args[0])
            .args(&args[1..])
            .current_dir(self.path())
            .stdin(if self.is_typing { Stdio::piped() } else { Stdio::null() })
            .stdout(File::create(self.path().join("stdout")).unwrap())
            .spawn()
            .unwrap();
        listener.set_nonblocking(true).unwrap();
        let (socket, _) = kit::until("the parent connects", || listener.accept().ok());
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        let lines = BufReader::new(socket.try_clone().unwrap());
        let mut parent = Parent { child, socket, lines, keeper: Pid::from_raw(0), dir: self.dir, hello: String::new() };
        parent.hello = parent.line();
        if let Some(pid) = parent.hello.strip_prefix("keeper ") {
            parent.keeper = pid_of(pid);
        }
        parent
    }

    /// Starts the parent and spawns the command.
    #[track_caller]
    pub(crate) fn run(self, command: &[&str]) -> (Parent, Pid) {
        let mut parent = self.start(command);
        let first = parent.spawn();
        (parent, first)
    }
}

/// A running parent with all its processes, which are killed when it is dropped.
pub(crate) struct Parent {
    pub(crate) child: Child,
    /// The pid as the parent sees it, which may be in another PID namespace.
    pub(crate) keeper: Pid,
    /// The parent's first line.
    pub(crate) hello: String,
    socket: UnixStream,
    lines: BufReader<UnixStream>,
    dir: TempDir,
}

impl Parent {
    pub(crate) fn pid(&self) -> Pid {
        pid_of(&self.child.id())
    }

    pub(crate) fn path(&self) -> &Path {
        self.dir.path()
    }

    #[track_caller]
    pub(crate) fn type_in(&mut self, text: &[u8]) {
        self.child.stdin.as_mut().unwrap().write_all(text).unwrap();
    }

    /// The parent's next line; empty at end of file.
    #[track_caller]
    pub(crate) fn line(&mut self) -> String {
        let mut line = String::new();
        self.lines.read_line(&mut line).expect("the parent says something in time");
        line.trim_end().to_owned()
    }

    /// The keeper's next event.
    #[track_caller]
    pub(crate) fn event(&mut self) -> KeeperEvent {
        let mut line = self.line();
        // Skip the SIGCONT with which a test resumed the parent.
        while line.starts_with("received 18 ") {
            line = self.line();
        }
        serde_json::from_str(&line).unwrap_or_else(|_| panic!("not an event: {line:?}"))
    }

    /// How the first process ended, which must be the next event.
    #[track_caller]
    pub(crate) fn ending(&mut self) -> ChildStatus {
        match self.event() {
            KeeperEvent::Ended(ending) => ending,
            other => panic!("{other:?}"),
        }
    }

    #[track_caller]
    pub(crate) fn send(&mut self, command: &str) {
        writeln!(self.socket, "{command}").unwrap();
    }

    /// Sends a command and waits for the acknowledgement.
    #[track_caller]
    pub(crate) fn execute(&mut self, command: &str) {
        self.send(command);
        assert_eq!(self.line(), "ok");
    }

    #[track_caller]
    pub(crate) fn spawn_with(&mut self, environment: &Environment) -> KeeperEvent {
        self.execute(&format!("spawn {}", serde_json::to_string(environment).unwrap()));
        self.event()
    }

    #[track_caller]
    pub(crate) fn spawn(&mut self) -> Pid {
        match self.spawn_with(&Environment::default()) {
            KeeperEvent::Started { pid } => Pid::from_raw(pid),
            other => panic!("{other:?}"),
        }
    }

    /// Sets the keeper's deadlines.
    #[track_caller]
    pub(crate) fn deadlines(&mut self, signal_at: Option<BootInstant>, kill_at: BootInstant) {
        let ms = |at: BootInstant| at.since_boot().as_millis().to_string();
        self.execute(&format!("deadlines {} {}", signal_at.map_or("-".into(), ms), ms(kill_at)));
    }

    /// Has the parent kill the tree, and returns the survivors.
    #[track_caller]
    pub(crate) fn kill_tree(&mut self, within_ms: u32) -> Vec<rlock::child::Survivor> {
        self.killed_by("kill", within_ms)
    }

    /// The same, after the keeper has died unnoticed.
    #[track_caller]
    pub(crate) fn kill_tree_alone(&mut self, within_ms: u32) -> Vec<rlock::child::Survivor> {
        self.killed_by("kill-alone", within_ms)
    }

    #[track_caller]
    fn killed_by(&mut self, command: &str, within_ms: u32) -> Vec<rlock::child::Survivor> {
        self.send(&format!("{command} {within_ms}"));
        let line = self.line();
        let left = serde_json::from_str(line.strip_prefix("left ").unwrap_or_else(|| panic!("{line:?}"))).unwrap();
        assert_eq!(self.line(), "ok");
        left
    }

    /// The lines of a file in the working directory, once there are `count`.
    #[track_caller]
    pub(crate) fn lines_of(&self, name: &str, count: usize) -> Vec<String> {
        let path = self.path().join(name);
        let lines = || fs::read_to_string(&path).unwrap_or_default().lines().map(str::to_owned).collect::<Vec<_>>();
        promptly(name, || lines().len() >= count);
        lines()
    }

    #[track_caller]
    pub(crate) fn pids_of(&self, name: &str, count: usize) -> Vec<Pid> {
        self.lines_of(name, count).iter().map(pid_of).collect()
    }

    /// Waits for the parent's exit: its code, or minus the signal.
    #[track_caller]
    pub(crate) fn end(&mut self) -> i32 {
        let status = promptly("the parent exits", || self.child.try_wait().unwrap());
        status.code().unwrap_or_else(|| -status.signal().unwrap())
    }

    /// The targets of the keeper's descriptors.
    pub(crate) fn held_by_the_keeper(&self) -> Vec<String> {
        let names = fs::read_dir(format!("/proc/{}/fd", self.keeper)).unwrap().flatten();
        names.map(|name| fs::read_link(name.path()).unwrap_or_default().display().to_string()).collect()
    }

    /// Waits until the keeper has finished starting the command and its timer is set.
    #[track_caller]
    pub(crate) fn await_idle_keeper(&self) {
        let has_let_go = || self.held_by_the_keeper().iter().filter(|target| *target == "/dev/null").count() == 3;
        promptly("the keeper closes its streams", has_let_go);
        promptly("the keeper waits", || state(self.keeper) == Some('S'));
    }

    /// The rig's live processes but the witness, recognised by their working directory.
    pub(crate) fn processes(&self) -> Vec<Pid> {
        let all = fs::read_dir("/proc").unwrap().flatten();
        let here = all.filter(|name| fs::read_link(name.path().join("cwd")).is_ok_and(|cwd| cwd == self.path()));
        here.filter_map(|name| name.file_name().to_str()?.parse().ok().map(Pid::from_raw))
            .filter(|pid| alive(*pid) && !is_witness(*pid))
            .collect()
    }
}

impl Drop for Parent {
    fn drop(&mut self) {
        kit::within(PATIENCE, || {
            let left = self.processes();
            for pid in &left {
                let _ = sys::kill(*pid, libc::SIGKILL);
            }
            left.is_empty()
        });
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

pub(crate) fn pid_of(number: &(impl ToString + ?Sized)) -> Pid {
    Pid::from_raw(number.to_string().parse().unwrap())
}

/// A process's state letter, if the process exists.
fn is_witness(pid: Pid) -> bool {
    fs::read(format!("/proc/{pid}/comm")).is_ok_and(|name| name == b"signal-witness\n")
}

pub(crate) fn state(pid: Pid) -> Option<char> {
    kit::state(&pid.to_string())
}

pub(crate) fn alive(pid: Pid) -> bool {
    !matches!(state(pid), None | Some('Z' | 'X'))
}

#[track_caller]
pub(crate) fn all_alive(pids: &[Pid]) {
    for pid in pids {
        assert!(alive(*pid), "{pid} is dead; all: {pids:?}");
    }
}

/// Whether all these processes die within this time.
pub(crate) fn all_die(pids: &[Pid], within: Duration) -> bool {
    kit::within(within, || !pids.iter().any(|pid| alive(*pid))).is_some()
}

#[track_caller]
pub(crate) fn signal(pid: Pid, signal: i32) {
    sys::kill(pid, signal).unwrap();
}

/// Sends SIGSTOP and waits until the process has stopped.
#[track_caller]
pub(crate) fn stop(pid: Pid) {
    signal(pid, libc::SIGSTOP);
    promptly("a process stops", || state(pid) == Some('T'));
}
