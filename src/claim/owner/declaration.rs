//! What a run says about a command that it has taken from the config file.

use serde::{Deserialize, Serialize};

/// What it takes to start such a run again. It has nothing of the command itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Declaration {
    /// The absolute path of the config file.
    pub(crate) config: String,
    /// The store's URL without a secret, if `--url` or `RLOCK_URL` has named it instead of that file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) url: Option<String>,
    /// The names of the options on the command line that decide the run's login, its work, or whether it succeeds.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) own_options: Vec<String>,
}
