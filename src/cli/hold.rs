//! The options of `hold`. Their doc comments are the help and the man page.

#![allow(clippy::doc_markdown, rustdoc::broken_intra_doc_links, reason = "these comments are printed as help")]

use std::ffi::OsString;

use clap::builder::Resettable;
use clap::{Arg, Args, Id, ValueHint};

use super::acquire_release::Format;
use super::common_codes::common_codes;
use super::lock::LockArgs;
use super::run::{OnLostArg, RunArgs};

/// The arguments of `hold`.
#[derive(Debug, Args)]
#[command(after_long_help = AFTER_HOLD, override_usage = "rlock hold [OPTIONS] -k <KEY> <FD>\n       rlock hold -u <FD>")]
#[command(mut_args = as_in_flock)]
pub(crate) struct HoldArgs {
    /// Which lock to take.
    #[command(flatten)]
    pub(crate) lock: LockArgs,
    /// Release the descriptor's locks now
    ///
    /// With -k, rlock releases only the lock that has this key. rlock waits until the locks are released, for at most a
    /// minute. --wait changes this limit.
    #[arg(short, long)]
    pub(crate) unlock: bool,
    /// How soon a dead host's lock is freed; does not limit the script [default: 30s]
    ///
    /// The ttl is the length of the lease, from 2s to 24h.
    #[arg(long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub(crate) ttl: Option<String>,
    /// Print the claim, as acquire does [default: print nothing]
    #[arg(long, ignore_case = true)]
    pub(crate) format: Option<Format>,
    /// What to do when the lease is about to be lost: terminate, kill or warn [default: terminate]
    #[arg(long, value_name = "WHAT", ignore_case = true, hide_possible_values = true)]
    pub(crate) on_lost: Option<OnLostArg>,
    /// The signal that --on-lost terminate sends first [default: TERM]
    #[arg(long, value_name = "SIGNAL", value_hint = ValueHint::Other)]
    pub(crate) signal: Option<String>,
    /// The time between --signal and KILL [default: a sixth of the ttl, at most 5s]
    ///
    /// If the lease is being lost, the script gets at most a third of the ttl.
    #[arg(long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub(crate) kill_after: Option<String>,
    /// Stop the script once it has held the lock for this long [default: never]
    #[arg(long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub(crate) max_runtime: Option<String>,
    /// Keep the lock this long, even if the script ends sooner [default: 0]
    #[arg(long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub(crate) hold_at_least: Option<String>,
    /// Sleep for a random time up to this long before requesting the lock [default: 0]
    #[arg(long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub(crate) jitter: Option<String>,
    /// Require this many replicas to acknowledge the lock, or exit 69
    #[arg(long, value_name = "N", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub(crate) wait_replicas: Option<String>,
    /// Queue on this host first, so that only one of its waiters queues in the store
    #[arg(long)]
    pub(crate) local_first: bool,
    /// Append the outcome as one line of JSON to a file, when the lock ends
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub(crate) report: Option<OsString>,
    /// Warn if the lock has been held for longer than this, even with -qq
    #[arg(long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub(crate) warn_held: Option<String>,
    /// Exit 75 at once if more than N are already waiting
    #[arg(long, value_name = "N", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub(crate) max_queue: Option<String>,
    /// Do not stop the script when the background rlock gets TERM, INT, HUP or QUIT
    ///
    /// Use this if whatever signals rlock also signals the script. You do not need it under systemd or another rlock.
    #[arg(long)]
    pub(crate) no_forward: bool,
    /// A file descriptor that the script has opened, such as 9; rlock never learns if the script succeeds
    #[arg(value_name = "FD", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub(crate) fd: OsString,
}

impl HoldArgs {
    /// Converts these options to the equivalent options of `run`.
    pub(crate) fn as_run(&self) -> RunArgs {
        RunArgs {
            ttl: self.ttl.clone(),
            signal: self.signal.clone(),
            kill_after: self.kill_after.clone(),
            max_runtime: self.max_runtime.clone(),
            hold_at_least: self.hold_at_least.clone(),
            jitter: self.jitter.clone(),
            wait_replicas: self.wait_replicas.clone(),
            report: self.report.clone(),
            warn_held: self.warn_held.clone(),
            max_queue: self.max_queue.clone(),
            on_lost: self.on_lost,
            local_first: self.local_first,
            no_forward: self.no_forward,
            hold_tree: true,
            ..RunArgs::with_only(self.lock.copied())
        }
    }
}

/// Relaxes the rules of `arg` to match flock(1): `-n` overrides `-w`, and the last of `-s` and `-x` wins. A script
/// converted from flock may not test the exit code, and would miss a usage error.
fn as_in_flock(arg: Arg) -> Arg {
    let without_conflicts = |arg: Arg| arg.conflicts_with(Resettable::<Id>::Reset);
    match arg.get_id().as_str() {
        "keys" => arg.required(false).required_unless_present("unlock"),
        "nonblock" => without_conflicts(arg),
        "exclusive" => without_conflicts(arg).conflicts_with("permits").overrides_with("shared"),
        _ => arg,
    }
}

const AFTER_HOLD: &str = concat!(
    "Exit codes:
  0    the lock is held; with -u, the descriptor has no lock any more
  64   a usage error, a descriptor that cannot be used, or a wait that could never end",
    common_codes!(69, 70, 71),
    "
  73   the report cannot be opened
  75   busy, superseded, or removed from the queue (-E changes the code); the CI job had ended; with -u, not released yet
  77   refused by the store: login or permission
  78   bad configuration, or a store that cannot do what was asked
  79   the lock was lost before hold was done; with -u, it was lost earlier
  if a signal ends the wait, rlock dies of that signal

Examples:
  exec 9>/run/lock/sync; rlock hold -n -k job:sync 9 || exit
  ( rlock hold -k job:deploy 9 || exit; ./deploy.sh; exit ) 9>/tmp/deploy
  rlock hold -u 9"
);
