//! Converts what earlier releases have stored, as it is read. No other module in `job/` knows a release.
//!
//! 0.8.0 may still write to the same store, so these members are written for it, although this release could do without
//! them: `jobs_success_ms` in the totals, and `by_hand_ms` in a job's `manual`. `preview.rs` and `late.rs` deal
//! with its runs on Redis. [`Totals`] and [`Job`] pass on the members that they do not know.
//!
//! Some old data cannot be converted, because a fact is missing. The rules take it as absent:
//!
//! | what may be absent | in data of |
//! |---|---|
//! | an entry's `earlier` | 0.1 |
//! | the job in a record of `--once` | 0.2.0 |
//! | all jobs, so that only the key has an expectation | up to 0.3.0 |
//! | a line's `schedule`, and a job's `args` | 0.4.0 |
//! | a job's `done` | up to 0.5.0 |
//! | a job's `successes`, so that only the entries have them | up to 0.7.0 |

mod late;
mod preview;

use jiff::tz::TimeZone;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

pub(crate) use self::preview::Preview;
use super::log::{PLAIN_CMD, RECORDED};
use super::schedule::period::Interval;
use super::{Job, Jobs, KeySet, LogEntry, OncePer, Run, Totals, name_in};
use crate::claim::{Owner, metadata};

impl Serialize for LogEntry {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Self::serialize(self, serializer)
    }
}

impl<'de> Deserialize<'de> for LogEntry {
    /// Up to 0.7.0, a run stored its first word as the program's name, even if that was a line with a password. It kept
    /// only what follows the last slash, which can look like any name.
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut entry = Self::deserialize(deserializer)?;
        if entry.held_ms.is_none() && entry.is_failure() {
            let is_unchecked = entry.is_not_found() && !entry.unknown.contains_key(PLAIN_CMD);
            metadata::remove_program_if(&mut entry.metadata, |name| is_unchecked || metadata::may_be_shell(name));
        }
        Ok(entry)
    }
}

impl LogEntry {
    /// Whether the run has failed, but its ID is done. 0.8.0 stored that if `--max-runtime` stopped only background
    /// work.
    pub(super) fn is_done_despite_failure(&self) -> bool {
        self.field(RECORDED) == Some(true)
    }
}

impl Serialize for Totals {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Self::serialize(self, serializer)
    }
}

impl<'de> Deserialize<'de> for Totals {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut totals = Self::deserialize(deserializer)?;
        totals.drop_stale_jobs();
        totals.jobs.0.values_mut().for_each(Job::adopt_manual_run);
        Ok(totals)
    }
}

impl Totals {
    /// Up to 0.3.0, a success or a retirement was counted for the key, and left its jobs as they were.
    pub(super) fn drop_stale_jobs(&mut self) {
        if self.jobs_success_ms != self.last_success_ms || self.expected.retired {
            self.jobs = Jobs::default();
        }
    }

    /// Recovers from `entries` the open failures that 0.1 counted, but did not keep in the totals.
    pub(crate) fn adopt_failures(&mut self, entries: &[LogEntry]) {
        let success_ms = self.last_success_ms.max(self.reader_success_ms);
        let mut failures = self.failures();
        for entry in entries {
            let is_of_0_1 = !entry.is_step() && entry.earlier().is_none();
            if entry.is_failure() && is_of_0_1 && Some(entry.at_ms) > success_ms {
                failures.push(entry.clone());
            }
        }
        failures.sort_by_cached_key(|failure| failure.at_ms);
        self.set_failures(&failures);
    }

    /// Removes the pieces of shell that releases up to 0.7.0 took for a program's name. A failure's text loses them
    /// when it is parsed, so only an export, which copies the text, needs this.
    pub(super) fn remove_shell(&mut self) {
        [&mut self.reader_failure, &mut self.writer_failure].into_iter().flatten().for_each(rewrite);
        self.jobs.0.values_mut().for_each(Job::remove_shell);
    }
}

impl Jobs {
    /// 0.4.0 took a new job for an edit of any other with the same period. Most stores replay their latest entries on
    /// every read, so its `run` of a new job must keep that effect.
    pub(super) fn replay_old_edit(&mut self, run: &Run<'_>) {
        let is_of_0_4 = run.owner.timetable.is_some() && run.owner.schedule.is_none();
        if !is_of_0_4 {
            return;
        }
        for (handle, job) in &mut self.0 {
            let name = name_in(handle);
            let are_unnamed = name.is_empty() && run.line.name().is_empty();
            let is_renamed = name != run.line.name() && job.is_command_of(run) && job.failure.is_none();
            if run.owner.expect_ms == Some(job.expected().every_ms) && (are_unnamed || is_renamed) {
                job.replaced = true;
            }
        }
    }
}

