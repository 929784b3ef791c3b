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
    /// Several keys, at most 64, are taken in sorted order, so two runs cannot deadlock. rlock gets all of them or none,
    /// one --wait covers the set, and losing one loses all.
    #[arg(short, long = "key", value_name = "KEY", required = true, value_hint = ValueHint::Other)]
    pub keys: Vec<OsString>,
    /// Do not wait: exit 75 if the lock is held
    #[arg(short, long, visible_alias = "nb", conflicts_with = "wait")]
    pub nonblock: bool,
    /// Wait at most this long for the lock, then exit 75 [default: forever]
    #[arg(short, long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true, visible_alias = "timeout")]
    pub wait: Option<String>,
    /// How often to log a wait if stderr is not a terminal [default: after 1, 2 and 4 minutes, then every 5]
    ///
    /// At least 1s. The first line always comes after a second; -q suppresses them all. Use this if a CI system ends jobs
    /// that print nothing for a while.
    #[arg(long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub wait_log: Option<String>,
    /// Take an exclusive lock (the default)
    #[arg(short = 'x', long, short_alias = 'e', conflicts_with_all = ["shared", "permits"])]
    pub exclusive: bool,
    /// Share the lock with any number of other shared runs
    ///
    /// Shared claims queue behind a waiting exclusive one, so readers cannot starve a writer. They get no fencing token.
    #[arg(short, long, conflicts_with = "permits")]
    pub shared: bool,
    /// Let at most N hold the key at once, this one included
    ///
    /// If holders give different numbers, the smallest applies. 1 is an exclusive lock; more gets no fencing token.
    /// RLOCK_SLOT has the lowest number from 1 to N that no other holder has, if the store has slots.
    #[arg(long, value_name = "N", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub permits: Option<String>,
    /// Displace earlier waiters that have this option too; with =N, the highest build number wins
    ///
    /// A displaced run exits 75 at once, and names its successor. Holders and other waiters are never touched. A run
    /// also gives way to a higher N that waits, holds or has held the key. Runs with equal numbers, or with a number
    /// and without, take their turns. See rlock-queues(7).
    #[arg(long, value_name = "N", num_args = 0..=1, require_equals = true, value_hint = ValueHint::Other)]
    pub supersede: Option<Option<String>>,
    /// Go to the head of the queue, behind only earlier waiters that have this option too
    ///
    /// The holder is not disturbed. Use this to freeze a key with acquire, or for an urgent run.
    #[arg(long)]
    pub next: bool,
    /// The exit code when the lock is busy [default: 75]
    #[arg(short = 'E', long, value_name = "N", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub conflict_exit_code: Option<String>,
    /// Treat an enclosing rlock's claim like any other holder
    ///
    /// By default a run adopts a claim on the same key that RLOCK_CLAIM names, and a wait that could never end is refused.
    #[arg(long)]
    pub no_reenter: bool,
    /// A note shown next to the holder
    ///
    /// Usually 512 bytes are kept, and `inspect` shows them all. A note that was cut ends in an ellipsis.
    #[arg(long, value_name = "TEXT", value_hint = ValueHint::Other)]
    pub label: Option<OsString>,
    /// Ignore these settings of the config file, as in --unset once-per,skip
    #[arg(long, value_name = "NAMES", value_delimiter = ',', value_hint = ValueHint::Other)]
    pub unset: Vec<String>,
}
