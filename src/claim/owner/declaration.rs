//! What a run says about a command that it has taken from the config file.

use serde::{Deserialize, Serialize};

/// What it takes to start such a run again. It has nothing of the command itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Declaration {
    /// The absolute path of the config file.
    pub(crate) config: String,
    /// Whether an option or `RLOCK_URL` chose the store or its login, instead of that file.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) own_store: bool,
    /// The names of the options on the command line that decide which work the run does, or whether it succeeds.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) own_options: Vec<String>,
}
