//! The writes to the mirror. Each copies what the store has at that moment, so it may be late or repeated.

use std::fs::File;

use nix::fcntl::{AtFlags, OFlag};
use nix::unistd::{AccessFlags, faccessat};
use serde::{Deserialize, Serialize};

use crate::history::Retention;
use crate::store::StoreError;
use crate::store::local::builds::BUILDS;
use crate::store::local::client::path::KEYS;
use crate::store::local::client::root::Root;
use crate::store::local::once::{self, ONCE};
use crate::store::local::url::LocalUrl;
use crate::store::local::{history, sweep};
use crate::store::policy::fnv1a;
use crate::sys;

/// An empty file among the store's keys. A copier locks one byte of it for the key that it copies.
const COPY_LOCKS: &str = ".copying";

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
    /// Find out whether it can be written.
    Check,
}

impl Task {
    /// Does it for the store at `url`. The error says why it has failed or will not last.
    pub(super) fn perform(&self, url: &LocalUrl, retention: Retention) -> Result<(), String> {
        let Some(mirror_url) = url.mirror.as_deref() else { return Ok(()) };
        let path = mirror_url.path.display();
        // The error's advice would be another URL.
        let unusable = |error: StoreError| {
            format!("its copy cannot be used ({})", error.to_string().split("; ").next().unwrap_or_default())
        };
        let unwritable = |errno: nix::Error| format!("{path} cannot be written: {}", errno.desc());
        let opened = url.open(false).map_err(unusable)?.zip(mirror_url.open(true).map_err(unusable)?);
        let Some((root, mirror)) = opened else { return Ok(()) };
        let _lock = self.name().map(|name| lock(&root, name)).transpose().map_err(unwritable)?;
        match self {
            Self::CopyLog { name, key } => {
                history::mirror::copy(&root, &mirror, name, key, retention).map_err(|error| sys::errno_of(&error))
            }
            Self::CopyOnce { name } => {
                let text = once::merged_text((url, &root), (mirror_url, &mirror), name).map_err(unusable)?;
                ONCE.update(&mirror, name, text.as_bytes())
            }
            Self::CopyBuild { name } => {
                BUILDS.read(&root, name).and_then(|text| BUILDS.update(&mirror, name, &text.unwrap_or_default()))
            }
            Self::Sweep => {
                sweep::sweep_records(&mirror);
                Ok(())
            }
            Self::Check => faccessat(&mirror.fd, ".", AccessFlags::W_OK, AtFlags::empty()),
        }
        .map_err(unwritable)?;
        if sys::fs::is_overlay(&mirror.fd) && !sys::fs::is_overlay(&root.fd) {
            return Err(format!("{path} is no volume"));
        }
        Ok(())
    }

    fn name(&self) -> Option<&str> {
        match self {
            Self::CopyLog { name, .. } | Self::CopyOnce { name } | Self::CopyBuild { name } => Some(name),
            Self::Sweep | Self::Check => None,
        }
    }
}

/// Waits for the key's other copiers. Otherwise a slow one could replace a newer copy.
fn lock(root: &Root, name: &str) -> nix::Result<File> {
    let (file, _) = root.sharing.open_file(&root.create_dir(KEYS)?, COPY_LOCKS, OFlag::O_RDWR | OFlag::O_CREAT)?;
    sys::byte_locks::await_lock(&file, (fnv1a(name.bytes().map(u64::from)) >> 2).cast_signed())?;
    Ok(file)
}
