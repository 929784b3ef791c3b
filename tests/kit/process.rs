//! Starting rlock, checking how it exited, and observing processes.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::io::{PipeReader, PipeWriter, Read, Write as _};
use std::os::fd::AsFd;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::sync::mpsc;

use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rlock::clock::BootInstant;
use serde_json::Value;

use crate::{PATIENCE, leftovers, until, within};

/// A command that logs TERM in `got` and exits.
pub const EXITS_ON_TERM: &str = "trap 'echo TERM > got; exit 0' TERM; echo $$ > pid; while :; do sleep 0.05; done";

/// A program for `perl -e` that writes its pid, logs signals in `got`, and exits once `stop` exists. A shell would not
/// do: it merges signals, and bash 5.2 spins for ever on an INT that comes just as it begins to wait for a child.
pub const LOGS_SIGNALS: &str = r#"
    sub note { my ($name, $text) = @_; open my $file, ">>", $name or die; print $file "$text\n"; }
    for my $signal (qw(TERM INT HUP QUIT USR1 USR2 CONT WINCH)) { $SIG{$signal} = sub { note("got", $signal) }; }
    note("keeper", getppid);
    note("pid", $$);
    select undef, undef, undef, 0.01 until -e "stop";"#;

/// A command with a background child and a child in its own session. Each writes its pid and loops forever.
pub const TREE: &str = "echo $$ > first; \
    sh -c 'echo $$ > child; while :; do sleep 0.01; done' & \
    setsid sh -c 'echo $$ > session; while :; do sleep 0.01; done' & \
    while :; do sleep 0.01; done";

/// A [`TREE`] that ignores stop signals.
pub fn stubborn_tree() -> String {
    format!("trap '' TERM INT HUP; {TREE}")
}

/// The path of the rlock under test. Cargo gives it only to test targets, which it builds in `deps/` beside rlock.
/// `RLOCK_TEST_BINARY` names another build instead.
pub fn binary() -> PathBuf {
    let beside_us = || std::env::current_exe().unwrap().parent().unwrap().with_file_name("rlock");
    ["RLOCK_TEST_BINARY", "CARGO_BIN_EXE_rlock"]
        .into_iter()
        .find_map(std::env::var_os)
        .map_or_else(beside_us, PathBuf::from)
}

/// Runs a script of `scripts/` that installs a server, and returns the directory that it prints.
pub(crate) fn installed_by(script: &str) -> PathBuf {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../scripts").join(script);
    let done = Command::new(path).stderr(Stdio::inherit()).output().unwrap();
    assert!(done.status.success(), "scripts/{script} has failed");
    String::from_utf8(done.stdout).unwrap().trim_end().into()
}

/// A process that is killed on drop.
pub struct Killed(pub Child);

impl Drop for Killed {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// `rlock` with these arguments, no inherited settings and no input.
pub fn rlock<A: AsRef<OsStr>>(args: impl IntoIterator<Item = A>) -> Cmd {
    let mut command = crate::isolated(binary());
    command.args(args).stdin(Stdio::null());
    // Nearly every test has a server that has only just started, and has lost nothing.
    command.env("RLOCK_RECOVERY_GRACE", "0");
    Cmd(command)
}

/// A command that has not been started.
#[must_use]
pub struct Cmd(pub Command);

impl Cmd {
    /// Another program with this command's environment and directory.
    pub fn sibling(&self, program: &str) -> Self {
        let mut other = Command::new(program);
        for (name, value) in self.0.get_envs() {
            match value {
                Some(value) => other.env(name, value),
                None => other.env_remove(name),
            };
        }
        if let Some(dir) = self.0.get_current_dir() {
            other.current_dir(dir);
        }
        Self(other).stdin(Stdio::null())
    }

    /// Prefixes the command with a wrapper such as `nohup` or `setsid --wait`.
    pub fn under(self, wrapper: &[&str]) -> Self {
        let mut outer = self.sibling(wrapper[0]);
        outer.0.args(&wrapper[1..]).arg(self.0.get_program()).args(self.0.get_args());
        outer
    }

    pub fn env(mut self, name: &str, value: impl AsRef<OsStr>) -> Self {
        self.0.env(name, value);
        self
    }

    /// Leaves `--recovery-grace` at its default.
    pub fn with_default_grace(mut self) -> Self {
        self.0.env_remove("RLOCK_RECOVERY_GRACE");
        self
    }

    pub fn stdin(mut self, from: impl Into<Stdio>) -> Self {
        self.0.stdin(from);
        self
    }

    /// Starts the command and captures its output.
    #[track_caller]
    pub fn start(mut self) -> Running {
        let child = self.0.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        Running(Killed(child))
    }

