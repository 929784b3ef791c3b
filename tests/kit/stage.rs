//! The harness: the binary as users run it, on a real store, with facts awaited instead of time slept.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::io::Read;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rlock::claim::Entry;
use rlock::clock::Boot;
use rlock::key::Key;
use rlock::net::cancel::Cancel;
use rlock::store::{Find, Look, Options, Store};
use rlock::stores::{self, Url};

use crate::{PATIENCE, Server, until, within};

/// The path of the rlock under test. Cargo gives it only to test targets, which it builds in `deps/` beside rlock.
pub fn binary() -> PathBuf {
    let beside_us = || std::env::current_exe().unwrap().parent().unwrap().with_file_name("rlock");
    std::env::var_os("CARGO_BIN_EXE_rlock").map_or_else(beside_us, PathBuf::from)
}

/// Where locks are kept in a test.
pub trait Place {
    /// Whether a key is free as soon as rlock and its keeper are dead; else when the lease has run out.
    const HEARS_OF_DEATH: bool;

    fn start() -> Self;
    fn url(&self) -> String;
}

/// A Redis server, and a connection to it.
pub struct Redis {
    server: Server,
    connection: RefCell<redis::Connection>,
}

impl Place for Redis {
    const HEARS_OF_DEATH: bool = false;

    fn start() -> Self {
        let server = Server::start();
        let connection = RefCell::new(server.connect());
        Self { server, connection }
    }

    fn url(&self) -> String {
        self.server.url()
    }
}

/// A directory.
pub struct Directory(tempfile::TempDir);

impl Directory {
    pub fn path(&self) -> PathBuf {
        self.0.path().join("locks")
    }
}

impl Place for Directory {
    const HEARS_OF_DEATH: bool = true;

    fn start() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn url(&self) -> String {
        format!("local:{}", self.path().display())
    }
}

/// One store, one directory for what commands write, and rlocks on both.
pub struct Stage<P> {
    pub place: P,
    pub dir: tempfile::TempDir,
    store: RefCell<Box<dyn Store>>,
}

impl<P: Place> Stage<P> {
    pub fn new() -> Self {
        Self::at(P::start())
    }

    fn at(place: P) -> Self {
        let url = Url::parse(&place.url()).unwrap();
        let store = RefCell::new(stores::open(&url, &Options::default(), &Cancel::new().unwrap()));
        Self { place, dir: tempfile::tempdir().unwrap(), store }
    }

    pub fn url(&self) -> String {
        self.place.url()
    }

    pub fn hears_of_death() -> bool {
        P::HEARS_OF_DEATH
    }

    /// A file in the stage's directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Writes a file that nobody else may read.
    pub fn secret(&self, name: &str, text: &str) {
        let path = self.path(name);
        fs::write(&path, text).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
    }

    /// `rlock` with these arguments, the store's URL in its environment and the directory as its own.
    pub fn rlock<A: AsRef<OsStr>>(&self, args: impl IntoIterator<Item = A>) -> Cmd {
        self.starter().rlock(args)
    }

    /// `rlock run -k KEY` with these arguments.
    pub fn run(&self, key: &str, args: &[&str]) -> Cmd {
        self.starter().run(key, args)
    }

    /// This program with these words, which start rlock as `"$R"`, on the stage's store.
    pub fn through(&self, program: &str, words: &[&str]) -> Cmd {
        let mut command = self.rlock(["run"]);
        let mut other = Command::new(program);
        for (name, value) in command.0.get_envs() {
            match value {
                Some(value) => other.env(name, value),
                None => other.env_remove(name),
            };
        }
        other.env("R", binary()).args(words).current_dir(self.dir.path()).stdin(Stdio::null());
        command.0 = other;
        command
    }

    /// What other threads need to start rlocks here.
    pub fn starter(&self) -> Starter {
        Starter { url: self.url(), dir: self.dir.path().to_owned() }
    }

    /// Waits until a command has written `name`, and returns what it wrote, without the last newline.
    pub fn written(&self, name: &str) -> String {
        let path = self.path(name);
        until(&format!("{name} is written"), || {
            let text = fs::read_to_string(&path).ok()?;
            text.ends_with('\n').then(|| text.trim_end().to_owned())
        })
    }

    /// The lines that commands have written to `name` so far.
    pub fn lines(&self, name: &str) -> Vec<String> {
        fs::read_to_string(self.path(name)).unwrap_or_default().lines().map(str::to_owned).collect()
    }

    /// What the store knows of `key`.
    pub fn look(&self, key: &str) -> Look {
        self.store.borrow_mut().look(&Key::parse(key).unwrap(), Boot::now() + PATIENCE).unwrap()
    }

    /// The keys that somebody holds or waits for.
    pub fn keys(&self) -> Vec<String> {
        let mut keys = Vec::new();
        let listed = self.store.borrow_mut().search(None, PATIENCE, &mut |find| {
            keys.extend(if let Find::Key(listed) = find { Some(listed.key.to_string()) } else { None });
            true
        });
        listed.unwrap();
        keys
    }

