//! From what was typed, the environment and the file to what is meant: every default and every rule between options.
//!
//! The order is option, environment, file, default. [`Settings::read`] does the reading, `resolve` the deciding. The file
//! takes the long options of [`file_keys`]: the global ones and those of `run`, but for the few that can have no default.

mod duration;
mod file;
mod password;
mod resolve;
mod sources;

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use crate::claim::ClaimId;
use crate::cli::Cli;
use crate::exit::Error;
use crate::hold::lease::OnLost;
use crate::key::Key;
use crate::net::cancel::Cancel;
use crate::store::{Options, Store};
use crate::stores::{self, Url};
use file::File;
pub use file::{DEFAULT_PATH, file_keys};
use resolve::resolve;
use sources::Origin;

/// What holds for every subcommand.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Where claims live.
    pub store: StoreSettings,
    /// How rlock speaks.
    pub output: Output,
    /// What is to be said before anything else.
    pub warning: Option<String>,
}

/// Where claims live.
#[derive(Clone, Debug)]
pub struct StoreSettings {
    /// The store.
    pub url: Url,
    /// Nothing names a store, so it is the local one, in a directory that this user has.
    pub unconfigured: bool,
    /// What it is told when it is opened.
    pub options: Options,
    /// How long it may be silent.
    pub timeout: Duration,
}

impl StoreSettings {
    /// The store, which connects at its first request.
    pub fn open(&self, cancel: &Cancel) -> Box<dyn Store> {
        stores::open(&self.url, &self.options, cancel)
    }
}

/// How rlock speaks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Output {
    /// JSON instead of tables.
    pub json: bool,
    /// Waits are not told of from 1 on, nor that the lock was busy from 2 on.
    pub quiet: u8,
    /// More lines.
    pub verbose: bool,
}

/// What to do.
#[derive(Clone, Debug)]
pub enum Task {
    /// Run a command under the lock.
    Run(Box<RunSettings>),
    /// Show these keys.
    Inspect(Vec<Key>),
    /// List the keys that the glob matches, or all.
    List(Option<String>),
    /// Print the leases of these keys.
    Ttl {
        /// The keys.
        keys: Vec<Key>,
        /// As bare milliseconds.
        ms: bool,
    },
    /// Take keys away.
    ForceRelease(ForceReleaseSettings),
}

/// What `run` does.
#[derive(Clone, Debug)]
pub struct RunSettings {
    /// What is locked.
    pub key: Key,
    /// The lease.
    pub ttl: Duration,
    /// How long to wait for the lock.
    pub wait: Option<Duration>,
    /// The exit code when the lock is busy.
    pub busy_code: u8,
    /// What happens when the lease is about to be lost.
    pub on_lost: OnLost,
    /// The first signal of `OnLost::Terminate`.
    pub signal: i32,
    /// The time between that signal and KILL.
    pub grace: Duration,
    /// How long the command may run.
    pub max_runtime: Option<Duration>,
    /// How long after the command's start the lock is kept, if the command ends sooner.
    pub hold_at_least: Option<Duration>,
    /// The longest random delay before the lock is asked for.
    pub jitter: Duration,
    /// A word for people.
    pub label: Option<String>,
    /// Where the report goes.
    pub report: Option<ReportTarget>,
    /// Whether signals are forwarded to the command.
    pub forward: bool,
    /// The command.
    pub command: Command,
}

/// Where the report goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReportTarget {
    /// Appended to this file.
    File(PathBuf),
    /// Written to this open descriptor, 3 or higher.
    Fd(i32),
}

/// What is run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// A line for `/bin/sh -c`.
    Shell(OsString),
    /// A program and its arguments, at least one word.
    Argv(Vec<OsString>),
}

/// What `force-release` does.
#[derive(Clone, Debug)]
pub struct ForceReleaseSettings {
    /// What is locked.
    pub keys: Vec<Key>,
    /// Only this claim.
    pub claim: Option<ClaimId>,
    /// Without a question.
    pub yes: bool,
    /// Pass the key on at once.
    pub now: bool,
    /// How long to wait until it has passed; none for the lease's end and 2 s.
    pub wait: Option<Duration>,
}

impl Settings {
    /// Reads the file and decides. Errors are 64 where the command line is wrong, else 78.
    pub fn read(cli: &Cli) -> Result<(Self, Task), Error> {
        if let Some(path) = &cli.global.config {
            let from_environment = cli.global.config_from_environment.then_some(Origin::Environment("RLOCK_CONFIG"));
            from_environment.unwrap_or_else(|| Origin::Option("--config".into())).check(path.as_os_str())?;
        }
        let file = File::read(cli.global.config.as_deref())?;
        let (mut settings, task) = resolve(cli, &file)?;
        if let Some(path) = &settings.store.options.password_file {
            settings.warning = password::check(path)?;
        }
        Ok((settings, task))
    }
}

#[cfg(test)]
mod tests;
