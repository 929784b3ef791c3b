//! What a run prints and records about `--once`.

use std::time::Duration;

use super::Reporter;
use crate::key::Key;
use crate::report::{NotRecorded, Notice, OnceNotice};
use crate::run::context::RunContext;
use crate::store::StoreError;

impl Reporter {
    pub(in crate::run) fn admitted(&mut self, attempt: Option<u32>) {
        self.progress.end();
        self.report.attempt = attempt;
    }

    pub(in crate::run) fn not_admitted(&mut self, key: &Key, notice: &OnceNotice<'_>) {
        self.progress.end();
        self.explain_with(&Notice::Once(key.as_str(), notice));
    }

    /// The store has not said, `after` this long, whether the ID is done.
    pub(in crate::run) fn undecided(&mut self, context: &RunContext<'_>, last: &StoreError, after: Duration) {
        self.progress.end();
        let advice = context.settings.store.url.backend().advice(last);
        let notice =
            if last.is_transient() { Notice::StoreTimedOut { last, after, advice } } else { Notice::StoreFailed(last) };
        self.explain_with(&notice);
    }

    pub(in crate::run) fn recorded(&mut self) {
        self.progress.end();
        self.report.recorded = Some(true);
    }

    /// The command exited with 0, but its ID is not known to be recorded.
    pub(in crate::run) fn not_recorded(&mut self, context: &RunContext<'_>, why: NotRecorded<'_>) {
        let Some(once) = &context.run.once else { return };
        self.progress.end();
        self.report.recorded = Some(false);
        self.explain_with(&Notice::Once(context.run.keys[0].as_str(), &OnceNotice::NotRecorded { id: &once.id, why }));
    }

    /// At the end: an exit code of 0 must not suggest a record that no other line has ruled out.
    pub(super) fn check_recorded(&mut self, context: &RunContext<'_>) {
        if self.report.code == 0 && self.report.attempt.is_some() && self.report.recorded.is_none() {
            let why = if context.cause.is_some() { NotRecorded::Stopped } else { NotRecorded::NotHeld };
            self.not_recorded(context, why);
        }
    }
}
