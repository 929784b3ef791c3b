//! The settings of `run`, `hold` and `acquire`, and their defaults.

use std::collections::HashMap;
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use jiff::tz::TimeZone;

use super::given::Given;
use super::leftovers::{self, Leftovers};
use super::once::OnceSettings;
use super::refusal::Refusal;
use super::sources::Sources;
use super::{Command, Origins, ReportTarget, Task, command, once, order, period, table, timetable, values};
use crate::ci::{GitHubJob, JobProcesses};
use crate::claim::{ClaimOptions, Declaration, EarlierBuilds, Limit};
use crate::cli::{AcquireArgs, Format, LockArgs, OnLostArg, RunArgs};
use crate::exit::{Error, ExitKind};
use crate::job::schedule::timetable::Timetable;
use crate::key::Key;
use crate::lock::lease::OnLost;
use crate::store::Requirement;
use crate::timing;

const DEFAULT_PAUSE: Duration = Duration::from_secs(60 * 60);
/// The maximum number of keys in one run. It keeps `RLOCK_CLAIM` within the kernel's 128 KiB for one variable:
/// 64 × (34 + 3 × 512) bytes are 98 KiB.
const MOST_KEYS: usize = 64;

/// The settings of `run`, `hold` and `acquire`.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is an independent flag")]
pub struct RunSettings {
    /// The keys to lock: at least one, sorted and distinct.
    pub keys: Vec<Key>,
    /// How many may hold each key at once.
    pub limit: Limit,
    /// Whether `--permits` set `limit`, so that the command gets a slot number.
    pub has_permits: bool,
    /// Whether the claims displace earlier waiters that have this option too.
    pub supersede: bool,
    /// The build number of `--supersede=N`.
    pub build: Option<u64>,
    /// Whether `--again` is combined with `--supersede`: no higher build displaces the run, and `build` replaces the
    /// highest recorded build.
    pub resets_build: bool,
    /// Whether the claims go to the head of the queue.
    pub next: bool,
    /// Whether each key is taken in the user's local store first.
    pub local_first: bool,
    /// Whether the run adopts an enclosing rlock's claim on the same key instead of waiting for it.
    pub reenter: bool,
    /// The length of the lease.
    pub ttl: Duration,
    /// How the user wrote each key, on a store that accepts several spellings.
    pub(crate) spellings: HashMap<Key, Key>,
    /// Whether the command line overrides any ttl of the config file.
    pub(crate) has_own_ttl: bool,
    /// How long to wait for the lock: zero for not at all, `None` for no limit.
    pub wait: Option<Duration>,
    /// Whether the command line has `--wait`.
    pub(crate) states_wait: bool,
    /// The interval between lines about a wait; `None` for the default schedule.
    pub wait_log: Option<Duration>,
    /// The exit code when the lock is busy.
    pub busy_code: u8,
    /// What happens when the lease is about to be lost.
    pub on_lost: OnLost,
    /// The signal that precedes KILL when a lost lease or `--max-runtime` stops the command.
    pub signal: i32,
    /// The kill delay: the time between the first signal and KILL.
    pub kill_delay: Duration,
    /// Whether the user set `--kill-after`. If not, the kill delay follows the ttl of an adopted claim.
    pub is_kill_delay_chosen: bool,
    /// How long the command may run.
    pub max_runtime: Option<Duration>,
    /// How long after the command's start the lock is kept, if the command ends sooner.
    pub hold_at_least: Option<Duration>,
    /// What happens to the processes that outlive the command's first.
    pub(crate) leftovers: Leftovers,
    /// Whether the end of a failed command's stderr goes into the log.
    pub keep_stderr: bool,
    /// The exit codes of the command that count as 0.
    pub success_codes: Vec<u8>,
    /// Whether the death of rlock's parent counts as TERM.
    pub die_with_parent: bool,
    /// Whether the config file turns `--follow-job` on or off.
    pub(crate) follow_job_in_file: Option<bool>,
    /// The CI job that `run` or `hold` follows.
    pub(crate) job_processes: Option<JobProcesses>,
    /// The CI job that `acquire` follows.
    pub(crate) github_job: Option<GitHubJob>,
    /// The longest random delay before the first acquire request.
    pub jitter: Duration,
    /// A note shown next to the holder.
    pub label: Option<String>,
    /// Where the JSON of `--report` goes.
    pub report: Option<ReportTarget>,
    /// Where the run's metrics go; `-` is stdout.
    pub metrics: Option<PathBuf>,
    /// The age of a holder above which a busy lock is always reported.
    pub warn_held: Option<Duration>,
    /// The most waiters to queue behind.
    pub max_queue: Option<usize>,
    /// `--once` or `--once-per`, and the options that go with them.
    pub(crate) once: Option<OnceSettings>,
    /// The job's `--name`.
    pub once_name: Option<String>,
    /// How often the job should succeed.
    pub expect: Option<Duration>,
    /// When the next period ends, in milliseconds since 1970, if `expect` comes from the job's schedule.
    pub next_period_ends_ms: Option<u64>,
    /// When the job should run.
    pub(crate) timetable: Option<Timetable>,
    /// When rlock started, in milliseconds since 1970.
    pub(crate) launched_ms: u64,
    /// Whether signals are forwarded to the command.
    pub forward: bool,
    /// The shell for `-c`, if one was chosen.
    pub shell: Option<PathBuf>,
    /// The command; `None` for `acquire`.
    pub command: Option<Command>,
    /// Where the command came from, if that was the config file.
    pub(crate) declaration: Option<Declaration>,
    /// A warning to print only if the run has to wait.
    pub(crate) wait_warning: Option<String>,
    /// A checksum of the command line, ignoring the date and time in it.
    pub(crate) command_checksum: Option<u16>,
    /// A checksum of the arguments that last, if others may change from run to run.
    pub(crate) words_checksum: Option<u16>,
    /// Under `--once`, a checksum of the present hour, day or weekday, if an argument may have them.
    pub(crate) clock_parts: Option<u16>,
    /// Why the run must end before it asks for a lock.
    pub(crate) refusal: Option<Refusal>,
    /// With `--dry-run`, where the settings come from.
    pub(crate) dry_run: Option<Origins>,
}

