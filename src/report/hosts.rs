//! What `inspect` says of the hosts that run a key's jobs: their time zones, and which of them keep failing.

use std::collections::{BTreeMap, BTreeSet};

use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};

use super::failure::{MOST_SHOWN, describe};
use super::phrases::and_more;
use crate::claim::Entry;
use crate::claim::metadata::OwnerMembers;
use crate::health::{Failure, Health};
use crate::history::History;
use crate::text::{short_ms, shown};

/// How many hosts are named for one zone.
const MOST_HOSTS: usize = 8;

/// Describes each host on which a job keeps failing while it succeeds elsewhere.
pub(crate) fn failing(health: &Health<'_>, log: &History) -> Vec<String> {
    let text = |Failure { run, line, .. }: &Failure| {
        let age = short_ms(log.now_ms.saturating_sub(log.happened_ms(run)));
        let name = line.given_name().map(|name| format!("{}: ", shown(name, MOST_SHOWN))).unwrap_or_default();
        format!("{age} ago: {name}repeated {}", describe(run, log))
    };
    health.failures().iter().filter(|failure| failure.is_of_host).map(text).collect()
}

/// Names each zone in which a schedule counts, with the hosts whose last run used it, as in `CET (+01:00) on web1`.
pub(crate) fn zones(health: &Health<'_>, log: &History, holders: &[Entry]) -> Vec<String> {
    let now = log.now_ms.try_into().ok().and_then(|now_ms| Timestamp::from_millisecond(now_ms).ok());
    let name =
        |zone: TimeZone| Some(shown(&ZonedDateTime::new(now?, zone).strftime("%Z (%:z)").to_string(), MOST_SHOWN));
    let metadata = log.entries.iter().map(|entry| &entry.metadata).chain(holders.iter().map(|held| &held.metadata));
    let owners = metadata.filter_map(|metadata| OwnerMembers::of(metadata));
    let zone_of_run = |run: OwnerMembers| {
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
