//! The options that `run`, `hold` and `acquire` share. Their doc comments are the help and the man pages.

#![allow(clippy::doc_markdown, rustdoc::broken_intra_doc_links, reason = "these comments are printed as help")]
#![allow(clippy::struct_excessive_bools, reason = "a command-line flag is a bool")]

use std::ffi::OsString;

use clap::{Args, ValueHint};

/// Which lock to take, and how long to wait for it.
#[derive(Debug, Args)]
pub struct LockArgs {
    /// The name of the lock, such as job:backup; repeat to lock several
    ///
    /// A key is 1 to 512 bytes of text. With several keys (up to 64), rlock gets all or none, and takes them in sorted
    /// order so that two runs cannot deadlock. --wait limits the total time for all keys. If one key is lost, the whole
    /// lock counts as lost.
    #[arg(short, long = "key", value_name = "KEY", required = true, value_hint = ValueHint::Other)]
    pub keys: Vec<OsString>,
    /// Do not wait: exit 75 if the lock is held
    #[arg(short, long, visible_alias = "nb", alias = "nonblocking", conflicts_with = "wait")]
    pub nonblock: bool,
    /// Limit the wait, not the command; giving up counts as a failure [default: forever]
    ///
    /// If the lock is still busy after this long, rlock exits 75, and `status` shows the job as failing.
    #[arg(short, long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true, visible_alias = "timeout")]
    pub wait: Option<String>,
    /// How often to log a wait if stderr is not a terminal [default: after 1, 2 and 4 minutes, then every 5]
    ///
    /// Use this if your CI system ends a CI job that prints nothing for a while. The interval must be at least 1s. The
    /// first message always comes after a second, and -q suppresses them all.
    #[arg(long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub wait_log: Option<String>,
    /// Take an exclusive lock (the default)
    #[arg(short = 'x', long, short_alias = 'e', conflicts_with_all = ["shared", "permits"])]
    pub exclusive: bool,
    /// Share the lock with any number of other shared runs
    ///
    /// If an exclusive run is waiting, new shared runs queue behind it, so they cannot keep it waiting forever. Shared
    /// runs get no fencing token.
    #[arg(short, long, conflicts_with = "permits")]
    pub shared: bool,
    /// Let up to N runs hold the key at once
    ///
    /// If the holders disagree on N, the smallest applies. With an N above 1, the run gets no fencing token. On most
    /// stores it gets RLOCK_SLOT instead: the lowest number from 1 to N that no other holder has. See rlock-locks(7).
    #[arg(long, value_name = "N", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub permits: Option<String>,
    /// Replace earlier waiters that have this option too; with =N, the highest build number wins
    ///
    /// Use this for deploys, where only the newest matters. A run that is replaced exits 75 at once, and names its
    /// successor. A holder is never replaced, and nor is a waiter without this option.
    ///
    /// With =N, this run exits 75 if a run with a higher N is waiting for the key, holds it, or has held it. If two
    /// runs have the same number, or only one has a number, both stay in the queue. See rlock-locks(7).
    #[arg(long, value_name = "N", num_args = 0..=1, require_equals = true, value_hint = ValueHint::Other)]
    pub supersede: Option<Option<String>>,
    /// Go to the head of the queue, behind only earlier waiters that have this option too
    ///
    /// The holder is not disturbed. Use this for an urgent run.
    #[arg(long)]
    pub next: bool,
    /// The exit code when the lock is busy; only `run` allows 0 [default: 75]
    #[arg(short = 'E', long, value_name = "N", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub conflict_exit_code: Option<String>,
    /// Wait for the lock even if an outer rlock holds it
    ///
    /// By default, a run inside another rlock on the same key (or after `acquire` or `freeze`, with their claim in
    /// RLOCK_CLAIM) uses that outer lock, and takes turns with other runs that do. It exits 64 if it would wait forever
    /// for the outer rlock. It exits 79 if the lock of the `acquire` or `freeze` has expired, or was ended by force or
    /// from elsewhere. This option turns all of that off. See rlock-locks(7).
    #[arg(long)]
    pub no_reenter: bool,
    /// Stop waiting and release the lock when the CI job ends
    ///
    /// Without this option, `run` and `hold` already do so while they are in the foreground of a CI job, and so does
    /// `acquire` without --ttl on GitHub Actions. Pass it for an rlock in the background, or for `acquire --ttl`. Where
    /// rlock cannot follow the CI job, this option makes it exit 64.
    ///
    /// RLOCK_FOLLOW_JOB=true, or `follow-job = true` in the config file, turns the option on wherever it can work,
    /// except for `acquire --ttl`. With `false`, rlock follows a CI job only if you pass the option. See rlock-ci(7).
    #[arg(long)]
    pub(crate) follow_job: bool,
    /// A note shown next to the holder
    ///
    /// `inspect` shows the whole note. One that is too long (usually over 512 bytes) is cut, and ends in an ellipsis.
    #[arg(long, value_name = "TEXT", value_hint = ValueHint::Other)]
    pub label: Option<OsString>,
    /// Ignore these settings of the config file, as in --unset once-per,skip
    #[arg(long, value_name = "NAMES", value_delimiter = ',', value_hint = ValueHint::Other)]
    pub unset: Vec<String>,
}

impl LockArgs {
    /// Returns empty arguments, with no key and no option set.
    pub(crate) fn none() -> Self {
        Self {
            keys: Vec::new(),
            nonblock: false,
            wait: None,
            wait_log: None,
            exclusive: false,
            shared: false,
            permits: None,
            supersede: None,
            next: false,
            conflict_exit_code: None,
            no_reenter: false,
            follow_job: false,
            label: None,
            unset: Vec::new(),
        }
    }

    pub(super) fn copied(&self) -> Self {
        Self {
            keys: self.keys.clone(),
            wait: self.wait.clone(),
            wait_log: self.wait_log.clone(),
            permits: self.permits.clone(),
            supersede: self.supersede.clone(),
            conflict_exit_code: self.conflict_exit_code.clone(),
            label: self.label.clone(),
            unset: self.unset.clone(),
            ..*self
        }
    }
}
