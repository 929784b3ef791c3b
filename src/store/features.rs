//! The single description of a store's features. Errors for unsupported options and the manual's table derive from it.

use super::{Capabilities, MissingFeature, OptionSupport, Requirement};

pub struct Features {
    pub locks: Capabilities,
    pub options: OptionSupport,
    pub log: LogKind,
    /// Whether the store must be dropped before the process exits, because its server otherwise logs an error.
    pub logs_out: bool,
    /// Store-specific error messages for unsupported features. They change only the wording, never what is refused.
    pub reasons: Vec<(MissingFeature, String)>,
}

/// Where a store keeps the logs, and the records of `--once`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum LogKind {
    None,
    WithLocks,
    /// Stored apart from the locks, with separate permissions.
    Separate,
}

impl Features {
    /// Returns the features of a store that supports only `locks`, with no claim options and no log.
    pub(super) fn of(locks: Capabilities) -> Self {
        Self { locks, options: OptionSupport::default(), log: LogKind::None, logs_out: false, reasons: Vec::new() }
    }

    /// Why the store cannot meet `requirement`, and what to do instead; `None` if it can.
    pub fn refusal(&self, requirement: Requirement) -> Option<String> {
        let lacks = self.locks.lacks(requirement);
        let own = self.reasons.iter().find(|(lack, _)| lacks.contains(lack));
        own.map(|(_, reason)| reason.clone()).or_else(|| self.locks.refusal(requirement))
    }
}
