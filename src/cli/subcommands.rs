//! The subcommands, and the options of those that have few. Their doc comments are the help and the man pages.

#![allow(clippy::doc_markdown, rustdoc::broken_intra_doc_links, reason = "these comments are printed as help")]

use std::ffi::OsString;

use clap::{Parser, Subcommand, ValueEnum, ValueHint};

use super::acquire_release::{AcquireArgs, ReleaseArgs, RenewArgs};
use super::common_codes::common_codes;
use super::force_release::ForceRelease;
use super::freeze::{FreezeArgs, UnfreezeArgs};
use super::global::Global;
use super::run::RunArgs;

/// Run a command while holding a lock, on one host or across many.
///
/// rlock acquires a lock in a store, runs a command, and releases the lock. With Redis, PostgreSQL, etcd, ZooKeeper or
/// Consul as the store, the lock holds across hosts. The default store is a directory on this host.
///
/// The lock is a lease that rlock keeps renewing. If renewal fails, the command is dead before anyone else can get the
/// lock. rlock's own messages go to stderr, and its errors have their own exit codes.
#[derive(Debug, Parser)]
#[command(name = "rlock", version, disable_help_subcommand = true, args_override_self = true, next_line_help = false)]
#[command(defer(super::help::group_subcommands), before_help = EXAMPLES, after_help = AFTER_HELP)]
#[command(styles = clap::builder::Styles::plain())]
#[command(mut_subcommands = super::key_option::add)]
#[command(mut_subcommands = super::help::lay_out_when_built)]
pub struct Cli {
    /// Options accepted before or after the subcommand.
    #[command(flatten)]
    pub global: Global,
    /// The subcommand.
    #[command(subcommand)]
    pub task: TaskArgs,
}

/// The subcommands.
#[derive(Debug, Subcommand)]
pub enum TaskArgs {
    /// Run a command while holding the lock.
    ///
    /// Waits for the lock unless you pass -n, runs the command, and releases the lock. By default, the command keeps
    /// its stdin, stdout, stderr, terminal and exit code. Its environment gains RLOCK_KEY, RLOCK_TOKEN and others; see
    /// rlock-options(7).
    ///
    /// If the lease cannot be renewed, or rlock is killed, the command is dead before anyone else gets the lock; see
    /// rlock-guarantees(7). A run inside another run on the same key uses the outer lock; see rlock-locks(7).
    Run(Box<RunArgs>),
    /// Hold a lock for the calling script, until a descriptor closes.
    ///
    /// Waits for the lock unless you pass -n, exits 0 once it is held, and leaves an rlock in the background that
    /// renews it. The lock is released when the last copy of the descriptor is closed, however the script ends. The key
    /// names the lock. The descriptor can be of any file or directory on this host, which rlock does not change.
    ///
    /// If the lease is lost or the background rlock is killed, the processes that have the descriptor, and their
    /// descendants, are dead before anyone else gets the lock. An interactive shell is never signalled. See
    /// rlock-scripts(7).
    #[expect(private_interfaces, reason = "no test needs these arguments")]
    Hold(Box<super::HoldArgs>),
    /// Take a lock and leave it held, until it is released or expires.
    ///
    /// Prints the claim, a word that identifies your hold on the lock. Pass it to `renew` and `release`.
    ///
    /// On GitHub Actions, the lock lasts until the CI job ends, unless you pass --ttl. Elsewhere, nothing stops your
    /// commands if the lease expires. To protect a command, put the claim in RLOCK_CLAIM and wrap the command in `rlock
    /// run` on the same key. That run uses your lock and renews it. See rlock-ci(7).
    Acquire(AcquireArgs),
    /// Extend the lease of an acquired lock.
    ///
    /// With several keys, rlock tries them all, names those that failed, and exits with the highest code.
    Renew(RenewArgs),
    /// Release an acquired lock.
    ///
    /// Waits for the runs that are using the lock through RLOCK_CLAIM. Releasing twice is harmless, and a release that
    /// failed can be repeated. With several keys, rlock tries them all, names those that are left, and exits with the
    /// highest code.
    ///
    /// CLAIM may list several acquired locks, and all are released. So a script that passes RLOCK_CLAIM releases its
    /// caller's locks too.
    ///
    /// Within one script, `rlock hold` is simpler, since it needs no release. See rlock-ci(7).
    Release(ReleaseArgs),
    /// Show who holds a key and who is waiting for it.
    ///
    /// Exits 1 if any of the keys is free. Also describes locks held by other programs.
    ///
    /// The pid of a holder is that of its rlock. On the holder's host, as its user or as root, `inspect` also shows the
    /// pid of the command.
    #[command(after_long_help = AFTER_INSPECT)]
    Inspect {
        /// The keys
        #[arg(value_name = "KEY", required = true, value_hint = ValueHint::Other)]
        keys: Vec<OsString>,
        /// Redraw every second until q; if not on a terminal or with --json, print a line per change
        #[arg(long)]
        watch: bool,
    },
    /// List the keys that rlock holds or is waiting for.
    ///
    /// With --all, it also finds the locks of other programs. `inspect` explains such a lock, and `force-release --now`
    /// clears it.
    #[command(after_long_help = AFTER_LIST)]
    List {
        /// List only keys that match this glob: * ? [a-z]
        #[arg(value_hint = ValueHint::Other)]
        pattern: Option<OsString>,
        /// Also list other programs' keys, at most 10000, those without an expiry first; needs a PATTERN
        #[arg(long, conflicts_with = "watch")]
        all: bool,
        /// Redraw every second until q; if not on a terminal or with --json, print a line per change
        #[arg(long)]
        watch: bool,
    },
    /// Print the time left on a key's lease.
    ///
    /// A live holder renews its lease, so this does not predict when the key will be free. Exits 1 if any key is free.
    ///
    /// Prints `free` for a free key, and `without end` for a lock that has no expiry.
    #[command(after_long_help = AFTER_TTL)]
    Ttl {
        /// The keys
        #[arg(value_name = "KEY", required = true, value_hint = ValueHint::Other)]
        keys: Vec<OsString>,
        /// Print milliseconds: -1 for a lock that never expires, -2 for a free key
        #[arg(long)]
        ms: bool,
    },
    /// Take keys away from their holders.
    ///
    /// Shows the holder, asks for confirmation, has the holder's rlock stop its command, and waits. The key is released
    /// once the command is dead. If the holder does not respond, the key is released when its lease expires.
    ///
    /// With several keys, all questions come first. rlock then releases the keys in order, even if one fails, and exits
    /// with the highest code.
    ForceRelease(ForceRelease),
    /// Keep jobs from starting, for a maintenance window.
    ///
    /// Waits for running commands to end by themselves, and returns when all keys are frozen. New runs then wait, skip
    /// or fail as if the key were held, and `status` does not yet report their jobs as overdue. A key can have several
    /// freezes, and is frozen until the last one ends. See rlock-freezes(7).
    Freeze(FreezeArgs),
    /// End a freeze early, from any host.
    ///
    /// If a key has several freezes, this ends the newest that was made with the same PATTERN. Other locks are left
    /// alone. It lists the runs that jobs with a period of a day or longer have missed, so that you can make up for
    /// them.
    ///
    /// It waits for any commands that run under the freeze. But if you end the key's last freeze from another host or
    /// as another user, those commands are stopped. See rlock-freezes(7).
    Unfreeze(UnfreezeArgs),
    /// The subcommands that read the log.
    #[command(flatten)]
    Monitor(super::monitoring::MonitorArgs),
    #[expect(missing_docs, reason = "a comment here would replace the help on `FenceArgs`")]
    Fence(super::fence::FenceArgs),
    #[expect(missing_docs, reason = "a comment here would replace the help on `DoctorArgs`")]
    Doctor(super::doctor::DoctorArgs),
    /// Create rlock's database tables in PostgreSQL.
    ///
    /// Run it once before the first job, and after a restore. It leaves existing database tables as they are, and does
    /// nothing on other stores, so a deployment can always run it. See rlock-postgres(7).
    #[command(after_long_help = AFTER_INIT)]
    Init,
    /// The subcommands that move records between stores.
    #[command(flatten)]
    #[expect(private_interfaces, reason = "no test needs these arguments")]
    Transfer(super::TransferArgs),
    /// Print a shell completion script.
    #[command(after_long_help = AFTER_COMPLETIONS)]
    Completions {
        /// The shell
        shell: Shell,
    },
}

