//! Finds the mistakes for which a run with `--once` fails, where it would otherwise skip or repeat its work in silence.

use jiff::tz::TimeZone;

use super::{Attempt, OnceRequest, Step};
use crate::job::once::ambiguity::WarningRecord;
use crate::job::once::job::{JobNote, StoredId};
use crate::job::once::{KEPT_FOR, OnceRecord};
use crate::job::schedule::period::Interval;
use crate::job::{Job, Run};

/// By how much two clocks may differ before `--once-per` relies on neither.
const TOLERATED_MS: u64 = 3_600_000;

/// The wall clocks of this host and of the store at one moment, in milliseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WallClocks {
    pub(crate) host_ms: u64,
    pub(crate) store_ms: u64,
}

/// Why a run may neither start its command nor count as skipped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Objection {
    /// Another command has made this record for the same ID.
    TakenId(Rival),
    /// Another command has made this record, after it had already taken an earlier period from this one.
    TakenPeriod(Rival),
    /// The store's clock is in another period.
    OtherPeriod(WallClocks),
    /// The period's record is dated in the future.
    DatedAhead(OnceRecord, WallClocks),
}

/// The success of a second job without a name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rival {
    pub(crate) record: OnceRecord,
    /// Whether only the arguments differ.
    pub(crate) has_same_program: bool,
}

impl Attempt {
    pub(crate) fn on_clocks(&mut self, clocks: WallClocks) {
        self.clocks = Some(clocks);
    }

    /// Objects if the clocks leave it open which period is due.
    pub(super) fn check_clocks(&self) -> Option<Step> {
        let cadence = self.cadence().filter(|_| self.started().next().is_none())?;
        let clocks @ WallClocks { host_ms, store_ms } = self.clocks?;
        let ahead_ms = store_ms.cast_signed().saturating_sub(host_ms.cast_signed());
        if ahead_ms.unsigned_abs() > TOLERATED_MS && !cadence.is_same_period_after(ahead_ms) {
            return Some(Step::Object(0, Objection::OtherPeriod(clocks)));
        }
        let (index, record) =
            self.records().find(|(_, record)| record.at_ms.saturating_sub(store_ms) > TOLERATED_MS)?;
        Some(Step::Object(index, Objection::DatedAhead(record.clone(), clocks)))
    }

    /// Objects if the success in `record`, which would skip this run, belongs to a second job without a name.
    pub(super) fn check_command(&self, index: usize, record: &OnceRecord) -> Option<Step> {
        let other = self.note.other_command(record)?;
        let has_same_program = other.cmd == self.note.cmd;
        let rival = || Rival { record: record.clone(), has_same_program };

        let Some(period) = Interval::named(StoredId::parse(&record.id).id, &TimeZone::UTC) else {
            // `--once v7 -- make deploy` after `make migrate`. On another host, the same job may have other arguments.
            let has_other_words = other.words.is_some() && other.words != self.note.words;
            let is_second_job = !has_same_program || has_other_words && record.host == self.host;
            return is_second_job.then(|| Step::Object(index, Objection::TakenId(rival())));
        };
        // A manual run with the ID of a period stands in for the scheduled run, whatever its command.
        if other.begins_ms.is_some() != self.note.begins_ms.is_some() {
            return None;
        }

        // In one period, an edited line looks like a second job. So a later period decides.
        let verdict =
            if has_same_program { self.is_second_line() } else { self.is_second_program(record, other, &period) };
        match verdict {
            Err(request) => Some(Step::Send(0, *request)),
            Ok(false) => None,
            Ok(true) => Some(match self.note_of_refusal(&period, has_same_program) {
                Some(note) if !self.keys[0].answers.contains_key(&note.id) => Step::Send(0, OnceRequest::Offer(note)),
                _ => Step::Object(index, Objection::TakenPeriod(rival())),
            }),
        }
    }

    /// Whether this host has another command line, which has now taken two successive periods from this one. Fails
    /// with the request that must be answered first.
    fn is_second_line(&self) -> Result<bool, Box<OnceRequest>> {
        let Some((job, run)) = self.job()? else { return Ok(false) };
        Ok(job.commands().has_lost_again(&run))
    }

    /// Whether the `other` program, which has done `record`, has also taken an earlier period from this one on any
    /// host, and is not the same job. Fails with the request that must be answered first.
    fn is_second_program(
        &self,
        record: &OnceRecord,
        other: &JobNote,
        period: &Interval,
    ) -> Result<bool, Box<OnceRequest>> {
        let Some(skip) = self.note_in(period, ["skipped for", &other.cmd]) else { return Ok(false) };
        match self.keys[0].answers.get(&skip.id) {
            None => return Err(OnceRequest::Read(skip.id).into()),
            Some(None) => return Err(OnceRequest::Offer(skip).into()),
            Some(Some(first)) if first.round >= skip.round => return Ok(false),
            Some(Some(_)) => {}
        }

        // web1 has gone from `backup` to `backup-v2`, and web2 not yet. But if this host has done the period itself,
        // after that earlier skip, it may have both programs.
        let Some((job, _)) = self.job()? else { return Ok(true) };
        let ignored = (record.host == self.host).then_some(self.host.as_str());
        Ok(!job.commands().are_one_job([&self.note.cmd, &other.cmd], ignored))
    }

    /// The run's job in the totals. Fails with the request that must be answered first.
    fn job(&self) -> Result<Option<(Job, Run<'_>)>, Box<OnceRequest>> {
        if self.needs_totals() {
            return Err(OnceRequest::Totals.into());
        }
        let known = self.totals.as_ref().zip(self.entry.as_ref());
        Ok(known.and_then(|(totals, entry)| totals.job_of(entry).zip(Run::of(entry))))
    }

    /// Whether the key's `records` show that this command was refused its period when it had no `--name`. The period
    /// is then still owed.
    pub(super) fn was_refused_without_name(&self, records: &[OnceRecord]) -> bool {
        let period = Interval::named(StoredId::parse(&self.once.id).id, &TimeZone::UTC);
        let Some(period) = period else { return false };
        let mut notes = [false, true].into_iter().filter_map(|is_line| self.note_of_refusal(&period, is_line));
        notes.any(|note| records.iter().any(|it| it.id == note.id && it.round == note.round))
    }

    /// The note that this program is refused `period`, or if `is_line` only this command line.
    fn note_of_refusal(&self, period: &Interval, is_line: bool) -> Option<OnceRecord> {
        let checksum = if is_line { self.note.line_checksum().to_string() } else { String::new() };
        self.note_in(period, ["refused", &checksum])
    }

    /// The record that notes an `event` of this program. Its `round` is when `period` began.
    fn note_in(&self, period: &Interval, event: [&str; 2]) -> Option<OnceRecord> {
        let now_ms = self.invocation.as_ref().filter(|_| self.has_warning_records)?.now_ms();
        let words = [&self.note.keys, &self.note.cmd, event[0], event[1]];
        let note = WarningRecord::new(&words, self.keys[0].claim, &self.host, now_ms, KEPT_FOR).record;
        Some(OnceRecord { round: period.start.as_second().try_into().ok()?, ..note })
    }
}
