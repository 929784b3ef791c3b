//! What it takes to name a job's present period of `--once-per`, and to mark it as done.

use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};

use super::period::{Interval, Period};
use crate::claim::Owner;
use crate::job::is_default;

/// The keys that a run takes together, as far as its metadata lists them. It is empty for a single key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct KeySet {
    #[serde(skip_serializing_if = "is_default")]
    listed: Vec<String>,
    size: usize,
}

impl KeySet {
    pub(crate) fn of(owner: &Owner) -> Self {
        Self { listed: owner.set.clone(), size: owner.set_size }
    }

    /// All keys of a run that has `key`; `None` if some did not fit into its metadata.
    pub(crate) fn all<'a>(&'a self, key: &'a str) -> Option<Vec<&'a str>> {
        if self.size == 0 {
            return Some(vec![key]);
        }
        (self.listed.len() == self.size).then(|| self.listed.iter().map(String::as_str).collect())
    }

    pub(crate) fn count(&self) -> usize {
        self.size.max(1)
    }

    /// Whether the two sets agree in all that is known of both.
    pub(crate) fn matches(&self, other: &Self) -> bool {
        self.size == other.size && self.listed.iter().zip(&other.listed).all(|(own, other)| own == other)
    }
}

/// A job's `--once-per`, and the keys that its IDs belong to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct OncePer {
    rule: String,
    #[serde(skip_serializing_if = "is_default")]
    keys: KeySet,
}

impl OncePer {
    /// Joins a time zone and a period to their stored form.
    pub(crate) fn rule(posix_zone: &str, period: &str) -> String {
        format!("{posix_zone} {period}")
    }

    pub(crate) fn new(rule: String, keys: KeySet) -> Self {
        Self { rule, keys }
    }

    pub(crate) fn of(owner: &Owner) -> Option<Self> {
        Some(Self::new(owner.once_per.clone()?, KeySet::of(owner)))
    }

    pub(crate) fn keys(&self) -> &KeySet {
        &self.keys
    }

    pub(crate) fn zone(&self) -> Option<TimeZone> {
        TimeZone::posix(self.rule.split_once(' ')?.0).ok()
    }

    /// The period that contains `at_ms`.
    pub(crate) fn at(&self, at_ms: u64) -> Option<Interval> {
        let at = Timestamp::from_millisecond(at_ms.try_into().ok()?).ok()?;
        self.period()?.at(at, &self.zone()?)
    }

    /// The start of a period that is nearest to `at_ms`. Of two, the later.
    pub(crate) fn nearest_ms(&self, at_ms: u64) -> Option<u64> {
        let around = self.at(at_ms)?;
        Some(if at_ms - around.start_ms() < around.end_ms() - at_ms { around.start_ms() } else { around.end_ms() })
    }

    /// The period that has this `id`.
    pub(crate) fn named(&self, id: &str) -> Option<Interval> {
        self.at(Interval::named(id, &self.zone()?)?.start_ms()).filter(|period| period.id == id)
    }

    /// Whether both have the same period, whatever their time zones.
    pub(crate) fn has_periods_of(&self, other: &Self) -> bool {
        self.rule.split(' ').skip(1).eq(other.rule.split(' ').skip(1))
    }

    pub(crate) fn is_cron(&self) -> bool {
        matches!(self.period(), Some(Period::Cron(_)))
    }

    fn period(&self) -> Option<Period> {
        Period::from_text(self.rule.split_once(' ')?.1)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::job::schedule::period;

    proptest! {
        #[test]
        fn a_stored_rule_gives_the_period_around_a_time_or_none(
            zone in "UTC0|CET-1CEST,M3\\.5\\.0,M10\\.5\\.0/3",
            text in "day|week|month|[1-9]0m|[0-9] [0-9] \\* \\* [1-5*]",
            at_ms in 1_700_000_000_000..2_000_000_000_000_u64,
            junk: String,
        ) {
            let at = |rule| OncePer { rule, ..OncePer::default() }.at(at_ms);
            let found = at(OncePer::rule(&zone, &text)).unwrap();
            prop_assert!((found.start_ms()..found.end_ms()).contains(&at_ms));
            prop_assert!(!period::brief(&found.id).contains('/'));
            prop_assert_eq!(at(OncePer::rule(&zone, &(junk + "…"))), None);
        }
    }
}
