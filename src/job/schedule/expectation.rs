//! How often a job should succeed. Runs state this in their metadata, and the key's totals keep the latest value.

use serde::{Deserialize, Serialize};

use crate::job::{LogEntry, RunResult, RunVerdict, is_default};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Expectation {
    /// When the expectation was last set, so that a quorum can pick the latest.
    pub(crate) at_ms: u64,
    /// The longest allowed time between successes; 0 if nothing is expected.
    pub(crate) every_ms: u64,
    /// The job is not overdue before this, however old its last success is.
    pub(crate) due_ms: u64,
    /// An operator has retired the job, and no run but a skip has ended since.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) retired: bool,
}

impl Expectation {
    pub(crate) fn retired_at(at_ms: u64) -> Self {
        Self { at_ms, retired: true, ..Self::default() }
    }

    /// Returns the expectation after `run`. A run that states no interval, such as a manual run, changes nothing except
    /// to end a retirement.
    pub(crate) fn after(self, run: &LogEntry) -> Self {
        let at_ms = run.at_ms;
        let owner = run.owner().unwrap_or_default();
        let Some(every_ms) = owner.expect_ms else {
            return if self.retired { Self { at_ms, ..Self::default() } } else { self };
        };

        let is_done = matches!(run.verdict(), Some(RunVerdict::AlreadyDone | RunVerdict::Result(RunResult::Succeeded)));
        let is_first = self.every_ms == 0;
        let due_ms = if let Some(due_ms) = owner.due_ms {
            if !is_first && !is_done {
                // `--once-per day` has failed, so the day is still owed.
                return self;
            }
            due_ms
        } else if is_first {
            // `--expect 26h` counts from the first run, even if that fails.
            at_ms.saturating_add(every_ms)
        } else {
            // A later run gains no time unless it succeeds, but `--expect 1h` in place of `26h` applies at once.
            at_ms.saturating_add(every_ms).min(self.due_ms)
        };
        Self { at_ms, every_ms, due_ms, retired: false }
    }

    /// When the job is overdue, if anything is expected.
    pub(crate) fn overdue_at_ms(self, last_success_ms: Option<u64>) -> Option<u64> {
        let after_success = last_success_ms.map_or(0, |at_ms| at_ms.saturating_add(self.every_ms));
        (self.every_ms > 0).then(|| self.due_ms.max(after_success))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::exit::ExitKind;

    fn run(at_ms: u64, code: u8, members: &str) -> LogEntry {
        LogEntry { at_ms, metadata: format!(r#""pid":1{members}"#), ..LogEntry::finished(ExitKind::Ok, code) }
    }

    #[test]
    fn a_period_is_missed_only_at_the_end_of_the_next() {
        let in_period =
            |at_ms: u64, code| run(at_ms, code, &format!(r#","expect_ms":100,"due_ms":{}"#, at_ms / 100 * 100 + 200));
        let first = Expectation::default().after(&in_period(110, 0));
        assert_eq!(first.overdue_at_ms(Some(110)), Some(300));
        assert_eq!(first.after(&in_period(290, 1)).overdue_at_ms(Some(110)), Some(300));
        assert_eq!(first.after(&in_period(290, 0)).overdue_at_ms(Some(290)), Some(400));
        assert_eq!(first.after(&run(290, 0, "")).overdue_at_ms(Some(290)), Some(390));
    }

    proptest! {
        #[test]
        fn no_failure_puts_off_the_time_and_no_label_sets_it(later in 0..9999_u64, label: String) {
            let first = Expectation::default().after(&run(0, 1, r#","expect_ms":100"#));
            let label = serde_json::json!(label + r#","expect_ms":7,"due_ms":7,"#);
            let second = first.after(&run(later, 1, &format!(r#","label":{label},"expect_ms":100"#)));
            prop_assert_eq!(second.overdue_at_ms(None), Some(100));
        }
    }
}
