//! Resolves the bounds of the log, and the options of the subcommands that read it.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use super::given::Given;
use super::since;
use super::sources::Sources;
use super::table::{self, AGE};
use super::values;
use crate::cli::{Global, MonitorArgs};
use crate::exit::{Error, ExitKind};
use crate::file::STDOUT;
use crate::history::{MOST_ENTRIES, Retention};
use crate::key::Key;

/// The maximum length of a pattern in bytes: enough for the longest key with every character escaped, and wildcards.
pub(super) const LONGEST_PATTERN: usize = 2048;

/// A subcommand that reads the log.
#[derive(Clone, Debug)]
pub enum Monitor {
    /// Show these entries of these keys.
    History(Vec<Key>, Selection),
    /// Summarise the keys that match the glob, going back this far.
    Stats(Option<String>, Option<Duration>),
    /// Check these keys.
    Check(Vec<Key>, Thresholds),
    /// Write the metrics of the keys that match the glob, to this file or to stdout.
    Metrics(Option<String>, Option<PathBuf>),
    /// Show the status of the jobs that match the glob.
    Status(Option<String>),
    /// Show the status of the jobs that match the glob, and refresh it until interrupted.
    WatchStatus(Option<String>),
    /// Retire these jobs.
    Retire(Vec<Key>),
}

/// Which entries `history` shows.
#[derive(Clone, Copy, Debug)]
pub struct Selection {
    /// The maximum age of the entries to show.
    pub since: Option<Duration>,
    /// The maximum number of entries to show.
    pub lines: Option<usize>,
    /// Whether to show only the runs that went wrong.
    pub failed: bool,
}

/// The limits above which `check` reports a problem.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Thresholds {
    /// The maximum age of the last success.
    pub age: Option<Duration>,
    /// Whether `age` applies to the last success of a shared run.
    pub is_shared: bool,
    /// The longest that a holder may have held the key.
    pub held: Option<Duration>,
    /// The maximum number of waiters.
    pub queue: Option<usize>,
}

pub(super) fn task(
    args: &MonitorArgs,
    parse_keys: fn(&[OsString]) -> Result<Vec<Key>, Error>,
) -> Result<Monitor, Error> {
    let age = |name, text: &Option<String>| text.as_ref().map(|it| Given::from_cli(name, it).age(&AGE)).transpose();
    let number =
        |name, text: &Option<String>| text.as_ref().map(|it| values::count(&Given::from_cli(name, it))).transpose();
    Ok(match args {
        MonitorArgs::Status { pattern, watch: false, .. } => Monitor::Status(glob(pattern.as_ref())?),
        MonitorArgs::Status { pattern, watch: true, .. } => Monitor::WatchStatus(glob(pattern.as_ref())?),
        MonitorArgs::Retire { keys, .. } => Monitor::Retire(parse_keys(keys)?),
        MonitorArgs::History { keys, since, lines, failed } => {
            let selection =
                Selection { since: since::age(since.as_ref())?, lines: number("-n", lines)?, failed: *failed };
            Monitor::History(parse_keys(keys)?, selection)
        }
        MonitorArgs::Stats { pattern, since, .. } => {
            Monitor::Stats(glob(pattern.as_ref())?, since::age(since.as_ref())?)
        }
        MonitorArgs::Check(args) => {
            let max_held = args.max_held.as_ref().map(|text| Given::from_cli("--max-held", text).duration(&AGE));
            let most = Thresholds {
                age: age("--max-age", &args.max_age)?,
                is_shared: args.shared,
                held: max_held.transpose()?,
                queue: number("--max-queue", &args.max_queue)?,
            };
            if most.is_shared && most.age.is_none() {
                return Err(ExitKind::Usage.error("--shared would have no effect; add --max-age"));
            }
            Monitor::Check(parse_keys(&args.keys)?, most)
        }
        MonitorArgs::Metrics { pattern, output, .. } => {
            let output = output.as_ref().map(|it| Given::from_cli("--output", it).output_path()).transpose()?;
            Monitor::Metrics(glob(pattern.as_ref())?, output.filter(|path| path.as_os_str() != STDOUT))
        }
    })
}

pub(super) fn retention(global: &Global, sources: &Sources) -> Result<Retention, Error> {
    let entries = sources.value(table::LOG_ENTRIES, global.log_entries.as_ref())?;
    let age = sources.value(table::LOG_MAX_AGE, global.log_max_age.as_ref())?;
    // If a configured limit is invalid, use the maximum. Every writer trims the log, so the default could delete
    // entries.
    let default = Retention::default();
    Ok(Retention {
        entries: entries.unwrap_or(if sources.is_invalid(table::LOG_ENTRIES) { MOST_ENTRIES } else { default.entries }),
        age: age.unwrap_or(if sources.is_invalid(table::LOG_MAX_AGE) { *AGE.end() } else { default.age }),
    })
}

pub(super) fn glob(pattern: Option<&OsString>) -> Result<Option<String>, Error> {
    let Some(given) = pattern.map(|text| Given::from_cli("the pattern", text)) else { return Ok(None) };
    given.check_length(LONGEST_PATTERN)?;
    Ok(Some(given.utf8()?.into()))
}
