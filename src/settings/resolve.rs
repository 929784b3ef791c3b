//! Resolves a command line and a config file to the settings of a subcommand.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal as _};
use std::path::Path;
use std::time::Duration;

use super::audit::Audit;
use super::file::File;
use super::given::Given;
use super::patterns::{LONGEST_PATTERN, pattern};
use super::refusal::Refusal;
use super::sources::Sources;
use super::values::{key, keys};
use super::{
    DoctorSettings, DoctorTask, FreezeSettings, ListTask, Origins, Output, Patterns, Settings, Task, claims, command,
    declaration, duration, follow_job, foreign_name, hold, jobs, monitoring, run, store, table, trace, warnings,
};
use crate::cli::{Cli, DoctorArgs, TaskArgs, TransferArgs};
use crate::exit::{Error, ExitKind};
use crate::key::Key;
use crate::text::escape;
use crate::timing;

/// The maximum length of `doctor --for` in bytes: enough to list every subcommand.
const LONGEST_SUBCOMMAND_LIST: usize = 256;

/// Resolves every setting from the parsed command line and config file. `started` is the wall clock at rlock's start.
pub(super) fn resolve(cli: &Cli, file: File, started: Duration) -> Result<(Settings, Task), Error> {
    file.check_store_is_certain(cli.global.url.as_deref())?;
    // Defer an error in the store's settings, so that errors in the other options are reported first.
    let store = store::store(cli, &jobs::top_level(cli, &file));
    let canonical = |key: &Key| store.as_ref().ok()?.url.canonical(key);
    let file = file.respelled(canonical);
    let sources = &jobs::in_force(cli, &file, canonical)?;

    // A configured `skip` is not silent at a terminal, and no skip is silent with `--again`: a person who starts a job
    // must learn that it did not run.
    let is_skipped_by_file = sources.is_on(table::SKIP) && !io::stderr().is_terminal();
    let skip = match &cli.task {
        TaskArgs::Run(run) => (run.skip || is_skipped_by_file) && !run.again,
        TaskArgs::Hold(_) => is_skipped_by_file,
        _ => false,
    };
    let output = Output {
        json: cli.global.json || sources.is_on(table::JSON),
        quiet: if skip { 2 } else { cli.global.quiet.max(sources.is_on(table::QUIET).into()) },
        verbose: cli.global.verbose || sources.is_on(table::VERBOSE),
    };

    let mut input_warnings = Vec::new();
    if let Ok(store) = &store {
        foreign_name::refuse_unusable(&cli.task, store)?;
    }
    let mut task = task(cli, sources, started, &mut input_warnings)?;
    follow_job::resolve(&cli.task, &mut task, &mut input_warnings)?;
    let mut store = store?;
    trace::settings(&cli.global, &store, sources);

    // Canonicalize the keys. With two spellings, a run could wait for itself, or lock in a different order than others.
    if let Task::Run(run) | Task::Hold(run, _) | Task::Acquire(run, _) = &mut task {
        let spelled = |key: &Key| Some((store.url.canonical(key)?, key.clone()));
        run.spellings = run.keys.iter().filter_map(spelled).collect();
        run.keys = run.keys.drain(..).map(|key| store.url.canonical(&key).unwrap_or(key)).collect();
        run.keys.sort();
        run.keys.dedup();
        store.grace_with_past = store.grace_with_past.map(|_| timing::grace_with_past(run.ttl));
        run.refusal = Refusal::of(run, store::given_url(&cli.global, sources).as_ref(), sources)?;
    }
    if let (TaskArgs::Run(args), Task::Run(run)) = (&cli.task, &mut task) {
        command::require(args, run, &file)?;
        run.declaration = sources.command().and_then(|_| declaration::of_run(&cli.global, args, &file));
        run.dry_run = args.dry_run.then(|| Origins::of(&cli.global, sources));
    }

    input_warnings.extend(warnings::about(cli, sources, &task));
    if matches!(&cli.task, TaskArgs::Run(run) if run.keep_stderr) && store.options.log.entries == 0 {
        input_warnings.push("--keep-stderr has no effect without a log; raise --log-entries".into());
    }
    let audit = Audit::new(file, started);
    input_warnings.extend(warnings::about_file(&audit, sources, &task));
    let expected = if task.judges_jobs() { audit.expected() } else { BTreeMap::new() };
    Ok((Settings { store, output, warning: None, input_warnings, expected, audit }, task))
}

