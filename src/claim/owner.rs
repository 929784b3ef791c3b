//! The owner of a claim: the process that made it, and what its run says about itself.
//!
//! `Serialize` writes the form that `--json` and `--report` show. `owner/stored.rs` has the form in a claim's metadata.

mod declaration;
mod stored;

use serde::Serialize;

pub use self::declaration::Declaration;
use super::entry::Entry;
use super::metadata::HOLD;

/// The process that made a claim, as the claim's metadata describes it. Another rlock version may omit any field.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[expect(clippy::struct_excessive_bools, reason = "independent options")]
pub struct Owner {
    /// The host's name.
    pub host: Option<String>,
    /// The pid of rlock.
    pub pid: Option<u32>,
    /// The user's name, or `uid N`.
    pub user: Option<String>,
    /// The program's name, without its directory and never its arguments.
    pub cmd: Option<String>,
    /// The text of `--label`; it ends in an ellipsis if it was cut.
    pub label: Option<String>,
    /// Whether `rlock acquire` made the claim.
    pub acquired: bool,
    /// Whether `rlock freeze` made the claim. Then `acquired` is true too, and `label` is the reason.
    pub freeze: bool,
    /// The keys that are taken together, as many as fit into the claim; empty for a single key.
    pub set: Vec<String>,
    /// How many keys are taken together; 0 for a single key.
    pub set_size: usize,
    /// The longest pause with --on-lost pause; otherwise null.
    pub pause_at_most_ms: Option<u64>,
    /// The ID of --once or --once-per.
    pub once: Option<String>,
    /// The NAME of --name.
    pub once_name: Option<String>,
    /// With --permits, the holder's slot, if the store has slots.
    pub slot: Option<u32>,
    /// Whether the run has --supersede.
    pub supersede: bool,
    /// The N of --supersede=N.
    pub build: Option<u64>,
    /// Whether the run has both --again and --supersede.
    pub again: bool,
    /// Whether the run has --next.
    pub next: bool,
    /// How often its job should succeed, by --expect or --once-per.
    pub expect_ms: Option<u64>,
    /// When the job's next period ends, if the job is expected to succeed on a schedule.
    #[serde(skip)]
    pub due_ms: Option<u64>,
    /// A checksum of the schedule on which the job is expected to succeed.
    #[serde(skip)]
    pub timetable: Option<u64>,
    /// The cron expression or period by which the job is expected to succeed.
    #[serde(skip)]
    pub schedule: Option<String>,
    /// The time zone of the job's schedule, as a POSIX rule.
    #[serde(skip)]
    pub zone: Option<String>,
    /// The run's `--overdue-after`.
    #[serde(skip)]
    pub overdue_after_ms: Option<u64>,
    /// Whether the run's command line overrides any ttl of the config file.
    #[serde(skip)]
    pub own_ttl: bool,
    /// Whether the run's `--once` ID names a period that is over.
    #[serde(skip)]
    pub backfill: bool,
    /// Whether the run's `--once` ID names a period that has not begun.
    #[serde(skip)]
    pub ahead: bool,
    /// A checksum of the command line. It is short because the arguments may be secret.
    #[serde(skip)]
    pub args: Option<u64>,
    /// A checksum of the arguments without a digit or a temporary file, if the command has others.
    #[serde(skip)]
    pub words: Option<u64>,
    /// A checksum of the present hour, day or weekday, if the run has an ID, and an argument may have them.
    #[serde(skip)]
    pub dated: Option<u64>,
    /// With --overdue-after, when its job is overdue if nothing else is known of the job.
    #[serde(skip)]
    pub overdue_ms: Option<u64>,
    /// The run's `--warn-held`.
    #[serde(skip)]
    pub warn_held_ms: Option<u64>,
    /// For how long the run is never `stuck`: its `--max-runtime`, or 0. `None` if it is not judged at all, like a hot
    /// standby or a run of an earlier release.
    #[serde(skip)]
    pub may_hold_ms: Option<u64>,
    /// For `acquire`: a digest of its host's identity.
    #[serde(skip)]
    pub machine: Option<u64>,
    /// For `acquire`: a digest of its host's boot id.
    #[serde(skip)]
    pub boot: Option<u64>,
    /// For an `acquire` that follows a CI job: a number that identifies the job on its host.
    #[serde(skip)]
    pub ci_job: Option<u64>,
    /// With `--once-per`: the time zone as a POSIX rule, a space, and the period.
    #[serde(skip)]
    pub once_per: Option<String>,
    /// Where the command came from, if that was the config file.
    #[serde(skip)]
    pub declared: Option<Declaration>,
}

impl Owner {
    /// The owner to show for a claim's `metadata`, which is nobody if that is not JSON. The owner of a claim with several
    /// freezes is the maker of the one that ends last.
    pub fn from_members(metadata: &str) -> Self {
        let maker = Self::of(metadata).unwrap_or_default();
        if maker.freeze { maker.or_last_freezer(metadata) } else { maker }
    }

    /// Whether `rlock hold` made the claim.
    pub(crate) fn is_hold(&self) -> bool {
        self.cmd.as_deref() == Some(HOLD)
    }

    /// Whether the claim is a run's with `--wait forever`, and with nothing else that says that it ends.
    pub(crate) fn has_options_of_standby(&self) -> bool {
        !self.acquired && !self.is_hold() && self.may_hold_ms.is_none()
    }

    /// Whether the claim is from an `acquire` that has left no process to renew it.
    pub(crate) fn is_unattended(&self) -> bool {
        self.acquired && self.ci_job.is_none()
    }
}

impl Entry {
    /// The claim's owner, as [`Owner::from_members`] finds it.
    pub fn owner(&self) -> Owner {
        Owner::from_members(&self.metadata)
    }
}
