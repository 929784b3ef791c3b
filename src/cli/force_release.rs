//! The options of `force-release`. Their doc comments are the help and the man page.

#![allow(clippy::doc_markdown, rustdoc::broken_intra_doc_links, reason = "these comments are printed as help")]

use std::ffi::OsString;

use clap::{Args, ValueHint};

use super::common_codes::common_codes;

/// The arguments of `force-release`.
#[derive(Debug, Args)]
#[command(after_long_help = AFTER_FORCE_RELEASE)]
pub struct ForceRelease {
    /// The keys
    #[arg(value_name = "KEY", required_unless_present = "claim", value_hint = ValueHint::Other)]
    pub keys: Vec<OsString>,
    /// Act only on this holding or waiting claim, as shown by `inspect`; with ID@KEY, KEY may be left out
    #[arg(long, value_name = "CLAIM", value_hint = ValueHint::Other)]
    pub claim: Option<String>,
    /// Your reason, for the holder or waiter and for the log; up to 256 bytes
    #[arg(long, value_name = "TEXT", value_hint = ValueHint::Other)]
    pub reason: Option<OsString>,
    /// A note shown next to your user and host
    #[arg(long, value_name = "TEXT", value_hint = ValueHint::Other)]
    pub label: Option<OsString>,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub yes: bool,
    /// Release the key without waiting for the holder's command to stop: two commands may overlap
    #[arg(long)]
    pub now: bool,
    /// How long to wait for the release, or forever [default: until 2s after the lease expires]
    #[arg(short, long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true, conflicts_with = "now")]
    pub wait: Option<String>,
}

const AFTER_FORCE_RELEASE: &str = concat!(
    "Exit codes:
  0    the key was released or was not held, or the waiter was removed
  1    left alone: not confirmed, held by another claim, or another program's lock not removed
  64   a usage error, a pattern in place of a key, or no terminal to confirm on: use --yes",
    common_codes!(69, 70, 71),
    "
  75   the lock was revoked, but its holder still had the key when the wait ended
  77   refused by the store: login or permission
  78   bad configuration

Examples:
  rlock force-release job:backup
  rlock force-release --yes --claim 0123456789abcdef0123456789abcdef job:backup"
);