impl RunSettings {
    /// Whether the run behaves as with `--skip`.
    pub(crate) fn is_skip(&self) -> bool {
        self.busy_code == 0 && self.wait == Some(Duration::ZERO)
    }

    /// Whether the run has a command, and is no hot standby. A standby has `--wait forever`, and no expectation, ID or
    /// `--max-runtime`.
    pub(crate) fn is_meant_to_end(&self) -> bool {
        let states_end = self.expect.is_some() || self.once.is_some() || self.max_runtime.is_some();
        let is_standby = self.states_wait && self.wait.is_none() && !states_end;
        self.command.is_some() && !is_standby
    }

    /// The program and its arguments, or the line of `-c`.
    pub(crate) fn command_line(&self) -> Vec<&[u8]> {
        match &self.command {
            Some(Command::Shell(line)) => vec![line.as_encoded_bytes()],
            Some(Command::Argv(args)) => args.iter().map(|arg| arg.as_encoded_bytes()).collect(),
            Some(Command::Descriptor(_)) | None => Vec::new(),
        }
    }

    /// When the job's next period begins, in milliseconds since 1970, and the time zone of its schedule.
    pub(crate) fn next_period(&self) -> Option<(u64, TimeZone)> {
        let of_id =
            |once: &OnceSettings| Some((once.invocation.cadence.as_ref()?.ends_ms()?, once.invocation.zone.clone()));
        let of_timetable = |it: &Timetable| Some((it.following(self.launched_ms)?.0, it.zone()));
        self.once.as_ref().and_then(of_id).or_else(|| of_timetable(self.timetable.as_ref()?))
    }

    /// Returns the queueing and slot options that the run's claims send to the store.
    pub(crate) fn claim_options(&self) -> ClaimOptions {
        let Self { has_permits: wants_slot, supersede, build, resets_build, next, .. } = *self;
        ClaimOptions { wants_slot, slot: None, supersede, build, earlier_builds: EarlierBuilds::of(resets_build), next }
    }

    /// Returns the locking features that the run needs from the store. `replicas` is the value of `--wait-replicas`.
    pub(crate) fn requirements(&self, replicas: u32) -> Vec<Requirement> {
        let detached = self.hold_at_least.is_some() || self.command.is_none();
        let claim = Requirement::Claim { limit: self.limit, ttl: self.ttl, detached, replicas };
        [claim].into_iter().chain(self.max_queue.map(|_| Requirement::Queue)).collect()
    }
}

/// The keys, sorted and without repeats.
fn keys(args: &LockArgs) -> Result<Vec<Key>, Error> {
    let mut keys = values::keys(&args.keys)?;
    keys.sort();
    keys.dedup();
    if keys.len() > MOST_KEYS {
        let why =
            format!("{} keys are too many; give at most {MOST_KEYS}, or one key that stands for them all", keys.len());
        return Err(ExitKind::Usage.error(why));
    }
    Ok(keys)
}

