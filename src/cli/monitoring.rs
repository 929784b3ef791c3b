//! The options of the subcommands that read the log. Their doc comments are the help and the man pages.

#![allow(clippy::doc_markdown, rustdoc::broken_intra_doc_links, reason = "these comments are printed as help")]

use std::ffi::OsString;

use clap::{Args, Subcommand, ValueHint};

use super::common_codes::common_codes;

/// The subcommands that read the log.
#[derive(Debug, Subcommand)]
pub enum MonitorArgs {
    /// Show the state of every job, problems first.
    ///
    /// A job is the recurring work under a key. Each --name has its own row, in which DETAIL begins with the name. The
    /// runs without a name share a row. These states are problems:
    ///
    /// failing: the job has failed and has not succeeded since, or it keeps failing on one host.
    ///
    /// stuck: a run has held the key for longer than its --warn-held, or has blocked others for much longer than the
    /// job usually takes.
    ///
    /// overdue: the job has not succeeded in the time that --expect, --once-per or --overdue-after allows.
    ///
    /// missing: the config file expects the job, but the log has no run of it.
    ///
    /// misconfigured: rlock refuses the job's runs because of a mistake in the config file, or damaged data in the
    /// store. A row with the key * means that the store cannot write its log.
    ///
    /// RECENT shows the last ten runs: a check mark or + for a success, a cross or x for a failure, and a dot for a
    /// lock that was released without an exit code, as after `acquire`.
    ///
    /// Advice on each problem follows the table, on stderr. If a terminal is too small for both, pass a key to see its
    /// advice. For how each state is decided, see rlock-status(7).
    #[command(after_long_help = AFTER_STATUS)]
    Status {
        /// Include only these keys, or those that match these globs: * ? [a-z]
        #[arg(value_name = "PATTERN", value_hint = ValueHint::Other)]
        patterns: Vec<OsString>,
        /// Redraw every second until q; if not on a terminal or with --json, print a line per change
        #[arg(long)]
        watch: bool,
    },
    /// Show what happened to a key.
    ///
    /// Prints the key's log, oldest first and in the local time zone: who got the lock, how each run ended, and who
    /// lost the lock or force-released it. The logs of several keys are merged. The last failure stays in the log until
    /// a success follows.
    ///
    /// If a known key is spelled exactly like PATTERN, only that key is shown, even if it contains * or ?.
    #[command(after_long_help = AFTER_HISTORY)]
    History {
        /// Include only these keys, or those that match these globs: * ? [a-z]
        #[arg(value_name = "PATTERN", value_hint = ValueHint::Other)]
        patterns: Vec<OsString>,
        /// A key by its exact name, never a glob; may be repeated
        #[arg(short, long = "key", value_name = "KEY", display_order = 0, value_hint = ValueHint::Other)]
        keys: Vec<OsString>,
        /// Show only entries newer than this, such as 24h, yesterday, 03:00 or '2026-12-29 14:05' in local time
        #[arg(long, value_name = "DUR|DATE", value_hint = ValueHint::Other, allow_negative_numbers = true)]
        since: Option<String>,
        /// Show only the last N entries
        #[arg(short = 'n', long, value_name = "N", value_hint = ValueHint::Other, allow_negative_numbers = true)]
        lines: Option<String>,
        /// Show only runs that failed, timed out waiting, were lost or were force-released
        #[arg(long)]
        failed: bool,
        /// Show only the runs that have this --name
        #[arg(long, value_name = "NAME", value_hint = ValueHint::Other)]
        name: Option<OsString>,
    },
    /// Summarise the runs of each key.
    ///
    /// Counts the runs in each key's log by result, and shows how long they held and waited. A run counts only after it
    /// has ended. To see the runs that still hold or wait, use rlock list.
    ///
    /// BUSY counts the runs that did not get the lock, and GAVE UP those among them whose --wait ran out. ALREADY DONE
    /// counts the runs that --once or --once-per skipped. TRIMMED counts older runs that are no longer in the log,
    /// because of --log-entries or --log-max-age.
    ///
    /// SPAN is how far back the log goes, and IN USE is the part of that time in which the counted runs held the key.
    #[command(after_long_help = AFTER_STATS)]
    Stats {
        /// Include only these keys, or those that match these globs: * ? [a-z]
        #[arg(value_name = "PATTERN", value_hint = ValueHint::Other)]
        patterns: Vec<OsString>,
        /// Count only runs that ended since then, such as 24h, yesterday, 03:00 or '2026-12-29 14:05' in local time
        #[arg(long, value_name = "DUR|DATE", value_hint = ValueHint::Other, allow_negative_numbers = true)]
        since: Option<String>,
    },
    /// Check that a job still succeeds and is not stuck.
    ///
    /// Prints one line per key, problems first, in the form of a monitoring plugin. With -q, prints only the problems,
    /// so that cron sends mail only if there is a problem. Without --max-age, --max-held or --max-queue, it reports the
    /// same problems as `rlock status`.
    Check(CheckArgs),
    /// Print metrics in the Prometheus text format.
    ///
    /// Covers every key that has a holder, a waiter or a log. rlock-monitoring(7) lists the metrics.
    #[command(after_long_help = AFTER_METRICS)]
    Metrics {
        /// Include only these keys, or those that match these globs: * ? [a-z]
        #[arg(value_name = "PATTERN", value_hint = ValueHint::Other)]
        patterns: Vec<OsString>,
        /// Replace this file atomically instead, for node_exporter's textfile collector; - is stdout
        #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
        output: Option<OsString>,
    },
    /// Stop expecting a job, or dismiss a failure.
    ///
    /// Without options, this retires every job of the key: it is no longer overdue or failing, and `status` hides it
    /// until its next run that is not skipped. The lock, its tokens, the IDs of --once and the log stay as they are. To
    /// end only one problem, use the options that `rlock status` prints for it.
    ///
    /// A glob leaves out the keys that have nothing to end. If a known key is spelled exactly like PATTERN, only that
    /// key is meant. Each change is reported on stderr. See rlock-status(7).
    #[command(after_long_help = AFTER_RETIRE)]
    Retire {
        /// The keys, or globs that match them: * ? [a-z]
        #[arg(value_name = "PATTERN", required_unless_present = "keys", value_hint = ValueHint::Other)]
        patterns: Vec<OsString>,
        /// A key by its exact name, never a glob; may be repeated
        #[arg(short, long = "key", value_name = "KEY", display_order = 0, value_hint = ValueHint::Other)]
        keys: Vec<OsString>,
        /// Retire only this job of the key: NAME, NAME@SCHEDULE, or @SCHEDULE if it has no name
        #[arg(long, value_name = "JOB", display_order = 1, value_hint = ValueHint::Other)]
        job: Option<OsString>,
        /// Dismiss only the failures on this host, of all jobs or of --job, and still expect the next run
        #[arg(long, value_name = "HOST", display_order = 2, value_hint = ValueHint::Other)]
        host: Option<OsString>,
        /// Dismiss the failures and missed runs so far, of all jobs or of --job, and expect the next run
        #[arg(long, conflicts_with = "host", display_order = 3)]
        dismiss: bool,
    },
}

