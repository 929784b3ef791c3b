//! Warnings about input that is valid and used unchanged, but is probably a mistake.

use std::io::{self, IsTerminal as _};

use super::audit::Audit;
use super::duration::months_warning;
use super::file::SectionLevel;
use super::given::Given;
use super::slip::{MOST_SHOWN, Slip};
use super::sources::Sources;
use super::store::given_url;
use super::table::{self, SettingScope};
use super::{Command, DoctorTask, ListTask, Task, hold};
use crate::child::shell_syntax;
use crate::cli::{Cli, MonitorArgs, TaskArgs};
use crate::key::Key;
use crate::registry::Url;
use crate::text::{abridged, lookalike, stray};

/// The warnings about a command line that has been resolved to `task`.
pub(super) fn about(cli: &Cli, sources: &Sources, task: &Task) -> Vec<String> {
    let mut warnings: Vec<_> = names(task).into_iter().filter_map(|(kind, name)| about_name(kind, name)).collect();
    warnings.extend(ages(cli, sources).iter().filter_map(about_age));
    warnings.extend(given_url(&cli.global, sources).as_ref().and_then(about_url));
    if let Task::Run(run) | Task::Hold(run, _) | Task::Acquire(run, _) = task {
        warnings.extend(run.keys.iter().filter_map(about_wildcard));
        if cli.global.quiet == 0 && io::stderr().is_terminal() {
            warnings.extend(Slip::in_run(run).map(|slip| slip.to_string()));
        }
        if let (Some(Command::Shell(line)), None) = (&run.command, &run.shell) {
            warnings.extend(shell_syntax::warning(line));
        }
    } else if cli.global.quiet == 0 && io::stderr().is_terminal() {
        warnings.extend(names(task).into_iter().filter_map(|(kind, name)| about_url_as_name(kind, name)));
    }
    warnings
        .extend(about_variables(&cli.global.given, matches!(task, Task::Run(_) | Task::Hold(..) | Task::Acquire(..))));
    warnings.extend(about_unused(cli, sources));
    if cli.global.json {
        warnings.extend(about_json(task).map(|advice| format!("--json has no effect here; {advice}")));
    }
    warnings
}

/// Returns a warning about the config errors that `task` tolerates. A run never warns of other jobs' errors, or one
/// error would make cron send mail for every job.
pub(super) fn about_file(audit: &Audit, sources: &Sources, task: &Task) -> Option<String> {
    let mistakes = match task {
        Task::Run(_) | Task::Hold(..) | Task::Acquire(..) | Task::Doctor(DoctorTask::Diagnose(_)) => return None,
        _ if task.judges_jobs() => audit.mistakes(),
        _ => audit.unreadable().chain(sources.mistakes()).collect(),
    };
    let (first, others) = mistakes.split_first()?;
    let more = if others.is_empty() { String::new() } else { format!(" (`rlock doctor` shows {} more)", others.len()) };
    Some(format!("going on despite a mistake in the config file{more}: {first}"))
}

/// Returns a warning about the job settings that `hold` or `acquire` ignores. They may be meant for `run` on the same
/// key, so it warns only at a terminal or with `--verbose`, to avoid cron mail.
fn about_unused(cli: &Cli, sources: &Sources) -> Option<String> {
    let (subcommand, unusable) = match cli.task {
        TaskArgs::Hold(_) => ("hold", hold::unusable(sources).collect()),
        TaskArgs::Acquire(_) => ("acquire", Vec::new()),
        _ => return None,
    };
    let is_named = |level| cli.global.verbose || level == SectionLevel::Key && io::stderr().is_terminal();
    // `expect` and `overdue-after` in the key's own table are not unused: `status` applies them to a `hold`.
    let is_monitored =
        |name| subcommand == "hold" && [table::EXPECT.name(), table::OVERDUE_AFTER.name()].contains(&name);
    // Nobody expects these subcommands to start the job's command.
    let unused = sources.unused(&unusable).filter(|(name, _)| *name != table::COMMAND.name());
    let unused = unused.filter(|(_, value)| is_named(value.level()));
    let unused = unused.filter(|(name, value)| value.level() != SectionLevel::Key || !is_monitored(*name));
    let (names, places): (Vec<_>, Vec<_>) =
        unused.map(|(name, value)| (name, format!("`{name}` ({})", value.place()))).unzip();
    let advice = format!("use `rlock run` for that, or silence this with --unset {}", names.join(","));
    (!names.is_empty()).then(|| format!("{subcommand} ignores {}; {advice}", places.join(", ")))
}

/// Warns of `RLOCK_*` variables that look like options but are ignored. Skips a variable whose option is `given`, as in
/// `--ttl "$RLOCK_TTL"`.
fn about_variables(given: &[String], takes_lock: bool) -> Vec<String> {
    let warning = |variable: &str| {
        let option = variable.strip_prefix("RLOCK_")?.to_lowercase().replace('_', "-");
        let setting = table::named(&option)?;
        let is_ignored = takes_lock || setting.scope() == SettingScope::Top;
        let is_read =
            [table::URL.name(), table::RECOVERY_GRACE.name(), table::FOLLOW_JOB.name()].contains(&option.as_str());
        // Never warn of RLOCK_NAME or RLOCK_COMMAND: scripts may have their own, and a warning would cause cron mail.
        let is_callers = [table::NAME.name(), table::COMMAND.name()].contains(&option.as_str())
            || given.iter().any(|name| name == setting.name());
        (is_ignored && !is_read && !is_callers)
            .then(|| format!("{variable} is ignored; pass --{option}, or set `{option}` in the config file"))
    };
    std::env::vars_os().filter(|(_, value)| !value.is_empty()).filter_map(|(name, _)| warning(name.to_str()?)).collect()
}

