//! What users type. The doc comments here are the help and the man pages. Values are taken as text, and `settings.rs`
//! gives them their meaning.

#![allow(
    clippy::doc_markdown,
    rustdoc::bare_urls,
    rustdoc::broken_intra_doc_links,
    reason = "these texts are read as help, where a backquote is noise"
)]
#![allow(clippy::struct_excessive_bools, reason = "a switch of the command line is a bool")]

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{ArgAction, Args, Parser, Subcommand, ValueEnum, ValueHint};

/// Run a command while holding a lock that other hosts respect.
///
/// rlock takes a lock on a store (a Redis server, or a directory of this host), runs a command while it holds it, and
/// gives it back. The lock is a lease that rlock keeps renewing; should that ever fail, the command is dead before the
/// lock can pass to anybody else. What rlock itself has to say goes to stderr, one line an event, and has an exit code
/// of its own.
#[derive(Debug, Parser)]
#[command(name = "rlock", version, disable_help_subcommand = true, args_override_self = true, after_long_help = AFTER_HELP, next_line_help = false)]
pub struct Cli {
    /// The options that stand before or after the subcommand.
    #[command(flatten)]
    pub global: Global,
    /// What to do.
    #[command(subcommand)]
    pub task: TaskArgs,
}

/// The options of every subcommand.
#[derive(Debug, Args)]
#[command(next_help_heading = "Global options")]
pub struct Global {
    /// The store: redis://[USER@]HOST[:PORT][/DB], unix:///PATH[?db=N], local: or local:/PATH [default: local:]
    ///
    /// local: is a directory of this host, one for each user: /run/rlock for root, .local/state/rlock in the home of
    /// others. It is taken where nothing names a store, and a line says so; RLOCK_URL=local: silences that line.
    /// A password is taken from RLOCK_URL or the file (redis://USER:PASSWORD@HOST) or from --password-file, and
    /// refused here, where every user of the host could read it.
    // Several will be a quorum, which the last one alone must not stand for.
    #[arg(long, global = true, value_name = "URL", value_hint = ValueHint::Other, env = "RLOCK_URL", hide_env_values = true, action = ArgAction::Append)]
    pub url: Option<OsString>,
    /// Whether the URL came from the environment.
    #[arg(skip)]
    pub url_from_environment: bool,
    /// The file of defaults [default: /etc/rlock/config.toml]
    ///
    /// TOML, for example `url = "redis://db1"`, under the names of these long options: conflict-exit-code, hold-at-least,
    /// jitter, json, kill-after, label, max-runtime, no-forward, nonblock, on-lost, password-file, quiet, report, signal,
    /// store-timeout, ttl, url, verbose, wait, wait-replicas. Those of `run` are its alone. The order is: option,
    /// environment, file, default. There is no file per user, so that a run by hand meets the same store as cron.
    #[arg(long, global = true, value_name = "FILE", value_hint = ValueHint::FilePath, env = "RLOCK_CONFIG", hide_env_values = true)]
    pub config: Option<PathBuf>,
    /// Whether the file's name came from the environment.
    #[arg(skip)]
    pub config_from_environment: bool,
    /// How long the store may be silent before rlock gives up with 69 [default: 30s]
    #[arg(long, global = true, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub store_timeout: Option<String>,
    /// Read the store's password from this file, again at every connect
    #[arg(long, global = true, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub password_file: Option<PathBuf>,
    /// Print one JSON object a line instead of a table
    #[arg(long, global = true)]
    pub json: bool,
    /// Do not say that the lock is waited for; given twice (-qq), nor that it was busy
    #[arg(short, long, global = true, action = ArgAction::Count)]
    pub quiet: u8,
    /// Say also what passes by itself: renewals that failed, locks that were restored
    #[arg(short, long, global = true)]
    pub verbose: bool,
}

/// The subcommands.
#[derive(Debug, Subcommand)]
pub enum TaskArgs {
    /// Run a command while holding the lock.
    ///
    /// Waits for the lock unless -n is given, runs the command, and gives the lock back. The command keeps stdin, stdout,
    /// stderr, its terminal and its exit code. It finds RLOCK_KEY, RLOCK_TOKEN (a number that only grows for a key, for a
    /// resource that can refuse an older one) and RLOCK_CLAIM in its environment.
    ///
    /// If rlock is killed, its keeper ends the command. If both are killed, the kernel kills the command's first process, but
    /// not one that has changed user, and nothing that it has started. All die with rlock where it is the main process
    /// of a systemd service, and where it is PID 1: in a container, or under `unshare --pid --fork --mount-proc rlock run`.
    Run(Box<RunArgs>),
    /// Show who holds a key and who waits for it.
    ///
    /// Ends with 1 when one of the keys is free. A lock that is not rlock's is shown for what it is.
    Inspect(Inspect),
    /// List the keys that an rlock holds or waits for.
    ///
    /// A key that another program holds is listed only where an rlock waits for it; `inspect` shows it.
    List(List),
    /// Print how long the lease of a key still runs.
    ///
    /// A holder that lives renews its lease, so this is not when the key will be free. Ends with 1 when one of the keys
    /// is free.
    Ttl(Ttl),
    /// Take keys away from their holders.
    ///
    /// Shows the holder and asks. Then the holder's rlock is told to stop its command; the key passes when the command is
    /// dead, or when the lease of a holder that does not answer runs out. Waits until the key has passed. Of several keys
    /// all are asked about first; then each is taken away in its turn, and the greatest exit code counts.
    ForceRelease(ForceRelease),
    /// Print the completions of a shell.
    Completions(Completions),
}

