//! Interprets the options: every default, and every rule that involves more than one option.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::io::{self, IsTerminal as _};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::ValueEnum as _;

use super::duration::YEAR;
use super::file::File;
use super::monitoring::LONGEST_PATTERN;
use super::sources::{Setting, Sources};
use super::{
    Command, DoctorSettings, Monitor, Output, ReportTarget, RunSettings, Settings, Task, Watched, claims, hold, jobs,
    monitoring, once, order, store, warnings,
};
use crate::claim::Limit;
use crate::cli::{AcquireArgs, Cli, DoctorArgs, Format, LockArgs, OnLostArg, RunArgs, TaskArgs};
use crate::exit::{Error, ExitKind};
use crate::file::STDOUT;
use crate::key::Key;
use crate::lock::lease::OnLost;
use crate::store::doctor::CHECKS;
use crate::text::{LONGEST_PATH, escape, short, shown};
use crate::{signal, timing};

const TTL: RangeInclusive<Duration> = timing::LEAST_TTL..=timing::GREATEST_TTL;
const ACQUIRED_TTL: RangeInclusive<Duration> = timing::LEAST_TTL..=timing::GREATEST_ACQUIRED_TTL;
const WAIT: RangeInclusive<Duration> = Duration::ZERO..=YEAR;
const WAIT_LOG: RangeInclusive<Duration> = Duration::from_secs(1)..=YEAR;
const HOLD: RangeInclusive<Duration> = Duration::ZERO..=timing::GREATEST_TTL;
const PAUSE: RangeInclusive<Duration> = Duration::from_secs(1)..=timing::LONGEST_PAUSE;
const DEFAULT_PAUSE: Duration = Duration::from_secs(60 * 60);
const DEFAULT_TTL: Duration = Duration::from_secs(30);
/// The words for a wait without end. `never` could mean no wait at all.
const ENDLESS_WAIT: &[&str] = &["forever", "infinity", "inf"];
/// The words for no bound on a run.
const NO_BOUND: &[&str] = &["never", "forever", "infinity", "inf"];
/// In bytes: more than all their names.
const LONGEST_SUBCOMMAND_LIST: usize = 256;
/// Keeps `RLOCK_CLAIM` within the kernel's 128 KiB for one variable: 64 × (34 + 3 × 512) bytes are 98 KiB.
const MOST_KEYS: usize = 64;

/// Resolves every setting from the parsed command line and config file. `started` is the wall clock at rlock's start.
pub(super) fn resolve(cli: &Cli, file: &File, started: Duration) -> Result<(Settings, Task), Error> {
    // A mistake in the options is reported before one in the store.
    let store = store::store(cli, Sources { file });
    let canonical = |key: &Key| store.as_ref().ok()?.url.backend().canonical(key);
    let whole = file.respelled(canonical);
    let file = &jobs::in_force(cli, &whole, canonical)?;
    // Whoever runs a job by hand, or adds `--again` to a line from a crontab, must learn that it has not run.
    let is_skipped_by_file = file.is_on("skip") && !io::stderr().is_terminal();
    let skip = matches!(&cli.task, TaskArgs::Run(run) if (run.skip || is_skipped_by_file) && !run.again);
    let output = Output {
        // `renew` and `release` are steps of a script, whose own output the file must not change.
        json: cli.global.json || file.is_on("json") && !matches!(cli.task, TaskArgs::Renew(_) | TaskArgs::Release(_)),
        quiet: if skip { 2 } else { cli.global.quiet.max(file.is_on("quiet").into()) },
        verbose: cli.global.verbose || file.is_on("verbose"),
    };
    let mut input_warnings = Vec::new();
    let mut task = task(cli, file, started, &mut input_warnings)?;
    let store = store?;
    // Under two spellings of a key a run would wait for itself, or take its keys in another order than others do.
    if let Task::Run(run) | Task::Hold(run, _) | Task::Acquire(run, _) = &mut task {
        run.keys = run.keys.drain(..).map(|key| store.url.backend().canonical(&key).unwrap_or(key)).collect();
        run.keys.sort();
        run.keys.dedup();
    }
    input_warnings.extend(warnings::about(cli, Sources { file }, &task));
    if matches!(&cli.task, TaskArgs::Run(run) if run.keep_stderr) && store.options.log.entries == 0 {
        input_warnings.push("--keep-stderr has no effect without a log; raise --log-entries".into());
    }
    let expected = match task {
        Task::Monitor(
            Monitor::Status(_)
            | Monitor::WatchStatus(_)
            | Monitor::Check(..)
            | Monitor::Metrics(..)
            | Monitor::Retire(_),
        ) => jobs::expected(&whole, started)?,
        _ => BTreeMap::new(),
    };
    Ok((Settings { store, output, warning: None, input_warnings, expected }, task))
}

