//! The rlock commands that messages suggest. Pasted into a shell, each reaches the store that this process uses.

mod missing_url;

use std::sync::{PoisonError, RwLock};

pub(crate) use self::missing_url::for_missing_url;
use crate::text::quoted;

/// The store options to add to suggested commands. Global like the command line, since every layer builds messages.
static STORE: RwLock<StoreChoice> = RwLock::new(StoreChoice {
    variable: UrlVariable::Any,
    options: Vec::new(),
    switches: Vec::new(),
    config_for_jobs: None,
});

/// What another rlock needs, beyond the default config file, to use the same store.
#[derive(Debug)]
pub(crate) struct StoreChoice {
    pub(crate) variable: UrlVariable,
    /// Long options and their values.
    pub(crate) options: Vec<(&'static str, String)>,
    /// Long options without a value.
    pub(crate) switches: Vec<&'static str>,
    /// A config file that the store does not need, but that may have settings for jobs.
    pub(crate) config_for_jobs: Option<String>,
}

/// How a suggested command must treat `RLOCK_URL`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UrlVariable {
    Any,
    /// `RLOCK_URL` must be passed on: it names the store, and its value cannot be printed.
    Set,
    /// `RLOCK_URL` must be unset: it would override the config file that the options name.
    Unset,
}

impl StoreChoice {
    /// Makes all suggested commands of this process use this store.
    pub(crate) fn install(self) {
        *STORE.write().unwrap_or_else(PoisonError::into_inner) = self;
    }

    /// Builds a shell command from `rlock`, the `subcommand` with any options, this store's options and the `operands`.
    pub(crate) fn command(&self, subcommand: &str, operands: &[&str]) -> String {
        let prefix = match self.variable {
            UrlVariable::Any => "",
            // If the variable is unset, this passes an empty URL, which rlock refuses instead of using another store.
            UrlVariable::Set => r#"RLOCK_URL="$RLOCK_URL" "#,
            UrlVariable::Unset => "env -u RLOCK_URL ",
        };
        let mut words = vec![format!("{prefix}rlock {subcommand}")];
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
