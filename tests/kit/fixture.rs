//! A real store and a working directory to run rlock in.

use std::cell::RefCell;
use std::ffi::OsStr;
use std::fs;
use std::io::Write as _;
use std::os::unix::fs::{FileTypeExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use crate::Calls as _;
use nix::fcntl::OFlag;
use nix::sys::stat::Mode;
use nix::unistd::mkfifo;
use rlock::claim::{Entry, Limit};
use rlock::clock::BootInstant;
use rlock::key::Key;
use rlock::store::{Backend, Features, KeyStatus, Requirement, StoreResult};
use serde_json::Value;

use crate::leftovers::Leftovers;
use crate::{Cmd, PATIENCE, Running, binary, json_lines, open, rlock, until};

/// Where locks are kept in a test.
pub trait TestStore {
    /// Whether a key is free as soon as rlock and its keeper die, rather than when the lease expires.
    fn detects_death() -> bool
    where
        Self: Sized,
    {
        false
    }

    fn start() -> Self
    where
        Self: Sized;

    fn url(&self) -> String;

    /// The process of the store's only server, if no other test uses it.
    fn own_server(&self) -> Option<u32> {
        None
    }

    /// A client for each Redis server that keeps the key `job`.
    fn redis_clients(&self) -> Vec<redis::Client> {
        Vec::new()
    }

    /// Gives `job` to a later rlock for at least `ms`, or without end. Returns a function that reads what is stored.
    fn hold_in_a_higher_layout(&self, ms: Option<u64>) -> Box<dyn Fn() -> Vec<u8>> {
        panic!("{} cannot hold a key for {ms:?} ms in a higher layout", self.url());
    }

    /// A text that changes with every write to the store, even one that stores what was there.
    fn writes(&self) -> String {
        panic!("{} cannot show its writes", self.url());
    }

    /// Waits until exactly `count` claims wait for `key`, in a store that has no queue to show them in.
    fn await_contenders(&self, key: &str, count: usize) {
        panic!("{} cannot tell whether {count} wait for {key}", self.url());
    }
}

/// A directory.
pub struct Directory(tempfile::TempDir);

impl Directory {
    pub fn path(&self) -> PathBuf {
        self.0.path().join("locks")
    }
}

impl TestStore for Directory {
    fn detects_death() -> bool {
        true
    }

    fn start() -> Self {
        let directory = Self(crate::tempdir());
        crate::group::deploy(&directory.path());
        directory
    }

    fn url(&self) -> String {
        format!("local:{}", self.path().display())
    }

    fn writes(&self) -> String {
        let listing = Command::new("find").arg(self.0.path()).args(["-printf", "%p %i %s %C@\n"]).output().unwrap();
        String::from_utf8_lossy(&listing.stdout).into()
    }

    fn hold_in_a_higher_layout(&self, ms: Option<u64>) -> Box<dyn Fn() -> Vec<u8>> {
        let folder = self.path().join("keys/job");
        crate::record::write_later(&folder, ms);
        Box::new(move || ["a", "b"].map(|name| std::fs::read(folder.join(name)).unwrap()).concat())
    }
}

/// A store, and a working directory for the commands that run under its locks.
pub struct Fixture<P> {
    /// The first field, so that it is dropped before the store and the directory.
    _leftovers: Leftovers,
    pub store: P,
    pub dir: tempfile::TempDir,
    client: RefCell<Box<dyn Backend>>,
}

impl<P: TestStore> Fixture<P> {
    pub fn new() -> Self {
        Self::at(P::start())
    }

    pub fn at(store: P) -> Self {
        let client = RefCell::new(open(&store.url()).0);
        let dir = crate::group::working_directory();
        let leftovers = Leftovers::of(dir.path(), store.url());
        Self { _leftovers: leftovers, store, dir, client }
    }

    pub fn url(&self) -> String {
        self.store.url()
    }

    /// The store's name in messages.
    pub fn name(&self) -> String {
        self.client.borrow().name()
    }

    pub fn features(&self) -> Features {
        self.client.borrow().features()
    }

    /// Whether the store grants claims with this limit.
    pub fn grants(&self, limit: Limit) -> bool {
        let features = self.features();
        features.refusal(Requirement::Claim { limit, ttl: features.least_ttl, detached: false, replicas: 0 }).is_none()
    }

    /// Whether the store grants what `-x`, `-s` or `--permits=N` asks for.
    pub fn takes(&self, option: &str) -> bool {
        let permits = option.strip_prefix("--permits=").map(|count| count.parse().unwrap());
        self.grants(Limit::of(permits.unwrap_or(u32::from(option != "-s"))))
    }

    /// Zero for a store that is not a quorum.
    pub fn quorum_size(&self) -> u64 {
        self.inspect("job").servers.len() as u64
    }

    pub fn has_permits(&self) -> bool {
        self.grants(Limit::of(2))
    }

    pub fn detects_death() -> bool {
        P::detects_death()
    }

    /// A file in the fixture's directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Writes a file that nobody else may read.
    pub fn secret(&self, name: &str, text: &str) {
        let path = self.path(name);
        fs::write(&path, text).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
    }

    /// `rlock` with these arguments, on the fixture's store and in its directory.
    pub fn rlock<A: AsRef<OsStr>>(&self, args: impl IntoIterator<Item = A>) -> Cmd {
        self.starter().rlock(args)
    }

    /// `rlock run -k KEY` with these arguments.
    pub fn run(&self, key: &str, args: &[&str]) -> Cmd {
        self.starter().run(key, args)
    }

    /// Another program in the same environment; it can start rlock as `"$R"`.
    pub fn through(&self, program: &str, args: &[&str]) -> Cmd {
        let mut command = self.rlock(["run"]).sibling(program).env("R", binary());
        command.0.args(args);
        command
    }

    /// Starts a run and waits until it holds `key` with its full ttl. Others may hold the key already.
    #[track_caller]
    pub fn holder(&self, key: &str, args: &[&str]) -> Running {
        let run = self.run(key, args).start();
        let pid = u32::try_from(run.pid().as_raw()).ok();
        let line = args.join("=");
        let is_provisional =
            |held: &Entry| held.ttl_ms == 30_000 && line.contains("--ttl=") && !line.contains("--ttl=30");
        let is_own = |held: &Entry| held.owner().pid == pid && !is_provisional(held);
        until(&format!("the run holds {key}"), || self.inspect(key).holders.iter().any(is_own));
        run
    }

    /// A holder of `job` whose command reads the FIFO `go`, so that it exits on [`Fixture::go`].
    pub fn holder_until_go(&self, options: &[&str]) -> Running {
        self.fifo("go");
        self.holder("job", &[options, &["--", "sh", "-c", "read x < go"]].concat())
    }

    /// Starts a run and waits until the queue of `key` has `position` entries.
    pub fn waiter(&self, key: &str, position: usize, args: &[&str]) -> Running {
        let run = self.run(key, args).start();
        self.waiting(key, position);
        run
    }

    /// Unblocks the command that waits for `go`.
    pub fn go(&self) {
        self.write("go", "x\n");
    }

    /// Writes a file, or a few bytes to a FIFO as soon as that has a reader.
    #[track_caller]
    pub fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        let path = self.path(name);
        if !fs::metadata(&path).is_ok_and(|file| file.file_type().is_fifo()) {
            return fs::write(path, content).unwrap();
        }
        let open = || fs::File::options().write(true).custom_flags(OFlag::O_NONBLOCK.bits()).open(&path).ok();
        until(&format!("{name} has a reader"), open).write_all(content.as_ref()).unwrap();
    }

    /// Creates a FIFO unless it exists.
    pub fn fifo(&self, name: &str) {
        if !self.path(name).exists() {
            mkfifo(&self.path(name), Mode::S_IRWXU | Mode::S_IRWXG).unwrap();
        }
    }

    /// The first line that `--report report` wrote.
    pub fn report(&self) -> Value {
        self.reports("report").remove(0)
    }

    pub fn reports(&self, name: &str) -> Vec<Value> {
        json_lines(&fs::read_to_string(self.path(name)).unwrap_or_default())
    }

    /// Waits until `key` is free.
    #[track_caller]
    pub fn freed(&self, key: &str) {
        until(&format!("{key} is free"), || !self.is_held(key));
    }

    /// A handle with which other threads can start rlock here.
    pub fn starter(&self) -> Starter {
        Starter { url: self.url(), dir: self.dir.path().to_owned() }
    }

    /// Waits until a command has written `name`; returns the content without the final newline.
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

    /// The state of `key` in the store.
    pub fn inspect(&self, key: &str) -> KeyStatus {
        self.try_inspect(key).unwrap()
    }

    pub fn try_inspect(&self, key: &str) -> StoreResult<KeyStatus> {
        self.client.borrow_mut().inspect(&Key::parse(key).unwrap(), BootInstant::now() + PATIENCE)
    }

    /// The keys that somebody holds or waits for. They are sorted, since Redis's order changes with each start.
    pub fn keys(&self) -> Vec<String> {
        let mut keys = Vec::new();
        let listed = self.client.borrow_mut().list(None, PATIENCE, &mut |key, _| {
            keys.push(key.to_string());
            true
        });
        listed.unwrap();
        keys.sort();
        keys
    }

    pub fn is_held(&self, key: &str) -> bool {
        !self.inspect(key).is_free()
    }

    /// Waits until `key` is held by a claim, and returns it.
    pub fn held(&self, key: &str) -> Entry {
        until(&format!("{key} is held"), || self.inspect(key).holders.into_iter().next())
    }

    /// The time left on the lease of `key`.
    pub fn left(&self, key: &str) -> Duration {
        let held = self.held(key);
        let now_ms = self.inspect(key).now_ms;
        Duration::from_millis(held.until_ms.saturating_sub(now_ms))
    }

    /// Waits until `key` has exactly `count` waiters.
    pub fn waiting(&self, key: &str, count: usize) {
        if !self.features().ordered {
            return self.store.await_contenders(key, count);
        }
        until(&format!("{count} wait for {key}"), || self.inspect(key).queue.len() == count);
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
        crate::group::assign(command, &self.url)
    }

    pub fn run(&self, key: &str, args: &[&str]) -> Cmd {
        self.rlock(["run", "-k", key].iter().chain(args))
    }
}