fn task(cli: &Cli, file: &File, started: Duration, warnings: &mut Vec<String>) -> Result<Task, Error> {
    Ok(match &cli.task {
        TaskArgs::Run(args) => Task::Run(Box::new(run(args, Sources { file }, started, warnings)?)),
        TaskArgs::Acquire(args) => acquire(args, cli.global.json, Sources { file })?,
        TaskArgs::Hold(args) => {
            hold::task(args, &cli.global, run(&hold::as_run(args), Sources { file }, started, warnings)?)?
        }
        TaskArgs::Doctor(args) => once::longest_gap(Sources { file }, started).and(doctor(args, Sources { file }))?,
        TaskArgs::Renew(args) => {
            let ttl = args.ttl.as_ref().map(|ttl| Setting::from_cli("--ttl", ttl).duration(&ACQUIRED_TTL));
            Task::Renew(claims::to_renew(&args.claim)?, ttl.transpose()?)
        }
        TaskArgs::Release(args) => match cli_wait(args.nonblock, args.wait.as_ref())? {
            Some(wait) => Task::ReleaseWithin(claims::to_release(&args.claim)?, wait),
            None => Task::Release(claims::to_release(&args.claim)?),
        },
        TaskArgs::Inspect { keys: names, watch: false } => Task::Inspect(keys(names)?),
        TaskArgs::Inspect { keys: names, watch: true } => Task::Watch(Watched::Keys(keys(names)?)),
        TaskArgs::List { pattern, watch: false } => Task::List(monitoring::glob(pattern.as_ref())?),
        TaskArgs::List { pattern, watch: true } => Task::Watch(Watched::Matching(monitoring::glob(pattern.as_ref())?)),
        TaskArgs::Monitor(args) => Task::Monitor(monitoring::task(args, keys)?),
        TaskArgs::Ttl { keys: names, ms } => Task::Ttl { keys: keys(names)?, ms: *ms },
        TaskArgs::ForceRelease(args) => {
            Task::ForceRelease(claims::force_release(args, keys(&args.keys)?, chosen_wait(args.wait.as_ref())?)?)
        }
        TaskArgs::Completions { .. } | TaskArgs::Fence(_) => {
            return Err(ExitKind::Software.error("this subcommand has no settings"));
        }
    })
}

/// The settings of a lock without a command.
fn lock(args: &LockArgs, ttl: Duration, skip: bool, sources: Sources<'_>) -> Result<RunSettings, Error> {
    let mut keys = keys(&args.keys)?;
    keys.sort();
    keys.dedup();
    if keys.len() > MOST_KEYS {
        let why =
            format!("{} keys are too many; give at most {MOST_KEYS}, or one key that stands for them all", keys.len());
        return Err(ExitKind::Usage.error(why));
    }
    let permits = sources.get("permits", args.permits.as_ref());
    Ok(RunSettings {
        keys,
        limit: limit(permits.as_ref(), args.shared)?,
        has_permits: permits.is_some(),
        supersede: args.supersede.is_some(),
        build: order::build(args)?,
        resets_build: false,
        next: args.next,
        local_first: false,
        reenter: !(args.no_reenter || sources.file.is_on("no-reenter")),
        ttl,
        wait: if skip { Some(Duration::ZERO) } else { wait(args, sources)? },
        wait_log: sources.duration("wait-log", args.wait_log.as_ref(), &WAIT_LOG)?,
        busy_code: match sources.get("conflict-exit-code", args.conflict_exit_code.as_ref()) {
            _ if skip && args.conflict_exit_code.is_none() => ExitKind::Ok.number(),
            Some(code) => code.parse(|text| text.parse().ok(), "is not an exit code; give 0 to 255")?,
            None => ExitKind::Busy.number(),
        },
        label: sources.get("label", args.label.as_ref()).map(|label| label.text.to_string_lossy().into_owned()),
        on_lost: OnLost::Terminate,
        signal: libc::SIGTERM,
        grace: timing::grace(ttl),
        is_grace_chosen: false,
        max_runtime: None,
        hold_at_least: None,
        hold_tree: false,
        keep_stderr: false,
        die_with_parent: false,
        jitter: Duration::ZERO,
        report: None,
        metrics: None,
        warn_held: None,
        max_queue: None,
        once: None,
        once_name: None,
        period_begins_ms: None,
        period_doubt: None,
        expect: None,
        next_period_ends_ms: None,
        forward: false,
        shell: None,
        command: None,
    })
}