    pub fn is_held(&self, key: &str) -> bool {
        !self.look(key).is_free()
    }

    /// Waits until `key` is held by a claim, and returns it.
    pub fn held(&self, key: &str) -> Entry {
        until(&format!("{key} is held"), || self.look(key).holders.into_iter().next())
    }

    /// What is left of the lease of `key`.
    pub fn left(&self, key: &str) -> Duration {
        let (held, now_ms) = (self.held(key), self.look(key).now_ms);
        Duration::from_millis(held.until_ms.saturating_sub(now_ms))
    }

    /// Waits until so many wait for `key`.
    pub fn waiting(&self, key: &str, count: usize) {
        until(&format!("{count} wait for {key}"), || (self.look(key).queue.len() == count).then_some(()));
    }
}

impl Stage<Redis> {
    /// The same on a server that was started otherwise.
    pub fn on(server: Server) -> Self {
        let connection = RefCell::new(server.connect());
        Self::at(Redis { server, connection })
    }

    /// Kills the server and starts it again with what it has kept.
    pub fn restart(&mut self) {
        self.place.server.restart();
        self.place.connection = RefCell::new(self.place.server.connect());
    }

    pub fn server(&self) -> &Server {
        &self.place.server
    }

    pub fn server_mut(&mut self) -> &mut Server {
        &mut self.place.server
    }

    /// Runs one command on the server; a reply that is an error fails the test.
    pub fn redis<T: redis::FromRedisValue>(&self, words: &[&str]) -> T {
        let mut command = redis::cmd(words[0]);
        command.arg(&words[1..]);
        command.query(&mut *self.place.connection.borrow_mut()).unwrap()
    }

    /// Waits until `key` has a value, and returns it.
    pub fn value(&self, key: &str) -> String {
        until(&format!("{key} is held"), || self.redis::<Option<String>>(&["GET", key]))
    }
}

/// A store's URL and a directory.
pub struct Starter {
    url: String,
    dir: PathBuf,
}

impl Starter {
    fn rlock<A: AsRef<OsStr>>(&self, args: impl IntoIterator<Item = A>) -> Cmd {
        let mut command = rlock(args);
        command.0.env("RLOCK_URL", &self.url).current_dir(&self.dir);
        command
    }

    pub fn run(&self, key: &str, args: &[&str]) -> Cmd {
        self.rlock(["run", "-k", key].iter().chain(args))
    }
}

/// A process that is killed at the end.
pub struct Killed(pub Child);

impl Drop for Killed {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// `rlock` with these arguments, an environment without anything of rlock's, and no input.
pub fn rlock<A: AsRef<OsStr>>(args: impl IntoIterator<Item = A>) -> Cmd {
    let mut command = Command::new(binary());
    command.args(args).stdin(Stdio::null());
    for name in ["RLOCK_URL", "RLOCK_CONFIG", "RLOCK_CLAIM", "RLOCK_KEY", "RLOCK_TOKEN"] {
        command.env_remove(name);
    }
    // What the host has configured must not decide a test.
    command.env("RLOCK_CONFIG", "/dev/null");
    Cmd(command)
}

/// A command that has not been started.
#[must_use]
pub struct Cmd(pub Command);

impl Cmd {
    pub fn env(mut self, name: &str, value: impl AsRef<OsStr>) -> Self {
        self.0.env(name, value);
        self
    }

    pub fn stdin(mut self, from: impl Into<Stdio>) -> Self {
        self.0.stdin(from);
        self
    }

    /// Starts it; what it prints is kept.
    #[track_caller]
    pub fn start(mut self) -> Running {
        let child = self.0.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        Running { child: Some(child) }
    }

    /// Runs it to its end.
    #[track_caller]
    pub fn done(self) -> Done {
        self.start().done()
    }
}

/// A command that runs; it is killed when the test ends before it.
pub struct Running {
    child: Option<Child>,
}

impl Running {
    pub fn pid(&self) -> Pid {
        Pid::from_raw(i32::try_from(self.child.as_ref().unwrap().id()).unwrap())
    }

    #[track_caller]
    pub fn signal(&self, signal: Signal) {
        kill(self.pid(), signal).unwrap();
    }

    /// Whether it has ended.
    pub fn is_over(&mut self) -> bool {
        self.child.as_mut().unwrap().try_wait().unwrap().is_some()
    }

    /// Waits for its end, whatever that is.
    #[track_caller]
    pub fn ended(mut self) {
        let mut child = self.child.take().unwrap();
        assert!(within(PATIENCE, || child.try_wait().unwrap()).is_some(), "it did not end");
    }