/// The arguments of `check`.
#[derive(Debug, Args)]
#[command(after_long_help = AFTER_CHECK)]
pub struct CheckArgs {
    /// The keys; all by default
    #[arg(value_name = "KEY", value_hint = ValueHint::Other)]
    pub keys: Vec<OsString>,
    /// Check only the job that has this --name
    #[arg(long, value_name = "NAME", value_hint = ValueHint::Other, conflicts_with = "shared")]
    pub name: Option<OsString>,
    /// Fail unless a run has succeeded within this time
    ///
    /// If a job on the key is failing or overdue, it needs a success of its own within this time.
    #[arg(long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub max_age: Option<String>,
    /// Apply --max-age to the shared runs
    ///
    /// Without this option, shared runs count only if the key has no other runs.
    #[arg(long)]
    pub shared: bool,
    /// Fail if a holder has had the key for longer than this, or if the log has no run
    #[arg(long, value_name = "DUR", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub max_held: Option<String>,
    /// Fail if more than N are waiting, or if the log has no run
    #[arg(long, value_name = "N", value_hint = ValueHint::Other, allow_negative_numbers = true)]
    pub max_queue: Option<String>,
}

const AFTER_HISTORY: &str = concat!(
    "Exit codes:
  0    done, even if there are no entries",
    common_codes!(64, 69, 70, 71, 77),
    "
  78   bad configuration, a server that keeps no log, or a damaged log

Examples:
  rlock history job:backup
  rlock history --failed --since 24h
  rlock history -n 20 'job:*'"
);

const AFTER_STATS: &str = concat!(
    "Exit codes:
  0    done, even if no key matches",
    common_codes!(64, 69, 70, 71, 77),
    "
  78   bad configuration, a server that keeps no log, or a damaged log

Examples:
  rlock stats
  rlock stats --since 24h 'job:*'"
);

const AFTER_METRICS: &str = concat!(
    "Exit codes:
  0    done",
    common_codes!(64, 69, 70, 71),
    "
  73   the file of --output cannot be written
  77   refused by the store: login or permission
  78   bad configuration, or a key is damaged and only the others are shown

Examples:
  rlock metrics 'job:*'
  rlock metrics --output rlock.prom"
);

const AFTER_CHECK: &str = "\
Exit codes:
  0    every key is in order
  1    at least one is not
  64   a usage error, such as a glob in place of a key
  69   unknown: the store is unreachable or failing
  70   unknown: an internal error in rlock
  71   unknown: the operating system refused something that rlock needs
  77   unknown: refused by the store
  78   unknown: bad configuration, or the store does not keep the data to check (for long enough)

Examples:
  rlock check
  rlock check job:backup --max-age 25h --max-held 2h
  rlock check job:app --name dump --max-age 25h
  rlock check -q job:deploy --max-queue 5";

const AFTER_STATUS: &str = concat!(
    "Exit codes:
  0    no job has a problem
  1    a job has a problem, there are no jobs, or a pattern matches no job",
    common_codes!(64, 69, 70, 71, 77),
    "
  78   bad configuration, or a log that is turned off, or a damaged log or record

Examples:
  rlock status
  rlock status -q 'job:*'"
);

const AFTER_RETIRE: &str = concat!(
    "Exit codes:
  0    every job is retired, or its problems are dismissed
  1    at least one is unknown or still expected, or a key or a whole glob has nothing to end",
    common_codes!(64, 69, 70, 71, 77),
    "
  78   bad configuration, or a log that is turned off or damaged

Examples:
  rlock retire --dismiss job:backup
  rlock retire job:backup
  rlock retire --job prune job:backup
  rlock retire --host web2 '*'
  rlock retire 'test:*'"
);
