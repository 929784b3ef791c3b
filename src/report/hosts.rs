//! What `inspect` says of the hosts that run a key's jobs: where a job fails, and their time zones.

use std::collections::{BTreeMap, BTreeSet};

use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};

use super::failure::{MOST_SHOWN, describe};
use super::phrases::and_more;
use crate::claim::{Entry, Owner};
use crate::job::{Failure, Health, History};
use crate::text::{short_ms, shown};

/// How many hosts are named for one zone.
const MOST_HOSTS: usize = 8;

/// Describes the latest failure of a job that has not succeeded since.
pub(crate) fn last_failed(health: &Health<'_>, log: &History) -> Option<String> {
    health.failures().iter().find(|failure| !failure.is_of_host).map(|failure| described(failure, log))
}

/// Describes each host on which a job keeps failing while it succeeds elsewhere.
pub(crate) fn failing(health: &Health<'_>, log: &History) -> Vec<String> {
    health.failures().iter().filter(|failure| failure.is_of_host).map(|failure| described(failure, log)).collect()
}

/// Describes a failure, as in `3h ago: dump: repeated exit 2 on web2`.
fn described(Failure { run, line, is_of_host }: &Failure, log: &History) -> String {
    let age = short_ms(log.now_ms.saturating_sub(log.happened_ms(run)));
    let name = line.given_name().map(|name| format!("{}: ", shown(name, MOST_SHOWN))).unwrap_or_default();
    format!("{age} ago: {name}{}{}", if *is_of_host { "repeated " } else { "" }, describe(run, log))
}

/// Names each zone in which a schedule counts, with the hosts whose last run used it, as in `CET (+01:00) on web1`.
pub(crate) fn zones(health: &Health<'_>, log: &History, holders: &[Entry]) -> Vec<String> {
    let now = log.now_ms.try_into().ok().and_then(|now_ms| Timestamp::from_millisecond(now_ms).ok());
    let name =
        |zone: TimeZone| Some(shown(&ZonedDateTime::new(now?, zone).strftime("%Z (%:z)").to_string(), MOST_SHOWN));
    let metadata = log.entries.iter().map(|entry| &entry.metadata).chain(holders.iter().map(|held| &held.metadata));
    let owners = metadata.filter_map(|metadata| Owner::of(metadata));
    let zone_of_run = |run: Owner| {
        let zone = run.zone.or_else(|| Some(run.once_per?.split_once(' ')?.0.into()))?;
        Some(((run.host?, run.once_name), zone))
    };
    let latest: BTreeMap<_, _> = owners.filter_map(zone_of_run).collect();

    // A job's own record outlasts the log, but does not say which host has set its zone.
    let of_jobs = health.jobs().filter_map(|(line, _)| name(health.zone(&line)?));
    let mut hosts: BTreeMap<_, _> = of_jobs.map(|zone| (zone, BTreeSet::new())).collect();
    for ((host, ..), posix) in latest {
        if let Some(zone) = TimeZone::posix(&posix).ok().and_then(name) {
            hosts.entry(zone).or_default().insert(shown(&host, MOST_SHOWN));
        }
    }
    hosts.into_iter().map(|(zone, hosts)| zone + &on(&hosts)).collect()
}

fn on(hosts: &BTreeSet<String>) -> String {
    let named: Vec<_> = hosts.iter().take(MOST_HOSTS).map(String::as_str).collect();
    if named.is_empty() {
        String::new()
    } else {
        format!(" on {}{}", named.join(", "), and_more(hosts.len() - named.len()))
    }
}
