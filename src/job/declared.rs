//! A run whose command came from the config file. It can be repeated by its key, without knowing the command.

use serde::{Deserialize, Serialize};

use super::{KeySet, is_default};
use crate::claim::{Declaration, Owner};

/// The settings that would refuse, delay or reschedule a retry with `--once`, or skip it in silence.
pub(crate) const UNFIT_FOR_RETRY: [&str; 4] = ["attempts", "expect", "jitter", "skip"];
/// The options that choose a run's ID and schedule. A retry with `--once` needs none of the job's.
pub(crate) const SCHEDULING_OPTIONS: [&str; 4] = ["expect", "once", "once-per", "overdue-after"];

/// Where, by whom and how such a run was started.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct DeclaredRun {
    pub(crate) declaration: Declaration,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) host: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) user: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) keys: KeySet,
    /// The checksum of the command line.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) args: Option<u64>,
    /// The checksum that the job had when this release last stored it. Skips change it too.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) job_args: Option<u64>,
    /// The time zone of the run's schedule, as a POSIX rule.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) zone: Option<String>,
}

impl DeclaredRun {
    /// `None` if the command of `run` was on its command line.
    pub(super) fn of(run: &Owner) -> Option<Self> {
        let declaration = run.declared.clone()?;
        Some(Self {
            declaration,
            host: run.host.clone(),
            user: run.user.clone(),
            keys: KeySet::of(run),
            args: run.args,
            job_args: None,
            zone: run.zone.clone(),
        })
    }
}
