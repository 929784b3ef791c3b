//! The hosts whose last run of a job has failed, and which of them keep failing.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{FailureScope, Success, SuccessKind};
use crate::job::{LogEntry, MOST_HOSTS, Run, is_default, make_room};

/// The last failure on each host, by the host's name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(in crate::job) struct FailedHosts(BTreeMap<String, FailedHost>);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct FailedHost {
    at_ms: u64,
    /// The log entry, as JSON text.
    failure: String,
    /// Whether the host failed both before and after a success elsewhere, which points to a cause on this host.
    #[serde(skip_serializing_if = "is_default")]
    repeated: bool,
    /// When `repeated` was set.
    #[serde(skip_serializing_if = "Option::is_none")]
    repeated_ms: Option<u64>,
}

impl FailedHosts {
    /// Keeps a failed `run` of a job that last succeeded at `success_ms`. The host's previous failure counts for
    /// `remembered_ms`.
    pub(in crate::job) fn add(&mut self, run: &Run<'_>, success_ms: Option<u64>, remembered_ms: u64) {
        let at_ms = run.entry.at_ms;
        let previous = self.0.remove(&run.host()).filter(|it| at_ms.saturating_sub(it.at_ms) <= remembered_ms);
        let (repeated, repeated_ms) = match previous {
            // web2 already keeps failing.
            Some(previous) if previous.repeated => (true, previous.repeated_ms),
            // web2 has failed, web1 has succeeded, and now web2 fails again.
            Some(previous) if success_ms > Some(previous.at_ms) => (true, Some(at_ms)),
            // web2 fails for the first time, or nobody has succeeded in between.
            _ => (false, None),
        };

        make_room(&mut self.0, MOST_HOSTS, |host| host.at_ms);
        self.0.insert(run.host(), FailedHost { at_ms, failure: run.entry.to_json(), repeated, repeated_ms });
    }

    /// Removes the failures that a `success` of the job on `host` ends. Its previous success was at `previous_ms`.
    pub(in crate::job) fn end(&mut self, success: &Success<'_>, host: &str, previous_ms: Option<u64>) {
        let failed_since = self.0.values().filter(|failed| Some(failed.at_ms) > previous_ms).count();
        self.0.retain(|name, failed| {
            let has_failed_with_others = Some(failed.at_ms) > previous_ms && failed_since > 1;
            let kept_failing = failed.repeated && failed.repeated_ms <= previous_ms;
            let scope =
                FailureScope::Host { is_own: name == host, met_outage: has_failed_with_others && !kept_failing };
            !success.ends_stored(&failed.failure, scope)
        });
    }

    /// Applies the last success that another store has seen, if that is later than this store's at `own_ms`. It was at
    /// `at_ms`, and that store's last run was on `last_host`.
    pub(in crate::job) fn after_imported_success(
        mut self,
        own_ms: Option<u64>,
        at_ms: Option<u64>,
        last_host: Option<&str>,
    ) -> Self {
        self.0.retain(|name, failed| {
            if at_ms <= own_ms.max(Some(failed.at_ms)) {
                return true;
            }
            // Any host may have succeeded there, so none is blamed any longer.
            failed.repeated = false;
            let scope = FailureScope::Host { is_own: last_host == Some(name), met_outage: false };
            !Success::without_entry(SuccessKind::Run, false).ends_stored(&failed.failure, scope)
        });
        self
    }

    /// The later failure of each host.
    pub(in crate::job) fn merged_with(self, other: Self) -> Self {
        let mut hosts: Vec<_> = self.0.into_iter().chain(other.0).collect();
        hosts.sort_by_key(|(_, host)| (host.at_ms, host.repeated));

        let mut merged = BTreeMap::from_iter(hosts);
        while merged.len() > MOST_HOSTS {
            make_room(&mut merged, MOST_HOSTS, |host| host.at_ms);
        }
        Self(merged)
    }

    pub(in crate::job) fn retain(&mut self, is_kept: impl Fn(&LogEntry) -> bool) {
        self.0.retain(|_, host| LogEntry::from_json(&host.failure).is_some_and(|run| is_kept(&run)));
    }

    /// The last run of each host, and whether the host keeps failing.
    pub(in crate::job) fn iter(&self) -> impl Iterator<Item = (LogEntry, bool)> {
        self.0.values().filter_map(|host| Some((LogEntry::from_json(&host.failure)?, host.repeated)))
    }

    pub(in crate::job) fn texts_mut(&mut self) -> impl Iterator<Item = &mut String> {
        self.0.values_mut().map(|host| &mut host.failure)
    }
}
