//! The options of `run`. Their doc comments are the help and the man page.

#![allow(clippy::doc_markdown, rustdoc::broken_intra_doc_links, reason = "these comments are printed as help")]
#![allow(clippy::struct_excessive_bools, reason = "a command-line flag is a bool")]

use std::ffi::OsString;

use clap::{Args, ValueEnum, ValueHint};

use super::lock::LockArgs;

/// The arguments of `run`.
#[derive(Debug, Args)]
#[command(after_long_help = AFTER_RUN, override_usage = "rlock run [OPTIONS] -k <KEY> [[--] <COMMAND>... | -c <STRING>]")]
pub struct RunArgs {
    /// Which lock to take.
    #[command(flatten)]
    pub lock: LockArgs,
    /// How soon a dead host's lock is freed; does not limit the command [default: 30s]
    ///
    /// The ttl is the length of the lease, from 2s to 24h. rlock renews the lease every third of the ttl, for as long
    /// as the command runs. A short ttl frees the lock sooner if this host dies. A long one lets the command survive a
    /// longer outage of the store.
    ///
    /// Use 5s or more. Use 30s or more if the command has thousands of processes, or hundreds of busy ones, since
    /// killing them takes time. See rlock-configuration(7).
    #[arg(long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub ttl: Option<String>,
    /// Exit 0 silently if the lock is held, for cron
    ///
    /// This is the same as -n -qq -E 0.
    #[arg(long, conflicts_with_all = ["wait", "conflict_exit_code"])]
    pub skip: bool,
    /// Only say whether the command would start, and why
    ///
    /// rlock starts nothing, takes no lock and writes nothing, so a read-only login is enough. It exits 0 if the
    /// command would start now, and 1 if the run would wait, skip or give up. A run that would be refused gets its real
    /// message and exit code. With --json, the verdict is one JSON object.
    #[arg(long)]
    pub dry_run: bool,
    /// Succeed once for this ID, such as a commit
    ///
    /// When the command exits 0 and was not interrupted by a signal, rlock records the ID as done. A later run with
    /// that ID exits 0 without taking the lock or starting the command. IDs are shared by all runs that have the same
    /// keys and the same --name.
    ///
    /// An ID has 1 to 256 bytes, and the command gets it in RLOCK_ONCE. The lock must be exclusive. See rlock-once(7).
    #[arg(long, value_name = "ID", conflicts_with = "once_per", value_hint = ValueHint::Other)]
    pub once: Option<OsString>,
    /// Succeed once per hour, day, week, month, DUR or cron time, on any host
    ///
    /// This is --once with the current period as the ID, by this host's clock when rlock starts. Days, weeks and months
    /// follow the local calendar. Hours and durations (1s to 200d) count from 1970-01-01 00:00 UTC. With a cron
    /// expression, such as '30 2 * * 1-5', a period lasts from one scheduled time to the next, in local time.
    ///
    /// Like cron, rlock does not catch up on a time that was long past when you added the expression. See
    /// rlock-once(7).
    #[arg(long, value_name = "PERIOD", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub once_per: Option<String>,
    /// Name the job, if several jobs share a key
    ///
    /// `status` judges each name separately, and still recognises the job after you edit its schedule or command. With
    /// --once or --once-per, each name has its own IDs, so a job that gets a new name may run again. A name has 1 to 64
    /// bytes. See rlock-once(7).
    #[arg(long = "name", visible_alias = "once-name", value_name = "NAME", value_hint = ValueHint::Other)]
    pub once_name: Option<OsString>,
    /// Start the command at most N times for one ID or period [default: no limit]
    ///
    /// Further runs end as if the lock were busy.
    #[arg(long, value_name = "N", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub attempts: Option<String>,
    /// Run this ID or period again: forget its success and its attempts
    ///
    /// With --supersede=N, this is a rollback: the run is not replaced by a higher build number, and once it has the
    /// lock, N counts as the highest.
    #[arg(long)]
    pub again: bool,
    /// Expect a success this often, or at cron times [default: by --once-per]
    ///
    /// A job that has no success in this time is overdue in `status`, `check` and `metrics`, on every host. A duration
    /// can be from 1s to a year, and must include the time that the command takes. The store remembers the expectation
    /// even if you remove this option. To end it, use `rlock retire`. See rlock-status(7).
    #[arg(long, value_name = "DUR|CRON", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub expect: Option<String>,
    /// Report the job as overdue if it has no success this long after its period began or its cron time
    ///
    /// The time counts from the scheduled time or the start of the period, and can be from 1s to a year. The option
    /// needs --once-per, or an --expect with a cron expression or a period such as day. Without it, a job may be a
    /// whole period late before it is overdue. See rlock-status(7).
    #[arg(long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub overdue_after: Option<String>,
    /// Count these exit codes of the command as 0, as in 24 or 1,100-127
    ///
    /// Use this for a command that ends with a warning when its work is done, such as rsync with 24. rlock exits 0, and
    /// --once and the log see a success. The log and the report keep the real code as command_code. rlock's own codes
    /// and a death by signal never count as 0. With -c, the command is the shell, so its exit code counts.
    #[arg(long, value_name = "LIST", action = clap::ArgAction::Append, value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub success_codes: Option<String>,
    /// What to do when the lease is about to be lost [default: terminate]
    #[arg(long, value_name = "WHAT", ignore_case = true)]
    pub on_lost: Option<OnLostArg>,
    /// Kill a command that has been paused for this long, 1s to 24h [default: 1h]
    ///
    /// With --on-lost pause, the command resumes when the store answers again, unless another run has taken the lock.
    /// The command's connections and transactions stay open meanwhile. See rlock-fencing(7).
    #[arg(long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub pause_at_most: Option<String>,
    /// The signal that --on-lost terminate sends first [default: TERM]
    #[arg(long, value_name = "SIGNAL", value_hint = ValueHint::Other)]
    pub signal: Option<String>,
    /// The time between --signal and KILL [default: a sixth of the ttl, at most 5s]
    ///
    /// If the lease is being lost, the command gets at most a third of the ttl.
    #[arg(long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub kill_after: Option<String>,
    /// Stop the command after this long and exit 124 [default: never]
    ///
    /// The whole process tree gets --signal, then KILL after --kill-after, and the lock is released. If a process runs
    /// as another user (sudo), rlock cannot stop it, and holds the lock until the process exits. To avoid this, use
    /// `sudo rlock run`.
    #[arg(long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub max_runtime: Option<String>,
    /// Keep the lock this long after the command starts, even if it exits sooner [default: 0]
    ///
    /// Use this to keep a minimum time between the starts of two runs. rlock still exits when the command does, but the
    /// key stays held, even if the command has failed. For one success in each period, use --once-per.
    #[arg(long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub hold_at_least: Option<String>,
    /// Hold the lock until every process that the command started has ended, even a daemon
    ///
    /// rlock waits even if the command's first process has failed, and then exits with that process's code. All the
    /// processes are stopped if the lease is lost, if --max-runtime runs out, or if rlock gets TERM, INT, HUP or QUIT.
    /// See rlock-processes(7).
    #[arg(long)]
    pub hold_tree: bool,
    /// Release the lock when the command's first process exits, and leave the others running
    ///
    /// By default, rlock holds the lock until the command's background processes have ended (for at most 30s if the
    /// first process has failed). It does not wait for daemons, such as processes that listen on a socket or were
    /// started with setsid -f. See rlock-processes(7).
    #[arg(long, conflicts_with = "hold_tree")]
    pub leave_running: bool,
    /// Stop when the process that started rlock dies
    ///
    /// A waiting rlock leaves the queue. A running command gets TERM, even with --no-forward, or KILL if rlock was
    /// started with TERM ignored. Only the direct parent counts.
    #[arg(long)]
    pub die_with_parent: bool,
    /// Sleep for a random time up to this long before requesting the lock [default: 0]
    #[arg(long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub jitter: Option<String>,
    /// Require this many replicas to acknowledge the lock, or exit 69
    ///
    /// Redis only. This makes losing a lock in a failover less likely, but not impossible. If too few replicas
    /// acknowledge a renewal in time, rlock stops the command before the lease expires.
    ///
    /// Under Sentinel and in a cluster, rlock checks even without this option that the master has not been cut off. The
    /// value 0 turns that check off, and then two commands can run at once in a network partition. See
    /// rlock-redis-failover(7).
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    pub wait_replicas: Option<String>,
    /// Queue on this host first, so that only one of its waiters queues in the store
    ///
    /// rlock takes each key in the user's `local:` store first, and then in the configured store. Waiters on a host
    /// keep their order, and hosts take turns. If the host's first waiter is suspended, the host's other waiters wait
    /// for its ttl. If the configured store is local, this option has no effect.
    #[arg(long)]
    pub local_first: bool,
    /// Append the outcome as one line of JSON to a file, an open descriptor, or stdout (-)
    #[arg(long, value_name = "FILE|fd:N", value_hint = ValueHint::FilePath)]
    pub report: Option<OsString>,
    /// Write the run's Prometheus metrics to this file at the end; - is stdout
    ///
    /// Each run replaces the file, unless rlock is killed. So if several jobs share this setting, name a directory:
    /// each key and each --name then gets its own file there. If you name a file, its metrics have its path in the
    /// label `file`. See rlock-monitoring(7).
    #[arg(long, value_name = "FILE|DIR", value_hint = ValueHint::FilePath)]
    pub metrics: Option<OsString>,
    /// If the command fails, store the last 2 KiB of its stderr, for `history`
    ///
    /// Whoever can read the store can read this text. It includes stdout if both go to the same file or pipe. rlock
    /// still passes all output on, but unless stderr is a file, the command gets a pipe there, and so sees no terminal.
    #[arg(long)]
    pub keep_stderr: bool,
    /// Warn if the lock has been held for longer than this, even with --skip or -qq
    ///
    /// A run that finds the lock busy prints the warning, and its exit code stays the same. cron mails the warning to
    /// you, so you learn of a stuck job.
    #[arg(long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub warn_held: Option<String>,
    /// Exit 75 at once if more than N are already waiting
    #[arg(long, value_name = "N", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub max_queue: Option<String>,
    /// Do not forward signals to the command
    ///
    /// Use this if whatever signals rlock also signals the command, but at a different time. Otherwise the command
    /// could get the signal twice. See rlock-processes(7).
    #[arg(long)]
    pub no_forward: bool,
    /// The shell for -c, such as bash [default: /bin/sh]
    #[arg(long = "shell", value_name = "PATH", value_hint = ValueHint::CommandName)]
    pub shell_path: Option<OsString>,
    /// Run this shell command, for pipes and redirections
    ///
    /// Put the job's >, | and && inside the string, so that they run under the lock. A pipeline has the exit code of
    /// its last part. To make it fail when any part fails, write:
    ///
    /// --shell bash -c 'set -o pipefail; ./dump.sh | gzip > dump.gz'
    ///
    /// With --once or --once-per, rlock refuses a pipeline that has neither pipefail nor --shell. See rlock-options(7).
    #[arg(short = 'c', visible_alias = "command", value_name = "STRING", conflicts_with = "command", value_hint = ValueHint::CommandString)]
    pub shell: Option<OsString>,
    /// The command, passed verbatim, so put rlock's options before it [default: from the config file]
    ///
    /// If you pass no command, no -c and no --, rlock runs the `command` that the config file has for the key. See
    /// rlock-configuration(7).
    #[arg(value_name = "COMMAND", trailing_var_arg = true, value_hint = ValueHint::CommandWithArguments)]
    pub command: Vec<OsString>,
}