/// Resolves the lock options that `run`, `hold` and `acquire` share. All other settings get their defaults.
fn lock(args: &LockArgs, ttl: Duration, skip: bool, sources: &Sources) -> Result<RunSettings, Error> {
    let keys = keys(args)?;
    let permits = sources.value(table::PERMITS, args.permits.as_ref())?;
    Ok(RunSettings {
        keys,
        limit: permits.unwrap_or(if args.shared { Limit::SHARED } else { Limit::EXCLUSIVE }),
        has_permits: permits.is_some(),
        supersede: args.supersede.is_some(),
        build: order::build(args)?,
        resets_build: false,
        next: args.next,
        local_first: false,
        reenter: !(args.no_reenter || sources.is_on(table::NO_REENTER)),
        ttl,
        spellings: HashMap::new(),
        has_own_ttl: false,
        wait: if skip { Some(Duration::ZERO) } else { wait(args, sources)? },
        states_wait: args.wait.is_some(),
        wait_log: sources.value(table::WAIT_LOG, args.wait_log.as_ref())?,
        busy_code: busy_code(args, skip, sources)?,
        label: sources.value(table::LABEL, args.label.as_ref())?,
        on_lost: OnLost::Terminate,
        signal: libc::SIGTERM,
        kill_delay: timing::default_kill_delay(ttl),
        is_kill_delay_chosen: false,
        max_runtime: None,
        hold_at_least: None,
        leftovers: Leftovers::Await,
        keep_stderr: false,
        success_codes: Vec::new(),
        die_with_parent: false,
        follow_job_in_file: sources.switch(table::FOLLOW_JOB),
        job_processes: None,
        github_job: None,
        jitter: Duration::ZERO,
        report: None,
        metrics: None,
        warn_held: None,
        max_queue: None,
        once: None,
        once_name: None,
        expect: None,
        next_period_ends_ms: None,
        timetable: None,
        launched_ms: 0,
        forward: false,
        shell: None,
        command: None,
        declaration: None,
        wait_warning: None,
        command_checksum: None,
        words_checksum: None,
        clock_parts: None,
        refusal: None,
        dry_run: None,
    })
}

fn busy_code(args: &LockArgs, skip: bool, sources: &Sources) -> Result<u8, Error> {
    if skip && args.conflict_exit_code.is_none() {
        return Ok(ExitKind::Ok.number());
    }
    Ok(sources.value(table::CONFLICT_EXIT_CODE, args.conflict_exit_code.as_ref())?.unwrap_or(ExitKind::Busy.number()))
}

pub(super) fn acquire(args: &AcquireArgs, json: bool, sources: &Sources) -> Result<Task, Error> {
    let ttl = sources.value(table::TTL, args.ttl.as_ref())?;
    let lock = RunSettings {
        die_with_parent: args.die_with_parent,
        ..lock(&args.lock, ttl.unwrap_or(timing::DEFAULT_TTL), false, sources)?
    };
    refuse_success_when_busy(&lock, "acquire")?;
    Ok(Task::Acquire(Box::new(lock), args.format.unwrap_or(if json { Format::Json } else { Format::Word })))
}

/// Refuses `-E 0` for a `subcommand` whose caller does the work.
pub(super) fn refuse_success_when_busy(lock: &RunSettings, subcommand: &str) -> Result<(), Error> {
    if lock.busy_code != 0 {
        return Ok(());
    }
    Err(ExitKind::Usage.error(format!(
        "{subcommand} cannot take -E 0, since its caller would go on without a busy lock; test for exit code 75 instead"
    )))
}

/// Resolves the ttl for `run` and `hold`, whose maximum is lower than that of `acquire`.
pub(super) fn ttl(on_cli: Option<&String>, sources: &Sources) -> Result<Duration, Error> {
    let range = timing::LEAST_TTL..=timing::GREATEST_TTL;
    sources.get(table::TTL, on_cli).map_or(Ok(timing::DEFAULT_TTL), |given| given.duration(&range))
}

