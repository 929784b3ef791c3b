//! The options. Their doc comments are the help and the man pages. Values stay text here; `settings.rs` interprets them.

#![allow(
    clippy::doc_markdown,
    rustdoc::bare_urls,
    rustdoc::broken_intra_doc_links,
    reason = "these comments are printed as help, where backticks are noise"
)]
#![allow(clippy::struct_excessive_bools, reason = "a command-line flag is a bool")]

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{ArgAction, Args, Parser, Subcommand, ValueEnum, ValueHint};

use super::lock::LockArgs;
use super::steps::{AcquireArgs, ReleaseArgs, RenewArgs};

/// Run a command while holding a lock that other hosts respect.
///
/// rlock acquires a lock in a store (a Redis server, or a directory on this host), runs a command, and releases the
/// lock. The lock is a lease that rlock keeps renewing; if renewal fails, the command is dead before anyone else can
/// get the lock. rlock's own messages go to stderr, one line per event, and its errors have their own exit codes.
#[derive(Debug, Parser)]
#[command(name = "rlock", version, disable_help_subcommand = true, args_override_self = true, after_long_help = AFTER_HELP, next_line_help = false)]
pub struct Cli {
    /// Options accepted before or after the subcommand.
    #[command(flatten)]
    pub global: Global,
    /// The subcommand.
    #[command(subcommand)]
    pub task: TaskArgs,
}

