//! Resolves the bounds of the log, and the options of the subcommands that read it.

use std::ffi::OsString;
use std::time::Duration;

use super::given::Given;
use super::sources::Sources;
use super::table::{self, AGE};
use super::{Operands, Patterns, Since, Task, retire, values};
use crate::cli::{Global, MonitorArgs};
use crate::exit::{Error, ExitKind};
use crate::file::STDOUT;
use crate::job::{MOST_ENTRIES, Retention};

/// Which entries `history` shows.
#[derive(Clone, Copy, Debug)]
pub struct Selection {
    /// The time of the oldest entries to show.
    pub since: Since,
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

/// Resolves a subcommand that reads the log. `now` is the wall clock.
pub(super) fn task(args: &MonitorArgs, now: Duration, warnings: &mut Vec<String>) -> Result<Task, Error> {
    let age = |name, text: &Option<String>| text.as_ref().map(|it| Given::from_cli(name, it).age(&AGE)).transpose();
    let number =
        |name, text: &Option<String>| text.as_ref().map(|it| values::count(&Given::from_cli(name, it))).transpose();
    Ok(match args {
        MonitorArgs::Status { patterns, watch } => Task::Status { patterns: Patterns::parse(patterns)?, watch: *watch },
        MonitorArgs::Retire { patterns, keys, job, host, dismiss } => Task::Retire {
            operands: Operands::parse(keys, patterns)?,
            target: retire::target(job.as_ref(), host.as_ref(), *dismiss)?,
        },
        MonitorArgs::History { patterns, keys, since, lines, failed, name } => Task::History {
            name: job_name(name.as_ref())?,
            selection: Selection {
                since: Since::parse(since.as_ref(), now, warnings)?,
                lines: number("-n", lines)?,
                failed: *failed,
            },
            operands: Operands::parse(keys, patterns)?,
        },
        MonitorArgs::Stats { patterns, since } => {
            Task::Stats { patterns: Patterns::parse(patterns)?, since: Since::parse(since.as_ref(), now, warnings)? }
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
            Task::Check { keys: values::keys(&args.keys)?, name: job_name(args.name.as_ref())?, thresholds: most }
        }
        MonitorArgs::Metrics { patterns, output } => {
            let output = output.as_ref().map(|it| Given::from_cli("--output", it).output_path()).transpose()?;
            Task::Metrics {
                patterns: Patterns::parse(patterns)?,
                output: output.filter(|path| path.as_os_str() != STDOUT),
            }
        }
    })
}

fn job_name(text: Option<&OsString>) -> Result<Option<String>, Error> {
    let Some(given) = text.map(|text| Given::from_cli("--name", text)) else { return Ok(None) };
    match values::job_name(&given)? {
        name if name.is_empty() => Err(given.error("is empty; give a name, such as backup")),
        name => Ok(Some(name)),
    }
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
