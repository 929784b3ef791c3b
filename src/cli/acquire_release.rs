//! The options of `acquire`, `renew` and `release`. Their doc comments are the help and the man pages.

#![allow(clippy::doc_markdown, rustdoc::broken_intra_doc_links, reason = "these comments are printed as help")]

use std::ffi::OsString;

use clap::{Args, ValueEnum, ValueHint};

use super::common_codes::common_codes;
use super::lock::LockArgs;

/// The arguments of `acquire`.
#[derive(Debug, Args)]
#[command(after_long_help = AFTER_ACQUIRE)]
pub struct AcquireArgs {
    /// Which lock to take.
    #[command(flatten)]
    pub lock: LockArgs,
    /// How long the lease lasts, 2s to 30d; required except on GitHub Actions
    ///
    /// Nothing renews the lease in the background. Only `rlock renew`, or an `rlock run` on the key, does. So choose a
    /// ttl longer than the longest time between those. If the script dies before it releases the lock, other runs wait
    /// until the ttl has passed.
    ///
    /// On GitHub Actions, without --ttl or with --follow-job, rlock renews the lease until the CI job ends. The ttl is
    /// then 30s by default. See rlock-github-actions(7).
    #[arg(long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub ttl: Option<String>,
    /// How to print the claim [default: word]
    #[arg(long, ignore_case = true)]
    pub format: Option<Format>,
    /// Give up when the process that started rlock dies
    ///
    /// Otherwise rlock would keep waiting, and take a lock that nobody releases. Only the direct parent counts.
    #[arg(id = "give_up_with_parent", long = "die-with-parent")]
    pub die_with_parent: bool,
}

/// The output of `acquire`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// One word, for renew, release and RLOCK_CLAIM
    Word,
    /// Lines for a CI env file: RLOCK_CLAIM and, with one key, RLOCK_KEY, RLOCK_TOKEN and RLOCK_SLOT
    Env,
    /// The same variables as shell commands, for eval
    Sh,
    /// One JSON object
    Json,
}

/// The arguments of `renew`.
#[derive(Debug, Args)]
#[command(after_long_help = AFTER_RENEW)]
pub struct RenewArgs {
    /// The claim that acquire printed
    #[arg(value_hint = ValueHint::Other)]
    pub claim: OsString,
    /// Make the lease last this long from now, 2s to 30d; it never gets shorter [default: the claim's ttl]
    #[arg(long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub ttl: Option<String>,
}

/// The arguments of `release`.
#[derive(Debug, Args)]
#[command(after_long_help = AFTER_RELEASE)]
pub struct ReleaseArgs {
    /// The claim that acquire printed; an empty one releases nothing
    #[arg(value_hint = ValueHint::Other)]
    pub claim: OsString,
    /// If a run is still using the lock, exit 75 at once and leave it held
    #[arg(short, long, conflicts_with = "wait")]
    pub nonblock: bool,
    /// Wait at most this long for the runs that use the lock, then exit 75 [default: forever]
    #[arg(short, long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub wait: Option<String>,
}

const AFTER_ACQUIRE: &str = "\
Exit codes:
  0    the lock is held, and the claim was printed
  64   a usage error, no --ttl, or a wait that could never end: an outer rlock holds the key
  69   the store is unreachable or failing
  70   an internal error in rlock
  71   the claim could not be printed and was released, or another system error
  75   busy (-n, -w), superseded, or removed from the queue (-E changes the code)
  77   refused by the store: login or permission
  78   bad configuration, or a store that cannot do what was asked
  79   one key was lost before acquire had finished, as while it waited for another
  if a signal ends the wait, rlock dies of that signal

Examples:
  claim=$(rlock acquire -k job:deploy --ttl 30m) || exit
  rlock acquire -k job:deploy --format env >> \"$GITHUB_ENV\"";

const AFTER_RENEW: &str = concat!(
    "Exit codes:
  0    renewed
  64   a usage error, or the claim belongs to a run or to another key",
    common_codes!(69, 70, 71, 77),
    "
  78   bad configuration, a store without acquire, or a claim from another store
  79   the claim no longer holds the key

Examples:
  rlock renew \"$RLOCK_CLAIM\" || exit"
);

const AFTER_RELEASE: &str = concat!(
    "Exit codes:
  0    released now or before, expired and nobody else is known to have held it, or CLAIM is empty
  64   a usage error, a claim of a run or of another key, or a call inside a run that uses the lock",
    common_codes!(69, 70, 71),
    "
  75   not released: a run still uses the lock, on another host or after --wait
  77   refused by the store: login or permission
  78   bad configuration, a store without acquire, or a claim from another store
  79   the lease had ended, and someone else got the key or the store cannot tell

Examples:
  rlock release \"$claim\""
);