pub(super) fn run(
    args: &RunArgs,
    sources: &Sources,
    started: Duration,
    warnings: &mut Vec<String>,
) -> Result<RunSettings, Error> {
    let ttl = ttl(args.ttl.as_ref(), sources)?;
    let lock = lock(&args.lock, ttl, args.skip || sources.is_on(table::SKIP), sources)?;
    let hold_at_least = sources.value(table::HOLD_AT_LEAST, args.hold_at_least.as_ref())?;
    let command = command::resolve(args, sources);
    let mut run = RunSettings {
        has_own_ttl: args.ttl.is_some() || args.lock.unset.iter().any(|name| name == table::TTL.name()),
        resets_build: args.again && lock.supersede,
        local_first: args.local_first || sources.is_on(table::LOCAL_FIRST),
        on_lost: on_lost(args, sources)?,
        signal: sources.value(table::SIGNAL, args.signal.as_ref())?.unwrap_or(libc::SIGTERM),
        kill_delay: kill_delay(args.kill_after.as_ref(), sources, lock.ttl)?,
        is_kill_delay_chosen: sources.get(table::KILL_AFTER, args.kill_after.as_ref()).is_some(),
        max_runtime: sources.value(table::MAX_RUNTIME, args.max_runtime.as_ref())?.flatten(),
        hold_at_least: hold_at_least.filter(|least| !least.is_zero()),
        leftovers: leftovers::resolve(args, sources)?,
        keep_stderr: args.keep_stderr || sources.is_on(table::KEEP_STDERR),
        success_codes: sources.value(table::SUCCESS_CODES, args.success_codes.as_ref())?.unwrap_or_default(),
        die_with_parent: args.die_with_parent || sources.is_on(table::DIE_WITH_PARENT),
        jitter: sources.value(table::JITTER, args.jitter.as_ref())?.unwrap_or_default(),
        report: sources.value(table::REPORT, args.report.as_ref())?,
        metrics: sources.value(table::METRICS, args.metrics.as_ref())?,
        warn_held: sources.value(table::WARN_HELD, args.warn_held.as_ref())?.flatten(),
        max_queue: sources.value(table::MAX_QUEUE, args.max_queue.as_ref())?,
        once_name: sources.value(table::NAME, args.once_name.as_ref())?,
        forward: !(args.no_forward || sources.is_on(table::NO_FORWARD)),
        shell: match cli_shell(args.shell_path.as_ref(), matches!(command, Command::Shell(_)))? {
            None => sources.value_in_file(table::SHELL)?,
            chosen => chosen,
        },
        command: Some(command),
        ..lock
    };

    once::resolve(args, sources, &mut run, started, warnings)?;
    once::add_checksums(&mut run, started);
    timetable::resolve(args, sources, &mut run, started, warnings)?;
    period::check_quoted(args)?;
    order::reconcile(args, run)
}

fn wait(args: &LockArgs, sources: &Sources) -> Result<Option<Duration>, Error> {
    let nonblock = sources.is_on(table::NONBLOCK);
    match sources.get(table::WAIT, args.wait.as_ref()) {
        _ if args.nonblock => Ok(Some(Duration::ZERO)),
        Some(wait) if nonblock && !wait.is_from_cli() => {
            Err(wait.error("and `nonblock` are mutually exclusive; keep one"))
        }
        Some(wait) => table::WAIT.read(&wait),
        None => Ok(nonblock.then_some(Duration::ZERO)),
    }
}

/// Parses `--shell`. Fails if it is given without `-c`.
pub(crate) fn cli_shell(path: Option<&OsString>, has_line: bool) -> Result<Option<PathBuf>, Error> {
    let Some(given) = path.map(|path| Given::from_cli("--shell", path)) else { return Ok(None) };
    if has_line {
        given.input_path().map(Some)
    } else {
        Err(given.error("would have no effect; pass the command with -c"))
    }
}

fn on_lost(args: &RunArgs, sources: &Sources) -> Result<OnLost, Error> {
    let at_most = sources.value(table::PAUSE_AT_MOST, args.pause_at_most.as_ref())?;
    let chosen = if args.on_lost.is_some() { args.on_lost } else { sources.value_in_file(table::ON_LOST)? };
    Ok(match chosen {
        Some(OnLostArg::Pause) => OnLost::Pause(at_most.unwrap_or(DEFAULT_PAUSE)),
        _ if args.pause_at_most.is_some() => {
            return Err(ExitKind::Usage.error("--pause-at-most would have no effect; add --on-lost pause"));
        }
        Some(OnLostArg::Terminate) | None => OnLost::Terminate,
        Some(OnLostArg::Kill) => OnLost::Kill,
        Some(OnLostArg::Warn) => OnLost::Warn,
    })
}

pub(super) fn kill_delay(on_cli: Option<&String>, sources: &Sources, ttl: Duration) -> Result<Duration, Error> {
    Ok(sources.value(table::KILL_AFTER, on_cli)?.unwrap_or_else(|| timing::default_kill_delay(ttl)))
}
