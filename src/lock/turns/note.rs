//! The description of a run that wants a turn, in a claim file of the turn's own. Turns work without it.

use serde::{Deserialize, Serialize};

use crate::lock::claim_file::{ClaimFile, ShellJob};

const FORMAT: u8 = 1;

/// It does not parse as claim info, so no version of rlock adopts a claim through it.
#[derive(Serialize, Deserialize)]
pub(crate) struct TurnNote {
    /// The version of the format.
    turn: u8,
    pub(super) metadata: String,
    /// As in the claim info.
    pub(crate) shell_job: Option<ShellJob>,
}

impl TurnNote {
    /// Best effort: without room for the note, the run has no name in the messages of its siblings.
    pub(crate) fn write(file: &ClaimFile, metadata: String, shell_job: Option<ShellJob>) {
        let _ = file.write(&Self { turn: FORMAT, metadata, shell_job });
    }

    pub(crate) fn read(file: &ClaimFile) -> Option<Self> {
        serde_json::from_slice(&file.text()?).ok().filter(|note: &Self| note.turn == FORMAT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::stored::assert_stored_as;

    #[test]
    fn a_note_keeps_its_stored_form() {
        assert_stored_as::<TurnNote>(r#"{"turn":1,"metadata":"m","shell_job":null}"#);
    }
}