/// Options shared by all subcommands.
#[derive(Debug, Args)]
#[command(next_help_heading = "Global options")]
pub struct Global {
    /// The store: redis[s]://[USER@]HOST[:PORT][/DB], unix:///PATH[?db=N], local: or local:/PATH [default: local:]
    ///
    /// local: is a per-user directory on this host: /run/rlock for root, ~/.local/state/rlock for everyone else. If no
    /// store is configured, rlock uses it and prints a notice; RLOCK_URL=local: silences the notice. A local:/PATH
    /// that belongs to root and has mode 2770 is shared by its group: see rlock-hosts(7). Put a password in
    /// RLOCK_URL or the config file (redis://USER:PASSWORD@HOST), or use --password-file. This option rejects passwords,
    /// because every user of the host can read a command line.
    ///
    /// Redis Sentinel is redis[s]+sentinel://[USER@]HOST,HOST,HOST/SERVICE[/DB], and Redis Cluster is
    /// redis[s]+cluster://[USER@]HOST,HOST; see rlock-redis(7).
    ///
    /// For etcd[s]://HOST,HOST,HOST, zk[s]://HOST,HOST,HOST[/CHROOT] and consul[s]://HOST, see rlock-stores(7).
    ///
    /// Repeat --url, or put blanks between the URLs, for a quorum of 3, 5 or more independent Redis servers. A server has
    /// no vote for 5 minutes after it starts, unless a URL has ?quorum-max-ttl=DUR; see rlock-redis(7).
    #[arg(long, global = true, value_name = "URL", value_hint = ValueHint::Other, env = "RLOCK_URL", hide_env_values = true, action = ArgAction::Append)]
    pub url: Option<OsString>,
    /// Whether the URL came from the environment.
    #[arg(skip)]
    pub url_from_environment: bool,
    /// The config file [default: /etc/rlock/config.toml]
    ///
    /// A TOML file (for example `url = "redis://db1"`) with defaults for these long options: conflict-exit-code,
    /// die-with-parent, hold-at-least, hold-tree, jitter, json, kill-after, label, local-first,
    /// log-entries, log-max-age, max-queue, max-runtime, metrics, no-forward, no-reenter,
    /// nonblock, on-lost, password-file, pause-at-most, quiet,
    /// recovery-grace, report, signal, store-timeout, tls-ca, tls-cert, tls-key,
    /// ttl, url, verbose, wait, wait-log, wait-replicas, warn-held. Options of `run` apply only to `run`, but
    /// `acquire` takes label, no-reenter, nonblock, ttl, wait, wait-log and wait-replicas too. The
    /// command line overrides the environment, which overrides the file. There is no per-user file, so a manual run uses
    /// the same store as cron.
    #[arg(long, global = true, value_name = "FILE", value_hint = ValueHint::FilePath, env = "RLOCK_CONFIG", hide_env_values = true)]
    pub config: Option<PathBuf>,
    /// Whether the config path came from the environment.
    #[arg(skip)]
    pub config_from_environment: bool,
    /// Exit 69 if the store does not respond for this long [default: 30s]
    ///
    /// It also bounds the reading of TLS and password files. At startup, a config or password file that cannot be read
    /// within this time (at least 2s) is exit 78.
    #[arg(long, global = true, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub store_timeout: Option<String>,
    /// How long a Redis server that has just started or been promoted grants nothing new [default: 3s]
    ///
    /// The server may have lost locks, and their holders get this long to reclaim them. The time counts against
    /// --store-timeout, not --wait. From 0 to 24h; with the longest ttl in use, even a holder that cannot reach the
    /// server is safe. See rlock-redis(7).
    #[arg(long, global = true, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true, env = "RLOCK_RECOVERY_GRACE", hide_env_values = true)]
    pub recovery_grace: Option<String>,
    /// Whether the grace came from the environment.
    #[arg(skip)]
    pub recovery_grace_from_environment: bool,
    /// Read the store's password from this file on every connect
    #[arg(long, global = true, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub password_file: Option<PathBuf>,
    /// For rediss://, trust the CAs in this PEM file instead of the system's
    #[arg(long, global = true, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub tls_ca: Option<PathBuf>,
    /// For rediss://, present the client certificate in this PEM file
    #[arg(long, global = true, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub tls_cert: Option<PathBuf>,
    /// The client certificate's private key [default: in the file of --tls-cert]
    #[arg(long, global = true, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub tls_key: Option<PathBuf>,
    /// Keep this many entries in a key's log, at most 10000; 0 turns the log off [default: 64]
    ///
    /// A run writes three. Every writer applies its own bounds, so set them in the config file of every host.
    #[arg(long, global = true, hide_short_help = true, value_name = "N", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub log_entries: Option<String>,
    /// Remove log entries older than this [default: 7d]
    ///
    /// A key's totals and its last success are kept this long after its last run, but at least 45 days.
    #[arg(long, global = true, hide_short_help = true, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub log_max_age: Option<String>,
    /// Print one JSON object per line instead of a table
    #[arg(long, global = true)]
    pub json: bool,
    /// Suppress messages about waiting; -qq also suppresses the busy message
    #[arg(short, long, global = true, action = ArgAction::Count)]
    pub quiet: u8,
    /// Also report transient events, such as failed renewals and restored locks
    #[arg(short, long, global = true)]
    pub verbose: bool,
}

