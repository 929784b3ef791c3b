//! rlock runs a command while it holds a lock, on one host or across many:
//!
//! ```text
//! rlock run --key job:backup --ttl 30s -- pg_dump ...
//! ```
//!
//! **The command line is the interface.** See the README and `man rlock`. This library is that program's
//! implementation; [`main`] runs a command line. The other modules are public only for the tests and benchmarks, and
//! any Rust name may change in any release.
//!
//! To read or change the source, start with `docs/dev/architecture.md`.

// On other systems the library is empty, so that the compile error in `main.rs` is not buried under hundreds.
#![cfg(target_os = "linux")]

#[doc(hidden)]
pub mod child;
mod ci;
#[doc(hidden)]
pub mod claim;
#[doc(hidden)]
pub mod cli;
#[doc(hidden)]
pub mod clock;
#[doc(hidden)]
pub mod exit;
mod file;
#[doc(hidden)]
pub mod job;
#[doc(hidden)]
pub mod keeper;
#[doc(hidden)]
pub mod key;
#[doc(hidden)]
pub mod lock;
#[doc(hidden)]
pub mod net;
#[doc(hidden)]
pub mod registry;
#[doc(hidden)]
pub mod report;
#[doc(hidden)]
pub mod run;
#[cfg(test)]
mod scenarios;
mod secret;
#[doc(hidden)]
pub mod settings;
#[doc(hidden)]
pub mod signal;
#[doc(hidden)]
pub mod store;
#[doc(hidden)]
pub mod subcommand;
mod suggestion;
#[doc(hidden)]
pub mod sys;
#[cfg(test)]
mod testing;
#[doc(hidden)]
pub mod text;
#[doc(hidden)]
pub mod timing;
mod trace;

use std::ffi::OsString;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use cli::{Cli, ParseExit};
use exit::{Exit, ExitKind};
use report::{Logger, Notice};
use settings::{DoctorTask, ListTask, Output, Settings, Task};

/// How long a blocked stderr may delay the exit.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs the command line and returns how the process should end.
pub fn main(args: impl IntoIterator<Item = OsString>) -> Exit {
    tell_panics();
    let args: Vec<_> = args.into_iter().collect();
    let done = catch_unwind(AssertUnwindSafe(|| match cli::parse(&args) {
        Ok(cli) => {
            if let Some(title) = cli::title::without_command(&args, &cli.task) {
                sys::command_line::set(title);
            }
            dispatch(&cli)
        }
        Err(ParseExit::Shown(text)) => report::print(&text).map(|()| ExitKind::Ok.exit()).map_err(Into::into),
        Err(ParseExit::Nothing(help)) => {
            report::print_unasked(help, FLUSH_TIMEOUT);
            Ok(ExitKind::Usage.exit())
        }
        Err(ParseExit::Usage(line)) => Err(ExitKind::Usage.error(line).into()),
        Err(ParseExit::Config(line)) => Err(ExitKind::Config.error(line).into()),
    }));
    // After a panic, only set the exit code: the panic hook has printed the message.
    let exit = done.map_or(ExitKind::Software.exit(), |done| done.unwrap_or_else(|error| fail(&error)));
    report::end_trace();
    exit
}

