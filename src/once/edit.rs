//! What the records of a job under another schedule mean for the present period. No clock, no I/O.
//!
//! An edit changes the IDs. Records do not say whether a schedule has replaced another or runs beside it, so the job's
//! command, the lengths of the periods and the last runs decide.

use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};

use super::JobRecord;
use super::doubt::Doubt;
use super::job::{JobNote, Likeness, StoredId};
use super::period::{Interval, Period};

/// Periods whose lengths differ by this factor are those of two jobs. From Friday to Monday it is three days, and a
/// month has four weeks.
const UNLIKE: f64 = 3.5;
/// In how many of its last successes a schedule must once have run beside another, which may have failed in between.
const LAST_RUNS: usize = 2;

/// A run's schedule, and its place in it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Cadence {
    period: Period,
    zone: TimeZone,
    now: Timestamp,
    present: Interval,
}

/// A record of another schedule that bears on the present period.
#[derive(Clone, Debug)]
pub(super) struct Precedent {
    pub(super) record: JobRecord,
    /// Whether it stands for this period. If not, the run may be a repeat.
    pub(super) counts: bool,
    pub(super) doubt: Option<Doubt>,
}

/// A record of a period.
struct Past<'a> {
    record: &'a JobRecord,
    interval: Interval,
    likeness: Likeness,
}

/// From the weakest to the strongest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Bearing {
    /// It is so recent that a run may repeat it.
    Recent,
    /// It was due shortly before this period, as if the job's time had been put back.
    Moved,
    /// It began in this period.
    Inside,
}

impl Cadence {
    /// `None` beyond the calendar's range.
    pub(crate) fn new(period: Period, zone: TimeZone, now: Timestamp) -> Option<Self> {
        Some(Self { present: period.at(now, &zone)?, period, zone, now })
    }

    pub(super) fn ends_ms(&self) -> Option<u64> {
        self.present.end.as_millisecond().try_into().ok()
    }

    pub(super) fn is_frequent(&self) -> bool {
        self.present.length() < SignedDuration::from_hours(1)
    }

    pub(super) fn previous(&self) -> Option<Interval> {
        self.period.at(self.present.start.checked_sub(SignedDuration::from_secs(1)).ok()?, &self.zone)
    }

    /// The weightiest of a key's `records` for the job of `note` and `name`, among those that `is_wanted`.
    pub(super) fn precedent(
        &self,
        records: &[JobRecord],
        (note, name): (&JobNote, Option<&str>),
        is_wanted: impl Fn(&JobRecord) -> bool,
    ) -> Option<Precedent> {
        let past = |record| self.past(record, note, name);
        let mut all: Vec<_> = records.iter().filter_map(past).collect();
        all.sort_by_key(|past| past.interval.start);
        let neighbours = self.neighbours(&all);
        let wanted = all.iter().filter(|past| is_wanted(past.record));
        let bearing = wanted.filter_map(|past| Some((self.bearing(past, name.is_some())?, past)));
        let others = bearing.filter(|(_, past)| !self.is_own(past) && !neighbours.iter().any(|it| it.resembles(past)));
        let (bearing, past) =
            others.max_by_key(|(bearing, past)| (*bearing > Bearing::Recent, past.record.done, *bearing))?;
        let id = StoredId::parse(&past.record.id).id.to_owned();
        let doubt = match bearing {
            Bearing::Inside if past.interval.is_like(&self.present) => None,
            Bearing::Inside | Bearing::Moved => {
                let time_of_day = |interval: &Interval| self.zone.to_datetime(interval.start).time();
                Some(Doubt::Counted { id, times: [&past.interval, &self.present].map(time_of_day) })
            }
            Bearing::Recent => Some(Doubt::NotCounted(id)),
        };
        Some(Precedent { record: past.record.clone(), counts: bearing > Bearing::Recent, doubt })
    }