fn limit(permits: Option<&Setting<'_>>, is_shared: bool) -> Result<Limit, Error> {
    let parse = |text: &str| text.parse().ok().filter(|permits| *permits > 0).map(Limit::of);
    match permits {
        Some(given) => given.parse(parse, "is not a number of holders; give 1 or more, or --shared for any number"),
        None if is_shared => Ok(Limit::SHARED),
        None => Ok(Limit::EXCLUSIVE),
    }
}

/// Scripts depend on what `acquire` prints and returns, so the file's `json` and `conflict-exit-code` do not apply: a
/// code of 0, meant for cron, would let the steps run without the lock. Nor does its `die-with-parent`.
fn acquire(args: &AcquireArgs, json: bool, sources: Sources<'_>) -> Result<Task, Error> {
    let ttl = sources.duration("ttl", args.ttl.as_ref(), &ACQUIRED_TTL)?.unwrap_or(DEFAULT_TTL);
    let mut lock = RunSettings { die_with_parent: args.die_with_parent, ..lock(&args.lock, ttl, false, sources)? };
    if args.lock.conflict_exit_code.is_none() {
        lock.busy_code = ExitKind::Busy.number();
    }
    Ok(Task::Acquire(Box::new(lock), args.format.unwrap_or(if json { Format::Json } else { Format::Word })))
}

fn run(
    args: &RunArgs,
    sources: Sources<'_>,
    started: Duration,
    warnings: &mut Vec<String>,
) -> Result<RunSettings, Error> {
    let ttl = sources.duration("ttl", args.ttl.as_ref(), &TTL)?.unwrap_or(DEFAULT_TTL);
    let lock = lock(&args.lock, ttl, args.skip || sources.file.is_on("skip"), sources)?;
    // Zero disables a bound, as in timeout(1).
    let is_set = |bound: &Duration| !bound.is_zero();
    let bound = |name, on_cli| sources.get(name, on_cli).map_or(Ok(None), |given| given.limit(NO_BOUND));
    let mut run = RunSettings {
        resets_build: args.again && lock.supersede,
        local_first: args.local_first || sources.file.is_on("local-first"),
        on_lost: on_lost(args, sources)?,
        signal: match sources.get("signal", args.signal.as_ref()) {
            Some(name) => name.parse(signal::parse, "is not a signal; give a name or a number, as in TERM or 15")?,
            None => libc::SIGTERM,
        },
        grace: grace(args.kill_after.as_ref(), sources, lock.ttl, args.ttl.is_some())?,
        is_grace_chosen: sources.get("kill-after", args.kill_after.as_ref()).is_some(),
        max_runtime: bound("max-runtime", args.max_runtime.as_ref())?.filter(is_set),
        hold_at_least: sources.duration("hold-at-least", args.hold_at_least.as_ref(), &HOLD)?.filter(is_set),
        hold_tree: args.hold_tree || sources.file.is_on("hold-tree"),
        keep_stderr: args.keep_stderr || sources.file.is_on("keep-stderr"),
        die_with_parent: args.die_with_parent || sources.file.is_on("die-with-parent"),
        jitter: sources.duration("jitter", args.jitter.as_ref(), &HOLD)?.unwrap_or_default(),
        report: sources.get("report", args.report.as_ref()).as_ref().map(report).transpose()?,
        metrics: sources.get("metrics", args.metrics.as_ref()).as_ref().map(Setting::output_path).transpose()?,
        warn_held: bound("warn-held", args.warn_held.as_ref())?.filter(is_set),
        max_queue: monitoring::count(sources.get("max-queue", args.max_queue.as_ref()))?,
        forward: !(args.no_forward || sources.file.is_on("no-forward")),
        shell: match cli_shell(args.shell_path.as_ref(), args.shell.is_some())? {
            None => sources.in_file("shell").as_ref().map(Setting::input_path).transpose()?,
            chosen => chosen,
        },
        command: Some(args.shell.clone().map_or_else(|| Command::Argv(args.command.clone()), Command::Shell)),
        ..lock
    };
    once::resolve(args, sources, &mut run, started, warnings)?;
    order::reconcile(args, run)
}

