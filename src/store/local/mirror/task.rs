//! The writes to the mirror. Each copies what the store has at that moment, so it may be late or repeated.

use serde::{Deserialize, Serialize};

/// What is to be done in the mirror. A `name` is that of a key's files.
#[derive(Serialize, Deserialize)]
pub(in crate::store::local) enum Task {
    CopyLog {
        name: String,
        key: String,
    },
    CopyOnce {
        name: String,
    },
    CopyBuild {
        name: String,
    },
    Sweep,
    /// Touch its directory. Only a real write shows a frozen disk.
    Check,
}

impl Task {
    pub(super) fn name(&self) -> Option<&str> {
        match self {
            Self::CopyLog { name, .. } | Self::CopyOnce { name } | Self::CopyBuild { name } => Some(name),
            Self::Sweep | Self::Check => None,
        }
    }
}