/// The subcommands.
#[derive(Debug, Subcommand)]
pub enum TaskArgs {
    /// Run a command while holding the lock.
    ///
    /// Waits for the lock unless -n is given, runs the command, and releases the lock. The command keeps its stdin, stdout,
    /// stderr, terminal and exit code. Its environment gains RLOCK_KEY, RLOCK_CLAIM and RLOCK_TOKEN (a fencing token: it
    /// only increases for a key, so a resource can reject an older one). With several keys, RLOCK_KEY and RLOCK_TOKEN
    /// have one line per key, in sorted order.
    ///
    /// A run inside another run's command, on the same key, adopts the outer claim with its ttl and starts at once. The
    /// key stays held until the last adopter has ended. An adopter never releases, so --hold-at-least has no effect on it.
    ///
    /// If the store is out of reach when the command ends, the release is retried while the lease lasts, within
    /// --store-timeout. A stop signal cuts that short. The exit code remains the command's.
    ///
    /// If rlock is killed, a helper process named lease-keeper kills the command. If both are killed, the kernel kills the
    /// command's first process (unless it has changed user) but none of its descendants. They all die with rlock if it is
    /// the main process of a systemd service, or PID 1: in a container, or under `unshare --pid --fork --mount-proc rlock run`.
    Run(Box<RunArgs>),
    /// Take a lock and leave it held, for the later steps of a script.
    ///
    /// Prints the claim, which `renew` and `release` take. Nothing stops your steps if the lease expires; for that, put the
    /// claim in RLOCK_CLAIM and wrap each step in `rlock run` on the same key, which adopts and renews it.
    Acquire(AcquireArgs),
    /// Extend the lease of an acquired lock.
    ///
    /// With several keys, it tries all, names those that failed, and the highest exit code wins.
    Renew(RenewArgs),
    /// Release an acquired lock.
    ///
    /// Waits until every run that has adopted the claim has ended. Releasing twice is harmless, and a release that failed
    /// can be repeated. With several keys, it tries all, names those that are left, and the highest exit code wins.
    Release(ReleaseArgs),
    /// Show who holds a key and who is waiting for it.
    ///
    /// Exits 1 if any of the keys is free. Also describes locks held by other programs.
    #[command(after_long_help = AFTER_INSPECT)]
    Inspect {
        /// The keys
        #[arg(value_name = "KEY", required = true, value_hint = ValueHint::Other)]
        keys: Vec<OsString>,
        /// Redraw every second; if not on a terminal or with --json, print a line per change
        #[arg(long)]
        watch: bool,
    },
    /// List the keys that rlock holds or is waiting for.
    ///
    /// A key held by another program is listed only while an rlock is waiting for it; `inspect` always shows it.
    #[command(after_long_help = "Examples:\n  rlock list\n  rlock list 'job:*'")]
    List {
        /// List only keys that match this glob: * ? [a-z]
        #[arg(value_hint = ValueHint::Other)]
        pattern: Option<OsString>,
        /// Redraw every second; if not on a terminal or with --json, print a line per change
        #[arg(long)]
        watch: bool,
    },
    /// Print the time left on a key's lease.
    ///
    /// A live holder renews its lease, so this does not predict when the key will be free. Exits 1 if any key is free.
    #[command(after_long_help = "Examples:\n  rlock ttl job:backup\n  rlock ttl --ms job:backup")]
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
    /// Shows the holder, asks for confirmation, tells the holder's rlock to stop its command, and waits. The key is
    /// released once the command is dead or, if the holder does not respond, when its lease expires. With several keys,
    /// all prompts come first, the keys are then released in order even if one fails, and the highest exit code wins.
    ForceRelease(ForceRelease),
    /// The subcommands that read the log.
    #[command(flatten)]
    Monitor(super::monitoring::MonitorArgs),
    #[expect(missing_docs, reason = "a comment here would replace the help on `FenceArgs`")]
    Fence(super::fence::FenceArgs),
    #[expect(missing_docs, reason = "a comment here would replace the help on `DoctorArgs`")]
    Doctor(super::doctor::DoctorArgs),
    /// Print a shell completion script.
    Completions {
        /// The shell
        shell: Shell,
    },
}

