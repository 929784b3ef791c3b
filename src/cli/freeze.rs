//! The options of `freeze` and `unfreeze`. Their doc comments are the help and the man pages.

#![allow(clippy::doc_markdown, rustdoc::broken_intra_doc_links, reason = "these comments are printed as help")]

use std::ffi::OsString;

use clap::{Args, ValueEnum, ValueHint};

use super::common_codes::common_codes;

/// The arguments of `freeze`.
#[derive(Debug, Args)]
#[command(after_long_help = AFTER_FREEZE)]
pub struct FreezeArgs {
    /// The keys, or globs that match the keys of known jobs: * ? [a-z]
    #[arg(value_name = "PATTERN", required = true, value_hint = ValueHint::Other)]
    pub patterns: Vec<OsString>,
    /// How long the keys stay frozen after this command has returned, 2s to 30d
    #[arg(long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub r#for: String,
    /// Why the keys are frozen, for `inspect` and `status`
    ///
    /// `inspect` shows the reason of every freeze. If a key has several, `status` and the runs that find it frozen show
    /// only the reason of the one that ends last. A run with --skip prints nothing.
    #[arg(long, value_name = "TEXT", value_hint = ValueHint::Other)]
    pub reason: Option<OsString>,
    /// Wait at most this long for running commands, then undo and exit 75 [default: forever]
    #[arg(short, long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub wait: Option<String>,
    /// Print the claims, so that the maintenance can run under them on this host
    #[arg(long, ignore_case = true)]
    pub format: Option<ClaimsFormat>,
}

/// How `freeze` prints its claims.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ClaimsFormat {
    /// A shell command that sets RLOCK_CLAIM, for eval
    Sh,
    /// A line for a CI env file
    Env,
    /// One word, for RLOCK_CLAIM
    Word,
}

/// The arguments of `unfreeze`.
#[derive(Debug, Args)]
#[command(after_long_help = AFTER_UNFREEZE)]
pub struct UnfreezeArgs {
    /// The keys, or globs: * ? [a-z]
    #[arg(value_name = "PATTERN", required = true, value_hint = ValueHint::Other)]
    pub patterns: Vec<OsString>,
    /// End every freeze of these keys, not only one, whoever made it
    #[arg(long)]
    pub all: bool,
}

const AFTER_FREEZE: &str = concat!(
    "Exit codes:
  0    every key is frozen
  1    a pattern matches no job, so nothing was frozen
  64   a usage error, or a key is held by an outer run or (without -w) by a hot standby",
    common_codes!(69, 70, 71),
    "
  75   undone: --wait ran out, somebody ended the waiting freeze, or a key has too many freezes
  77   refused by the store: login or permission
  78   bad configuration, or a store that cannot hold a key that long
  if a signal ends the wait, rlock undoes the freeze and dies of that signal

Examples:
  rlock freeze 'job:shop:*' --for 2h --reason 'database upgrade'
  claims=$(rlock freeze job:db --for 1h --format sh) && eval \"$claims\""
);

const AFTER_UNFREEZE: &str = concat!(
    "Exit codes:
  0    each argument has ended a freeze; any that remain are named
  1    an argument matched no freeze, perhaps because that has expired
  64   a usage error, or a call inside a run under the freeze",
    common_codes!(69, 70, 71, 77),
    "
  78   bad configuration, or a key is damaged

Examples:
  rlock unfreeze 'job:shop:*'
  rlock unfreeze --all job:db"
);