fn wait(args: &LockArgs, sources: Sources<'_>) -> Result<Option<Duration>, Error> {
    let nonblock = sources.file.is_on("nonblock");
    match sources.get("wait", args.wait.as_ref()) {
        _ if args.nonblock => Ok(Some(Duration::ZERO)),
        Some(wait) if nonblock && !wait.is_from_cli() => {
            Err(wait.error("and `nonblock` are mutually exclusive; keep one"))
        }
        Some(wait) => wait.limit(ENDLESS_WAIT),
        None => Ok(nonblock.then_some(Duration::ZERO)),
    }
}

/// `-n` or `-w` of `release` and `fence`. The config file's `wait` is about taking a key, so it does not apply.
pub(crate) fn cli_wait(nonblock: bool, wait: Option<&String>) -> Result<Option<Duration>, Error> {
    wait.map_or(Ok(nonblock.then_some(Duration::ZERO)), |wait| Setting::from_cli("--wait", wait).limit(ENDLESS_WAIT))
}

/// `-w` where the default is not to wait for ever. `None` if it is not given.
pub(crate) fn chosen_wait(wait: Option<&String>) -> Result<Option<Duration>, Error> {
    wait.map(|wait| Ok(cli_wait(false, Some(wait))?.unwrap_or(YEAR))).transpose()
}

/// `--shell`, which needs the line of `-c`.
pub(crate) fn cli_shell(path: Option<&OsString>, has_line: bool) -> Result<Option<PathBuf>, Error> {
    let Some(given) = path.map(|path| Setting::from_cli("--shell", path)) else { return Ok(None) };
    if has_line {
        given.input_path().map(Some)
    } else {
        Err(given.error("would have no effect; give the line with -c"))
    }
}

/// Checks `--state` of `fence`.
pub(crate) fn check_state_path(path: &Path) -> Result<(), Error> {
    Setting::from_cli("--state", &path).input_path().map(drop)
}

fn on_lost(args: &RunArgs, sources: Sources<'_>) -> Result<OnLost, Error> {
    let parse = |text: &str| OnLostArg::from_str(text, true).ok();
    let in_file =
        sources.in_file("on-lost").map(|name| name.parse(parse, "is unknown; give terminate, pause, kill or warn"));
    let at_most = sources.duration("pause-at-most", args.pause_at_most.as_ref(), &PAUSE)?;
    Ok(match args.on_lost.map(Ok).or(in_file).transpose()? {
        Some(OnLostArg::Pause) => OnLost::Pause(at_most.unwrap_or(DEFAULT_PAUSE)),
        _ if args.pause_at_most.is_some() => {
            return Err(ExitKind::Usage.error("--pause-at-most would have no effect; add --on-lost pause"));
        }
        Some(OnLostArg::Terminate) | None => OnLost::Terminate,
        Some(OnLostArg::Kill) => OnLost::Kill,
        Some(OnLostArg::Warn) => OnLost::Warn,
    })
}

fn grace(
    on_cli: Option<&String>,
    sources: Sources<'_>,
    ttl: Duration,
    is_ttl_from_cli: bool,
) -> Result<Duration, Error> {
    let Some(given) = sources.get("kill-after", on_cli) else { return Ok(timing::grace(ttl)) };
    let grace = given.duration(&WAIT)?;
    let most = timing::greatest_grace(ttl);
    if grace <= most {
        return Ok(grace);
    }
    // If --ttl invalidates the file's value, the command line is at fault.
    let code = if is_ttl_from_cli { ExitKind::Usage } else { given.code };
    let grace = short(grace);
    let ttl = short(ttl);
    let most = short(most);
    let why = format!("of {grace} is more than a third of the ttl of {ttl}; give {most} or less, or a longer --ttl");
    Err(Setting { code, ..given }.error(&why))
}