    /// Runs the command to completion.
    #[track_caller]
    pub fn done(self) -> Done {
        self.start().done()
    }
}

/// A running command, killed on drop.
pub struct Running(Killed);

impl From<Child> for Running {
    fn from(child: Child) -> Self {
        Self(Killed(child))
    }
}

/// Kills a process after [`PATIENCE`] unless it is dropped first, which ends a blocking read of its output.
#[must_use]
pub struct Watchdog {
    _cancel: mpsc::Sender<()>,
}

impl Watchdog {
    pub fn on(child: &Child) -> Self {
        let pid = Pid::from_raw(i32::try_from(child.id()).unwrap());
        let (cancel, cancelled) = mpsc::channel();
        std::thread::spawn(move || {
            if cancelled.recv_timeout(PATIENCE) == Err(mpsc::RecvTimeoutError::Timeout) {
                let _ = kill(pid, Signal::SIGKILL);
            }
        });
        Self { _cancel: cancel }
    }
}

impl Running {
    pub fn pid(&self) -> Pid {
        Pid::from_raw(i32::try_from(self.0.0.id()).unwrap())
    }

    #[track_caller]
    pub fn signal(&self, signal: Signal) {
        send(&self.pid().to_string(), signal);
    }

    /// The pid of rlock's keeper, which must have been forked already.
    pub fn keeper(&self) -> String {
        children(&self.pid().to_string()).remove(0)
    }

    /// The pid of the command's first process, once it is forked. The keeper's other child does not send SIGCHLD.
    pub fn command(&self) -> Option<String> {
        let exit_signal = |pid: &str| {
            let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
            stat.rsplit(')').next()?.split_whitespace().nth(35)?.parse().ok()
        };
        children(&self.keeper()).into_iter().find(|pid| exit_signal(pid) == Some(Signal::SIGCHLD as i32))
    }

    /// Kills rlock and leaves its claims in the store, as the failure of its host would. The keeper releases nothing
    /// whose claim file is closed, and killing it too would be a race.
    pub fn crash(&self) {
        let pid = self.pid().to_string();
        freeze_server(&pid);
        for fd in fs::read_dir(format!("/proc/{pid}/fd")).unwrap().flatten() {
            if fs::read_link(fd.path()).is_ok_and(|path| path.parent() == Some(Path::new("/dev/shm"))) {
                // A folder of the local store may be there too, and refuses this.
                let _ = fs::File::create(fd.path());
            }
        }
        self.signal(Signal::SIGKILL);
    }

    /// Waits until stderr has text or is closed, and leaves it unread. A store shows a renewal before rlock has read
    /// the reply, and a run whose command ends in between says nothing about it.
    #[track_caller]
    pub fn await_message(&self) {
        let stderr = self.0.0.stderr.as_ref().expect("stderr is captured").as_fd();
        until("it prints a message", || {
            poll(&mut [PollFd::new(stderr, PollFlags::POLLIN)], PollTimeout::ZERO) == Ok(1)
        });
    }

    /// Whether the command has exited.
    pub fn is_over(&mut self) -> bool {
        self.0.0.try_wait().unwrap().is_some()
    }

    /// Waits for the exit and ignores the status.
    #[track_caller]
    pub fn ended(mut self) {
        let child = &mut self.0.0;
        assert!(within(PATIENCE, || child.try_wait().unwrap()).is_some(), "it did not end");
    }

    /// Waits for the exit, and reads the output meanwhile.
    #[track_caller]
    pub fn done(mut self) -> Done {
        self.note_claim_files();
        let child = &mut self.0.0;
        let [mut stdout, mut stderr] = [Vec::new(), Vec::new()];
        // A leftover process may still hold the pipes, so do not wait for EOF.
        let status = within(PATIENCE, || {
            let status = child.try_wait().unwrap();
            read(child.stdout.as_mut(), &mut stdout);
            read(child.stderr.as_mut(), &mut stderr);
            status
        });
        let [stdout, stderr] = [stdout, stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        let Some(status) = status else { panic!("it did not end; stdout: {stdout}; stderr: {stderr}") };
        Done { status, stdout, stderr }
    }

    /// Has the claim files of the run removed after the test.
    fn note_claim_files(&mut self) {
        // The pid of a reaped process may be another test's by now.
        if !self.is_over() {
            leftovers::note_claim_files(self.pid());
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.note_claim_files();
    }
}

/// A pipe so full that the next write blocks.
pub fn full_pipe() -> (PipeReader, PipeWriter) {
    let (reader, mut writer) = std::io::pipe().unwrap();
    fcntl(&writer, FcntlArg::F_SETFL(OFlag::O_NONBLOCK)).unwrap();
    while writer.write(&[b'x'; 4096]).is_ok() {}
    fcntl(&writer, FcntlArg::F_SETFL(OFlag::empty())).unwrap();
    (reader, writer)
}

/// Appends a pipe's current content to `bytes`, without blocking.
fn read(pipe: Option<impl Read + AsFd>, bytes: &mut Vec<u8>) {
    let Some(mut pipe) = pipe else { return };
    fcntl(&pipe, FcntlArg::F_SETFL(OFlag::O_NONBLOCK)).unwrap();
    let _ = pipe.read_to_end(bytes);
}

/// A finished command.
#[derive(Debug)]
pub struct Done {
    pub status: ExitStatus,
    pub stdout: String,
    pub stderr: String,
}

impl From<Output> for Done {
    fn from(output: Output) -> Self {
        let text = |bytes| String::from_utf8(bytes).expect("rlock prints UTF-8");
        Self { status: output.status, stdout: text(output.stdout), stderr: text(output.stderr) }
    }
}

pub fn json_lines(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).expect(line)).collect()
}

impl Done {
    /// Parses stdout as one JSON value per line.
    pub fn json(&self) -> Vec<Value> {
        json_lines(&self.stdout)
    }

