//! Decides which hosts, or which command lines, keep failing while others succeed.
//!
//! A *streak* is the failures of one host or line since its last success. A *spell* is the time between two successes,
//! whoever had them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{FailureScope, Success, SuccessKind};
use crate::job::{LogEntry, MOST_HOSTS, is_default, make_room};

/// A streak of this many spells is no outage, even if others have failed in each of them.
const BLAMED_SPELLS: u8 = 3;

/// The streaks, by the name of their host or line.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(in crate::job) struct Streaks(BTreeMap<String, Streak>);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Streak {
    at_ms: u64,
    /// The log entry of the last failure, as JSON text.
    failure: String,
    /// Whether it keeps failing, which points to a cause of its own.
    #[serde(skip_serializing_if = "is_default")]
    repeated: bool,
    /// When `repeated` was set.
    #[serde(skip_serializing_if = "Option::is_none")]
    repeated_ms: Option<u64>,
    /// In how many spells it has failed, without those in which the one that then succeeded had failed too.
    #[serde(skip_serializing_if = "is_default")]
    spells: u8,
    /// Whether the last failure counts as part of an outage.
    #[serde(skip_serializing_if = "is_default")]
    excused: bool,
}

impl Streak {
    fn host(&self) -> Option<String> {
        LogEntry::from_json(&self.failure)?.owner()?.host
    }

    fn set_repeated(&mut self, is_repeated: bool) {
        self.repeated = is_repeated;
        self.repeated_ms = is_repeated.then_some(self.at_ms);
    }
}

impl Streaks {
    /// Adds a `failure` of `name`. The last success of anybody was at `success_ms`. The previous failure of `name`
    /// counts for `remembered_ms`.
    pub(in crate::job) fn add(
        &mut self,
        name: String,
        failure: &LogEntry,
        success_ms: Option<u64>,
        remembered_ms: u64,
    ) {
        let at_ms = failure.at_ms;
        let previous = self.0.remove(&name).filter(|it| at_ms.saturating_sub(it.at_ms) <= remembered_ms);
        // web2 has failed, web1 has succeeded, and now web2 fails again.
        let is_again = previous.as_ref().is_some_and(|it| !it.excused && success_ms > Some(it.at_ms));
        let mut streak = Streak { at_ms, failure: failure.to_json(), excused: false, ..previous.unwrap_or_default() };
        if is_again && !streak.repeated {
            streak.set_repeated(true);
        }

        // If twenty hosts fail every night, the newcomers replace each other, so that some hosts reach a third spell.
        make_room(&mut self.0, MOST_HOSTS, |other| {
            let is_newcomer = Some(other.at_ms) > success_ms && other.spells == 0 && !other.repeated;
            (!is_newcomer, other.at_ms)
        });
        self.0.insert(name, streak);
    }

    /// Applies a success of `name`, which ends the spell that began at `previous_ms`. `ends` says which streaks it
    /// ends, by their names and last failures.
    pub(in crate::job) fn end(&mut self, name: &str, previous_ms: Option<u64>, ends: impl Fn(&str, &str) -> bool) {
        let is_in_spell = |streak: &Streak| Some(streak.at_ms) > previous_ms;
        let hosts: Vec<_> = self.0.values().filter(|streak| is_in_spell(streak)).map(Streak::host).collect();
        let is_joint = hosts.iter().any(|host| *host != hosts[0]);
        let has_failed_too = self.0.get(name).is_some_and(is_in_spell);
        self.0.retain(|name, streak| !ends(name, &streak.failure));

        for streak in self.0.values_mut().filter(|streak| is_in_spell(streak)) {
            // web2 already kept failing, so it has no share in an outage.
            if streak.repeated && streak.repeated_ms <= previous_ms {
                continue;
            }
            // If web1 has failed too, nothing shows that web2 is any worse.
            streak.spells = streak.spells.saturating_add((!has_failed_too).into());
            if streak.spells >= BLAMED_SPELLS {
                // web2 and web3 fail every night, and web1 never does.
                streak.set_repeated(true);
            } else if is_joint {
                // web2 and web3 have failed, so the database was probably down for all.
                streak.set_repeated(false);
                streak.excused = true;
            }
        }
    }

    /// Applies to hosts the last success that another store has seen, if that is later than this store's at `own_ms`.
    /// It was at `at_ms`, and that store's last run was on `last_host`.
    pub(in crate::job) fn after_imported_success(
        mut self,
        own_ms: Option<u64>,
        at_ms: Option<u64>,
        last_host: Option<&str>,
    ) -> Self {
        self.0.retain(|name, streak| {
            if at_ms <= own_ms.max(Some(streak.at_ms)) {
                return true;
            }
            // Any host may have succeeded there, so none is blamed any longer.
            streak.repeated = false;
            streak.spells = 0;
            let scope = FailureScope::Host { is_own: last_host == Some(name) };
            !Success::without_entry(SuccessKind::Run, false).ends_stored(&streak.failure, scope)
        });
        self
    }

    /// The later streak of each name.
    pub(in crate::job) fn merged_with(self, other: Self) -> Self {
        let mut streaks: Vec<_> = self.0.into_iter().chain(other.0).collect();
        streaks.sort_by_key(|(_, streak)| (streak.at_ms, streak.repeated, streak.spells, streak.excused));

        let mut merged = BTreeMap::from_iter(streaks);
        while merged.len() > MOST_HOSTS {
            make_room(&mut merged, MOST_HOSTS, |streak| streak.at_ms);
        }
        Self(merged)
    }

    pub(in crate::job) fn retain(&mut self, is_kept: impl Fn(&LogEntry) -> bool) {
        self.0.retain(|_, streak| LogEntry::from_json(&streak.failure).is_some_and(|run| is_kept(&run)));
    }

    /// The last failure of each streak that no outage excuses, and whether the streak keeps failing.
    pub(in crate::job) fn iter(&self) -> impl Iterator<Item = (LogEntry, bool)> {
        let unexcused = self.0.values().filter(|streak| !streak.excused);
        unexcused.filter_map(|streak| Some((LogEntry::from_json(&streak.failure)?, streak.repeated)))
    }

    pub(in crate::job) fn texts_mut(&mut self) -> impl Iterator<Item = &mut String> {
        self.0.values_mut().map(|streak| &mut streak.failure)
    }
}