    /// `None` for the record of another job, or of no period.
    fn past<'a>(&self, record: &'a JobRecord, note: &JobNote, name: Option<&str>) -> Option<Past<'a>> {
        let stored = StoredId::parse(&record.id);
        let likeness = note.likeness(record);
        if stored.name != name || likeness == Likeness::Other {
            return None;
        }
        Some(Past { record, interval: Interval::named(stored.id, &self.zone)?, likeness })
    }

    fn is_own(&self, past: &Past<'_>) -> bool {
        self.period.has_id(&past.interval.id)
    }

    fn bearing(&self, past: &Past<'_>, is_named: bool) -> Option<Bearing> {
        let (earliest, latest) = past.began();
        let is_inside = self.present.contains(earliest);
        let is_recent =
            past.interval.contains(self.now) && self.now.duration_since(latest) < past.interval.length() * 3 / 4;
        let is_same = past.likeness == Likeness::Same;
        let is_like = past.interval.is_like(&self.present);
        if is_same && is_inside && (is_like || is_named) {
            Some(Bearing::Inside)
        } else if is_same && is_like && self.is_moved_from(&past.interval) {
            Some(Bearing::Moved)
        } else {
            (past.record.done && (is_same || is_like) && (is_inside || is_recent)).then_some(Bearing::Recent)
        }
    }

    /// Whether the start of `other` and that of this period are the nearest to each other in their schedules.
    fn is_moved_from(&self, other: &Interval) -> bool {
        let shift = self.present.start.duration_since(other.start);
        let is_near = |interval: &Interval| shift < interval.length() / 2;
        shift.is_positive() && is_near(other) && self.previous().as_ref().is_some_and(is_near)
    }

    /// The successes of other schedules, in whose periods this one has lately had a run of its own.
    fn neighbours<'a>(&self, all: &'a [Past<'a>]) -> Vec<&'a Past<'a>> {
        let successes = || all.iter().filter(|past| past.record.done);
        // A success that counts for two schedules has a record for each.
        let is_single = |past: &&Past<'_>| successes().filter(|it| it.record.claim == past.record.claim).count() == 1;
        let earlier = successes().rev().filter(|past| past.interval.start < self.present.start && self.is_own(past));
        let own: Vec<_> = earlier.take(LAST_RUNS).take_while(is_single).collect();
        let has_run_in = |past: &&Past<'_>| own.iter().any(|own| past.interval.contains(own.interval.start));
        let is_in_own = |past: &&Past<'_>| own.iter().any(|own| own.interval.contains(past.interval.start));
        let others = |is_near: &dyn Fn(&&Past<'_>) -> bool| -> Vec<_> {
            successes().filter(|past| is_near(past) && !self.is_own(past)).filter(is_single).collect()
        };
        let mut neighbours = others(&has_run_in);
        // An edit to an earlier time overlaps the old schedule too, but the old schedule then has no further run.
        if others(&is_in_own).is_empty() {
            neighbours.retain(|past| !past.interval.is_like(&self.present));
        }
        neighbours
    }
}

impl Past<'_> {
    /// Whether the two may come from one line of a crontab.
    fn resembles(&self, other: &Self) -> bool {
        (self.likeness == other.likeness || self.record.job.is_none()) && self.interval.is_like(&other.interval)
    }

    /// The earliest and the latest time at which its attempt may have begun. Up to 0.3.0 that was not recorded.
    fn began(&self) -> (Timestamp, Timestamp) {
        let instant = |ms: u64| Timestamp::from_millisecond(ms.cast_signed()).unwrap_or(Timestamp::MAX);
        let Interval { start, end, .. } = self.interval;
        match self.record.job.as_ref().and_then(|job| job.began_ms).map(instant) {
            Some(began) => (began, began),
            None => (start, instant(self.record.at_ms).min(end).max(start)),
        }
    }
}

impl Interval {
    fn contains(&self, instant: Timestamp) -> bool {
        (self.start..self.end).contains(&instant)
    }

    fn is_like(&self, other: &Self) -> bool {
        let [own, others] = [self.length(), other.length()];
        own.max(others) < own.min(others).mul_f64(UNLIKE)
    }
}
