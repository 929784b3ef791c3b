//! Carries out a write to the store's mirror. Any step may block for as long as its disk stalls.

use std::fs::File;

use nix::fcntl::OFlag;
use nix::sys::stat::{UtimensatFlags, utimensat};
use nix::sys::time::TimeSpec;

use super::task::MirrorTask;
use crate::job::Retention;
use crate::store::StoreError;
use crate::store::local::builds::{self, BUILDS};
use crate::store::local::client::path::KEYS;
use crate::store::local::client::root::Root;
use crate::store::local::freezes::FREEZES;
use crate::store::local::once::{self, ONCE};
use crate::store::local::url::LocalUrl;
use crate::store::local::{history, sweep};
use crate::store::policy::fnv1a;
use crate::sys;

/// An empty file among the store's keys. A process that copies a key's records to disk locks one byte of it.
const COPY_LOCKS: &str = ".copying";

/// Runs `task` on the mirror of the store at `url`.
/// The error says why it failed or why its result is not durable.
pub(super) fn perform(task: &MirrorTask, url: &LocalUrl, retention: Retention) -> Result<(), String> {
    let Some(mirror_url) = url.mirror.as_deref() else { return Ok(()) };
    let path = mirror_url.path.display();
    // Strip the error's advice, since using another URL would not fix the store's mirror.
    let unusable = |error: StoreError| {
        format!("its copy cannot be used ({})", error.to_string().split("; ").next().unwrap_or_default())
    };
    let unwritable = |errno: nix::Error| format!("{path} cannot be written: {}", errno.desc());
    let opened = url.open(false).map_err(unusable)?.zip(mirror_url.open(true).map_err(unusable)?);
    let Some((root, mirror)) = opened else { return Ok(()) };
    let _lock = task.name().map(|name| lock(&root, name)).transpose().map_err(unwritable)?;
    match task {
        MirrorTask::CopyLog { name, key } => {
            history::mirror::copy(&root, &mirror, name, key, retention).map_err(|error| sys::errno_of(&error))
        }
        MirrorTask::CopyOnce { name } => {
            let text = once::merged_text((url, &root), (mirror_url, &mirror), name).map_err(unusable)?;
            ONCE.update(&mirror, name, text.as_bytes())
        }
        MirrorTask::CopyBuild { name } => {
            let text = builds::merged_text((url, &root), (mirror_url, &mirror), name).map_err(unusable)?;
            BUILDS.update(&mirror, name, &text)
        }
        MirrorTask::CopyFreeze { name } => {
            FREEZES.read(&root, name).and_then(|text| FREEZES.update(&mirror, name, &text.unwrap_or_default()))
        }
        MirrorTask::Sweep => {
            sweep::sweep_records(&mirror);
            Ok(())
        }
        MirrorTask::Check => {
            utimensat(&mirror.fd, ".", &TimeSpec::UTIME_NOW, &TimeSpec::UTIME_NOW, UtimensatFlags::FollowSymlink)
        }
    }
    .map_err(unwritable)?;
    if sys::fs::is_overlay(&mirror.fd) && !sys::fs::is_overlay(&root.fd) {
        return Err(format!("{path} is no volume"));
    }
    Ok(())
}

/// Waits for and takes the lock for copying a key's files to disk,
/// so that a slow process cannot overwrite a newer copy.
fn lock(root: &Root, name: &str) -> nix::Result<File> {
    let (file, _) = root.sharing.open_file(&root.create_dir(KEYS)?, COPY_LOCKS, OFlag::O_RDWR | OFlag::O_CREAT)?;
    sys::byte_locks::await_lock(&file, (fnv1a(name.bytes().map(u64::from)) >> 2).cast_signed())?;
    Ok(file)
}
