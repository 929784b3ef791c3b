//! The highest build of each key, in a synced file. A key's record has it too, but is never flushed to the disk.

use serde::{Deserialize, Serialize};

use super::Local;
use super::client::key_dir::{Access, KeyDir};
use super::client::root::Root;
use super::layout::Decoded;
use super::synced::SyncedFiles;
use super::url::LocalUrl;
use crate::claim::{ClaimOptions, HighestBuild, Memory, Op};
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
    /// The build in the file `name`, or in its mirror.
    pub(super) fn synced_build(&self, root: Option<&Root>, name: &str) -> StoreResult<Option<HighestBuild>> {
        let own = root.map(|root| read(&self.url, root, name)).transpose()?;
        let mirrored = self.url.open_mirror()?.map(|(url, root)| read(url, &root, name)).transpose()?;
        Ok(later(own.flatten(), mirrored.flatten()))
    }

    /// Reads the file, if the result of `op` depends on the highest build or may change it.
    pub(super) fn begin_build(&self, key_dir: &KeyDir, op: &Op) -> StoreResult<Option<BuildUpdate>> {
        let has_build = match op {
            Op::Ask(request) => ClaimOptions::of(&request.record).build.is_some(),
            Op::Renew(request) => request.is_announcement(),
            _ => false,
        };
        let synced = has_build.then(|| self.synced_build(Some(&key_dir.root), &key_dir.name)).transpose()?;
        Ok(synced.map(|synced| BuildUpdate { synced, former_ms: 0 }))
    }

    pub(super) fn import_build(&mut self, key: &Key, build: &str, deadline: BootInstant) -> StoreResult<()> {
        let host = self.host()?;
        let key_dir = self.lock_or_create(key, deadline, &host)?;
        let synced = self.synced_build(Some(&key_dir.root), &key_dir.name)?;
        let (record, fifos) = self.read(&key_dir, Access::Write)?;
        let Decoded::Known(mut saved) = self.decode(&key_dir, &record, Some(key), &fifos)? else {
            return Err(self.url.config(format!("a newer rlock has `{key}`; upgrade this host")));
        };
        let update = BuildUpdate { synced, former_ms: 0 }.merged_into(&mut saved.memory);
        if is_higher(build, saved.memory.highest.as_ref().map(|highest| highest.record.as_str())) {
            saved.memory.highest = Some(HighestBuild { record: build.into(), at_ms: saved.now_us(&host) / 1000 });
            self.write(&key_dir, record, &saved, true)?;
        }
        self.finish_build(&key_dir, Some(update), &saved.memory);
        Ok(())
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
        let stored = Stored { rlock: FORMAT, build: HighestBuild { at_ms, ..highest.clone() } };
        let text = serde_json::to_vec(&stored).expect("a build has only a string and integers");
        let write = |root: &Root| BUILDS.replace(root, &key_dir.name, &text);
        let doubt = match write(&key_dir.root) {
            Ok(()) => self.url.make_lasting(&key_dir.root, write),
            Err(errno) => Some(format!("only until a power cut: {}", self.url.failed("write it to the disk", errno))),
        };
        self.warning = doubt.map(|doubt| format!("the build number is recorded {doubt}"));
    }
}

/// The later one counts, not the higher: `--again` lowers the build. At the same time, `second` does.
pub(super) fn later(first: Option<HighestBuild>, second: Option<HighestBuild>) -> Option<HighestBuild> {
    first.into_iter().chain(second).max_by_key(|build| build.at_ms)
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