/// The shells that have a completion script.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Shell {
    /// bash
    Bash,
    /// zsh
    Zsh,
    /// fish
    Fish,
}

const AFTER_HELP: &str = "\
A store's URL begins with redis://, unix:// (a socket of Redis), postgres://,
etcd://, zk://, consul:// or local:. Durations are a number of seconds (30, 0.5)
or have units (1m30s, 2h).
For all global options in full, see rlock run --help or man rlock.

Start with: man rlock-guide";

const EXAMPLES: &str = "\
Examples:
  rlock run -k job:backup -- pg_dump -Fc app -f app.dump
  rlock status
  rlock inspect job:backup
  rlock list 'job:*'
  rlock list --all '*schedule*'
  rlock force-release job:backup";

const AFTER_INSPECT: &str = concat!(
    "Exit codes:
  0    every key is held
  1    at least one is free",
    common_codes!(64, 69, 70, 71, 77),
    "
  78   bad configuration, or a key is damaged and only the others are shown

Examples:
  rlock inspect job:backup
  rlock inspect --json job:backup | jq -r '.holders[].host'"
);

const AFTER_LIST: &str = concat!(
    "Exit codes:
  0    done, even if no key matches",
    common_codes!(64, 69, 70, 71, 77),
    "
  78   bad configuration, or a key is damaged and only the others are shown

Examples:
  rlock list
  rlock list 'job:*'"
);

const AFTER_TTL: &str = concat!(
    "Exit codes:
  0    every key is held
  1    at least one is free",
    common_codes!(64, 69, 70, 71, 77),
    "
  78   bad configuration, or a key is damaged and only the others are shown

Examples:
  rlock ttl job:backup
  rlock ttl --ms job:backup"
);

const AFTER_INIT: &str = concat!(
    "Exit codes:
  0    the database tables exist, or the store needs none
  64   a usage error
  69   the store is unreachable or failing, or a restore may be running",
    common_codes!(70, 71, 77),
    "
  78   bad configuration, or the database tables are incomplete or would be replicated by a publication

Examples:
  rlock init --url postgres://jobs@db1:5432/locks"
);

const AFTER_COMPLETIONS: &str = "\
Exit codes:
  0    done
  64   a usage error
  70   an internal error in rlock
  71   stdout cannot be written

Examples:
  source <(rlock completions bash)";

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn the_definition_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn help_hides_the_values_of_environment_variables() {
        let help = Cli::command().try_get_matches_from(["rlock", "run", "--help"]).unwrap_err().to_string();
        assert!(help.contains("[env: RLOCK_URL]"), "{help}");
    }
}
