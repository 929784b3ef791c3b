//! The successes of each program that has run as one job. Runs without a name may be several programs.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{MOST_PROGRAMS, make_room};

/// The successes by program.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Successes(BTreeMap<String, ProgramSuccess>);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ProgramSuccess {
    /// When the last success ended.
    pub(crate) at_ms: u64,
    /// How long the longest success has held the key.
    pub(crate) longest_ms: u64,
}

impl Successes {
    /// Notes a success of `program`. Of too many programs, the quickest is forgotten.
    pub(super) fn add(&mut self, program: &str, new: ProgramSuccess) {
        let old = self.0.remove(program).unwrap_or_default();
        make_room(&mut self.0, MOST_PROGRAMS, |success| success.longest_ms);
        let both = ProgramSuccess { at_ms: old.at_ms.max(new.at_ms), longest_ms: old.longest_ms.max(new.longest_ms) };
        self.0.insert(program.into(), both);
    }

    pub(super) fn merged_with(&self, other: &Self) -> Self {
        let mut both = self.clone();
        for (program, success) in other.iter() {
            both.add(program, success);
        }
        both
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, ProgramSuccess)> {
        self.0.iter().map(|(program, success)| (program.as_str(), *success))
    }
}
