//! The options of `acquire`, `renew` and `release`. Their doc comments are the help and the man pages.

#![allow(clippy::doc_markdown, rustdoc::broken_intra_doc_links, reason = "these comments are printed as help")]

use std::ffi::OsString;

use clap::{Args, ValueEnum, ValueHint};

use super::lock::LockArgs;

/// The arguments of `acquire`.
#[derive(Debug, Args)]
#[command(after_long_help = AFTER_ACQUIRE)]
pub struct AcquireArgs {
    /// Which lock to take.
    #[command(flatten)]
    pub lock: LockArgs,
    /// How long the lease lasts unless renewed, 2s to 24h [default: 30s]
    ///
    /// Nothing renews the lease between steps. Give a ttl longer than the longest stretch without `rlock renew` or an
    /// `rlock run` on the key. It is also how long others wait if the script dies before it releases.
    #[arg(long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub ttl: Option<String>,
    /// How to print the claim [default: word]
    #[arg(long)]
    pub format: Option<Format>,
}

/// The output of `acquire`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// One word, for renew, release and RLOCK_CLAIM
    Word,
    /// RLOCK_CLAIM=, RLOCK_KEY= and RLOCK_TOKEN= lines for a CI env file; with several keys the last two are empty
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
    /// The word that acquire printed
    #[arg(value_hint = ValueHint::Other)]
    pub claim: OsString,
    /// Make the lease last this long from now; it never gets shorter [default: the claim's ttl]
    #[arg(long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub ttl: Option<String>,
}

/// The arguments of `release`.
#[derive(Debug, Args)]
#[command(after_long_help = AFTER_RELEASE)]
pub struct ReleaseArgs {
    /// The word that acquire printed; an empty word releases nothing
    ///
    /// Every acquired claim in the word is released. RLOCK_CLAIM also names those of a script's caller.
    #[arg(value_hint = ValueHint::Other)]
    pub claim: OsString,
    /// Exit 75 at once if a run has adopted the claim, and leave it held
    #[arg(short, long, conflicts_with = "wait")]
    pub nonblock: bool,
    /// Wait at most this long for such runs to end, then exit 75 [default: forever]
    #[arg(short, long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub wait: Option<String>,
}

const AFTER_ACQUIRE: &str = "\
Exit codes:
  0    the lock is held, and the claim was printed
  64   usage, or a claim in RLOCK_CLAIM holds the key already
  69   the store is unreachable or failing
  71   the claim could not be printed, and was released
  75   busy: not obtained at once or within --wait (-E changes it)
  79   one key was lost during the wait for another

Examples:
  claim=$(rlock acquire -k deploy --ttl 30m) || exit
  rlock acquire -k deploy --ttl 30m --format env >> \"$GITHUB_ENV\"";

const AFTER_RENEW: &str = "\
Exit codes:
  0    renewed
  64   the claim belongs to a run
  69   the store is unreachable or failing
  78   the claim was acquired in another store
  79   the claim no longer holds the key

Examples:
  rlock renew \"$RLOCK_CLAIM\" || exit";

const AFTER_RELEASE: &str = "\
Exit codes:
  0    released now or before, or the word is empty
  64   the claim belongs to a run, or a run around this command has adopted it
  69   the store is unreachable or failing
  75   not released: a run has adopted the claim, on another host or beyond --wait
  78   the claim was acquired in another store
  79   the lease had expired, and someone else got the key

Examples:
  trap 'rlock release \"$claim\"' EXIT";
