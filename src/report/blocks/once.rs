//! The IDs of `--once` and `--once-per` that keep a job's next run from starting.

use std::collections::BTreeMap;

use super::{BlockKind, BlockView, Blocks};
use crate::clock::ms;
use crate::job::once::job::StoredId;
use crate::job::once::{self, OnceRecord};
use crate::job::schedule::period::{Interval, is_period};
use crate::job::{JobSchedule, OncePer, attempts_left};
use crate::report::job::{self, Rerun};
use crate::report::phrases::{and_more, brief_id};
use crate::store::glob;
use crate::suggestion;
use crate::text::quoted;

impl Blocks<'_> {
    /// Describes the IDs that are done, and those that have no attempts left. Omits the periods that no
    /// scheduled run will ask for.
    pub(crate) fn once(&self, records: &[OnceRecord]) -> Vec<BlockView> {
        let changed_ms = records.iter().map(|record| record.at_ms).max().unwrap_or(0);
        let health = job::health(self.log, None, self.configured);
        let schedules: Vec<_> = health.jobs().filter_map(|(line, job)| Some((line, job.once_per()?))).collect();
        let mut alike = BTreeMap::<_, Vec<_>>::new();
        for record in records.iter().filter(|record| record.done || self.is_used_up(record)) {
            let until_ms = blocks_until_ms(record, &schedules, changed_ms.saturating_add(ms(once::KEPT_FOR)));
            if until_ms > self.status.now_ms {
                alike.entry(!record.done).or_default().push((record, until_ms));
            }
        }
        alike.values().filter_map(|records| self.ids(records)).collect()
    }

    /// Whether the ID of a `record` without a success has had all its `--attempts`, and the last of them is over.
    fn is_used_up(&self, record: &OnceRecord) -> bool {
        let StoredId { id, name, .. } = StoredId::parse(&record.id);
        // The last attempt may have been a manual run without the option, or a run of 0.7.0. Then only the log knows.
        let is_in_log = || {
            let job = JobSchedule::of_table(name.unwrap_or_default().into(), None, 0);
            attempts_left(self.log, id, &job) == Some(0)
        };
        let most = record.job.as_ref().and_then(|job| job.most_attempts);
        let is_running = self.status.holders.iter().any(|held| held.id == record.claim && held.process);
        !is_running && most.map_or_else(is_in_log, |most| record.attempts >= most)
    }

    /// Describes the latest of these `records`, which each come with the end of their block.
    fn ids(&self, records: &[(&OnceRecord, u64)]) -> Option<BlockView> {
        let (last, until_ms) = records.iter().max_by_key(|(record, _)| record.at_ms)?;
        let others = records.len() - 1;
        let listed = if others > 0 { " (listed with -v)" } else { "" };
        let ids = brief_id(StoredId::parse(&last.id)) + &and_more(others) + listed;
        let (kind, what, (note, command)) = if last.is_closed() {
            (BlockKind::Done, "--once-per in a period that a new schedule has skipped", self.repeat(last))
        } else if last.done {
            (BlockKind::Done, "--once with an ID that is done", self.repeat(last))
        } else {
            (BlockKind::Attempts, "--attempts, which an ID without a success has used up", self.retry(last))
        };
        let view = self.view(kind, format!("{what}: {ids}"), Some(self.left_until(*until_ms)), Some(command));
        Some(BlockView { note: Some(note), ..view })
    }

    /// The text and the command that repeat the work of a `record` that is done.
    fn repeat(&self, record: &OnceRecord) -> (String, String) {
        let stored = StoredId::parse(&record.id);
        let other_keys = if record.job.as_ref().is_some_and(|job| job.key_count > 1) { "--key=OTHER... " } else { "" };
        let name = stored.name.map(|name| format!(" --name={}", quoted(name))).unwrap_or_default();
        let effect = if record.is_closed() { "catches that period up" } else { "repeats finished work" };
        let text = format!("the bypass {effect} (for a missed run, see: {})", self.status_command());
        let declared = job::health(self.log, None, self.configured).declared_by(record);
        let options = job::options_of(stored.name, stored.id) + " --again";
        if let Some(rerun) = declared.and_then(|run| Rerun::for_id(&run, self.key, &run.keys, &options)) {
            return (format!("{text}; {}", rerun.instruction()), rerun.command);
        }
        (text, self.run_with(&format!("{other_keys}--once={}{name} --again", quoted(stored.id))))
    }

    /// The text and the command that retry the ID of a `record` without a success.
    fn retry(&self, record: &OnceRecord) -> (String, String) {
        let StoredId { id, name, .. } = StoredId::parse(&record.id);
        let effect = if is_period(id) {
            "replaces any later run of that period, and is a further run once that is over"
        } else {
            "runs nothing once the ID is done"
        };
        let has_later_success = self.log.totals.last_success_ms > Some(record.at_ms);
        let caution =
            if has_later_success { "; another run has succeeded since, and may have done this work" } else { "" };
        if let Some(rerun) = job::retry(self.key, self.log, self.configured, record) {
            return (format!("the retry {effect}{caution}; {}", rerun.instruction()), rerun.command);
        }
        let own = format!("a run with all the job's keys and {} {effect}", job::options_of(name, id));
        (format!("follow status; if it has no advice, {own}{caution}"), self.status_command())
    }

    fn status_command(&self) -> String {
        suggestion::command_with_config("status", &[&glob::escaped(self.key)])
    }
}

/// Until when a scheduled run may ask for the ID of `record`: the end of its period, or 0 if its job has changed to
/// other periods. Any other ID blocks for as long as it is kept. `schedules` are the key's jobs with `--once-per`.
fn blocks_until_ms(record: &OnceRecord, schedules: &[(JobSchedule, &OncePer)], kept_until_ms: u64) -> u64 {
    let StoredId { id, name, .. } = StoredId::parse(&record.id);
    let mut own = schedules.iter().filter(|(line, _)| line.name_of_ids() == name).peekable();
    if own.peek().is_none() || !is_period(id) {
        return record.period_ends_ms().unwrap_or(kept_until_ms);
    }
    let periods = own.filter_map(|(_, once_per)| once_per.at(Interval::named(id, &once_per.zone()?)?.start_ms()));
    let end_ms = periods.filter(|period| period.id == id).map(|period| period.end_ms()).max();
    // The record has the end in the zone of its own host. That of a manual run with `--once` has none.
    end_ms.map_or(0, |end_ms| record.period_ends_ms().unwrap_or(end_ms))
}