    /// Waits for its end. Its output must be short enough for a pipe.
    #[track_caller]
    pub fn done(mut self) -> Done {
        let mut child = self.child.take().unwrap();
        let Some(status) = within(PATIENCE, || child.try_wait().unwrap()) else {
            let _ = child.kill();
            let (out, err) = (read(child.stdout.take()), read(child.stderr.take()));
            panic!("it did not end; stdout: {out}; stderr: {err}");
        };
        // A process that it left behind may still hold the pipes: what is there is what it said.
        Done { status, stdout: read(child.stdout.take()), stderr: read(child.stderr.take()) }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(child) = &mut self.child {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// Reads what a pipe holds now, without waiting for its other end to be closed.
fn read(pipe: Option<impl Read + std::os::fd::AsFd>) -> String {
    use nix::fcntl::{FcntlArg, OFlag, fcntl};
    let Some(mut pipe) = pipe else { return String::new() };
    fcntl(&pipe, FcntlArg::F_SETFL(OFlag::O_NONBLOCK)).unwrap();
    let mut bytes = Vec::new();
    let _ = pipe.read_to_end(&mut bytes);
    String::from_utf8_lossy(&bytes).into_owned()
}

/// A command that ended.
#[derive(Debug)]
pub struct Done {
    pub status: ExitStatus,
    pub stdout: String,
    pub stderr: String,
}

impl Done {
    /// It ended with this code and printed exactly this on stdout and nothing on stderr.
    #[track_caller]
    pub fn is(self, code: i32, stdout: &str) {
        assert_eq!(
            (self.status.code(), self.stdout.as_str(), self.stderr.as_str()),
            (Some(code), stdout, ""),
            "{self:?}"
        );
    }

    /// It ended with this code and said exactly one line, which begins with `rlock: ` and has each of these words.
    #[track_caller]
    pub fn says(self, code: i32, words: &[&str]) {
        assert_eq!(self.status.code(), Some(code), "{self:?}");
        let line = self.stderr.strip_suffix('\n').unwrap_or("");
        assert!(line.starts_with("rlock: ") && !line.contains('\n'), "not one line: {self:?}");
        for word in words {
            assert!(line.contains(word), "no {word:?} in {line:?}");
        }
    }

    /// It ended with this code, and rlock said exactly one line, which has each of these words; the command may have
    /// said others.
    #[track_caller]
    pub fn tells(mut self, code: i32, words: &[&str]) {
        self.stderr = self
            .stderr
            .lines()
            .filter(|line| line.starts_with("rlock: "))
            .fold(String::new(), |all, line| all + line + "\n");
        self.says(code, words);
    }

    /// It ended with 79 after a lease that could not be renewed: rlock told of that once while there was time, and said
    /// then that it is lost. The line of the loss is left.
    #[track_caller]
    pub fn after_a_warning(mut self) -> Self {
        let (warning, rest) = self.stderr.split_once('\n').unwrap_or_default();
        assert!(warning.contains("not renewed for ") && warning.ends_with(" unless the store answers"), "{self:?}");
        self.stderr = rest.to_owned();
        self
    }

    /// It died of this signal.
    #[track_caller]
    pub fn died(self, signal: Signal) -> Self {
        assert_eq!(self.status.signal(), Some(signal as i32), "{self:?}");
        self
    }

    /// It ended with this code.
    #[track_caller]
    pub fn code(self, code: i32) -> Self {
        assert_eq!(self.status.code(), Some(code), "{self:?}");
        self
    }
}

/// Copies a program. Not by ourselves: another test may fork while we write it, and until its child has become what it
/// starts, nobody can start the copy (ETXTBSY).
#[track_caller]
pub fn copied(program: &str, to: &Path) {
    assert!(Command::new("cp").arg(program).arg(to).status().unwrap().success());
}

/// Whether a process with this pid runs; a zombie does not.
pub fn is_alive(pid: &str) -> bool {
    state(pid).is_some_and(|state| !matches!(state, 'Z' | 'X'))
}

/// The state letter of a process.
pub fn state(pid: &str) -> Option<char> {
    let stat = fs::read_to_string(Path::new("/proc").join(pid).join("stat")).ok()?;
    stat.rsplit(')').next()?.trim_start().chars().next()
}

/// The words of a line that was told to be pasted, as the plainest of shells reads them.
#[track_caller]
pub fn pasted(line: &str) -> Vec<String> {
    let read = Command::new("dash").args(["-c", &format!("printf '%s\\0' {line}")]).output().unwrap();
    assert!(read.status.success() && read.stderr.is_empty(), "{line}: {read:?}");
    String::from_utf8(read.stdout).unwrap().split_terminator('\0').map(str::to_owned).collect()
}

/// Sends a signal to the process that `pid` writes.
#[track_caller]
pub fn send(pid: &str, signal: Signal) {
    kill(Pid::from_raw(pid.parse().unwrap()), signal).unwrap();
}

/// The pids of the direct children of a process.
pub fn children(pid: &str) -> Vec<String> {
    let Ok(tasks) = fs::read_dir(format!("/proc/{pid}/task")) else { return Vec::new() };
    let lists = tasks.flatten().filter_map(|task| fs::read_to_string(task.path().join("children")).ok());
    lists.flat_map(|list| list.split_whitespace().map(str::to_owned).collect::<Vec<_>>()).collect()
}

/// The live processes of a command that has `RLOCK_TEST_TAG=tag` in its environment, each with the claim that it runs under.
/// The keeper is none of them.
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
