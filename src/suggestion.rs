//! The rlock commands that messages suggest. Pasted into a shell, each reaches the store that this process uses.

use std::sync::{PoisonError, RwLock};

use crate::text::quoted;

/// Like the command line that it comes from, this holds for the whole process. Messages are made in every layer.
static STORE: RwLock<StoreChoice> = RwLock::new(StoreChoice { has_secret_url: false, options: Vec::new() });

/// What another rlock needs, beyond the default config file, to use the same store.
#[derive(Debug, Default)]
pub(crate) struct StoreChoice {
    /// The store is in `RLOCK_URL`, whose text cannot be shown.
    pub(crate) has_secret_url: bool,
    /// Long options and their values.
    pub(crate) options: Vec<(&'static str, String)>,
}

impl StoreChoice {
    /// Makes this the store of all suggestions.
    pub(crate) fn install(self) {
        *STORE.write().unwrap_or_else(PoisonError::into_inner) = self;
    }

    /// `rlock`, the `subcommand` with any options of its own, the options of this store, and the `operands`.
    pub(crate) fn command(&self, subcommand: &str, operands: &[&str]) -> String {
        let mut words = Vec::new();
        // Where the variable is unset, this is refused instead of asking another store.
        words.extend(self.has_secret_url.then(|| r#"RLOCK_URL="$RLOCK_URL""#.to_owned()));
        words.push(format!("rlock {subcommand}"));
        words.extend(self.options.iter().map(|(name, value)| format!("--{name} {}", quoted(value))));
        words.extend(operands.iter().any(|operand| operand.starts_with('-')).then(|| "--".to_owned()));
        words.extend(operands.iter().map(|operand| quoted(operand)));
        words.join(" ")
    }
}

/// [`StoreChoice::command`] for the store of this process.
pub(crate) fn command(subcommand: &str, operands: &[&str]) -> String {
    STORE.read().unwrap_or_else(PoisonError::into_inner).command(subcommand, operands)
}
