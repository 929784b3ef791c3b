//! Keeps each key's highest build number in a synced file. The state file has the number too, but is never synced.

use serde::{Deserialize, Serialize};

use super::Local;
use super::client::key_dir::{DirAccess, KeyDir, name_of};
use super::client::root::Root;
use super::layout::Decoded;
use super::mirror::task::MirrorTask;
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
struct StoredBuild {
    rlock: u8,
    #[serde(flatten)]
    build: HighestBuild,
}

/// The key's highest build as it was before an operation, to decide afterwards whether the synced file needs a write.
pub(super) struct BuildUpdate {
    /// The highest `--supersede` build in the files that keep it across a reboot.
    synced: Option<HighestBuild>,
    /// When the key's highest `--supersede` build was stored, as of before the operation; 0 if there was none.
    former_ms: u64,
}

impl BuildUpdate {
    /// Copies the highest `--supersede` build from its file on disk into `memory` if it is more recent, as when a
    /// reboot has set the state file back.
    pub(super) fn merged_into(self, memory: &mut Memory) -> Self {
        memory.highest = later(self.synced.clone(), memory.highest.take());
        Self { former_ms: memory.highest.as_ref().map_or(0, |highest| highest.at_ms), ..self }
    }
}

impl Local {
    /// Reads the key's highest build from the store's mirror.
    /// Must be called before the key's directory is locked.
    pub(super) fn mirrored_build(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Option<HighestBuild>> {
        let name = name_of(key);
        self.read_mirror(deadline, move |url, root| read(url, root, &name))
    }

    /// Reads the key's highest `--supersede` build from the store and its mirror, and returns the more recent.
    pub(super) fn synced_build(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Option<HighestBuild>> {
        let own = self.root(false)?.map(|root| read(&self.url, &root, &name_of(key))).transpose()?;
        Ok(later(self.mirrored_build(key, deadline)?, own.flatten()))
    }

    /// Reads the file with a locked key's highest `--supersede` build before an operation. Uses `mirrored`, the build
    /// in the store's mirror, if that is more recent.
    pub(super) fn begin_build(&self, key_dir: &KeyDir, mirrored: Option<HighestBuild>) -> StoreResult<BuildUpdate> {
        Ok(BuildUpdate { synced: later(mirrored, read(&self.url, &key_dir.root, &key_dir.name)?), former_ms: 0 })
    }

    /// Waits until the key's build is stored where it survives a reboot. Sets a warning if that fails.
    pub(super) fn persist_build(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<()> {
        let caveat = self.make_durable(MirrorTask::CopyBuild { name: name_of(key) }, deadline)?;
        self.warning = self.warning.take().or(caveat.map(|caveat| format!("the build number is recorded {caveat}")));
        Ok(())
    }

    pub(super) fn import_build(&mut self, key: &Key, build: &str, deadline: BootInstant) -> StoreResult<()> {
        let host = self.host()?;
        let mirrored = self.mirrored_build(key, deadline)?;
        let key_dir = self.lock_or_create(key, deadline, &host)?;
        let update = self.begin_build(&key_dir, mirrored)?;
        let (state_file, fifos) = self.read(&key_dir, DirAccess::Write)?;
        let Decoded::Known(mut saved) = self.decode(&key_dir, &state_file, Some(key), &fifos)? else {
            return Err(self.url.config(format!("a newer rlock has `{key}`; upgrade this host")));
        };
        let update = update.merged_into(&mut saved.memory);
        if is_higher(build, saved.memory.highest.as_ref().map(|highest| highest.metadata.as_str())) {
            saved.memory.highest = Some(HighestBuild { metadata: build.into(), at_ms: saved.now_us(&host) / 1000 });
            self.write(&key_dir, state_file, &saved, true)?;
        }
        self.finish_build(&key_dir, Some(update), &saved.memory);
        drop(key_dir);
        self.persist_build(key, deadline)
    }

    /// Writes the highest `--supersede` build to the key's build file if the file lacks it: before the build's command
    /// starts, or after an older rlock has run the build. A full disk must not stop a deploy, so a failure is only a
    /// warning.
    pub(super) fn finish_build(&mut self, key_dir: &KeyDir, update: Option<BuildUpdate>, memory: &Memory) {
        let (Some(BuildUpdate { synced, former_ms }), Some(highest)) = (update, &memory.highest) else { return };
        if synced.is_some_and(|synced| synced.metadata == highest.metadata) {
            return;
        }
        // Never date the new build before the previous build, even if the clock has been set back.
        let at_ms = if former_ms > highest.at_ms { former_ms.saturating_add(1) } else { highest.at_ms };
        let text = text_of(HighestBuild { at_ms, ..highest.clone() });
        match BUILDS.replace(&key_dir.root, &key_dir.name, &text) {
            Ok(()) => self.plan_task(MirrorTask::CopyBuild { name: key_dir.name.clone() }),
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
        Op::Acquire(request) => ClaimOptions::of(&request.metadata).build.is_some(),
        Op::Renew(request) => request.is_announcement(),
        _ => false,
    }
}

/// Whether work under `--supersede=N` may start after this `result`. A run starts after the renewal that tells the
/// store its build number, and `rlock acquire` after its grant.
pub(super) fn admits_build(op: &Op, result: &OpResult) -> bool {
    let is_granted = matches!(result, OpResult::Acquire(AcquireResult::Granted { .. }));
    has_build(op) && if let Op::Acquire(request) = op { is_granted && !request.process } else { true }
}

/// Returns the more recent build, or `second` on a tie. Numbers are not compared, because `--again` lowers the build.
pub(super) fn later(first: Option<HighestBuild>, second: Option<HighestBuild>) -> Option<HighestBuild> {
    first.into_iter().chain(second).max_by_key(|build| build.at_ms)
}

/// Encodes the more recent build from the file `name` in the store and in its mirror.
/// Empty if neither file exists.
pub(super) fn merged_text(
    (url, root): (&LocalUrl, &Root),
    (mirror_url, mirror): (&LocalUrl, &Root),
    name: &str,
) -> StoreResult<Vec<u8>> {
    Ok(later(read(mirror_url, mirror, name)?, read(url, root, name)?).map(text_of).unwrap_or_default())
}

fn text_of(build: HighestBuild) -> Vec<u8> {
    serde_json::to_vec(&StoredBuild { rlock: FORMAT, build }).expect("a build has only a string and integers")
}

fn read(url: &LocalUrl, root: &Root, name: &str) -> StoreResult<Option<HighestBuild>> {
    let Some(text) = BUILDS.read(root, name).map_err(url.cannot("read the highest build"))? else { return Ok(None) };
    let Ok(StoredBuild { rlock: FORMAT, build }) = serde_json::from_slice(&text) else {
        let what = "the highest build is damaged, or that of a newer rlock";
        return Err(url.config(format!("{what}; upgrade, or let any build run: rm {}", url.quoted(&BUILDS.path(name)))));
    };
    Ok(Some(build))
}

/// Returns an error for each build file that cannot be read.
pub(super) fn damage(url: &LocalUrl, root: &Root) -> Vec<StoreError> {
    BUILDS.list(root).iter().flatten().filter_map(|name| read(url, root, name).err()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::stored::assert_stored_as;

    #[test]
    fn a_build_keeps_its_stored_form() {
        assert_stored_as::<StoredBuild>(r#"{"rlock":1,"record":"r","at_ms":2}"#);
    }
}