fn dispatch(cli: &Cli) -> anyhow::Result<Exit> {
    if let cli::TaskArgs::Completions { shell } = &cli.task {
        return subcommand::completions::completions(*shell);
    }

    settings::trace::start(cli)?;
    if let cli::TaskArgs::Fence(args) = &cli.task {
        settings::trace::header(None);
        return subcommand::fence::fence(args, cli.global.quiet);
    }
    if let cli::TaskArgs::Hold(args) = &cli.task
        && args.unlock
    {
        settings::trace::header(None);
        let wait = settings::chosen_wait(args.lock.wait.as_ref())?;
        let keys = settings::hold::keys_to_unlock(args)?;
        return Ok(run::holding::unlock(settings::hold::descriptor(args)?, &keys, wait)?);
    }

    let (settings, task) = Settings::read(cli)?;
    match task {
        Task::Run(run) => match &run.dry_run {
            Some(origins) => run::dry_run(&settings, &run, origins),
            None => run::run(&settings, &run),
        },
        // A refused request ends like a run, with an entry in the log.
        Task::Hold(run, _) | Task::Acquire(run, _) if run.refusal.is_some() => run::run(&settings, &run),
        Task::Hold(run, format) => run::holding::hold(&settings, &run, format),
        Task::Acquire(run, format) => match &run.github_job {
            Some(job) => subcommand::follow_job::acquire(&settings, &run, format, job),
            None => run::acquire(&settings, &run, format),
        },
        Task::Renew { claims, ttl } => subcommand::renew::renew(&settings, &claims, ttl),
        Task::Release { claims, wait } => subcommand::release::release(&settings, &claims, wait),
        Task::ForceRelease(force) => subcommand::force_release::force_release(&settings, &force),
        Task::Freeze(freeze) => subcommand::freeze::freeze(&settings, &freeze),
        Task::Unfreeze { patterns, all } => subcommand::unfreeze::unfreeze(&settings, &patterns, all),
        Task::Inspect { keys, watch: false } => subcommand::inspect::inspect(&settings, &keys),
        Task::Inspect { keys, watch: true } => subcommand::watch::inspect(&settings, keys),
        Task::List(_) if subcommand::completions::asks_for_keys() => subcommand::completions::keys(&settings),
        Task::List(ListTask::InUse { pattern, watch: false }) => subcommand::list::list(&settings, pattern.as_deref()),
        Task::List(ListTask::InUse { pattern, watch: true }) => subcommand::watch::list(&settings, pattern),
        Task::List(ListTask::All(pattern)) => subcommand::list::list_all(&settings, &pattern),
        Task::Ttl { keys, ms } => subcommand::ttl::ttl(&settings, &keys, ms),
        Task::Status { patterns, watch: false } => subcommand::status::status(&settings, &patterns),
        Task::Status { patterns, watch: true } => subcommand::watch::status(&settings, patterns),
        Task::History { operands, name, selection } => {
            subcommand::history::history(&settings, &operands, name.as_deref(), selection)
        }
        Task::Stats { patterns, since } => subcommand::stats::stats(&settings, &patterns, since),
        Task::Check { keys, name, thresholds } => {
            subcommand::check::check(&settings, &keys, name.as_deref(), thresholds)
        }
        Task::Metrics { patterns, output } => subcommand::metrics::metrics(&settings, &patterns, output.as_deref()),
        Task::Retire { operands, target } => subcommand::retire::retire(&settings, &operands, &target),
        Task::Init => subcommand::init::init(&settings),
        Task::Export(patterns) => subcommand::transfer::export(&settings, &patterns),
        Task::Import(files) => subcommand::transfer::import(&settings, &files),
        Task::Doctor(DoctorTask::Diagnose(doctor)) => subcommand::doctor::doctor(&settings, &doctor),
        Task::Doctor(DoctorTask::Acl { pattern, subcommands }) => {
            subcommand::doctor::acl(&settings, &pattern, &subcommands)
        }
    }
}

/// Prints the error and returns the matching exit status.
fn fail(error: &anyhow::Error) -> Exit {
    if ExitKind::of(error) == ExitKind::Interrupted {
        return Exit::Signal(libc::SIGINT);
    }
    log_final(&Notice::Error(error));
    ExitKind::of(error).exit()
}

/// Installs a hook that prints a panic as one ordinary line.
pub fn tell_panics() {
    std::panic::set_hook(Box::new(|panic| {
        let place = panic.location().map(ToString::to_string).unwrap_or_default();
        let payload = panic.payload();
        let text = payload.downcast_ref::<&str>().copied();
        let what = text.or_else(|| payload.downcast_ref::<String>().map(String::as_str)).unwrap_or("panic");
        log_final(&Notice::Panic { place: &place, what });
    }));
}

/// Prints a last line without blocking on stderr.
fn log_final(notice: &Notice<'_>) {
    let logger = Logger::new(Output::default());
    logger.log(notice);
    logger.finish(FLUSH_TIMEOUT);
}