/// The arguments of `run`.
#[derive(Debug, Args)]
#[command(after_long_help = AFTER_RUN, override_usage = "rlock run [OPTIONS] -k <KEY> [--] <COMMAND>...\n       rlock run [OPTIONS] -k <KEY> -c <STRING>")]
pub struct RunArgs {
    /// Which lock to take.
    #[command(flatten)]
    pub lock: LockArgs,
    /// How long the lease lasts unless renewed, 2s to 24h [default: 30s]
    ///
    /// rlock renews the lease every third of the ttl. The ttl bounds how long others wait if this host dies, and how long
    /// the store can be down before the command is stopped. Use 5s or more. A command with thousands of processes takes
    /// longer to die, so it is killed earlier: 8,000 processes and threads need a ttl of 3s, 30,000 need 10s and 90,000
    /// need 30s. Beyond that, some may still be alive when the lease expires.
    #[arg(long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub ttl: Option<String>,
    /// Exit 0 silently if the lock is held, for cron; same as -n -qq -E 0
    #[arg(long, conflicts_with_all = ["wait", "conflict_exit_code"])]
    pub skip: bool,
    /// What to do when the lease is about to be lost [default: terminate]
    #[arg(long, value_name = "WHAT")]
    pub on_lost: Option<OnLostArg>,
    /// Kill a command that has been paused for this long, 1s to 24h [default: 1h]
    ///
    /// With --on-lost pause, the command resumes when the store answers again, unless another has taken the lock. Its
    /// connections and transactions stay open meanwhile; see rlock-hosts(7).
    #[arg(long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub pause_at_most: Option<String>,
    /// The signal that --on-lost terminate sends first [default: TERM]
    #[arg(long, value_name = "SIGNAL", value_hint = ValueHint::Other)]
    pub signal: Option<String>,
    /// The time between that signal and KILL, at most a third of the ttl [default: a sixth of the ttl, at most 5s]
    #[arg(long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub kill_after: Option<String>,
    /// Stop the command after this long and exit 124 [default: never]
    ///
    /// The whole process tree gets --signal, then KILL after --kill-after, and the lock is released. rlock cannot stop a
    /// process that runs as another user (sudo), and holds the lock until it exits. Use `sudo rlock run` instead.
    #[arg(long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub max_runtime: Option<String>,
    /// Keep the lock this long after the command starts, even if it exits sooner [default: 0]
    ///
    /// rlock exits with the command and leaves the lease to expire. Use this for a job that several hosts start at about
    /// the same time but that should run only once.
    #[arg(long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub hold_at_least: Option<String>,
    /// Hold the lock until every process that the command started has ended
    ///
    /// By default the lock is released when the command's first process exits, and its background processes run on
    /// unlocked. With this option rlock waits for them, daemons included, then exits with the first process's code.
    /// A lost lease, --max-runtime, TERM, INT, HUP and QUIT stop them all.
    #[arg(long)]
    pub hold_tree: bool,
    /// Act as on TERM when the process that started rlock dies
    ///
    /// For a CI runner that cancels a step by signalling only its shell. A waiting rlock leaves the queue. A running
    /// command gets TERM, even with --no-forward, or KILL if rlock was started with TERM ignored.
    #[arg(long)]
    pub die_with_parent: bool,
    /// Sleep for a random time up to this long before requesting the lock [default: 0]
    #[arg(long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub jitter: Option<String>,
    /// Require this many replicas to acknowledge the lock, or exit 69 [default: 0]
    ///
    /// Redis only. A renewal counts only if enough replicas acknowledge it in time; otherwise the command is stopped
    /// before the lease expires. This makes losing a lock in a failover less likely, but not impossible.
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    pub wait_replicas: Option<String>,
    /// Queue on this host first, so that only one of its waiters queues in the store
    ///
    /// Takes each key in the user's `local:` store before the configured one. Waiters on a host keep their order, and
    /// hosts take turns. If the host's first waiter is suspended, the others wait for its ttl.
    /// Has no effect if the configured store is local.
    #[arg(long)]
    pub local_first: bool,
    /// Append the outcome as one line of JSON to a file, or write it to an open descriptor
    #[arg(long, value_name = "FILE|fd:N", value_hint = ValueHint::FilePath)]
    pub report: Option<OsString>,
    /// Replace this file with the run's Prometheus metrics at the end, whatever the outcome
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub metrics: Option<OsString>,
    /// If the lock is busy and has been held for longer than this, say so even with --skip or -qq
    ///
    /// The exit code stays the same. cron mails the line, so a stuck job does not go unnoticed.
    #[arg(long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub warn_held: Option<String>,
    /// Exit 75 at once if more than N are already waiting
    #[arg(long, value_name = "N", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub max_queue: Option<String>,
    /// Do not forward signals to the command
    ///
    /// Use this if the sender signals the whole process group, so that the command gets each signal only once.
    #[arg(long)]
    pub no_forward: bool,
    /// Run this string with /bin/sh
    #[arg(short = 'c', value_name = "STRING", conflicts_with = "command", value_hint = ValueHint::CommandString)]
    pub shell: Option<OsString>,
    /// The command and its arguments, passed verbatim
    #[arg(value_name = "COMMAND", trailing_var_arg = true, required_unless_present = "shell", value_hint = ValueHint::CommandWithArguments)]
    pub command: Vec<OsString>,
}

