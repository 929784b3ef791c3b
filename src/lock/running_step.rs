//! Gets a step into the log even if it is killed.
//!
//! A step is a run that has adopted the claim of an `acquire`. The store does not know of it, and its own claim file is
//! unused. So before its command starts, it writes the log entry of a lost step into that file, and at its end it
//! empties the file. If it is killed, its keeper logs the entry. If the keeper is killed too, `release` does.

use serde::{Deserialize, Serialize};

use super::claim_file::{ClaimFile, ClaimFileListing};
use crate::claim::ClaimId;
use crate::clock::{BootInstant, ms};
use crate::job::LogEntry;
use crate::key::Key;
use crate::store::Backend;
use crate::timing;

const FORMAT: u8 = 1;

/// The content of the step's own claim file. It does not parse as claim info, so no version of rlock adopts a claim
/// through it.
#[derive(Serialize, Deserialize)]
struct RunningStep {
    /// The version of the format.
    step: u8,
    /// When the command started, in milliseconds since the boot.
    started_ms: u64,
    entry: LogEntry,
}

impl RunningStep {
    fn read(file: &ClaimFile) -> Option<Self> {
        serde_json::from_slice(&file.text()?).ok().filter(|running: &Self| running.step == FORMAT)
    }
}

/// Saves in `own_file` the `entry` to log if this process is killed. Best effort.
pub(crate) fn begin(own_file: &ClaimFile, entry: LogEntry) {
    let _ = own_file.write(&RunningStep { step: FORMAT, started_ms: now_ms(), entry });
}

/// Logs the entry that a killed step saved in `own_file`, if any. Best effort.
pub(crate) fn log(store: &mut dyn Backend, key: &Key, own_file: &ClaimFile) {
    let Some(RunningStep { started_ms, entry, .. }) = RunningStep::read(own_file) else { return };
    let entry = LogEntry { held_ms: Some(now_ms().saturating_sub(started_ms)), ..entry };
    let deadline = BootInstant::now() + timing::LONGEST_TRY;
    if store.append(key, &entry, deadline).result.is_ok() {
        own_file.remove();
    }
}

/// Logs the killed steps of the claim `adopted`. List the `files` once that claim has no adopters.
pub(crate) fn log_killed(store: &mut dyn Backend, key: &Key, adopted: ClaimId, files: &ClaimFileListing) {
    for own_file in files.written() {
        if RunningStep::read(&own_file).is_some_and(|running| running.entry.id == Some(adopted)) {
            log(store, key, &own_file);
        }
    }
}

fn now_ms() -> u64 {
    ms(BootInstant::now().since_boot())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::stored::assert_stored_as;

    #[test]
    fn a_note_keeps_its_stored_form() {
        assert_stored_as::<RunningStep>(r#"{"step":1,"started_ms":2,"entry":$LOG_ENTRY}"#);
    }
}
