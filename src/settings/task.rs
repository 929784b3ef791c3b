//! A subcommand with all its arguments, checked and typed.

use std::path::PathBuf;
use std::time::Duration;

use super::{FreezeSettings, Operands, Patterns, RunSettings, Selection, Since, Thresholds};
use crate::claim::ClaimId;
use crate::cli::Format;
use crate::job::RetireTarget;
use crate::key::Key;
use crate::lock::inherited::ClaimList;

/// A subcommand with its validated arguments.
#[derive(Clone, Debug)]
pub enum Task {
    /// Run a command under the lock.
    Run(Box<RunSettings>),
    /// Hold the lock for the calling script, and print the claim if there is a format.
    Hold(Box<RunSettings>, Option<Format>),
    /// Take the lock, print the claim in this format, and leave it held.
    Acquire(Box<RunSettings>, Format),
    /// Renew the claims, for `ttl` or for their own ttl.
    Renew { claims: ClaimList, ttl: Option<Duration> },
    /// Release the claims, waiting at most `wait` for the runs that have adopted them.
    Release { claims: ClaimList, wait: Option<Duration> },
    /// Take keys away from their holders.
    ForceRelease(ForceReleaseSettings),
    /// Keep jobs from starting for a while.
    Freeze(FreezeSettings),
    /// End a freeze of each key, or all of them.
    Unfreeze {
        /// The keys.
        patterns: Patterns,
        /// Whether `--all` is given.
        all: bool,
    },
    /// Show the keys, and with `watch` refresh them until interrupted.
    Inspect { keys: Vec<Key>, watch: bool },
    /// List keys.
    List(ListTask),
    /// Print the remaining leases of the keys, with `ms` in plain milliseconds.
    Ttl { keys: Vec<Key>, ms: bool },
    /// Show the state of the jobs, and with `watch` refresh it until interrupted.
    Status { patterns: Patterns, watch: bool },
    /// Show the selected entries of the keys' logs, or only those of the job `name`.
    History { operands: Operands, name: Option<String>, selection: Selection },
    /// Summarise the runs on the keys.
    Stats { patterns: Patterns, since: Since },
    /// Check the keys, or only their job `name`.
    Check { keys: Vec<Key>, name: Option<String>, thresholds: Thresholds },
    /// Write the metrics of the keys, to `output` or to stdout.
    Metrics { patterns: Patterns, output: Option<PathBuf> },
    /// Retire jobs of the keys.
    Retire { operands: Operands, target: RetireTarget },
    /// Create the store's tables.
    Init,
    /// Print the records of the keys.
    Export(Patterns),
    /// Merge these files into the store.
    Import(Vec<PathBuf>),
    /// Diagnose the store, or print its ACL rule.
    Doctor(DoctorTask),
}

impl Task {
    /// Whether the task evaluates the health of jobs, and so needs the config file's settings for every job.
    pub(super) fn judges_jobs(&self) -> bool {
        matches!(self, Self::Status { .. } | Self::Check { .. } | Self::Metrics { .. } | Self::Retire { .. })
            || matches!(self, Self::Freeze(_) | Self::Unfreeze { .. })
    }
}

/// The keys that `list` shows.
#[derive(Clone, Debug)]
pub enum ListTask {
    /// The keys that rlock holds or waits for. With `watch`, they are refreshed until interrupted.
    InUse { pattern: Option<String>, watch: bool },
    /// The keys of all programs that match this glob.
    All(String),
}

/// What `doctor` does.
#[derive(Clone, Debug)]
pub enum DoctorTask {
    /// Diagnose the store.
    Diagnose(DoctorSettings),
    /// Print the ACL rule for the keys that match the glob, and for the subcommands (all, if empty).
    Acl { pattern: String, subcommands: Vec<String> },
}

/// The settings of a diagnosis.
#[derive(Clone, Debug)]
pub struct DoctorSettings {
    /// The key to check the permissions for.
    pub key: Option<Key>,
    /// The ttl of the runs that the store is checked for.
    pub ttl: Duration,
    /// The kill delay: the time between the first signal and KILL.
    pub kill_delay: Duration,
    /// Whether `doctor` prints when a run would renew its lease, and stop its command if renewals failed.
    pub shows_timeline: bool,
    /// The checks whose findings do not count.
    pub accepted: Vec<String>,
    /// The name, the value and the source of each setting that a run on the key would have.
    pub in_force: Vec<[String; 3]>,
}

/// The settings of `force-release`.
#[derive(Clone, Debug)]
pub struct ForceReleaseSettings {
    /// The keys to release.
    pub keys: Vec<Key>,
    /// Act only on this claim.
    pub claim: Option<ClaimId>,
    /// Act only on these `ID@KEY` claims. Used instead of `claim`.
    pub references: ClaimList,
    /// The text of `--reason`, which is shown to the holder and logged.
    pub reason: Option<String>,
    /// The text of `--label`, which is shown next to the user who ran `force-release`.
    pub label: Option<String>,
    /// Do not ask the user to confirm (`--yes`).
    pub yes: bool,
    /// Release without waiting for the holder to stop.
    pub now: bool,
    /// How long to wait for the release; `None` for 2 s past the lease's expiry.
    pub wait: Option<Duration>,
}

impl ForceReleaseSettings {
    /// Returns each key to release, with the claim that `--claim` selects on it, if any.
    pub(crate) fn targets(&self) -> Vec<(&Key, Option<ClaimId>)> {
        if self.references.0.is_empty() {
            return self.keys.iter().map(|key| (key, self.claim)).collect();
        }
        self.references.tagged().into_iter().map(|(id, key, _)| (key, Some(id))).collect()
    }
}
