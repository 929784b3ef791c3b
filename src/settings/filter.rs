//! Further key patterns, and a `--since` date, for the subcommands that read the log. The public `Monitor` has fields
//! for only one pattern and an age.

use std::iter;
use std::time::Duration;

use super::given::Given;
use super::monitoring;
use super::since::{date_ms, is_meant_as_date};
use super::zone::Zone;
use crate::cli::{MonitorArgs, TaskArgs, TransferArgs};
use crate::clock::ms;
use crate::exit::Error;
use crate::store::glob;

/// The key patterns after the first, and the value of `--since` if it is a date.
#[derive(Clone, Debug, Default)]
pub(crate) struct Filter {
    more_patterns: Vec<String>,
    date_ms: Option<u64>,
}

impl Filter {
    /// Parses the extra patterns and the `--since` date of `task`. `now` is the wall clock.
    pub(super) fn of(task: &TaskArgs, now: Duration) -> Result<Self, Error> {
        use MonitorArgs::{History, Metrics, Stats, Status};
        let (more, since) = match task {
            TaskArgs::Monitor(Status { more_patterns, .. } | Metrics { more_patterns, .. }) => {
                (&more_patterns[..], None)
            }
            TaskArgs::Monitor(Stats { more_patterns, since, .. }) => (&more_patterns[..], since.as_ref()),
            TaskArgs::Monitor(History { since, .. }) => (&[][..], since.as_ref()),
            TaskArgs::Transfer(TransferArgs::Export { patterns }) => (patterns.get(1..).unwrap_or_default(), None),
            _ => return Ok(Self::default()),
        };
        let more_patterns = more.iter().filter_map(|pattern| monitoring::glob(Some(pattern)).transpose());
        let date = since.filter(|text| is_meant_as_date(text)).map(|text| Given::from_cli("--since", text));
        Ok(Self {
            more_patterns: more_patterns.collect::<Result<_, _>>()?,
            date_ms: date.map(|date| date_ms(&date, &Zone::local().or_fixed_at(now), now)).transpose()?,
        })
    }

    pub(crate) fn has_several_patterns(&self) -> bool {
        !self.more_patterns.is_empty()
    }

    /// Returns `first`, followed by the other patterns on the command line.
    pub(crate) fn patterns<'a>(&'a self, first: Option<&'a str>) -> impl Iterator<Item = Option<&'a str>> {
        iter::once(first).chain(self.more_patterns.iter().map(|pattern| Some(pattern.as_str())))
    }

    /// Whether one of [`Self::patterns`] matches `key`.
    pub(crate) fn selects(&self, first: Option<&str>, key: &str) -> bool {
        self.patterns(first).any(|pattern| glob::selects(pattern, key))
    }

    /// Returns the cutoff of `--since`: its date, or `age` before the store's time `now_ms`, or 0 if neither is given.
    pub(crate) fn since_ms(&self, age: Option<Duration>, now_ms: u64) -> u64 {
        self.date_ms.or(age.map(|age| now_ms.saturating_sub(ms(age)))).unwrap_or(0)
    }
}
