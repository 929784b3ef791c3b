//! The one description of what a store can do. Its refusals and the manual's table come from it.

use super::{Capabilities, Lack, OptionSupport, Requirement};

pub(crate) struct Features {
    pub(crate) locks: Capabilities,
    pub(crate) options: OptionSupport,
    pub(crate) log: LogKind,
    /// It must be dropped before the process ends, or its server logs an error.
    pub(crate) logs_out: bool,
    /// The store's own words for what it lacks, with the way out. They never decide what is refused.
    pub(crate) reasons: Vec<(Lack, String)>,
}

/// Where a store keeps the logs, and the records of `--once`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LogKind {
    None,
    WithLocks,
    /// Under permissions of their own.
    Separate,
}

impl Features {
    /// Those of a store that has only `locks`.
    pub(super) fn of(locks: Capabilities) -> Self {
        Self { locks, options: OptionSupport::default(), log: LogKind::None, logs_out: false, reasons: Vec::new() }
    }

    /// Why the store cannot meet `requirement`, and what to do instead; `None` if it can.
    pub(crate) fn refusal(&self, requirement: Requirement) -> Option<String> {
        let lacks = self.locks.lacks(requirement);
        let own = self.reasons.iter().find(|(lack, _)| lacks.contains(lack));
        own.map(|(_, reason)| reason.clone()).or_else(|| self.locks.refusal(requirement))
    }
}