/// What to do when the lease is about to be lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum OnLostArg {
    /// Send --signal, then KILL: the command is dead before anyone else gets the lock
    Terminate,
    /// Stop the command with SIGSTOP, and continue it if the lease can be renewed after all
    Pause,
    /// Send KILL immediately
    Kill,
    /// Print a warning and let the command continue without the lock
    Warn,
}

/// The arguments of `force-release`.
#[derive(Debug, Args)]
#[command(after_long_help = AFTER_FORCE_RELEASE)]
pub struct ForceRelease {
    /// The keys
    #[arg(value_name = "KEY", required = true, value_hint = ValueHint::Other)]
    pub keys: Vec<OsString>,
    /// Act only on this holding or waiting claim, as shown by `inspect`
    #[arg(long, value_name = "CLAIM", value_hint = ValueHint::Other)]
    pub claim: Option<String>,
    /// Why; shown to the holder and kept in the log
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
    /// How long to wait for the release [default: until 2s after the lease expires]
    #[arg(short, long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true, conflicts_with = "now")]
    pub wait: Option<String>,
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
Durations are a number of seconds (30, 0.5) or have units (30s, 1m30s, 2h).

Examples:
  rlock run --key job:backup --ttl 30s -- pg_dump -Fc app -f app.dump
  rlock inspect job:backup
  rlock list 'job:*'
  rlock force-release job:backup

`rlock run --help` lists the exit codes.";

const AFTER_INSPECT: &str =
    "Examples:\n  rlock inspect job:backup\n  rlock inspect --json job:backup | jq -r .holders[].host";

const AFTER_RUN: &str = "\
Exit codes:
  the command's own; if a signal killed the command, rlock dies of the same signal
  64   a usage error, a wait that could never end, or no terminal to confirm on
  69   the store is unreachable or failing
  70   an internal error in rlock
  71   the operating system refused something that rlock needs
  73   the report cannot be opened
  75   busy: not obtained at once or within --wait (-E changes it)
  77   refused by the store: login or permission
  78   bad configuration, or a store that cannot do what was asked
  79   the lease was lost; the command was stopped
  124  --max-runtime expired, and the command was stopped
  126  the command cannot be run
  127  the command was not found

Examples:
  rlock run -k job:backup -- pg_dump -Fc app -f app.dump
  rlock run -k deploy -w 10m -- ./deploy.sh
  rlock run -k job:report --skip -c 'make report > report.txt'";

const AFTER_FORCE_RELEASE: &str = "\
Exit codes:
  0    the key was released, or was not held
  1    left alone: held by another claim, not confirmed, or another program's lock without --now
  64   no terminal to confirm on: use --yes
  75   the key was not released within -w

Examples:
  rlock force-release job:backup
  rlock force-release --yes --claim 0123456789abcdef0123456789abcdef job:backup";

/// Advice for a flock(1) option that rlock lacks.
pub(super) fn flock_hint(option: &str) -> Option<&'static str> {
    Some(match option {
        "-u" | "--unlock" => "the lock is released when the command exits, or earlier by rlock force-release KEY",
        "-o" | "--close" => "omit it, the command never inherits the lock",
        "-F" | "--no-fork" => "omit it, rlock must keep running to renew and release the lock",
        _ => return None,
    })
}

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
        let help = Cli::command().render_long_help().to_string();
        assert!(help.contains("[env: RLOCK_URL]"), "{help}");
    }
}
