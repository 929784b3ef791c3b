//! The command that runs under a lock: this program, re-executed. It and its background child log their lives.
//!
//! Each line is one append, stamped with `CLOCK_BOOTTIME`: `start`, a `beat` every few milliseconds, `end`. A stopped
//! process logs nothing, so the command and its child also hold a `flock` on a witness file, and each new command logs
//! the others that still hold theirs as `seen`.

use std::ffi::OsString;
use std::fs::{self, File, OpenOptions};
use std::io::{Read as _, Write as _};
use std::process::{Child, Command, ExitCode, Stdio};
use std::thread;
use std::time::Duration;

use kit::Random;
use nix::fcntl::{FcntlArg, Flock, FlockArg, OFlag, fcntl};
use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use percent_encoding::percent_decode_str;
use rlock::clock::BootInstant;

use crate::history::RECORD_START;
use crate::plan::KEYS;

/// The first argument that makes this program act as the command.
pub(crate) const ROLE: &str = "--inside";
const CHILD: &str = "--child";

/// The environment variable that names the directory of the history and the witness files.
pub(crate) const WORLD_DIR: &str = "RLOCK_TEST_PLACE";
/// The history's file name.
pub(crate) const HISTORY: &str = "history";
/// This file appears when the faults are over; commands that start later need not last.
pub(crate) const CALM: &str = "calm";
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
    /// A nested rlock, which the command waits for.
    Nested,
    /// A nested rlock, which the command leaves running.
    NestedLeft,
}

/// The command's arguments.
#[derive(Clone, Debug)]
pub(crate) struct Job {
    /// The number of its run.
    pub(crate) run: usize,
    /// Indices into [`KEYS`], ascending.
    pub(crate) keys: Vec<usize>,
    /// How many may hold each key at once.
    pub(crate) limit: usize,
    pub(crate) on_term: OnTerm,
    pub(crate) family: Family,
    pub(crate) lasts: Duration,
}

impl Job {
    pub(crate) fn random(random: &mut Random, run: usize, keys: Vec<usize>, limit: usize) -> Self {
        // Some commands outlast a lease that is not renewed.
        let lasts = if random.one_in(4) { random.ms(1_000, 7_000) } else { random.ms(10, 250) };
        let on_term = random.pick(&[OnTerm::Obeys, OnTerm::Cleans, OnTerm::Ignores]);
        let family = random.pick(&[Family::Alone, Family::Child, Family::Child, Family::Session]);
        Self { run, keys, limit, on_term, family, lasts }
    }

    /// The command line to pass to rlock. That of a nested rlock may follow it.
    pub(crate) fn args(&self) -> Vec<String> {
        self.line(ROLE)
    }

    fn line(&self, role: &str) -> Vec<String> {
        let program = std::env::current_exe().unwrap().to_str().unwrap().to_owned();
        let numbers = [self.run, self.limit, self.on_term as usize, self.family as usize];
        let lasts = self.lasts.as_millis().to_string();
        let numbers = numbers.iter().map(ToString::to_string);
        [program, role.to_owned()].into_iter().chain(numbers).chain([lasts, self.digits()]).collect()
    }

    /// The keys as one word.
    fn digits(&self) -> String {
        self.keys.iter().map(ToString::to_string).collect()
    }

    fn read(args: &[OsString]) -> Self {
        let number = |at: usize| args[at].to_str().unwrap().parse::<u64>().unwrap();
        let index = |at: usize| usize::try_from(number(at)).unwrap();
        Self {
            run: index(0),
            keys: args[5].as_encoded_bytes().iter().map(|digit| usize::from(digit - b'0')).collect(),
            limit: index(1),
            on_term: [OnTerm::Obeys, OnTerm::Cleans, OnTerm::Ignores][index(2)],
            family: [Family::Alone, Family::Child, Family::Session, Family::Nested, Family::NestedLeft][index(3)],
            lasts: Duration::from_millis(number(4)),
        }
    }
}

/// Runs as the command or as its child, if the command line says so.
pub(crate) fn main(args: &[OsString]) -> Option<ExitCode> {
    let role = args.get(1)?.to_str()?;
    let is_first = role == ROLE;
    if !is_first && role != CHILD {
        return None;
    }
    let (own, nested) = args[2..].split_at(6);
    let job = Job::read(own);
    if is_first {
        first(&job, nested);
    } else {
        child(&job);
    }
    Some(ExitCode::SUCCESS)
}

fn world_dir() -> std::path::PathBuf {
    std::env::var_os(WORLD_DIR).unwrap().into()
}

/// One process's handle on the history.
struct Log {
    file: File,
    who: &'static str,
    run: usize,
}

impl Log {
    fn start(who: &'static str, run: usize, keys: &str) -> Self {
        let file = OpenOptions::new().append(true).create(true).open(world_dir().join(HISTORY)).unwrap();
        let mut log = Self { file, who, run };
        log.append(BootInstant::now(), &format!("start:{} {run} {who}{keys}", std::process::id()));
        log
    }

