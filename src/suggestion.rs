//! The rlock commands that messages suggest. Pasted into a shell, each reaches the store that this process uses.
//!
//! A command that changes something always names its store, since the shell may have another `RLOCK_URL`.

mod missing_url;

use std::sync::{PoisonError, RwLock};

pub(crate) use self::missing_url::for_missing_url;
use crate::text::quoted;

/// The subcommands that change nothing. To keep messages short, they do not name a store that is this host's default.
const ONLY_READING: [&str; 6] = ["doctor", "history", "inspect", "list", "stats", "status"];

/// The store options to add to suggested commands. Global like the command line, since every layer builds messages.
static STORE: RwLock<StoreChoice> = RwLock::new(StoreChoice::NONE);

/// What another rlock needs to use the same store.
#[derive(Debug)]
pub(crate) struct StoreChoice {
    /// The store's URL, without a secret.
    pub(crate) url: Option<String>,
    /// Whether rlock uses this store without any option or variable.
    pub(crate) is_default: bool,
    /// Long options and their values.
    pub(crate) options: Vec<(&'static str, String)>,
    /// Long options without a value.
    pub(crate) switches: Vec<&'static str>,
    /// A config file that the store does not need, but that may have settings for jobs.
    pub(crate) config_for_jobs: Option<String>,
}

impl StoreChoice {
    const NONE: Self =
        Self { url: None, is_default: false, options: Vec::new(), switches: Vec::new(), config_for_jobs: None };

    /// Makes all suggested commands of this process use this store.
    pub(crate) fn install(self) {
        *STORE.write().unwrap_or_else(PoisonError::into_inner) = self;
    }

    /// Builds a shell command from `rlock`, the `subcommand` with any options, this store's options and the `operands`.
    fn command(&self, subcommand: &str, operands: &[&str]) -> String {
        let only_reads = subcommand.split(' ').next().is_some_and(|name| ONLY_READING.contains(&name));
        let url = self.url.as_ref().filter(|_| !(self.is_default && only_reads));
        let mut words = vec![format!("rlock {subcommand}")];
        words.extend(url.map(|url| format!("--url {}", quoted(url))));
        words.extend(self.options.iter().map(|(name, value)| format!("--{name} {}", quoted(value))));
        words.extend(self.switches.iter().map(|name| format!("--{name}")));
        words.extend(operands.iter().any(|operand| operand.starts_with('-')).then(|| "--".to_owned()));
        words.extend(operands.iter().map(|operand| quoted(operand)));
        words.join(" ")
    }
}

/// Builds an rlock command line that uses this process's store. See [`StoreChoice::command`].
pub(crate) fn command(subcommand: &str, operands: &[&str]) -> String {
    STORE.read().unwrap_or_else(PoisonError::into_inner).command(subcommand, operands)
}

/// Like [`command`], for a subcommand that needs a job's settings from this process's config file.
pub(crate) fn command_with_config(subcommand: &str, operands: &[&str]) -> String {
    let store = STORE.read().unwrap_or_else(PoisonError::into_inner);
    let config = store.config_for_jobs.as_ref().map(|file| format!(" --config {}", quoted(file)));
    store.command(&format!("{subcommand}{}", config.unwrap_or_default()), operands)
}

/// The URL of this process's store, without a secret.
pub(crate) fn url() -> Option<String> {
    STORE.read().unwrap_or_else(PoisonError::into_inner).url.clone()
}

/// Builds a command for a job that has this config `file`, and perhaps a `url` of its own. It takes nothing from this
/// process, which may have another address or login for that store, or files that the job's host lacks.
pub(crate) fn command_of_job(subcommand: &str, url: Option<&str>, file: &str) -> String {
    let options = vec![("config", file.into())];
    StoreChoice { url: url.map(Into::into), options, ..StoreChoice::NONE }.command(subcommand, &[])
}

/// Like [`command`], for this user's local store.
pub(crate) fn local_command(subcommand: &str, operands: &[&str]) -> String {
    StoreChoice { url: Some("local:".into()), ..StoreChoice::NONE }.command(subcommand, operands)
}

pub(crate) fn key_options(keys: &[&str]) -> String {
    let one = |key: &&str| option(if key.starts_with('-') { "--key" } else { "-k" }, key);
    keys.iter().map(one).collect::<Vec<_>>().join(" ")
}

/// An option and its value for a shell. A value with a leading dash must follow an equals sign.
pub(crate) fn option(name: &str, value: &str) -> String {
    format!("{name}{}{}", if value.starts_with('-') { '=' } else { ' ' }, quoted(value))
}
