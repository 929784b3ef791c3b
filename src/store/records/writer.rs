//! Writes one claim's entries to its key's log.

use std::time::Duration;

use super::history::{read, spelling};
use super::log::{Log, Unlogged};
use super::{RecordName, RecordStore, envelope};
use crate::claim::ClaimId;
use crate::clock::{BootInstant, wall_ms};
use crate::history::Retention;
use crate::key::Key;
use crate::net::cancel::Cancel;
use crate::net::poll;
use crate::store::{StoreError, StoreResult, policy};
use crate::timing;

/// The bounds of the pause after another writer was faster. It is random, so that a crowd spreads out.
const FIRST_PAUSE: Duration = Duration::from_millis(10);
const LONGEST_PAUSE: Duration = Duration::from_millis(320);

/// One claim's access to the log.
pub(super) struct LogWriter {
    key: Key,
    id: ClaimId,
    retention: Retention,
    cancel: Cancel,
    pub(super) unlogged: Unlogged,
    /// The version of the last write, and the log after it. That saves the next write its read.
    written: Option<(u64, Log)>,
    /// The log before that write.
    previous: Log,
    /// Why the last write failed. Only a transient failure is followed by another try.
    pub(super) failure: Option<StoreError>,
}

impl LogWriter {
    pub(super) fn new(key: &Key, id: ClaimId, retention: Retention, cancel: &Cancel) -> Self {
        Self {
            key: key.clone(),
            id,
            retention,
            cancel: cancel.clone(),
            unlogged: Unlogged::default(),
            written: None,
            previous: Log::default(),
            failure: None,
        }
    }

    /// Whether there is something to write, and a chance to write it.
    pub(super) fn is_due(&self) -> bool {
        !self.unlogged.is_empty() && !matches!(self.failure, Some(StoreError::Refused(_) | StoreError::Config(_)))
    }

    /// Writes what is due. A failure leaves it for the next call.
    pub(super) fn flush(&mut self, store: &mut impl RecordStore, deadline: BootInstant) {
        if self.is_due() && !deadline.left().is_zero() {
            self.failure = self.write(store, deadline).err();
        }
    }

    fn write(&mut self, store: &mut impl RecordStore, deadline: BootInstant) -> StoreResult<()> {
        let name = RecordName::log(&spelling(store, &self.key));
        envelope::check_memory()?;
        let mut pause = FIRST_PAUSE;
        loop {
            let is_cached = self.written.is_some();
            let (version, previous) = self.written.take().map_or_else(|| read(store, &name, deadline), Ok)?;
            let mut log = previous.clone();
            log.expire(wall_ms());
            if self.unlogged.grant.as_ref().is_some_and(|grant| log.needs_holders(grant)) {
                log.settle(&store.inspect(&self.key, deadline)?.holders, wall_ms());
            }
            log.add(self.id, &self.unlogged);
            let value = log.encode(self.retention, wall_ms());
            if let Some(version) = store.swap_record(&name, version, Some(&value), deadline)? {
                self.unlogged = Unlogged::default();
                self.written = Some((version, log));
                self.previous = previous;
                return Ok(());
            }
            if !is_cached {
                let retry_at = BootInstant::now() + policy::jittered(pause);
                // A request that is cut short would cost the connection.
                if retry_at + FIRST_PAUSE >= deadline {
                    return Err(StoreError::Unavailable(format!("{}: too many runs write the log", store.name())));
                }
                poll::wait(&[], &self.cancel, retry_at);
                pause = timing::backoff(pause, LONGEST_PAUSE);
            }
        }
    }

    /// Takes back the last write, unless another has followed. Best effort.
    pub(super) fn undo(&mut self, store: &mut impl RecordStore, deadline: BootInstant) {
        let Some((version, _)) = self.written.take() else { return };
        let name = RecordName::log(&spelling(store, &self.key));
        let _ = store.swap_record(&name, version, Some(&self.previous.encode(self.retention, wall_ms())), deadline);
    }
}
