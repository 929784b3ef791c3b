//! Keeps each key's freeze in a synced file, so that it survives a reboot. No other claim does.
//!
//! The state file stays the only truth within a boot. The synced file is read just once, when the key is first used or
//! inspected in a later boot, and its claim is then put back.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Local;
use super::client::host::Host;
use super::client::key_dir::{DirAccess, KeyDir, name_of};
use super::client::root::Root;
use super::history;
use super::inspect::to_wall_clock;
use super::layout::Decoded;
use super::layout::saved::Saved;
use super::mirror::task::MirrorTask;
use super::synced::SyncedFiles;
use super::url::LocalUrl;
use crate::claim::{Entry, Op};
use crate::clock::{self, BootInstant};
use crate::key::Key;
use crate::store::StoreErrorKind::Unavailable;
use crate::store::{OpRequest, StoreError, StoreResult, glob};
use crate::timing;

pub(super) const FREEZES: SyncedFiles = SyncedFiles::new("freezes", timing::GREATEST_ACQUIRED_TTL);
/// The version of the file's format.
const FORMAT: u8 = 1;
/// How long the store's mirror may delay the first use of a key. A hung disk must not stop every job.
const COPY_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
struct StoredFreeze {
    rlock: u8,
    /// The boot in which the file was written.
    boot: String,
    /// The claim, with times of the wall clock; null once it was released.
    held: Option<Entry>,
}

/// The freeze that holds a key, if any.
fn holder(saved: &Saved) -> Option<&Entry> {
    saved.state.holders.first().filter(|held| held.is_freeze())
}

/// Whether `request` may end the freeze in `saved`, or sets its end. The renewals of adopters and the amendments of a
/// waiting `freeze` do not count, since a reboot ends those processes.
pub(super) fn changes_freeze(request: OpRequest<'_>, saved: &Saved) -> bool {
    holder(saved).is_some_and(|held| held.id == request.op.id())
        && match request.op {
            Op::Acquire(_) => false,
            Op::Renew(renewal) => !renewal.process,
            Op::Amend(_) => !request.is_provisional,
            Op::Release { .. } | Op::Finish { .. } | Op::Revoke { .. } => true,
        }
}

impl Local {
    /// Writes the freeze of a locked key to its file, or its end, and returns whether it did. A full disk must not stop
    /// a freeze, so a failure is only a warning.
    pub(super) fn save_freeze(&mut self, key_dir: &KeyDir, saved: &Saved, host: &Host) -> bool {
        let mut held = holder(saved).cloned();
        if held.is_none() && !matches!(FREEZES.read(&key_dir.root, &key_dir.name), Ok(Some(_))) {
            return false;
        }
        to_wall_clock(held.as_mut_slice(), saved.now_us(host) / 1000, clock::wall_ms());
        let stored = StoredFreeze { rlock: FORMAT, boot: host.boot.into(), held };
        let text = serde_json::to_vec(&stored).expect("a claim has only strings and integers");
        let written = FREEZES.replace(&key_dir.root, &key_dir.name, &text);
        if let Err(errno) = written {
            let error = self.url.failed("write it to the disk", errno);
            self.warning = Some(format!("a reboot will undo this change of the freeze: {error}"));
        }
        written.is_ok()
    }

    /// Waits until the key's freeze is stored where it survives a reboot. Sets a warning if that fails.
    pub(super) fn persist_freeze(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<()> {
        let caveat = self.make_durable(MirrorTask::CopyFreeze { name: name_of(key) }, deadline)?;
        self.warning = self.warning.take().or(caveat.map(|caveat| format!("the freeze is recorded {caveat}")));
        Ok(())
    }

    /// Puts back the freeze that `key` had before a reboot, unless the key has been used since.
    pub(super) fn restore_freeze(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<()> {
        let host = self.host()?;
        let Some(mut held) = self.freeze_before_reboot(key, deadline)? else { return Ok(()) };
        let key_dir = self.lock_or_create(key, deadline, &host)?;
        let (state_file, fifos) = self.read(&key_dir, DirAccess::Write)?;
        let Decoded::Known(mut saved) = self.decode(&key_dir, &state_file, Some(key), &fifos)? else { return Ok(()) };
        if key_dir.is_used_in(&host) || !saved.state.holders.is_empty() {
            return Ok(());
        }
        // The conversion works in both directions.
        to_wall_clock(std::slice::from_mut(&mut held), clock::wall_ms(), saved.now_us(&host) / 1000);
        saved.state.last_token = saved.state.last_token.max(held.token);
        saved.state.holders.push(Entry { process: false, ..held });
        self.write(&key_dir, state_file, &saved, true)?;
        key_dir.note_use(&host);
        self.save_freeze(&key_dir, &saved, &host);
        Ok(())
    }

    /// Calls [`Self::restore_freeze`] for all keys that match `pattern`. Each key may take `step`. Best
    /// effort: a damaged key must not fail a search for others.
    pub(super) fn restore_freezes(&mut self, pattern: Option<&str>, step: Duration) {
        let list = |url: &LocalUrl, root: &Root| FREEZES.list(root).map_err(url.cannot("list the freezes"));
        for name in self.list_with_mirror(BootInstant::now() + COPY_TIMEOUT, list).unwrap_or_default() {
            if let Ok(key) = Key::parse(&history::key_named(&self.url, &name).unwrap_or_default())
                && glob::selects(pattern, key.as_str())
            {
                let _ = self.restore_freeze(&key, BootInstant::now() + step);
            }
        }
    }

    fn freeze_before_reboot(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Option<Entry>> {
        let host = self.host()?;
        let name = name_of(key);
        let root = self.root(false)?;
        if root.as_ref().is_some_and(|root| KeyDir::was_used_in(root, &name, &host)) {
            return Ok(None);
        }
        let mut stored = root.map(|root| read(&self.url, &root, &name)).transpose()?.flatten();
        if stored.is_none() {
            let deadline = BootInstant::now() + COPY_TIMEOUT.min(deadline.left() / 2);
            stored = match self.read_mirror(deadline, move |url, root| read(url, root, &name)) {
                Err(StoreError { kind: Unavailable, .. }) => None,
                read => read?,
            };
        }
        let held = stored.filter(|stored| stored.boot != host.boot).and_then(|stored| stored.held);
        Ok(held.filter(|held| held.until_ms > clock::wall_ms()))
    }
}

fn read(url: &LocalUrl, root: &Root, name: &str) -> StoreResult<Option<StoredFreeze>> {
    let Some(text) = FREEZES.read(root, name).map_err(url.cannot("read the freeze"))? else { return Ok(None) };
    let Ok(stored @ StoredFreeze { rlock: FORMAT, .. }) = serde_json::from_slice(&text) else {
        let what = "the record of a freeze is damaged, or that of a newer rlock";
        return Err(url.config(format!("{what}; upgrade, or end the freeze: rm {}", url.quoted(&FREEZES.path(name)))));
    };
    Ok(Some(stored))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::stored::assert_stored_as;

    #[test]
    fn a_freeze_keeps_its_stored_form() {
        assert_stored_as::<StoredFreeze>(r#"{"rlock":1,"boot":"b","held":$ENTRY}"#);
    }
}
