//! The command that runs under a lock: this program, re-executed. It and its background child log their lives.
//!
//! Each line is one append, stamped with `CLOCK_BOOTTIME`: `start`, a `beat` every few milliseconds, `end`. As a second
//! witness, the command and its child hold a `flock` on a file per key.

use std::ffi::OsString;
use std::fs::{File, OpenOptions};
use std::io::{Read as _, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::{Child, Command, ExitCode, Stdio};
use std::thread;
use std::time::Duration;

use kit::Random;
use nix::fcntl::{FcntlArg, Flock, FlockArg, OFlag, fcntl};
use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use rlock::clock::Boot;

/// The first argument that makes this program act as the command.
pub(crate) const ROLE: &str = "--inside";
const CHILD: &str = "--child";

/// The environment variable that names the directory of the history and the witness files.
pub(crate) const PLACE: &str = "RLOCK_TEST_PLACE";
/// The history's file name.
pub(crate) const HISTORY: &str = "history";
const EVERY: Duration = Duration::from_millis(8);
/// A child that a bug leaves behind exits after this time.
const LONGEST: Duration = Duration::from_secs(90);

/// How the command reacts to TERM, INT and HUP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OnTerm {
    /// It dies.
    Obeys,
    /// It cleans up for 100 ms and exits 0.
    Cleans,
    /// It keeps running.
    Ignores,
}

/// The command's descendants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Family {
    Alone,
    /// A child in the background.
    Child,
    /// A child in a session of its own.
    Session,
}

/// The command's arguments.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Job {
    /// The number of its run.
    pub(crate) run: usize,
    pub(crate) key: usize,
    pub(crate) on_term: OnTerm,
    pub(crate) family: Family,
    pub(crate) lasts: Duration,
}

impl Job {
    pub(crate) fn random(dice: &mut Random, run: usize, key: usize) -> Self {
        // Some commands outlast a lease that is not renewed.
        let lasts = if dice.one_in(4) { dice.ms(1_000, 7_000) } else { dice.ms(10, 250) };
        let on_term = dice.pick(&[OnTerm::Obeys, OnTerm::Cleans, OnTerm::Ignores]);
        let family = dice.pick(&[Family::Alone, Family::Child, Family::Child, Family::Session]);
        Self { run, key, on_term, family, lasts }
    }

    /// The command line to pass to rlock.
    pub(crate) fn words(&self) -> Vec<String> {
        self.line(ROLE)
    }

    fn line(&self, role: &str) -> Vec<String> {
        let program = std::env::current_exe().unwrap().to_str().unwrap().to_owned();
        let numbers = [self.run, self.key, self.on_term as usize, self.family as usize];
        let lasts = self.lasts.as_millis().to_string();
        let numbers = numbers.iter().map(ToString::to_string);
        [program, role.to_owned()].into_iter().chain(numbers).chain([lasts]).collect()
    }

    fn read(words: &[OsString]) -> Self {
        let number = |at: usize| words[at].to_str().unwrap().parse::<u64>().unwrap();
        let index = |at: usize| usize::try_from(number(at)).unwrap();
        Self {
            run: index(0),
            key: index(1),
            on_term: [OnTerm::Obeys, OnTerm::Cleans, OnTerm::Ignores][index(2)],
            family: [Family::Alone, Family::Child, Family::Session][index(3)],
            lasts: Duration::from_millis(number(4)),
        }
    }
}

/// Runs as the command or as its child, if the command line says so.
pub(crate) fn main(words: &[OsString]) -> Option<ExitCode> {
    let role = words.get(1)?.to_str()?;
    let is_first = role == ROLE;
    if !is_first && role != CHILD {
        return None;
    }
    let job = Job::read(&words[2..]);
    let act = if is_first { first } else { child };
    act(job);
    Some(ExitCode::SUCCESS)
}

fn place() -> std::path::PathBuf {
    std::env::var_os(PLACE).unwrap().into()
}

/// One process's handle on the history.
struct Log {
    file: File,
    who: &'static str,
    job: Job,
}

impl Log {
    fn new(who: &'static str, job: Job) -> Self {
        let file = OpenOptions::new().append(true).create(true).open(place().join(HISTORY)).unwrap();
        Self { file, who, job }
    }