    /// Asserts the exit code, the exact stdout and an empty stderr.
    #[track_caller]
    pub fn is(self, code: i32, stdout: &str) {
        assert_eq!(
            (self.status.code(), self.stdout.as_str(), self.stderr.as_str()),
            (Some(code), stdout, ""),
            "{self:?}"
        );
    }

    /// Asserts the exit code, and that stderr is a single `rlock: ` line that contains all of `words`.
    #[track_caller]
    pub fn assert_message(&self, code: i32, words: &[&str]) {
        assert_eq!(self.status.code(), Some(code), "{self:?}");
        let line = self.stderr.strip_suffix('\n').unwrap_or("");
        assert!(line.starts_with("rlock: ") && !line.contains('\n'), "not one line: {self:?}");
        for word in words {
            assert!(line.contains(word), "no {word:?} in {line:?}");
        }
    }

    /// Like [`Done::assert_message`], and stdout must be empty.
    #[track_caller]
    pub fn assert_only_message(&self, code: i32, part: &str) {
        self.assert_message(code, &[part]);
        assert_eq!(self.stdout, "", "{self:?}");
    }

    /// Removes the line in which the keeper has said that rlock is stopped.
    #[track_caller]
    pub fn after_the_keepers_line(self) -> Self {
        self.without_line("is stopped and cannot renew")
    }

    /// Removes the line that has named the stopped programs of another session.
    #[track_caller]
    pub fn after_naming_services(self) -> Self {
        self.without_line("which had left the command's session")
    }

    #[track_caller]
    fn without_line(mut self, words: &str) -> Self {
        let line = self.stderr.split_inclusive('\n').find(|line| line.contains(words));
        self.stderr = self.stderr.replacen(line.unwrap_or_else(|| panic!("no line says `{words}`: {self:?}")), "", 1);
        self
    }

    /// Like [`Done::assert_message`], but ignores lines that the command printed.
    #[track_caller]
    pub fn assert_own_message(mut self, code: i32, words: &[&str]) {
        self.stderr = self
            .stderr
            .lines()
            .filter(|line| line.starts_with("rlock: "))
            .fold(String::new(), |all, line| all + line + "\n");
        self.assert_message(code, words);
    }

    /// Asserts that stderr starts with the warning about failing renewals, and strips that line.
    #[track_caller]
    pub fn after_a_warning(mut self) -> Self {
        let (warning, rest) = self.stderr.split_once('\n').unwrap_or_default();
        assert!(
            warning.contains("not renewed for ") && warning.contains(" unless the store answers; a longer --ttl"),
            "{self:?}"
        );
        self.stderr = rest.to_owned();
        self
    }

    /// Takes a quorum's warnings about dead servers out of stderr, and returns them beside the rest.
    pub fn split_shortages(mut self) -> (String, Self) {
        let lines = self.stderr.split_inclusive('\n');
        let (warnings, rest) = lines.partition(|line| line.starts_with("rlock: the quorum is "));
        self.stderr = rest;
        (warnings, self)
    }

    /// The second half of [`Done::split_shortages`].
    pub fn without_shortages(self) -> Self {
        self.split_shortages().1
    }

    /// Asserts death by this signal.
    #[track_caller]
    pub fn died(self, signal: Signal) -> Self {
        assert_eq!(self.status.signal(), Some(signal as i32), "{self:?}");
        self
    }