/// What `run` takes.
#[derive(Debug, Args)]
#[command(after_long_help = AFTER_RUN, override_usage = "rlock run [OPTIONS] -k <KEY> [--] <COMMAND>...\n       rlock run [OPTIONS] -k <KEY> -c <STRING>")]
pub struct RunArgs {
    /// What to lock: 1 to 512 bytes of text
    #[arg(short, long = "key", value_name = "KEY", required = true, value_hint = ValueHint::Other)]
    pub keys: Vec<OsString>,
    /// How long the lease runs unless renewed, 2s to 24h [default: 30s]
    ///
    /// rlock renews it every third of this. It is how long others wait when this host dies, and how long the store
    /// may be away before the command is stopped. 5s and more is advised. A command with thousands of processes takes long
    /// to die, and is killed that much earlier: 8,000 processes and threads want a ttl of 3s, 30,000 one of 10s, 90,000
    /// one of 30s; of more not all may be dead when the lease ends.
    #[arg(long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub ttl: Option<String>,
    /// Do not wait: end with 75 when the lock is held
    #[arg(short, long, visible_alias = "nb", conflicts_with = "wait")]
    pub nonblock: bool,
    /// Wait at most this long for the lock, then end with 75 [default: for ever]
    #[arg(short, long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true, visible_alias = "timeout")]
    pub wait: Option<String>,
    /// Take the lock exclusively, which is the default
    #[arg(short = 'x', long, short_alias = 'e')]
    pub exclusive: bool,
    /// The exit code when the lock is busy [default: 75]
    #[arg(short = 'E', long, value_name = "N", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub conflict_exit_code: Option<String>,
    /// Do nothing, silently and with exit code 0, when the lock is held: -n -qq -E 0, the form for cron
    #[arg(long, conflicts_with_all = ["wait", "conflict_exit_code"])]
    pub skip: bool,
    /// What to do when the lease is about to be lost [default: terminate]
    #[arg(long, value_name = "WHAT")]
    pub on_lost: Option<OnLostArg>,
    /// The first signal of --on-lost terminate [default: TERM]
    #[arg(long, value_name = "SIGNAL", value_hint = ValueHint::Other)]
    pub signal: Option<String>,
    /// The time between that signal and KILL, at most a third of the ttl [default: a sixth of the ttl, at most 5s]
    #[arg(long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub kill_after: Option<String>,
    /// Stop the command when it has run this long, then end with 124 [default: never]
    ///
    /// Its whole tree gets the signal of --signal and, after --kill-after, KILL; then the lock is given back.
    /// A process that runs as somebody else (sudo) cannot be stopped: the lock is held until it has ended. `sudo rlock run`
    /// can stop it.
    #[arg(long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub max_runtime: Option<String>,
    /// Keep the lock until this long after the command's start, also when it ends sooner [default: 0]
    ///
    /// rlock ends with the command; the lease then runs out by itself. For a job that several hosts start at about the
    /// same time, and that is to run once.
    #[arg(long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub hold_at_least: Option<String>,
    /// Wait a random time, at most this long, before asking for the lock [default: 0]
    #[arg(long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub jitter: Option<String>,
    /// Hold the lock only while this many of the server's replicas have it too, else end with 69 [default: 0]
    ///
    /// Redis only. A renewal that too few replicas have in time does not count, and the command is stopped before the
    /// lease ends. It narrows what a failover can lose, and cannot rule it out.
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    pub wait_replicas: Option<String>,
    /// A word for people, shown beside the holder
    #[arg(long, value_name = "TEXT", value_hint = ValueHint::Other)]
    pub label: Option<OsString>,
    /// Append the outcome as one line of JSON to a file, or write it to an open descriptor
    #[arg(long, value_name = "FILE|fd:N", value_hint = ValueHint::FilePath)]
    pub report: Option<OsString>,
    /// Do not forward signals to the command
    ///
    /// For a sender that signals the whole process group, so that the command gets each signal once.
    #[arg(long)]
    pub no_forward: bool,
    /// Run this with /bin/sh
    #[arg(short = 'c', value_name = "STRING", conflicts_with = "command", value_hint = ValueHint::CommandString)]
    pub shell: Option<OsString>,
    /// The command and its arguments, passed on as they are
    #[arg(value_name = "COMMAND", trailing_var_arg = true, required_unless_present = "shell", value_hint = ValueHint::CommandWithArguments)]
    pub command: Vec<OsString>,
}