fn report(given: &Setting<'_>) -> Result<ReportTarget, Error> {
    let why = match given.text.to_str().and_then(|text| text.strip_prefix("fd:")).map(str::parse) {
        None if given.text.is_empty() => "is empty; give a file or fd:N",
        None if given.text == STDOUT => return Ok(ReportTarget::Fd(libc::STDOUT_FILENO)),
        None => return given.output_path().map(ReportTarget::File),
        Some(Ok(fd @ 3..)) => return Ok(ReportTarget::Fd(fd)),
        Some(Ok(fd @ 0..=2)) => &format!(
            "fd:{fd} belongs to the command; write - to share its stdout, or open another: --report fd:3 3>>FILE"
        ),
        Some(_) => {
            given.checked(LONGEST_PATH)?;
            &format!("{} is not a descriptor; give fd:3 or higher", given.shown())
        }
    };
    Err(given.error(why))
}

fn doctor(args: &DoctorArgs, sources: Sources<'_>) -> Result<Task, Error> {
    if let Some(glob) = &args.acl {
        // A rule cannot contain a blank, and a shell and redis-cli disagree about quotes and backslashes.
        let is_plain =
            |glob: &str| !glob.is_empty() && !escape(glob).contains([' ', '\'', '\\']) && !glob.starts_with('~');
        let why = "is not a pattern of keys; give one like 'job:*', with ? in place of a blank, a quote or a backslash";
        let given = Setting::from_cli("--acl", glob);
        given.check_length(LONGEST_PATTERN)?;
        let glob = given.parse(|glob| is_plain(glob).then(|| glob.to_owned()), why)?;
        if let Some(list) = &args.subcommands {
            Setting::from_cli("--for", list).check_length(LONGEST_SUBCOMMAND_LIST)?;
        }
        return Ok(Task::Acl(glob, args.subcommands.iter().flat_map(|list| list.split(',')).map(Into::into).collect()));
    }
    let ttl = sources.duration("ttl", args.ttl.as_ref(), &TTL)?.unwrap_or(DEFAULT_TTL);
    let mut in_force: Vec<_> = sources.file.of_job().collect();
    for (name, value) in [("ttl", &args.ttl), ("kill-after", &args.kill_after)] {
        in_force.retain(|[other, ..]| other != name || value.is_none());
        in_force.extend(value.iter().map(|value| [name, value, "the command line"].map(String::from)));
    }
    Ok(Task::Doctor(DoctorSettings {
        in_force: if args.key.is_some() { in_force } else { Vec::new() },
        key: args.key.as_deref().map(key).transpose()?,
        ttl,
        grace: grace(args.kill_after.as_ref(), sources, ttl, args.ttl.is_some())?,
        shows_timeline: args.ttl.is_some() || args.kill_after.is_some(),
        accepted: sources.get("accept", args.accept.as_ref()).as_ref().map(checks).transpose()?.unwrap_or_default(),
    }))
}

fn checks(given: &Setting<'_>) -> Result<Vec<String>, Error> {
    let names = given.utf8()?.split(',').map(str::trim).filter(|name| !name.is_empty());
    let known = |name: &str| {
        let unknown = || format!("`{}` is no check; give any of {}", shown(name, 40), CHECKS.replace(' ', ","));
        CHECKS.split(' ').find(|known| *known == name).map(Into::into).ok_or_else(|| given.error(&unknown()))
    };
    names.map(known).collect()
}

fn keys(names: &[OsString]) -> Result<Vec<Key>, Error> {
    names.iter().map(|argument| key(argument)).collect()
}

pub(super) fn key(argument: &OsStr) -> Result<Key, Error> {
    let given = Setting::from_cli("the key", &argument);
    let text = given.utf8()?;
    let name = if text.is_empty() { String::new() } else { format!("`{}` ", shown(text, 40)) };
    Key::parse(text).map_err(|why| given.error(&format!("{name}{why}")))
}
