//! The highest build of each key, in a synced file. A key's record has it too, but is never flushed to the disk.

use serde::{Deserialize, Serialize};

use super::Local;
use super::client::key_dir::{Access, KeyDir, name_of};
use super::client::root::Root;
use super::layout::Decoded;
use super::mirror::task::Task;
use super::synced::SyncedFiles;
use super::url::LocalUrl;
use crate::claim::{AcquireResult, ClaimOptions, HighestBuild, Memory, Op, OpResult};
use crate::clock::BootInstant;
use crate::key::Key;
use crate::store::transfer::is_higher;
use crate::store::{StoreError, StoreResult};
use crate::timing;

pub(super) const BUILDS: SyncedFiles = SyncedFiles::new("builds", timing::BUILD_KEPT_FOR);
/// The version of the file's format.
const FORMAT: u8 = 1;

#[derive(Serialize, Deserialize)]
struct Stored {
    rlock: u8,
    #[serde(flatten)]
    build: HighestBuild,
}

/// What an operation with a build has found.
pub(super) struct BuildUpdate {
    /// The build in the file.
    synced: Option<HighestBuild>,
    /// The time of the highest build before the operation.
    former_ms: u64,
}

impl BuildUpdate {
    /// Gives a record that a reboot has set back the build of the file.
    pub(super) fn merged_into(self, memory: &mut Memory) -> Self {
        memory.highest = later(self.synced.clone(), memory.highest.take());
        Self { former_ms: memory.highest.as_ref().map_or(0, |highest| highest.at_ms), ..self }
    }
}

impl Local {
    /// The key's build in the mirror. Read it before the key's directory is locked.
    pub(super) fn mirrored_build(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Option<HighestBuild>> {
        let name = name_of(key);
        self.read_mirror(deadline, move |url, root| read(url, root, &name))
    }

    /// The build in the key's file, or in its mirror.
    pub(super) fn synced_build(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Option<HighestBuild>> {
        let own = self.root(false)?.map(|root| read(&self.url, &root, &name_of(key))).transpose()?;
        Ok(later(self.mirrored_build(key, deadline)?, own.flatten()))
    }

    /// Reads the file of a locked key.
    pub(super) fn begin_build(&self, key_dir: &KeyDir, mirrored: Option<HighestBuild>) -> StoreResult<BuildUpdate> {
        Ok(BuildUpdate { synced: later(mirrored, read(&self.url, &key_dir.root, &key_dir.name)?), former_ms: 0 })
    }

    /// Waits until the key's build would outlast a reboot, or else warns.
    pub(super) fn secure_build(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<()> {
        let doubt = self.make_lasting(Task::CopyBuild { name: name_of(key) }, deadline)?;
        self.warning = self.warning.take().or(doubt.map(|doubt| format!("the build number is recorded {doubt}")));
        Ok(())
    }

    pub(super) fn import_build(&mut self, key: &Key, build: &str, deadline: BootInstant) -> StoreResult<()> {
        let host = self.host()?;
        let mirrored = self.mirrored_build(key, deadline)?;
        let key_dir = self.lock_or_create(key, deadline, &host)?;
        let update = self.begin_build(&key_dir, mirrored)?;
        let (record, fifos) = self.read(&key_dir, Access::Write)?;
        let Decoded::Known(mut saved) = self.decode(&key_dir, &record, Some(key), &fifos)? else {
            return Err(self.url.config(format!("a newer rlock has `{key}`; upgrade this host")));
        };
        let update = update.merged_into(&mut saved.memory);
        if is_higher(build, saved.memory.highest.as_ref().map(|highest| highest.record.as_str())) {
            saved.memory.highest = Some(HighestBuild { record: build.into(), at_ms: saved.now_us(&host) / 1000 });
            self.write(&key_dir, record, &saved, true)?;
        }
        self.finish_build(&key_dir, Some(update), &saved.memory);
        drop(key_dir);
        self.secure_build(key, deadline)
    }

    /// Flushes a highest build that the file lacks: before its command starts, or after an earlier release has run it. A
    /// full disk must not stop a deploy, so a failure is only a warning.
    pub(super) fn finish_build(&mut self, key_dir: &KeyDir, update: Option<BuildUpdate>, memory: &Memory) {
        let (Some(BuildUpdate { synced, former_ms }), Some(highest)) = (update, &memory.highest) else { return };
        if synced.is_some_and(|synced| synced.record == highest.record) {
            return;
        }
        // It must be the later one even if the clock has been set back.
        let at_ms = if former_ms > highest.at_ms { former_ms.saturating_add(1) } else { highest.at_ms };
        let text = text_of(HighestBuild { at_ms, ..highest.clone() });
        match BUILDS.replace(&key_dir.root, &key_dir.name, &text) {
            Ok(()) => self.plan_task(Task::CopyBuild { name: key_dir.name.clone() }),
            Err(errno) => {
                let error = self.url.failed("write it to the disk", errno);
                self.warning = Some(format!("the build number is recorded only until a power cut: {error}"));
            }
        }
    }
}

/// Whether the result of `op` depends on the highest build, or may change it.
pub(super) fn has_build(op: &Op) -> bool {
    match op {
        Op::Ask(request) => ClaimOptions::of(&request.record).build.is_some(),
        Op::Renew(request) => request.is_announcement(),
        _ => false,
    }
}

/// Whether the work of a build may begin on this `result`. A run first announces its build, but `acquire` does not.
pub(super) fn admits_build(op: &Op, result: &OpResult) -> bool {
    let is_granted = matches!(result, OpResult::Ask(AcquireResult::Granted { .. }));
    has_build(op) && if let Op::Ask(request) = op { is_granted && !request.process } else { true }
}

/// The later one counts, not the higher: `--again` lowers the build. At the same time, `second` does.
pub(super) fn later(first: Option<HighestBuild>, second: Option<HighestBuild>) -> Option<HighestBuild> {
    first.into_iter().chain(second).max_by_key(|build| build.at_ms)
}

/// The text of the later build in the store's file `name` and the mirror's. It is empty if there is neither.
pub(super) fn merged_text(
    (url, root): (&LocalUrl, &Root),
    (mirror_url, mirror): (&LocalUrl, &Root),
    name: &str,
) -> StoreResult<Vec<u8>> {
    Ok(later(read(mirror_url, mirror, name)?, read(url, root, name)?).map(text_of).unwrap_or_default())
}

fn text_of(build: HighestBuild) -> Vec<u8> {
    serde_json::to_vec(&Stored { rlock: FORMAT, build }).expect("a build has only a string and integers")
}

fn read(url: &LocalUrl, root: &Root, name: &str) -> StoreResult<Option<HighestBuild>> {
    let Some(text) = BUILDS.read(root, name).map_err(url.cannot("read the highest build"))? else { return Ok(None) };
    let Ok(Stored { rlock: FORMAT, build }) = serde_json::from_slice(&text) else {
        let what = "the highest build is damaged, or that of a newer rlock";
        return Err(url.config(format!("{what}; upgrade, or let any build run: rm {}", url.quoted(&BUILDS.path(name)))));
    };
    Ok(Some(build))
}

/// The errors of the files that cannot be read.
pub(super) fn damage(url: &LocalUrl, root: &Root) -> Vec<StoreError> {
    BUILDS.list(root).iter().flatten().filter_map(|name| read(url, root, name).err()).collect()
}