impl RunArgs {
    /// Returns arguments in which only the `lock` options are set.
    pub(crate) fn with_only(lock: LockArgs) -> Self {
        Self {
            lock,
            ttl: None,
            skip: false,
            dry_run: false,
            once: None,
            once_per: None,
            once_name: None,
            attempts: None,
            again: false,
            expect: None,
            overdue_after: None,
            success_codes: None,
            on_lost: None,
            pause_at_most: None,
            signal: None,
            kill_after: None,
            max_runtime: None,
            hold_at_least: None,
            hold_tree: false,
            leave_running: false,
            die_with_parent: false,
            jitter: None,
            wait_replicas: None,
            local_first: false,
            report: None,
            metrics: None,
            keep_stderr: false,
            warn_held: None,
            max_queue: None,
            no_forward: false,
            shell_path: None,
            shell: None,
            command: Vec::new(),
        }
    }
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

const AFTER_RUN: &str = "\
Exit codes:
  the command's own; if a signal killed the command or ended the wait, rlock dies of that signal
  0    also for a code in --success-codes, if the ID of --once is already done, and with --skip if the lock is busy
  1    with --dry-run, the run would wait, skip or give up
  64   a usage error, or a wait that could never end
  69   the store is unreachable or failing
  70   an internal error in rlock, or its keeper process was killed
  71   the operating system refused something that rlock needs
  73   the report cannot be opened
  75   busy (-n, -w, --max-queue, --attempts), superseded, or removed from the queue (-E changes the code); the CI job had ended
  77   refused by the store: login or permission
  78   bad configuration, or a store that cannot do what was asked
  79   the lease was lost; the command was stopped or not run (with --on-lost warn it runs on)
  124  --max-runtime expired, and the command was stopped
  126  the command cannot be run
  127  the command was not found

Examples:
  rlock run -k job:backup -- pg_dump -Fc app -f app.dump
  rlock run -k job:deploy -w 10m -- ./deploy.sh
  rlock run -k job:log --shell bash -c 'set -o pipefail; report | gzip > r.gz'
  rlock run -k job:report --skip --once-per day -- report
  rlock run -k job:build --permits 4 --max-runtime 1h -- make
  rlock run -k job:prune    # with `command` in the config file";
