//! The works that are measured, as lines of bash.
//!
//! The store has `$N` jobs, from `job-0` on. The lines share a working directory, and `rlock` is on their `PATH`.

#[derive(Clone, Copy)]
pub(crate) struct Work<'a> {
    pub(crate) name: &'a str,
    /// The line that is measured.
    pub(crate) line: &'a str,
    /// The lines that prepare the work and clean up after it, which are not measured.
    pub(crate) around: [&'a str; 2],
    /// Whether `line` gets a new store of the same kind, instead of the store with the jobs. The line that prepares it
    /// then gets the jobs in a local store.
    pub(crate) needs_empty_store: bool,
}

impl<'a> Work<'a> {
    pub(crate) const fn new(name: &'a str, line: &'a str) -> Self {
        Self { name, line, around: [""; 2], needs_empty_store: false }
    }

    const fn between(self, before: &'a str, after: &'a str) -> Self {
        Self { around: [before, after], ..self }
    }
}

const ACQUIRE: &str = "rlock acquire --ttl 1h -kjob-{0..63} >claim";
const RELEASE: &str = "rlock release $(<claim)";
const FREEZE: &str = "rlock freeze '*' --for 1h";
const UNFREEZE: &str = "rlock unfreeze '*'";
/// Writes a config file with twice as many tables as there are jobs. Every name begins with a star.
const TABLES: &str = r#"printf '[keys."*-%d"]\nexpect = "1h"\n' $(seq $((2 * N))) >tables"#;
/// Writes a config file that has the command of every job.
const COMMANDS: &str = r#"printf '[keys.job-%d]\ncommand = ["true"]\nexpect = "1h"\n' $(seq 0 $((N - 1))) >commands"#;
/// Writes a pattern for every job, and as many patterns that match nothing.
const PATTERNS: &str = r"printf 'j?b-%d\n' $(seq 0 $((2 * N - 1))) >patterns";
/// Freezes every job with a claim for `renew` and `release`.
const FREEZE_WITH_CLAIMS: &str = "rlock freeze '*' --for 1h --format word >claim";
/// Lets 3 named jobs fail on one key for every 100 jobs of the store. A key keeps 32 at most.
const FAILURES: &str = "for n in $(seq $((N * 3 / 100))); do rlock run -k job-4 --name n$n --once-per day false; done";
/// Presses TAB after `rlock inspect job-`, and exits 2 unless every job is offered.
const TAB: &str = ". ./completions; COMP_WORDS=(rlock inspect job-) COMP_CWORD=2 COMP_LINE='rlock inspect job-'
    COMP_POINT=${#COMP_LINE}; _rlock_words rlock 2>/dev/null; ((${#COMPREPLY[@]} >= N)) || exit 2";

/// The works that only read come first, so that they all find the same jobs.
pub(crate) const WORKS: &[Work<'_>] = &[
    Work::new("status", "rlock status"),
    Work::new("status-5-patterns", r"rlock status job-\*{0..4}"),
    Work::new("status-50-names", "rlock status job-{0..49}"),
    Work::new("status-tables", "rlock status --config tables").between(TABLES, ""),
    Work::new("status-commands", "rlock status --config commands").between(COMMANDS, ""),
    // A watch ends with its reader.
    Work::new("status-watch", "rlock status --watch | head -n 1"),
    Work::new("check", "rlock check"),
    Work::new("check-max-age", "rlock check --max-age 1h $(seq -f job-%g 0 $((N - 1)))"),
    Work::new("metrics", "rlock metrics"),
    Work::new("stats", "rlock stats"),
    Work::new("history", "rlock history"),
    Work::new("history-10-lines", "rlock history -n 10"),
    Work::new("history-pattern", "rlock history 'job-*'"),
    Work::new("history-pattern-10-lines", "rlock history -n 10 'job-*'"),
    Work::new("history-many-patterns", "rlock history -n 10 $(<patterns)").between(PATTERNS, ""),
    Work::new("list", "rlock list"),
    Work::new("list-all", "rlock list --all '*'"),
    Work::new("inspect", "rlock inspect job-1"),
    Work::new("inspect-50-names", "rlock inspect job-{0..49}"),
    Work::new("ttl-50-names", "rlock ttl job-{0..49}"),
    Work::new("doctor", "rlock doctor"),
    Work::new("doctor-tables", "rlock doctor --config tables").between(TABLES, ""),
    Work::new("doctor-command", "rlock doctor --config commands -k job-1").between(COMMANDS, ""),
    Work::new("dry-run", "rlock run --dry-run -k job-1 true"),
    Work::new("dry-run-first-of-period", "rlock run --dry-run -k job-2 --once-per day true"),
    Work::new("dry-run-64-keys", "rlock run --dry-run -kjob-{0..63} true"),
    Work::new("dry-run-command", "rlock run --dry-run --config commands -k job-1").between(COMMANDS, ""),
    Work::new("completions-tab", TAB).between("rlock completions bash >completions", ""),
    Work::new("export", "rlock export"),
    Work { needs_empty_store: true, ..Work::new("import", "rlock import export").between("rlock export >export", "") },
    Work {
        needs_empty_store: true,
        ..Work::new("import-from-terminal", "rlock import export").between(r"rlock export | sed 's/$/\r/' >export", "")
    },
    Work::new("init", "rlock init"),
    Work::new("fence", "rlock fence --state fence --token 1 true"),
    Work::new("run", "rlock run -k job-1 true"),
    Work::new("run-tables", "rlock run --config tables -k job-1 true").between(TABLES, ""),
    Work::new("run-command", "rlock run --config commands -k job-1").between(COMMANDS, ""),
    Work::new("run-64-keys", "rlock run -kjob-{0..63} true"),
    Work::new("run-first-of-period", "rlock run -k job-2 --once-per day true"),
    Work::new("hold", "rlock hold -k job-3 9 9>held").between("", "rlock run -k job-3 true"),
    Work::new("acquire-64-keys", ACQUIRE).between("", RELEASE),
    Work::new("renew-64-keys", "rlock renew $(<claim)").between(ACQUIRE, RELEASE),
    Work::new("release-64-keys", RELEASE).between(ACQUIRE, ""),
    Work::new("force-release-64-keys", "rlock force-release --yes job-{0..63}").between(ACQUIRE, ""),
    Work::new("freeze", FREEZE).between("", UNFREEZE),
    Work::new("freeze-names", "rlock freeze --for 1h $(seq -f job-%g 0 $((N - 1)))").between("", UNFREEZE),
    Work::new("freeze-again", "rlock freeze 'job-*' --for 2h").between(FREEZE, "rlock unfreeze --all '*'"),
    Work::new("renew-freeze", "rlock renew $(<claim)").between(FREEZE_WITH_CLAIMS, UNFREEZE),
    Work::new("release-freeze", RELEASE).between(FREEZE_WITH_CLAIMS, ""),
    Work::new("status-frozen", "rlock status").between(FREEZE, UNFREEZE),
    Work::new("list-frozen", "rlock list").between(FREEZE, UNFREEZE),
    Work::new("unfreeze", UNFREEZE).between(FREEZE, ""),
    Work::new("status-failing-on-one-key", "rlock status job-4").between(FAILURES, ""),
    Work::new("retire-50-names", "rlock retire job-{0..49}"),
    Work::new("retire-host-pattern", "rlock retire --host gone '*'"),
    Work::new("retire-many-patterns", "rlock retire --host gone $(<patterns)").between(PATTERNS, ""),
    Work::new("retire-pattern", "rlock retire '*'"),
];