/// What to do when the lease is about to be lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum OnLostArg {
    /// The signal, then KILL: the command is dead before the lock can pass
    Terminate,
    /// KILL at once
    Kill,
    /// Say so and let the command go on without the lock
    Warn,
}

/// What `inspect` takes.
#[derive(Debug, Args)]
#[command(
    after_long_help = "Examples:\n  rlock inspect job:backup\n  rlock inspect --json job:backup | jq -r .holders[].host"
)]
pub struct Inspect {
    /// What is locked
    #[arg(value_name = "KEY", required = true, value_hint = ValueHint::Other)]
    pub keys: Vec<OsString>,
}

/// What `list` takes.
#[derive(Debug, Args)]
#[command(after_long_help = "Examples:\n  rlock list\n  rlock list 'job:*'")]
pub struct List {
    /// Only the keys that this glob matches: * ? [a-z]
    #[arg(value_name = "PATTERN", value_hint = ValueHint::Other)]
    pub pattern: Option<OsString>,
}

/// What `ttl` takes.
#[derive(Debug, Args)]
#[command(after_long_help = "Examples:\n  rlock ttl job:backup\n  rlock ttl --ms job:backup")]
pub struct Ttl {
    /// What is locked
    #[arg(value_name = "KEY", required = true, value_hint = ValueHint::Other)]
    pub keys: Vec<OsString>,
    /// In milliseconds: -1 for a lock without end, -2 for a free key
    #[arg(long)]
    pub ms: bool,
}

/// What `force-release` takes.
#[derive(Debug, Args)]
#[command(after_long_help = AFTER_FORCE_RELEASE)]
pub struct ForceRelease {
    /// What is locked
    #[arg(value_name = "KEY", required = true, value_hint = ValueHint::Other)]
    pub keys: Vec<OsString>,
    /// Only if this claim holds the key or waits for it, as `inspect` shows it
    #[arg(long, value_name = "CLAIM", value_hint = ValueHint::Other)]
    pub claim: Option<String>,
    /// Do not ask
    #[arg(short, long)]
    pub yes: bool,
    /// Pass the key on at once, while the holder's command may still run: two may run side by side
    #[arg(long)]
    pub now: bool,
    /// How long to wait for the key to pass [default: until the lease ends and 2s]
    #[arg(short, long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true, conflicts_with = "now")]
    pub wait: Option<String>,
}

/// What `completions` takes.
#[derive(Debug, Args)]
pub struct Completions {
    /// Which shell
    #[arg(value_name = "SHELL")]
    pub shell: Shell,
}

/// The shells that have completions.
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

const AFTER_RUN: &str = "\
Exit codes:
  the command's own; rlock dies of the signal that the command died of
  64   usage, or a question that nobody is there to answer
  69   the store is unreachable or failing
  70   a fault of rlock's own
  71   the operating system refused something that rlock needs
  73   the report cannot be opened
  75   busy: not obtained at once or within --wait (-E changes it)
  77   refused by the store: login or permission
  78   bad configuration, or a store that cannot do what was asked
  79   the lease was lost; the command was stopped
  124  the command ran as long as --max-runtime allows, and was stopped
  126  the command cannot be run
  127  the command was not found

Examples:
  rlock run -k job:backup -- pg_dump -Fc app -f app.dump
  rlock run -k deploy -w 10m -- ./deploy.sh
  rlock run -k job:report --skip -c 'make report > report.txt'";

const AFTER_FORCE_RELEASE: &str = "\
Exit codes:
  0    the key has passed, or was not held
  1    left alone: held by another claim, not confirmed, or not rlock's and without --now
  64   nobody is there to answer: give --yes
  75   the key has not passed within -w

Examples:
  rlock force-release job:backup
  rlock force-release --yes --claim 0123456789abcdef0123456789abcdef job:backup";

/// What stands for an option of flock(1) that rlock has not.
pub(super) fn flock_hint(option: &str) -> Option<&'static str> {
    Some(match option {
        "-s" | "--shared" => "shared locks are not offered yet, a lock is exclusive",
        "-u" | "--unlock" => {
            "the lock is given back when the command ends; rlock force-release KEY takes it away before"
        }
        "-o" | "--close" => "leave it out, the command never inherits the lock",
        "-F" | "--no-fork" => "leave it out, rlock stays beside the command to renew the lock and to give it back",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn the_definition_holds_together() {
        Cli::command().debug_assert();
    }

    #[test]
    fn no_help_text_shows_the_environment() {
        let help = Cli::command().render_long_help().to_string();
        assert!(help.contains("[env: RLOCK_URL]"), "{help}");
    }
}