    fn write(&mut self, what: &str) {
        let at = Boot::now().since_boot().as_nanos();
        let line = format!("{at} {what} {} {} {}\n", self.job.run, self.job.key, self.who);
        self.file.write_all(line.as_bytes()).unwrap();
    }

    fn start(&mut self) {
        let name = |name: &str| std::env::var(name).unwrap_or_default();
        let (claims, token) = (name("RLOCK_CLAIM"), name("RLOCK_TOKEN"));
        let claim = claims.split(',').next_back().and_then(|claim| claim.split('@').next()).unwrap_or_default();
        let or = |text: &str| if text.is_empty() { "-".to_owned() } else { text.to_owned() };
        self.write(&format!("start:{}:{}:{}", std::process::id(), or(&token), or(claim)));
    }
}

/// Blocks the terminating signals, unless the command is to die of them.
fn block_signals(on_term: OnTerm) -> Option<SignalFd> {
    if on_term == OnTerm::Obeys {
        return None;
    }
    let signals: SigSet = [Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP].into_iter().collect();
    signals.thread_block().unwrap();
    Some(SignalFd::with_flags(&signals, SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC).unwrap())
}

fn first(job: Job) {
    let mut signals = block_signals(job.on_term);
    let mut log = Log::new("first", job);
    log.start();
    let witness = witness(&place(), job.key);
    if witness.is_none() {
        log.write(&format!("witness:{}", witness_holder(&place(), job.key)));
    }
    let mut child = start_child(job, witness.as_deref());
    let mut end = Boot::now() + job.lasts;
    while Boot::now() < end {
        thread::sleep(EVERY);
        log.write("beat");
        let is_signalled = signals.as_mut().is_some_and(|signals| matches!(signals.read_signal(), Ok(Some(_))));
        if is_signalled && job.on_term == OnTerm::Cleans {
            end = end.min(Boot::now() + Duration::from_millis(100));
        }
    }
    if let Some(child) = &mut child {
        // The write fails if the child was killed.
        let _ = child.stdin.take().unwrap().write_all(b"x");
        let _ = child.wait();
    }
    log.write("end");
}

/// Locks the key's witness file; `None` if another command's tree still holds it.
fn witness(place: &Path, key: usize) -> Option<Flock<File>> {
    let file = OpenOptions::new().append(true).create(true).open(place.join(format!("witness {key}"))).unwrap();
    Flock::lock(file, FlockArg::LockExclusiveNonblock).ok()
}

/// The pid, state and parent of the process that locked the witness file. Its children may hold the lock now.
fn witness_holder(place: &Path, key: usize) -> String {
    let inode = std::fs::metadata(place.join(format!("witness {key}"))).unwrap().ino();
    let locks = std::fs::read_to_string("/proc/locks").unwrap_or_default();
    let line = locks.lines().find(|line| line.contains("FLOCK") && line.contains(&format!(":{inode} ")));
    let Some(pid) = line.and_then(|line| line.split_whitespace().nth(4)) else { return "nobody".into() };
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    let about = stat.rsplit_once(") ").map_or("gone".into(), |(_, rest)| rest.replace(' ', ","));
    format!("{pid}:{}", about.split(',').take(2).collect::<Vec<_>>().join(":"))
}

fn start_child(job: Job, witness: Option<&File>) -> Option<Child> {
    let line = (job.family != Family::Alone).then(|| job.line(CHILD))?;
    // The child inherits the witness lock with the descriptor.
    let witness = witness.map_or_else(Stdio::null, |file| file.try_clone().unwrap().into());
    Some(Command::new(&line[0]).args(&line[1..]).stdin(Stdio::piped()).stdout(witness).spawn().unwrap())
}

/// Beats until the first process writes a byte to stdin; that process's death alone does not stop the child.
fn child(job: Job) {
    let _kept = block_signals(if job.on_term == OnTerm::Cleans { OnTerm::Obeys } else { job.on_term });
    if job.family == Family::Session {
        nix::unistd::setsid().unwrap();
    }
    let mut log = Log::new("child", job);
    log.start();
    let mut stdin = std::io::stdin();
    fcntl(&stdin, FcntlArg::F_SETFL(OFlag::O_NONBLOCK)).unwrap();
    let end = Boot::now() + LONGEST;
    while Boot::now() < end && !matches!(stdin.read(&mut [0]), Ok(1)) {
        thread::sleep(EVERY);
        log.write("beat");
    }
    log.write("end");
}
