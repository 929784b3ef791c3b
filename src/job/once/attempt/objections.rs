//! Finds the mistakes for which a run with `--once` fails, where it would otherwise skip or repeat its work in silence.

use jiff::tz::TimeZone;

use super::{Attempt, OnceRequest, Step};
use crate::job::once::ambiguity::WarningRecord;
use crate::job::once::job::StoredId;
use crate::job::once::{KEPT_FOR, OnceRecord};
use crate::job::schedule::period::{Interval, is_period};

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
    /// Another program has made this record for the same ID.
    OtherProgram(OnceRecord),
    /// Another program has made this record, after it had already taken an earlier period from this one.
    OtherLine(OnceRecord),
    /// The store's clock is in another period.
    OtherPeriod(WallClocks),
    /// The period's record is dated in the future.
    DatedAhead(OnceRecord, WallClocks),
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
    ///
    /// In one period, an edited line looks the same. So the first skip is only noted, and a later period decides.
    pub(super) fn check_program(&self, index: usize, record: &OnceRecord) -> Option<Step> {
        self.note.other_program(record).filter(|_| record.done)?;
        if !is_period(StoredId::parse(&record.id).id) {
            return Some(Step::Object(index, Objection::OtherProgram(record.clone())));
        }
        let skip = self.note_of_skip(record).filter(|_| self.has_warning_records)?;
        match self.keys[0].answers.get(&skip.id) {
            None => Some(Step::Send(0, OnceRequest::Read(skip.id))),
            Some(None) => Some(Step::Send(0, OnceRequest::Offer(skip))),
            Some(Some(first)) => {
                (first.round < skip.round).then(|| Step::Object(index, Objection::OtherLine(record.clone())))
            }
        }
    }

    /// Whether the key's `records` would make this run fail if it had no `--name`. Its period is then still owed.
    pub(super) fn is_refused_without_name(&self, records: &[OnceRecord]) -> bool {
        let id = StoredId::parse(&self.once.id).id;
        let skip = records.iter().find(|record| record.id == id).and_then(|record| self.note_of_skip(record));
        skip.is_some_and(|skip| records.iter().any(|first| first.id == skip.id && first.round < skip.round))
    }

    /// The note that another program's `record` has skipped this one. Its `round` is when that period began.
    fn note_of_skip(&self, record: &OnceRecord) -> Option<OnceRecord> {
        let other = self.note.other_program(record).filter(|_| record.done)?;
        // A manual run with the ID of a period stands in for the scheduled run, whatever its command.
        if other.begins_ms.is_some() != self.note.begins_ms.is_some() {
            return None;
        }
        let period = Interval::named(StoredId::parse(&record.id).id, &TimeZone::UTC)?;
        let words = [&self.note.keys, &self.note.cmd, "skipped for", &other.cmd];
        let now_ms = self.invocation.as_ref()?.now_ms();
        let skip = WarningRecord::new(&words, self.keys[0].claim, &self.host, now_ms, KEPT_FOR).record;
        Some(OnceRecord { round: period.start.as_second().try_into().ok()?, ..skip })
    }
}
