//! The writes to the store's mirror. Each copies what the store has at that moment,
//! so it may be late or repeated.

use serde::{Deserialize, Serialize};

/// A write to the mirror that keeps a store's records across a reboot. `name` is the file name of a key.
#[derive(Serialize, Deserialize)]
pub(in crate::store::local) enum MirrorTask {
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
    CopyFreeze {
        name: String,
    },
    Sweep,
    /// Touches the directory of the store's mirror, because only a real write reveals a frozen disk.
    Check,
}

impl MirrorTask {
    pub(super) fn name(&self) -> Option<&str> {
        match self {
            Self::CopyLog { name, .. }
            | Self::CopyOnce { name }
            | Self::CopyBuild { name }
            | Self::CopyFreeze { name } => Some(name),
            Self::Sweep | Self::Check => None,
        }
    }
}