impl Job {
    /// A release without `manual` has counted each manual success for all scheduled times before it.
    fn adopt_manual_run(&mut self) {
        if self.manual.by_hand_ms != self.by_hand_ms {
            self.manual.set_until_ms(self.by_hand_ms, self.by_hand_ms);
        }
    }

    fn remove_shell(&mut self) {
        let is_nameless = |run: LogEntry| run.owner().is_some_and(|owner| owner.cmd.is_none());
        let has_lost_name = self.failures().filter(|run| Some(run.at_ms) > self.success_ms()).any(is_nameless);
        self.cmd.take_if(|cmd| has_lost_name || metadata::may_be_shell(cmd));
        self.failure.iter_mut().chain(self.hosts.texts_mut()).for_each(rewrite);
    }
}

impl OncePer {
    /// Reads the option from the log entry of a run. 0.5.0 did not state it, but then the run's ID was that of its
    /// schedule's present period.
    pub(super) fn in_entry(entry: &LogEntry) -> Option<Self> {
        let owner = entry.owner()?;
        if owner.once_per.is_some() {
            return Self::of(&owner);
        }
        let implied = Self::new(Self::rule(owner.zone.as_ref()?, owner.schedule.as_ref()?), KeySet::of(&owner));
        (Some(implied.at(entry.began_ms())?.id) == owner.once).then_some(implied)
    }
}

/// The interval of a run's `--expect`. With a due time, that of 0.3.0 is only the length of the next period, which does
/// not identify a schedule.
pub(super) fn interval_ms(run: &Owner) -> Option<u64> {
    if run.due_ms.is_none() { run.expect_ms } else { None }
}

/// When the period `id` that began at `begins_ms` ends. Up to 0.3.0, a record of `--once-per` did not say.
pub(super) fn period_ends_ms(id: &str, begins_ms: u64) -> Option<u64> {
    let length = Interval::named(id, &TimeZone::UTC)?.length();
    begins_ms.checked_add(length.as_millis().try_into().ok()?)
}

/// Encodes a stored entry again, without what a reader drops.
fn rewrite(json: &mut String) {
    if let Some(entry) = LogEntry::from_json(json) {
        *json = entry.to_json();
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::claim::ClaimId;
    use crate::exit::ExitKind;

    fn run(at_ms: u64, code: u8, members: &str) -> LogEntry {
        let id = Some(ClaimId::from_bits(at_ms.into()));
        LogEntry { at_ms, id, metadata: format!(r#""pid":1{members}"#), ..LogEntry::finished(ExitKind::Ok, code) }
    }

    fn read(stored: &Value) -> Totals {
        serde_json::from_str(&stored.to_string()).unwrap()
    }

    /// The stored totals after one success of the job `dump`.
    fn after_dump(at_ms: u64) -> Value {
        let mut totals = Totals::default();
        totals.add(run(at_ms, 0, r#","once_name":"dump","expect_ms":1000"#), true);
        json!(totals)
    }

    #[test]
    fn members_of_a_later_release_survive_reading_folding_merging_and_writing() {
        let members = |totals: &Totals| {
            let stored = json!(totals);
            [stored["later"].clone(), stored["jobs"]["dump"]["later"].clone()]
        };
        let later = [json!({"a": [u64::MAX]}), json!("b")];
        let mut stored = after_dump(5);
        stored["later"] = later[0].clone();
        stored["jobs"]["dump"]["later"] = later[1].clone();

        let mut totals = read(&stored);
        assert_eq!(json!(totals), stored);
        // The job fails, and then its schedule is edited.
        totals.add(run(6, 1, r#","once_name":"dump","expect_ms":1000"#), true);
        totals.add(run(7, 0, r#","once_name":"dump","expect_ms":2000"#), true);
        assert_eq!(members(&totals.clone().for_export()), later);

        for at_ms in [1, 9] {
            let other = read(&after_dump(at_ms));
            for [into, from] in [[&totals, &other], [&other, &totals]] {
                let mut merged = into.clone();
                merged.merge(from);
                assert_eq!(members(&merged), later);
                assert!(!merged.merge(from));
                merged.set_jobs(Jobs::of_quorum([into.jobs(), from.jobs()].into_iter(), 2));
                assert_eq!(members(&merged), later);
            }
        }
    }

    #[test]
    fn jobs_are_dropped_if_0_3_has_counted_a_success_without_them() {
        let mut stored = after_dump(5);
        assert_eq!((read(&stored).jobs().iter().count(), &stored["jobs_success_ms"]), (1, &json!(5)));
        stored["last_success_ms"] = json!(6);
        assert_eq!(read(&stored).jobs().iter().count(), 0);
    }
}