/// Returns the task's keys, IDs, names and patterns, each with its kind, to check them for lookalike characters.
fn names(task: &Task) -> Vec<(&'static str, &str)> {
    fn of_keys<'a>(keys: impl IntoIterator<Item = &'a Key>) -> Vec<(&'static str, &'a str)> {
        keys.into_iter().map(|key| ("key", key.as_str())).collect()
    }
    fn of_patterns(patterns: &[String]) -> Vec<(&'static str, &str)> {
        patterns.iter().map(|pattern| ("pattern", pattern.as_str())).collect()
    }
    match task {
        Task::Run(run) | Task::Hold(run, _) | Task::Acquire(run, _) => {
            let id = run.once.iter().map(|once| ("ID", once.work.id.as_str()));
            let name = run.once_name.iter().map(|name| ("name", name.as_str()));
            of_keys(&run.keys).into_iter().chain(id).chain(name).collect()
        }
        Task::Inspect { keys, .. } | Task::Ttl { keys, .. } | Task::Check { keys, .. } => of_keys(keys),
        Task::History { operands, .. } | Task::Retire { operands, .. } => {
            [of_keys(&operands.keys), of_patterns(&operands.patterns)].concat()
        }
        Task::Freeze(freeze) => of_patterns(freeze.patterns.given()),
        Task::ForceRelease(force) => of_keys(&force.keys),
        Task::Doctor(DoctorTask::Diagnose(doctor)) => of_keys(&doctor.key),
        Task::Status { patterns, .. }
        | Task::Stats { patterns, .. }
        | Task::Metrics { patterns, .. }
        | Task::Unfreeze { patterns, .. }
        | Task::Export(patterns) => of_patterns(patterns.given()),
        Task::List(ListTask::InUse { pattern, .. }) => of_patterns(pattern.as_slice()),
        Task::List(ListTask::All(pattern)) | Task::Doctor(DoctorTask::Acl { pattern, .. }) => {
            vec![("pattern", pattern)]
        }
        // These tasks get their keys from an earlier `acquire` or run, which has already warned.
        Task::Import(_) | Task::Renew { .. } | Task::Release { .. } | Task::Init => Vec::new(),
    }
}

fn about_name(kind: &str, name: &str) -> Option<String> {
    let what = lookalike(name)?;
    let name = abridged(name, MOST_SHOWN);
    Some(format!("the {kind} `{name}` {what}, so it only looks like another {kind}; it is used as it is"))
}

/// Warns of a store's URL in place of a key or a pattern, as in `rlock list redis://db1`. Does not quote it.
fn about_url_as_name(kind: &str, name: &str) -> Option<String> {
    let is_url = name.contains("://") && Url::parse(name).is_ok();
    is_url.then(|| format!("the URL is taken for a {kind}; to choose the store, use RLOCK_URL or --url"))
}

/// Warns of a stray character in the URL. Does not quote the URL, which may contain a password.
fn about_url(given: &Given<'_>) -> Option<String> {
    let what = stray(given.text.to_str()?)?;
    Some(format!("{} {what}, so it only looks like another URL; remove it, or percent-encode it", given.name))
}

fn about_wildcard(key: &Key) -> Option<String> {
    let name = abridged(key.as_str(), MOST_SHOWN);
    name.ends_with('*')
        .then(|| format!("`{name}` is locked as one key, not as a pattern; pass -k for each key to lock"))
}

/// Returns the values of `--since`, `--max-age` and `--log-max-age`, in which `M` means months.
fn ages<'a>(cli: &'a Cli, sources: &'a Sources) -> Vec<Given<'a>> {
    let own = match &cli.task {
        TaskArgs::Monitor(MonitorArgs::History { since, .. } | MonitorArgs::Stats { since, .. }) => {
            since.as_ref().map(|text| Given::from_cli("--since", text))
        }
        TaskArgs::Monitor(MonitorArgs::Check(args)) => {
            args.max_age.as_ref().map(|text| Given::from_cli("--max-age", text))
        }
        _ => None,
    };
    own.into_iter().chain(sources.get(table::LOG_MAX_AGE, cli.global.log_max_age.as_ref())).collect()
}

fn about_age(given: &Given<'_>) -> Option<String> {
    Some(format!("{} {}", given.name, months_warning(given.text.to_str()?)?))
}

/// Returns the alternative to `--json`, if `task` prints no JSON.
fn about_json(task: &Task) -> Option<&'static str> {
    match task {
        Task::Run(run) if run.report.is_none() && run.dry_run.is_none() => {
            Some("--report - prints the outcome as JSON")
        }
        Task::Retire { .. } | Task::Import(_) | Task::Init => Some("the exit code tells the outcome"),
        Task::Freeze(_) | Task::Unfreeze { .. } => Some("`status --json` shows which keys are frozen"),
        Task::Metrics { .. } => Some("`stats` and `list` print the same figures as JSON"),
        _ => None,
    }
}