fn task(cli: &Cli, sources: &Sources, started: Duration, warnings: &mut Vec<String>) -> Result<Task, Error> {
    Ok(match &cli.task {
        TaskArgs::Run(args) => Task::Run(Box::new(run::run(args, sources, started, warnings)?)),
        TaskArgs::Acquire(args) => run::acquire(args, cli.global.json, sources)?,
        TaskArgs::Hold(args) => hold::task(args, &cli.global, run::run(&args.as_run(), sources, started, warnings)?)?,
        TaskArgs::Doctor(args) => Task::Doctor(doctor(args, sources)?),
        TaskArgs::Renew(args) => {
            let ttl = args.ttl.as_ref().map(|ttl| table::TTL.read(&Given::from_cli("--ttl", ttl)));
            Task::Renew { claims: claims::to_renew(&args.claim)?, ttl: ttl.transpose()? }
        }
        TaskArgs::Release(args) => Task::Release {
            wait: cli_wait(args.nonblock, args.wait.as_ref())?,
            claims: claims::to_release(&args.claim)?,
        },
        TaskArgs::Inspect { keys: names, watch } => Task::Inspect { keys: keys(names)?, watch: *watch },
        TaskArgs::List { pattern: text, all, watch } => Task::List(match text.as_ref().map(pattern).transpose()? {
            Some(pattern) if *all => ListTask::All(pattern),
            None if *all => {
                return Err(ExitKind::Usage.error("--all needs a pattern, as in: rlock list --all '*WORD*'"));
            }
            pattern => ListTask::InUse { pattern, watch: *watch },
        }),
        TaskArgs::Monitor(args) => monitoring::task(args, started, warnings)?,
        TaskArgs::Ttl { keys: names, ms } => Task::Ttl { keys: keys(names)?, ms: *ms },
        TaskArgs::ForceRelease(args) => {
            Task::ForceRelease(claims::force_release(args, keys(&args.keys)?, chosen_wait(args.wait.as_ref())?)?)
        }
        TaskArgs::Freeze(args) => Task::Freeze(FreezeSettings::parse(args)?),
        TaskArgs::Unfreeze(args) => Task::Unfreeze { patterns: Patterns::parse(&args.patterns)?, all: args.all },
        TaskArgs::Init => Task::Init,
        TaskArgs::Transfer(TransferArgs::Export { patterns }) => Task::Export(Patterns::parse(patterns)?),
        TaskArgs::Transfer(TransferArgs::Import { files }) => Task::Import(
            files.iter().map(|file| Given::from_cli("the file", file).output_path()).collect::<Result<_, _>>()?,
        ),
        TaskArgs::Completions { .. } | TaskArgs::Fence(_) => {
            return Err(ExitKind::Software.error("this subcommand has no settings"));
        }
    })
}

/// Parses `-n` and `-w` of `release` and `fence`. The config file's `wait` applies only to taking a key.
pub(crate) fn cli_wait(nonblock: bool, wait: Option<&String>) -> Result<Option<Duration>, Error> {
    wait.map_or(Ok(nonblock.then_some(Duration::ZERO)), |wait| table::WAIT.read(&Given::from_cli("--wait", wait)))
}

/// Parses `-w` for a subcommand whose default wait is finite. Returns `None` if it is absent, and a year for `forever`.
pub(crate) fn chosen_wait(wait: Option<&String>) -> Result<Option<Duration>, Error> {
    wait.map(|wait| Ok(cli_wait(false, Some(wait))?.unwrap_or(duration::YEAR))).transpose()
}

/// Checks `--state` of `fence`.
pub(crate) fn check_state_path(path: &Path) -> Result<(), Error> {
    Given::from_cli("--state", &path).input_path().map(drop)
}

fn doctor(args: &DoctorArgs, sources: &Sources) -> Result<DoctorTask, Error> {
    if let Some(glob) = &args.acl {
        // An ACL rule cannot contain a space, and a shell and redis-cli treat quotes and backslashes differently.
        let is_plain =
            |glob: &str| !glob.is_empty() && !escape(glob).contains([' ', '\'', '\\']) && !glob.starts_with('~');
        let why = "is not a pattern of keys; give one like 'job:*', with ? in place of a space, a quote or a backslash";
        let given = Given::from_cli("--acl", glob);
        given.check_length(LONGEST_PATTERN)?;
        let glob = given.parse(|glob| is_plain(glob).then(|| glob.to_owned()), why)?;
        if let Some(list) = &args.subcommands {
            Given::from_cli("--for", list).check_length(LONGEST_SUBCOMMAND_LIST)?;
        }
        let subcommands = args.subcommands.iter().flat_map(|list| list.split(',')).map(Into::into).collect();
        return Ok(DoctorTask::Acl { pattern: glob, subcommands });
    }
    let ttl = run::ttl(args.ttl.as_ref(), sources)?;
    let mut in_force: Vec<_> = sources.of_job().collect();
    for (name, value) in [(table::TTL.name(), &args.ttl), (table::KILL_AFTER.name(), &args.kill_after)] {
        in_force.retain(|[other, ..]| other != name || value.is_none());
        in_force.extend(value.iter().map(|value| [name, value, "the command line"].map(String::from)));
    }
    Ok(DoctorTask::Diagnose(DoctorSettings {
        in_force: if args.key.is_some() { in_force } else { Vec::new() },
        key: args.key.as_deref().map(key).transpose()?,
        ttl,
        kill_delay: timing::kill_delay_within(ttl, Some(run::kill_delay(args.kill_after.as_ref(), sources, ttl)?)),
        shows_timeline: args.ttl.is_some() || args.kill_after.is_some(),
        accepted: sources.value(table::ACCEPT, args.accept.as_ref())?.unwrap_or_default(),
    }))
}
