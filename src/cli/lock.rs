//! The options that `run`, `hold` and `acquire` share. Their doc comments are the help and the man pages.

#![allow(clippy::doc_markdown, rustdoc::broken_intra_doc_links, reason = "these comments are printed as help")]
#![allow(clippy::struct_excessive_bools, reason = "a command-line flag is a bool")]

use std::ffi::OsString;

use clap::{Args, ValueHint};

/// Which lock to take, and how long to wait for it.
#[derive(Debug, Args)]
pub struct LockArgs {
    /// The key to lock: 1 to 512 bytes of text; repeat to lock several
    ///
    /// rlock takes up to 64 keys in sorted order, so two runs cannot deadlock. It gets either all the keys or no key.
    /// --wait limits the total time for all keys. If one key is lost, the whole lock counts as lost.
    #[arg(short, long = "key", value_name = "KEY", required = true, value_hint = ValueHint::Other)]
    pub keys: Vec<OsString>,
    /// Do not wait: exit 75 if the lock is held
    #[arg(short, long, visible_alias = "nb", alias = "nonblocking", conflicts_with = "wait")]
    pub nonblock: bool,
    /// Limit the wait, not the command [default: forever]
    ///
    /// If the lock is still busy after this long, rlock exits 75.
    #[arg(short, long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true, visible_alias = "timeout")]
    pub wait: Option<String>,
    /// How often to log a wait if stderr is not a terminal [default: after 1, 2 and 4 minutes, then every 5]
    ///
    /// The interval must be at least 1s. The first line always comes after a second, and -q suppresses all these lines.
    /// Use this if your CI system ends a CI job that prints nothing for a while.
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
    /// Let at most N hold the key at once, this run included
    ///
    /// If holders give different numbers, the smallest number applies. If N is 1, the lock is exclusive. If N is
    /// greater, the run gets no fencing token. If the store has slots, RLOCK_SLOT has the lowest number from 1 to N
    /// that no other holder has.
    #[arg(long, value_name = "N", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub permits: Option<String>,
    /// Displace earlier waiters that have this option too; with =N, the highest build number wins
    ///
    /// A displaced run exits 75 at once, and names the run that replaces it. Holders, and waiters without this option,
    /// are never displaced. If a run with a higher N waits for the key, holds it or has held it, this run exits 75 too.
    /// If two runs have equal numbers, or only one of them has a number, both stay in the queue. See "The newest deploy
    /// wins" in rlock-locks(7).
    #[arg(long, value_name = "N", num_args = 0..=1, require_equals = true, value_hint = ValueHint::Other)]
    pub supersede: Option<Option<String>>,
    /// Go to the head of the queue, behind only earlier waiters that have this option too
    ///
    /// The holder is not disturbed. Use this for an urgent run.
    #[arg(long)]
    pub next: bool,
    /// The exit code when the lock is busy; only `run` takes 0 [default: 75]
    #[arg(short = 'E', long, value_name = "N", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub conflict_exit_code: Option<String>,
    /// Treat an enclosing rlock's claim like any other holder
    ///
    /// By default, if RLOCK_CLAIM names a claim on the same key, a run adopts this claim: it works under the existing
    /// lock, and takes turns with the other runs that do. If the run would wait forever for an enclosing rlock, it is
    /// refused. If the claim of an `acquire` or a freeze has expired, or was ended by force or from elsewhere, the run
    /// exits 79. This option turns these rules off.
    #[arg(long)]
    pub no_reenter: bool,
    /// End the wait and the lock with the CI job, even in the background
    ///
    /// By default, `run` and `hold` act as on TERM when a CI job that has them in its foreground ends or is cancelled.
    /// On GitHub Actions, `acquire` without --ttl leaves a process that renews the lease, stops the running steps if
    /// the lease is lost, and releases the lock at the end of the job. With this option, rlock exits 64 where it cannot
    /// follow the job, as `acquire` cannot on Gitea.
    ///
    /// RLOCK_FOLLOW_JOB=true, or `follow-job = true` in the config file, turns the option on wherever it can work,
    /// except for `acquire --ttl`. With `false`, only the option follows a job. See rlock-ci(7).
    #[arg(long)]
    pub(crate) follow_job: bool,
    /// A note shown next to the holder
    ///
    /// rlock usually keeps up to 512 bytes of the note, and `inspect` shows all that was kept. If the note was cut, it
    /// ends in an ellipsis.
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
