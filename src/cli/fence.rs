//! The options of `fence`. Their doc comments are the help and the man page.

#![allow(clippy::doc_markdown, reason = "these comments are printed as help, where backticks are noise")]

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, ValueHint};

/// Run a command unless a newer fencing token has been seen.
///
/// Use this on the host that the lock protects. rlock waits for any earlier command, and locks the state file. If the
/// token is lower than the token in the file, rlock exits 76. Otherwise it syncs the token to disk and runs the
/// command. It uses no store and no config file. The command keeps its stdin, stdout, stderr, terminal, environment and
/// exit code, and rlock forwards signals to it.
///
/// The file stays locked while the command runs. If rlock or the command is killed, all the command's processes are dead
/// before the file is unlocked. After a normal exit, background processes hold the lock through an inherited descriptor,
/// as with flock. `man rlock-fencing` has the details, and the same check for databases and object stores.
#[derive(Debug, Args)]
#[command(after_long_help = AFTER_FENCE, override_usage = USAGE)]
pub struct FenceArgs {
    /// The file that records the highest token seen, one per key; created if missing
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub state: PathBuf,
    /// The lock holder's RLOCK_TOKEN
    #[arg(long, value_name = "N", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub token: String,
    /// Exit 75 at once if the state file is locked
    #[arg(short, long, conflicts_with = "wait")]
    pub nonblock: bool,
    /// Wait at most this long for the state file, then exit 75 [default: forever]
    #[arg(short, long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub wait: Option<String>,
    /// Stop a command that runs under a lower token, instead of waiting for it
    #[arg(long)]
    pub evict: bool,
    /// The shell for -c, such as bash [default: /bin/sh]
    #[arg(long = "shell", value_name = "PATH", value_hint = ValueHint::CommandName)]
    pub shell_path: Option<OsString>,
    /// Run this shell command
    #[arg(short = 'c', value_name = "STRING", conflicts_with = "command", value_hint = ValueHint::CommandString)]
    pub shell: Option<OsString>,
    /// The command and its arguments, passed verbatim
    #[arg(value_name = "COMMAND", trailing_var_arg = true, required_unless_present = "shell", value_hint = ValueHint::CommandWithArguments)]
    pub command: Vec<OsString>,
}

const USAGE: &str = "\
rlock fence [OPTIONS] --state <FILE> --token <N> [--] <COMMAND>...
       rlock fence [OPTIONS] --state <FILE> --token <N> -c <STRING>";

const AFTER_FENCE: &str = "\
Exit codes:
  the command's own; if a signal killed the command or ended the wait, rlock dies of that signal
  64   a usage error
  70   an internal error in rlock, or its keeper process died; the command was killed
  71   the state file cannot be opened, locked or written, or another system error
  75   the state file is still locked (-n, -w); the command was not run, the token not recorded
  76   the token is too old; the command was not run
  78   the state file is damaged, or was replaced during the wait
  79   a higher token has evicted the command
  126  the command cannot be run
  127  the command was not found

Examples:
  rlock fence --state /var/lib/app.fence --token \"$RLOCK_TOKEN\" -- ./install.sh
  ssh web1 rlock fence --evict --state f --token \"$RLOCK_TOKEN\" ./up";
