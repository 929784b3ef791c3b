//! The periods of `--once-per`, and their IDs.

use std::time::Duration;

use jiff::civil::{Date, DateTime};
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp, ToSpan as _};

use super::LONGEST_PERIOD;
use super::cron::Schedule;

const DAY_SECS: u64 = 24 * 3600;
/// How early a scheduler may fire if it follows another host's clock. Callers cap it at a sixtieth of the period.
const EARLY: SignedDuration = SignedDuration::from_secs(5);

/// The value of `--once-per`: a rule that divides time into periods.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Period {
    /// A day of the local calendar.
    Day,
    /// An ISO week of the local calendar, from Monday to Sunday.
    Week,
    /// A month of the local calendar.
    Month,
    /// This many seconds, at least one, counted from the epoch.
    Fixed(u64),
    /// From one local time of a cron expression to the next.
    Cron(Box<Schedule>),
}

/// One concrete period, with its ID and bounds.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Interval {
    pub(crate) id: String,
    pub(crate) start: Timestamp,
    pub(crate) end: Timestamp,
}

impl Period {
    /// The period's stored form: `day`, `10m` or `30 2 * * *`.
    pub(crate) fn text(&self) -> String {
        match self {
            Self::Day => "day".into(),
            Self::Week => "week".into(),
            Self::Month => "month".into(),
            Self::Fixed(secs) => length(*secs),
            Self::Cron(schedule) => schedule.text(),
        }
    }

    /// Parses the output of [`Self::text`].
    pub(crate) fn from_text(text: &str) -> Option<Self> {
        if let Ok(length) = humantime::parse_duration(text) {
            return (Duration::from_secs(1)..=LONGEST_PERIOD)
                .contains(&length)
                .then_some(Self::Fixed(length.as_secs()));
        }
        let of_calendar = [Self::Day, Self::Week, Self::Month].into_iter().find(|period| period.text() == text);
        of_calendar.or_else(|| Some(Self::Cron(Box::new(Schedule::parse(text).ok()?))))
    }

    /// The period that contains `now`; `None` beyond the calendar's range.
    pub(crate) fn at(&self, now: Timestamp, zone: &TimeZone) -> Option<Interval> {
        let today = zone.to_datetime(now).date();
        let days = |format: &str, first: Date, length: jiff::Span| {
            let [start, end] = [first, first.checked_add(length).ok()?].map(|day| zone.to_timestamp(day.into()).ok());
            Some(Interval { id: today.strftime(format).to_string(), start: start?, end: end? })
        };
        match self {
            Self::Day => days("%F", today, 1.day()),
            Self::Week => {
                days("%G-W%V", today.checked_sub(today.weekday().to_monday_zero_offset().days()).ok()?, 1.week())
            }
            Self::Month => days("%Y-%m", today.first_of_month(), 1.month()),
            Self::Fixed(secs) => {
                let first = now.as_second() - now.as_second() % secs.cast_signed();
                let [start, end] = [first, first + secs.cast_signed()].map(|at| Timestamp::from_second(at).ok());
                Some(Interval { id: format!("{}/{}", start?, length(*secs)), start: start?, end: end? })
            }
            Self::Cron(schedule) => schedule.around(now, zone).map(|(id, start, end)| Interval { id, start, end }),
        }
    }

    /// Whether this schedule can produce the period ID `id` in some time zone.
    pub(in crate::job) fn has_id(&self, id: &str) -> bool {
        let utc = TimeZone::UTC;
        Interval::named(id, &utc).is_some_and(|named| self.at(named.start, &utc).is_some_and(|own| own.id == named.id))
    }

    /// How long the record of `interval` must be kept: two periods, allowing for other zones.
    pub(crate) fn kept_for(&self, interval: &Interval) -> Duration {
        2 * match self {
            Self::Day => Duration::from_secs(2 * DAY_SECS),
            Self::Week => Duration::from_secs(8 * DAY_SECS),
            Self::Month => Duration::from_secs(32 * DAY_SECS),
            Self::Fixed(_) | Self::Cron(_) => interval.length().unsigned_abs(),
        }
    }
}

impl Interval {
    /// The period that `id` names in `zone`. An ambiguous local time means its first occurrence.
    pub(crate) fn named(id: &str, zone: &TimeZone) -> Option<Self> {
        let local = |id: String, start: DateTime, end: DateTime| {
            Some(Self { id, start: zone.to_timestamp(start).ok()?, end: zone.to_timestamp(end).ok()? })
        };
        let days = |format: &str, text: String, length: jiff::Span| {
            let first = Date::strptime(format, text).ok()?;
            local(id.into(), first.into(), first.checked_add(length).ok()?.into())
        };
        match id.split_once('/') {
            Some((start, length)) if start.ends_with('Z') => {
                let start: Timestamp = start.parse().ok()?;
                let end = start.checked_add(humantime::parse_duration(length).ok()?).ok()?;
                Some(Self { id: id.into(), start, end })
            }
            Some((start, end)) => {
                let start = start.get(..end.len())?;
                local(format!("{start}/{end}"), start.parse().ok()?, end.parse().ok()?)
            }
            None => days("%F", id.into(), 1.day())
                .or_else(|| days("%G-W%V-%u", format!("{id}-1"), 1.week()))
                .or_else(|| days("%F", format!("{id}-01"), 1.month())),
        }
    }

    pub(crate) fn start_ms(&self) -> u64 {
        self.start.as_millisecond().try_into().unwrap_or(0)
    }

    pub(crate) fn end_ms(&self) -> u64 {
        self.end.as_millisecond().try_into().unwrap_or(0)
    }

    pub(in crate::job) fn length(&self) -> SignedDuration {
        self.end.duration_since(self.start)
    }

    /// Whether a scheduler that fires `now` may mean the next period.
    pub(crate) fn is_about_to_end(&self, now: Timestamp) -> bool {
        self.length().as_mins() > 0 && self.end.duration_since(now) <= EARLY.min(self.length() / 60)
    }

    /// Whether the period is over at `now` by the clock of the `scheduler` zone, which has jumped forward, also
    /// relative to the period's `zone`. The scheduler then fires a second time within this period.
    pub(crate) fn is_over_for(&self, scheduler: &TimeZone, zone: &TimeZone, now: Timestamp) -> bool {
        // Compare with the offset just before the period: cron fires a skipped time right after the clock change.
        let before = self.start - SignedDuration::from_secs(1);
        let jump = |zone: &TimeZone| zone.to_offset(now).duration_since(zone.to_offset(before));
        let shift = jump(scheduler) - jump(zone);
        jump(scheduler).is_positive() && shift < self.length() && self.end.duration_since(now) <= shift
    }
}

/// Whether some value of `--once-per` has this ID.
pub(crate) fn is_period(id: &str) -> bool {
    Interval::named(id, &TimeZone::UTC).is_some()
}

/// Shortens the ID of a period to its start, as in `2027-03-01 02:30`. Other IDs, and those of the calendar, stay.
pub(crate) fn brief(id: &str) -> String {
    match id.split_once('/') {
        Some((start, _)) if is_period(id) => start.replace('T', " ").replace(":00Z", "Z").replace('Z', " UTC"),
        _ => id.into(),
    }
}

/// Formats a duration in its largest whole unit, so that `60m` and `1h` give the same ID.
fn length(secs: u64) -> String {
    let units = [(DAY_SECS, 'd'), (3600, 'h'), (60, 'm')];
    let (size, unit) = units.into_iter().find(|(size, _)| secs.is_multiple_of(*size)).unwrap_or((1, 's'));
    format!("{}{unit}", secs / size)
}

#[cfg(test)]
mod tests;
