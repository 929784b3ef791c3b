//! Notes in a key's log in which boot each run got its grant, so that a run which has vanished can be explained.
//!
//! The note is a line of its own before the grant. It is no entry, so earlier releases skip it.

use super::ParsedLog;
use crate::claim::ClaimId;
use crate::job::{LogEntry, LogEvent};
use crate::sys::proc;

/// How much of a boot id is stored: its first 32 random bits.
const STORED_LENGTH: usize = 8;

fn present() -> Option<&'static str> {
    proc::boot_id().ok()?.get(..STORED_LENGTH)
}

/// The note that must precede `entry`, if that is a grant.
pub(super) fn note_for(entry: &LogEntry) -> Option<(ClaimId, &'static str)> {
    entry.id.filter(|_| matches!(entry.event, LogEvent::Acquired | LogEvent::Restored)).zip(present())
}

impl ParsedLog {
    /// Applies a note: the claim `id` is granted in `boot`.
    pub(super) fn add_boot(&mut self, (id, boot): (ClaimId, String)) {
        // Otherwise each grant would go through all unfinished runs.
        if boot != self.last_boot {
            self.end_other_boots(&boot);
            self.last_boot.clone_from(&boot);
        }
        self.boots.insert(id, boot);
    }

    /// Notes the reboot in the grant of each unfinished run that is from an earlier boot than the present one.
    pub(super) fn end_earlier_boots(&mut self) {
        if let Some(boot) = present() {
            self.end_other_boots(boot);
        }
    }

    /// Notes the reboot in the unfinished grants from other boots than `boot`. A loss is built from its grant.
    fn end_other_boots(&mut self, boot: &str) {
        self.boots.retain(|id, _| self.open.contains_key(id));
        for (id, grant) in &mut self.open {
            if self.boots.get(id).is_some_and(|own| own != boot) {
                grant.note_reboot();
            }
        }
    }
}
