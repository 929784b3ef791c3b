//! The options of `doctor`. Their doc comments are the help and the man page.

#![allow(clippy::doc_markdown, rustdoc::broken_intra_doc_links, reason = "these comments are printed as help")]

use std::ffi::OsString;

use clap::{Args, ValueHint};

/// Check whether the store is safe to lock with.
///
/// Shows each server's round trip, clock, version, role, persistence, eviction policy and memory, and tries the
/// permissions on a temporary key. It also reads the logs for a few seconds, to find mistakes in keys, IDs and names.
/// doctor changes no setting and no job's lock.
///
/// Each finding says what is wrong, why it matters, and how to fix it. A problem puts locks at risk. A note is only
/// information, and does not change the exit code. Nor does a finding that you --accept, although it is still shown. If
/// the store hides facts that doctor needs, the finding is `incomplete`.
///
/// Run doctor on the hosts that take locks, with their login. It reads the settings ttl, kill-after, wait-replicas and
/// accept from the config file.
///
/// With --acl, doctor contacts no server, and prints a command that adds to a user's permissions. For a new user of
/// Redis, append: on '>PASSWORD'
#[derive(Debug, Args)]
#[command(after_long_help = AFTER_DOCTOR)]
pub struct DoctorArgs {
    /// Check the permissions for this key, even while it is held
    ///
    /// If the config file has a `command` for the key, doctor also checks that this user can start it (the finding
    /// `program`), and that only the file's owner can change the file (`config_writers`).
    #[arg(short, long, value_name = "KEY", value_hint = ValueHint::Other)]
    pub key: Option<OsString>,
    /// Check for this lease, and print its timeline
    #[arg(long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub ttl: Option<String>,
    /// The --kill-after of your runs, for the timeline
    #[arg(long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub kill_after: Option<String>,
    /// The --wait-replicas of your runs
    #[arg(long, value_name = "N", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub wait_replicas: Option<String>,
    /// Do not count these known findings, as in persistence,fsync
    #[arg(long, value_name = "LIST", action = clap::ArgAction::Append, value_hint = ValueHint::Other)]
    pub accept: Option<String>,
    /// Only print the Redis command or the SQL that grants access to the keys matching this glob
    #[arg(long, value_name = "PATTERN", value_hint = ValueHint::Other, conflicts_with_all = ["key", "ttl", "kill_after", "accept"])]
    pub acl: Option<OsString>,
    /// With --acl, grant only what these subcommands need, as in run,inspect [default: all]
    #[arg(long = "for", value_name = "LIST", action = clap::ArgAction::Append, value_hint = ValueHint::Other, requires = "acl")]
    pub subcommands: Option<String>,
}

const AFTER_DOCTOR: &str = "\
Exit codes:
  0    no problem was found, other than accepted ones
  1    there are problems
  64   a usage error
  69   the store is unreachable
  70   an internal error in rlock
  71   the operating system refused something that rlock needs
  77   the login was refused, or the user may not see enough to judge
  78   bad configuration, the store does not reveal enough to judge, or it has no ACL (--acl)

Examples:
  rlock doctor -k job:backup
  rlock doctor --ttl 30s
  rlock doctor --acl 'job:*' --for run,inspect";