    fn write(&mut self, what: &str) {
        self.append(BootInstant::now(), &format!("{what} {} {}", self.run, self.who));
    }

    fn append(&mut self, at: BootInstant, text: &str) {
        self.file.write_all(format!("{RECORD_START}{} {text}\n", at.since_boot().as_nanos()).as_bytes()).unwrap();
    }
}

/// ` key:limit:claim:token` for each key, with the claim and token that the environment gives.
fn held(job: &Job) -> String {
    let [claims, tokens] = ["RLOCK_CLAIM", "RLOCK_TOKEN"].map(|name| std::env::var(name).unwrap_or_default());
    let word = |(at, key): (usize, &usize)| {
        let mut claims = claims.split(',').filter_map(|word| word.split_once('@'));
        let (claim, _) = claims.rfind(|(_, name)| percent_decode_str(name).eq(KEYS[*key].bytes())).unwrap_or_default();
        format!(" {key}:{}:{claim}:{}", job.limit, tokens.lines().nth(at).unwrap_or_default())
    };
    job.keys.iter().enumerate().map(word).collect()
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

fn first(job: &Job, nested: &[OsString]) {
    let mut signals = block_signals(job.on_term);
    let mut log = Log::start("first", job.run, &held(job));
    let witness = witness(job, &mut log);
    let mut child = start_child(job, &witness);
    let nested = start_nested(job, nested);
    let mut awaited = if job.family == Family::Nested { nested } else { None };
    let mut end = BootInstant::now() + if world_dir().join(CALM).exists() { EVERY } else { job.lasts };
    while BootInstant::now() < end || awaited.as_mut().is_some_and(|rlock| rlock.try_wait().unwrap().is_none()) {
        thread::sleep(EVERY);
        log.write("beat");
        let is_signalled = signals.as_mut().is_some_and(|signals| matches!(signals.read_signal(), Ok(Some(_))));
        if is_signalled && job.on_term == OnTerm::Cleans {
            end = end.min(BootInstant::now() + Duration::from_millis(100));
        }
    }
    if let Some(child) = &mut child {
        // The write fails if the child was killed.
        let _ = child.stdin.take().unwrap().write_all(b"x");
        let _ = child.wait();
    }
    log.write("end");
}

/// Logs the trees that are alive under one of the job's keys, and locks the job's own witness file.
fn witness(job: &Job, log: &mut Log) -> Flock<File> {
    let now = BootInstant::now();
    let folder = world_dir().join("witnesses");
    let own = job.digits();
    fs::create_dir_all(&folder).unwrap();
    for entry in fs::read_dir(&folder).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        let (run, keys) = name.split_once(' ').unwrap();
        let is_alive = || Flock::lock(File::open(folder.join(&name)).unwrap(), FlockArg::LockSharedNonblock).is_err();
        if keys.contains(|key| own.contains(key)) && is_alive() {
            log.append(now, &format!("seen {run} witness"));
        }
    }
    // Lock the file before the others can find it: one of them could be stopped while it probes.
    let name = format!("{} {own}", job.run);
    let lock = Flock::lock(File::create(world_dir().join(&name)).unwrap(), FlockArg::LockExclusive).unwrap();
    fs::rename(world_dir().join(&name), folder.join(&name)).unwrap();
    lock
}

fn start_nested(job: &Job, line: &[OsString]) -> Option<Child> {
    let (program, args) = line.split_first()?;
    // It may outlive the pipes of the outer run.
    let stderr = File::create(world_dir().join(format!("stderr inside {}", job.run))).unwrap();
    Some(Command::new(program).args(args).stderr(stderr).spawn().unwrap())
}

fn start_child(job: &Job, witness: &File) -> Option<Child> {
    let line = matches!(job.family, Family::Child | Family::Session).then(|| job.line(CHILD))?;
    // The child inherits the witness lock with the descriptor.
    let witness = witness.try_clone().unwrap();
    Some(Command::new(&line[0]).args(&line[1..]).stdin(Stdio::piped()).stdout(witness).spawn().unwrap())
}

/// Beats until the first process writes a byte to stdin; that process's death alone does not stop the child.
fn child(job: &Job) {
    let _kept = block_signals(if job.on_term == OnTerm::Cleans { OnTerm::Obeys } else { job.on_term });
    if job.family == Family::Session {
        nix::unistd::setsid().unwrap();
    }
    let mut log = Log::start("child", job.run, "");
    let mut stdin = std::io::stdin();
    fcntl(&stdin, FcntlArg::F_SETFL(OFlag::O_NONBLOCK)).unwrap();
    let end = BootInstant::now() + LONGEST;
    while BootInstant::now() < end && !matches!(stdin.read(&mut [0]), Ok(1)) {
        thread::sleep(EVERY);
        log.write("beat");
    }
    log.write("end");
}