    /// Asserts the exit code.
    #[track_caller]
    pub fn code(self, code: i32) -> Self {
        assert_eq!(self.status.code(), Some(code), "{self:?}");
        self
    }
}

/// Copies a program with cp(1). If we wrote it ourselves, a child forked by another test could inherit the descriptor,
/// and starting the copy would fail with ETXTBSY until that child execs.
#[track_caller]
pub fn copied(program: &str, to: &Path) {
    assert!(Command::new("cp").arg(program).arg(to).status().unwrap().success());
}

/// Whether a process with this pid runs; a zombie does not.
pub fn is_alive(pid: &str) -> bool {
    state(pid).is_some_and(|state| !matches!(state, 'Z' | 'X'))
}

/// Waits until a process is dead.
#[track_caller]
pub fn dies(pid: &str) {
    until(&format!("{pid} is dead"), || !is_alive(pid));
}

/// Waits until a process is dead, and returns when it was last seen alive. A delay of the test cannot make that later.
#[track_caller]
pub fn last_seen_alive(pid: &str) -> Option<BootInstant> {
    let mut seen = None;
    until(&format!("{pid} is dead"), || {
        let now = BootInstant::now();
        let is_alive = is_alive(pid);
        seen = if is_alive { Some(now) } else { seen };
        !is_alive
    });
    seen
}

/// The state letter of a process.
pub fn state(pid: &str) -> Option<char> {
    let stat = fs::read_to_string(Path::new("/proc").join(pid).join("stat")).ok()?;
    stat.rsplit(')').next()?.trim_start().chars().next()
}

/// A path or any other text as one word of a shell line.
pub fn quoted(text: impl AsRef<OsStr>) -> String {
    rlock::text::quoted(text.as_ref().to_str().unwrap())
}

/// Splits a suggested command line into words, as a POSIX shell does.
#[track_caller]
pub fn pasted(line: &str) -> Vec<String> {
    let read = Command::new("sh").args(["-c", &format!("printf '%s\\0' {line}")]).output().unwrap();
    assert!(read.status.success() && read.stderr.is_empty(), "{line}: {read:?}");
    String::from_utf8(read.stdout).unwrap().split_terminator('\0').map(str::to_owned).collect()
}

/// Sends a signal to a process, which must exist.
#[track_caller]
pub fn send(pid: &str, signal: Signal) {
    let pid = Pid::from_raw(pid.parse().unwrap());
    if matches!(signal, Signal::SIGKILL | Signal::SIGTERM) {
        leftovers::note_claim_files(pid);
    }
    kill(pid, signal).unwrap();
}

/// Sends SIGSTOP and waits until it has reached every thread. Until then, a server may still answer.
#[track_caller]
pub fn freeze_server(pid: &str) {
    send(pid, Signal::SIGSTOP);
    until(&format!("every thread of {pid} has stopped"), || {
        let mut threads = fs::read_dir(format!("/proc/{pid}/task")).expect("the server exists").flatten();
        threads.all(|thread| matches!(state(&thread.file_name().to_string_lossy()), None | Some('T' | 'Z')))
    });
}

/// Signals a server and its children, any of which may have ended.
pub fn signal_family(pid: &str, signal: Signal) {
    let before = children(pid);
    let send = |pid: &str| nix::sys::signal::kill(Pid::from_raw(pid.parse().unwrap()), signal);
    let _ = send(pid);
    for child in before.into_iter().chain(children(pid)) {
        let _ = send(&child);
    }
}

/// The pids of the direct children of a process.
pub fn children(pid: &str) -> Vec<String> {
    let Ok(tasks) = fs::read_dir(format!("/proc/{pid}/task")) else { return Vec::new() };
    let lists = tasks.flatten().filter_map(|task| fs::read_to_string(task.path().join("children")).ok());
    lists.flat_map(|list| list.split_whitespace().map(str::to_owned).collect::<Vec<_>>()).collect()
}

/// Maps the pid of each live process with `RLOCK_TEST_TAG=tag` in its environment to its claim. Excludes the keeper.
pub fn tagged(tag: &str) -> BTreeMap<String, String> {
    let tag = format!("RLOCK_TEST_TAG={tag}");
    let all = fs::read_dir("/proc").unwrap().flatten().filter_map(|name| name.file_name().into_string().ok());
    let tagged = all.filter_map(|pid| {
        let environ = fs::read(format!("/proc/{pid}/environ")).ok()?;
        let words: Vec<_> = environ.split(|byte| *byte == 0).filter_map(|word| str::from_utf8(word).ok()).collect();
        let claim = words.iter().find_map(|word| word.strip_prefix("RLOCK_CLAIM="))?.split('@').next()?;
        words.contains(&tag.as_str()).then(|| (pid, claim.to_owned()))
    });
    tagged.filter(|(pid, _)| is_alive(pid)).collect()
}
