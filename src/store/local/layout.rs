//! Reads, validates and writes a key's state file. An unreadable file is an error, unless a reboot has freed its key or
//! an exclusive holder rebuilds it with a renewal.

mod backlog;
pub(super) mod bystanders;
mod extras;
pub(super) mod newer;
pub(super) mod queue;
pub(super) mod saved;
pub(super) mod state_file;

use std::time::Duration;

use self::newer::NewerState;
use self::saved::{OUT_OF_RANGE, Saved, unreadable};
use self::state_file::{StateFile, WITH_QUEUE};
use super::client::key_dir::{self, DirAccess, KeyDir, key_in};
use super::client::path::{CLAIMS, KEYS};
use super::wait::fifo::Fifos;
use super::{Local, RECHECK, history};
use crate::claim::ClaimId;
use crate::clock::BootInstant;
use crate::key::Key;
use crate::store::{StoreError, StoreResult};
use crate::suggestion;
use crate::text::shown;

/// The pause before an empty directory is read again.
const EMPTY_PAUSE: Duration = Duration::from_millis(20);

/// The decoded content of a valid state file.
pub(super) enum Decoded {
    Known(Saved),
    /// An unexpired state file in the layout of a newer rlock.
    Foreign(NewerState),
}

impl Local {
    /// Reads the state file of a locked directory, along with the FIFOs that show which of its claims are alive.
    pub(super) fn read(&self, key_dir: &KeyDir, access: DirAccess) -> StoreResult<(StateFile, Fifos)> {
        let state_file = StateFile::read(&key_dir.fd, key_dir.root.sharing, access == DirAccess::Write);
        Ok((state_file.map_err(self.url.cannot("open a record"))?, Fifos::new(&key_dir.root)))
    }

    /// Writes `saved` to `state_file`, unless nothing has changed. If `may_grow`, also preallocates the room to grant
    /// all waiters, so that a release needs no disk space.
    pub(super) fn write(
        &self,
        key_dir: &KeyDir,
        mut state_file: StateFile,
        saved: &Saved,
        may_grow: bool,
    ) -> StoreResult<()> {
        let text = saved.encode();
        if text == *state_file.frame.text && state_file.frame.layout == WITH_QUEUE {
            return Ok(());
        }
        let spare = if may_grow { saved.backlog.bytes() } else { 0 };
        state_file.write(&key_dir.fd, &text, spare).map_err(self.url.cannot("write a record"))
    }

    /// Retries `operation` for a while if the key's directory has no state file: somebody may be removing the
    /// directory. Gives up before `deadline`, so the error is not taken for a timeout.
    pub(super) fn retry_if_empty<T>(
        &mut self,
        deadline: BootInstant,
        mut operation: impl FnMut(&mut Self) -> StoreResult<T>,
    ) -> StoreResult<T> {
        let end = deadline.min(BootInstant::now() + RECHECK);
        loop {
            let is_last = end.left() < 2 * EMPTY_PAUSE;
            self.found_empty = false;
            self.awaits_state_file = !is_last;
            let reply = operation(self);
            self.awaits_state_file = false;
            if !self.found_empty || is_last {
                return reply;
            }
            key_dir::wait(&[], &self.cancel, BootInstant::now() + EMPTY_PAUSE)?;
        }
    }

    /// Parses and validates a state file. Drops all claims if the file is from an earlier boot. Keeps only the last
    /// token if the file has a newer layout and has expired.
    pub(super) fn decode(
        &mut self,
        key_dir: &KeyDir,
        state_file: &StateFile,
        key: Option<&Key>,
        fifos: &Fifos,
    ) -> StoreResult<Decoded> {
        let decoded = self.decode_unless_damaged(key_dir, state_file, key, fifos, None)?;
        decoded.map_err(|why| self.damage_error(key_dir, key, &why))
    }

    /// The error for a damaged state file. `why` describes the damage.
    pub(super) fn damage_error(&self, key_dir: &KeyDir, key: Option<&Key>, why: &str) -> StoreError {
        let url = &self.url;
        let path = url.quoted(&format!("{KEYS}/{}", key_dir.name));
        let name = key.map(ToString::to_string).or_else(|| key_in(&key_dir.name));
        let clear = suggestion::command("force-release --now", &[name.as_deref().unwrap_or("KEY")]);
        let advice = format!("when nobody holds it (see: fuser -v {}/*), clear it: {clear}", url.quoted(CLAIMS));
        url.config(format!("the record in {path} {why}, so its key may be held; {advice}"))
    }

    /// Like [`Self::decode`], but returns a description of any damage as the inner error. If the state is only
    /// for an operation on the claim `subject`, leaves its bystanders unparsed.
    pub(super) fn decode_unless_damaged(
        &mut self,
        key_dir: &KeyDir,
        state_file: &StateFile,
        key: Option<&Key>,
        fifos: &Fifos,
        subject: Option<ClaimId>,
    ) -> StoreResult<Result<Decoded, String>> {
        let host = self.host()?;
        let url = &self.url;
        if state_file.is_broken() {
            self.found_empty = state_file.is_absent() && self.awaits_state_file;
            // The key may be held if it was used in this boot. For earlier releases, only the log shows such use.
            if self.found_empty || key_dir.is_used_in(&host) || history::has_live_holder(key_dir, fifos) {
                return Ok(Err("is gone or broken".into()));
            }
            return Ok(Ok(Decoded::Known(Saved::new(&host, key.map_or("", Key::as_str), 0))));
        }
        let text = &state_file.frame.text;
        let subject = subject.filter(|_| state_file.ignored.is_none());
        let mut saved = match state_file.frame.is_newer().then(|| NewerState::read(&state_file.frame, &host)) {
            Some(newer) if newer.has_expired() => Saved::new(&host, &newer.key.unwrap_or_default(), newer.token),
            Some(newer) => return Ok(Ok(Decoded::Foreign(newer))),
            None => match subject.map_or_else(|| Saved::parse(text), |id| Saved::parse_for(text, id, &host)) {
                Ok(saved) => saved,
                Err(error) => return Ok(Err(unreadable(&error))),
            },
        };
        if !saved.is_valid() {
            return Ok(Err(OUT_OF_RANGE.into()));
        }
        let ignored = state_file.ignored.as_ref().and_then(|frame| Saved::parse(&frame.text).ok());
        if let Some(ignored) = ignored.filter(Saved::is_valid) {
            // Merge in the holders that 0.1.0's first build overlooked, except this process's own: the key was given
            // away, and they must find that they have lost it.
            saved.merge(ignored, |id| self.claim_state(id).is_none());
        }
        let stored = shown(&saved.key, 40);
        if let Some(key) = key.filter(|key| saved.key != key.as_str()) {
            return Err(url.config(format!("the key `{stored}` collides with `{}`; rename one of them", key.as_str())));
        }
        if saved.boot == host.boot {
            return Ok(Ok(Decoded::Known(saved)));
        }
        queue::load_all(key_dir, &mut saved).map_err(url.cannot("read the queue"))?;
        let Some(live) = saved.live_claim(fifos) else {
            return Ok(Ok(Decoded::Known(saved.after_reboot(&host))));
        };
        Err(url.config(format!(
            "`{stored}` is in use under another boot id, probably by a container that shares this directory, so lease \
             times cannot be compared; give each its own directory, or use a server (who: fuser -v {})",
            url.quoted(&format!("{CLAIMS}/{}", live.id)),
        )))
    }
}
