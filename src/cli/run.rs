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
    /// Frees a dead host's lock; does not limit the command [default: 30s]
    ///
    /// The ttl is the length of the lease, from 2s to 24h, and rlock renews the lease every third of it. The ttl limits
    /// how long other runs wait if this host dies, and how long the store can be down before the command is stopped.
    /// Use 5s or more. If the command has thousands of processes, or hundreds of busy processes, killing it takes
    /// longer, so use 30s or more. If KILL came too late, rlock says so.
    #[arg(long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub ttl: Option<String>,
    /// Exit 0 silently if the lock is held, for cron; same as -n -qq -E 0
    #[arg(long, conflicts_with_all = ["wait", "conflict_exit_code"])]
    pub skip: bool,
    /// Only say whether the command would start, and why
    ///
    /// rlock starts nothing, takes no lock and writes nothing, so a login that may only read is enough. It exits 0 if
    /// the command would start now, and 1 if the run would wait, skip or give up. A run that would be refused gets its
    /// real message and exit code. With --json, the verdict is one JSON object.
    #[arg(long)]
    pub dry_run: bool,
    /// Succeed once for this ID, such as a commit
    ///
    /// If the job has already succeeded for this ID, rlock exits 0 without taking the lock or starting the command.
    /// Runs belong to the same job if they have the same keys and the same --name. The lock must be exclusive.
    ///
    /// If the command exits with 0 and was not told to stop, rlock records the ID as done. The command gets the ID in
    /// RLOCK_ONCE. An ID has 1 to 256 bytes. See rlock-once(7).
    #[arg(long, value_name = "ID", conflicts_with = "once_per", value_hint = ValueHint::Other)]
    pub once: Option<OsString>,
    /// Succeed once per hour, day, week, month, DUR or cron time, on any host
    ///
    /// This is --once with the current period as the ID. The period comes from this host's clock when rlock starts.
    /// Day, ISO week and month are those of the local calendar. Hours and durations (1s to 200d) count from 1970-01-01
    /// 00:00 UTC. With a cron expression of five fields, such as '30 2 * * 1-5', a period lasts from one scheduled time
    /// to the next, in local time. An expression that is new to the job does not catch up a time that is over 30 minutes
    /// past, unless that work is owed.
    #[arg(long, value_name = "PERIOD", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub once_per: Option<String>,
    /// Name the job, to tell it from others on its keys
    ///
    /// `status` judges each name separately, and keeps track of it if you edit its schedule and command. With --once or
    /// --once-per, each name has its own IDs, so a job that gets a new name may run again (see rlock-once(7), Naming a
    /// job). A name has 1 to 64 bytes.
    #[arg(long = "name", visible_alias = "once-name", value_name = "NAME", value_hint = ValueHint::Other)]
    pub once_name: Option<OsString>,
    /// Start the command at most N times for one ID, then end as if the lock were busy [default: no limit]
    #[arg(long, value_name = "N", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub attempts: Option<String>,
    /// Forget the success and the attempts of this ID, and run it
    ///
    /// With --supersede=N, no higher build number displaces this run, so you can use it for a rollback. When the run
    /// gets the lock, N replaces the highest build number on record.
    #[arg(long)]
    pub again: bool,
    /// Expect a success this often, or at cron times [default: by --once-per]
    ///
    /// A duration can be from 1s to a year. If the job has no success for this long, it is overdue, so include the time
    /// that the command takes. The store keeps the expectation for `status`, `check` and `metrics` on every host.
    /// Removing this option does not end the expectation. To end it, use `rlock retire`.
    #[arg(long, value_name = "DUR|CRON", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub expect: Option<String>,
    /// Let status report a due job that has no success after this long
    ///
    /// The time counts from a scheduled time or the start of a period, and can be from 1s to a year. The option needs
    /// --once-per, or an --expect with a cron expression or a period such as day.
    ///
    /// Without this option, two rules apply. If a job has a cron expression, last started on time and is not running,
    /// it is overdue an hour after its next scheduled time. Any other job is overdue after a whole period without a
    /// success.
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
    /// The command's connections and transactions stay open meanwhile; see "Pausing during an outage" in
    /// rlock-fencing(7).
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
    /// rlock exits when the command exits. The key stays held until the time is over, even if the command has failed.
    /// Use this to keep a minimum time between the starts of two runs. For one success in each period, use --once-per.
    #[arg(long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub hold_at_least: Option<String>,
    /// Hold the lock until every process that the command started has ended, even a daemon
    ///
    /// rlock then also waits if the first process has failed, and exits with that process's code. A lost lease,
    /// --max-runtime, TERM, INT, HUP and QUIT stop them all.
    #[arg(long)]
    pub hold_tree: bool,
    /// End the run with the command's first process, and let the others run on without the lock
    ///
    /// By default rlock waits for the command's background processes, but for only 30s if the first process has failed.
    /// Only daemons run on, such as those that listen on a socket or were started with setsid -f.
    #[arg(long, conflicts_with = "hold_tree")]
    pub leave_running: bool,
    /// Act as on TERM when the process that started rlock dies
    ///
    /// A waiting rlock leaves the queue. A running command gets TERM, even with --no-forward. If rlock was started with
    /// TERM ignored, the command gets KILL instead. Only the direct parent counts.
    #[arg(long)]
    pub die_with_parent: bool,
    /// Sleep for a random time up to this long before requesting the lock [default: 0]
    #[arg(long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub jitter: Option<String>,
    /// Require this many replicas to acknowledge the lock, or exit 69
    ///
    /// Redis only. A renewal counts only if enough replicas acknowledge it in time; otherwise the command is stopped
    /// before the lease expires. This makes losing a lock in a failover less likely, but not impossible.
    ///
    /// Under Sentinel and in a cluster, rlock confirms that a master has not been cut off, even without this option.
    /// The value 0 turns this confirmation off, and then two commands can run at once in a network partition. See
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
    /// Replace this file with the run's Prometheus metrics at the end, unless rlock is killed; - is stdout
    ///
    /// If you name a directory, each key and each --name gets its own file there. If several jobs share this setting,
    /// name a directory. The metrics in a file that you name have its path in the label `file`.
    #[arg(long, value_name = "FILE|DIR", value_hint = ValueHint::FilePath)]
    pub metrics: Option<OsString>,
    /// If the command fails, store the last 2 KiB of its stderr, for `history`
    ///
    /// If stderr is not a file, the command gets a pipe in its place, and so sees no terminal there. rlock still passes
    /// all output on. If stdout goes to the same file or pipe as stderr, the stored text includes stdout. Whoever can
    /// read the store can read this text.
    #[arg(long)]
    pub keep_stderr: bool,
    /// If the lock is busy and has been held for longer than this, say so even with --skip or -qq
    ///
    /// The exit code stays the same. Under cron the warning is sent by mail, so you learn of a stuck job.
    #[arg(long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub warn_held: Option<String>,
    /// Exit 75 at once if more than N are already waiting
    #[arg(long, value_name = "N", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub max_queue: Option<String>,
    /// Do not forward signals to the command
    ///
    /// Use this if the sender signals the command itself, at another time than rlock.
    #[arg(long)]
    pub no_forward: bool,
    /// The shell for -c, such as bash [default: /bin/sh]
    #[arg(long = "shell", value_name = "PATH", value_hint = ValueHint::CommandName)]
    pub shell_path: Option<OsString>,
    /// Run this string with the shell
    ///
    /// Put any >, | or && that belongs to the job inside the string. A pipeline has the exit code of its last part, so
    /// with --once or --once-per it needs pipefail or --shell. To make it fail when any part fails, write:
    ///
    /// --shell bash -c 'set -o pipefail; ./dump.sh | gzip > dump.gz'
    #[arg(short = 'c', visible_alias = "command", value_name = "STRING", conflicts_with = "command", value_hint = ValueHint::CommandString)]
    pub shell: Option<OsString>,
    /// The command and its arguments, passed verbatim [default: from the config file]
    ///
    /// Without a command, -c and --, rlock runs the `command` that the config file has for the key. See "A job's
    /// command" in rlock-configuration(7).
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
