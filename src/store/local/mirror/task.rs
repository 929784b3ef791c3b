//! The writes to the mirror. Each copies what the store has at that moment, so it may be late or repeated.

use serde::{Deserialize, Serialize};

/// A write to the mirror. `name` is the file name of a key.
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
    /// Touches the mirror's directory, because only a real write reveals a frozen disk.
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
