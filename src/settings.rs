//! Merges the command line, the environment, the config file and the defaults, in that order of precedence.
//!
//! [`Settings::read`] does the I/O and `resolve` makes the decisions. `table` describes each setting that the file takes.

mod audit;
mod claims;
mod command;
mod declaration;
mod default_store;
mod duration;
mod expected;
mod file;
mod follow_job;
mod foreign_name;
mod freeze;
mod given;
pub(crate) mod hold;
mod jobs;
mod leftovers;
mod monitoring;
mod once;
mod operands;
mod order;
mod origins;
mod password;
mod patterns;
mod period;
mod refusal;
mod resolve;
mod retire;
mod run;
mod since;
mod slip;
mod sources;
mod store;
mod table;
mod task;
mod timetable;
mod tls;
pub(crate) mod trace;
mod values;
mod warnings;
mod zone;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

pub(crate) use self::leftovers::Leftovers;
use crate::cli::Cli;
use crate::clock;
use crate::exit::Error;
use crate::key::Key;
use crate::net::cancel::Cancel;
use crate::registry::Url;
use crate::store::{Backend, Options};
pub(crate) use audit::Audit;
pub use command::Command;
pub use file::DEFAULT_PATH;
use file::File;
pub use freeze::FreezeSettings;
use given::Given;
pub use monitoring::{Selection, Thresholds};
pub(crate) use once::OnceSettings;
pub use operands::Operands;
pub(crate) use origins::Origins;
pub use patterns::Patterns;
use resolve::resolve;
pub(crate) use resolve::{check_state_path, chosen_wait, cli_wait};
pub use run::RunSettings;
pub(crate) use run::cli_shell;
pub use since::Since;
pub(crate) use slip::Slip;
use sources::Sources;
pub use table::file_keys;
pub(crate) use table::subcommands_using;
pub use task::{DoctorSettings, DoctorTask, ForceReleaseSettings, ListTask, Task};
pub(crate) use zone::utc_offset;

/// The minimum timeout for reading a file at startup. `--store-timeout` alone may be too short for a busy disk.
const LEAST_FILE_TIMEOUT: Duration = Duration::from_secs(2);

/// Settings shared by all subcommands.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The store to use.
    pub store: StoreSettings,
    /// Output format and verbosity.
    pub output: Output,
    /// A warning to print before any other output.
    pub warning: Option<String>,
    /// Warnings about input that is valid but probably a mistake, printed before any other output.
    pub input_warnings: Vec<String>,
    /// The jobs that the config file expects, each with the longest time between two successes.
    pub expected: BTreeMap<Key, Duration>,
    /// Finds what is wrong in the config file.
    pub(crate) audit: Audit,
}

/// Which store to use, and how.
#[derive(Clone, Debug)]
pub struct StoreSettings {
    /// The store's address.
    pub url: Url,
    /// No store is configured, so rlock defaults to this user's local directory.
    pub unconfigured: bool,
    /// Passed to the store when it is opened.
    pub options: Options,
    /// How long the store may fail to respond.
    pub timeout: Duration,
    /// How long a server that has just started or been promoted grants nothing new.
    pub recovery_grace: Duration,
    /// The same for a server that may have lost holders; `None` if the user has set the grace.
    pub grace_with_past: Option<Duration>,
    /// Whether a reply from Redis under Sentinel or Cluster counts only once it is confirmed to be from the current
    /// master.
    pub confirms_master: bool,
}

impl StoreSettings {
    /// Opens the store. It connects on the first request.
    pub fn open(&self, cancel: &Cancel) -> Box<dyn Backend> {
        #[cfg(test)]
        if let Some(store) = crate::testing::host::read(|host| (host.open_store)(&self.options)) {
            return store;
        }
        let mut store = self.url.open(&self.options, cancel);
        if let Some(store) = store.recovers() {
            store.set_grace(self.recovery_grace);
            store.set_grace_with_past(self.grace_with_past.unwrap_or_default());
            store.set_confirms(self.confirms_master);
        }
        store
    }
}

/// Output format and verbosity.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Output {
    /// JSON instead of tables.
    pub json: bool,
    /// 1 suppresses messages about waiting; 2 also suppresses the busy message.
    pub quiet: u8,
    /// Also report transient events.
    pub verbose: bool,
}

/// Where the JSON of `--report` goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReportTarget {
    /// Appended to this file, or written to the descriptor that it names.
    File(PathBuf),
    /// Written to this open descriptor: stdout, or 3 and higher.
    Fd(i32),
}

impl Settings {
    /// Reads the config file and resolves every setting. Errors are 64 if the command line is at fault, otherwise 78.
    pub fn read(cli: &Cli) -> Result<(Self, Task), Error> {
        // Read the clock first, so that a slow config file cannot move the run into the next `--once-per` period.
        let started = clock::wall();

        if let Some(path) = &cli.global.config {
            Given::global("config", path, cli.global.config_from_environment).input_path()?;
        }
        let limit = store::store_timeout(&cli.global, &Sources::default())?.max(LEAST_FILE_TIMEOUT);
        let chosen = cli.global.config.as_deref();
        let file = File::load(chosen, limit);
        trace::header(file.as_ref().map_or(Some(chosen.unwrap_or(Path::new(DEFAULT_PATH))), File::existing_path));
        let file = file?;

        let top_level = jobs::top_level(cli, &file);
        store::choice(&cli.global, &top_level).install();

        // An invalid timeout in the file is reported by `resolve`.
        let limit = store::store_timeout(&cli.global, &top_level).unwrap_or(limit).max(LEAST_FILE_TIMEOUT);
        let (mut settings, task) = zone::within(limit, &cli.task, || resolve(cli, file, started))?;
        // `doctor` reports the missing store as a finding.
        if cli.global.url.is_none() && top_level.in_file(table::URL).is_none() && !matches!(task, Task::Doctor(_)) {
            default_store::check(&cli.global)?;
        }
        if let Some(path) = &settings.store.options.password_file {
            let in_file = top_level.in_file(table::PASSWORD_FILE).filter(|given| path == Path::new(given.text));
            let source = in_file.filter(|_| cli.global.password_file.is_none()).map(|given| given.name);
            settings.warning = password::check(path, source, settings.store.timeout.max(LEAST_FILE_TIMEOUT))?;
        }
        Ok((settings, task))
    }

    /// Resolves every setting as of `started`, from a config file with this `text`.
    #[cfg(test)]
    pub(crate) fn with_config(cli: &Cli, text: &str, started: Duration) -> Result<(Self, Task), Error> {
        resolve(cli, File::parse(Path::new("config.toml"), text)?, started)
    }

    /// Returns all warnings to print before any other output.
    pub(crate) fn warnings(&self) -> impl Iterator<Item = &str> {
        self.warning.iter().chain(&self.input_warnings).map(String::as_str)
    }
}

#[cfg(test)]
mod tests;
