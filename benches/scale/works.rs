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
    // A watch ends with its reader.
    Work::new("status-watch", "rlock status --watch | head -n 1"),
    Work::new("check", "rlock check"),
    Work::new("check-max-age", "rlock check --max-age 1h $(seq -f job-%g 0 $((N - 1)))"),
    Work::new("metrics", "rlock metrics"),
    Work::new("stats", "rlock stats"),
    Work::new("history", "rlock history"),
    Work::new("history-10-lines", "rlock history -n 10"),
    Work::new("history-pattern", "rlock history 'job-*'"),
    Work::new("list", "rlock list"),
    Work::new("list-all", "rlock list --all '*'"),
    Work::new("inspect", "rlock inspect job-1"),
    Work::new("inspect-50-names", "rlock inspect job-{0..49}"),
    Work::new("ttl-50-names", "rlock ttl job-{0..49}"),
    Work::new("doctor", "rlock doctor"),
    Work::new("doctor-tables", "rlock doctor --config tables").between(TABLES, ""),
    Work::new("completions-tab", TAB).between("rlock completions bash >completions", ""),
    Work::new("export", "rlock export"),
    Work { needs_empty_store: true, ..Work::new("import", "rlock import export").between("rlock export >export", "") },
    Work::new("init", "rlock init"),
    Work::new("fence", "rlock fence --state fence --token 1 true"),
    Work::new("run", "rlock run -k job-1 true"),
    Work::new("run-tables", "rlock run --config tables -k job-1 true").between(TABLES, ""),
    Work::new("run-first-of-period", "rlock run -k job-2 --once-per day true"),
    Work::new("hold", "rlock hold -k job-3 9 9>held").between("", "rlock run -k job-3 true"),
    Work::new("acquire-64-keys", ACQUIRE).between("", RELEASE),
    Work::new("renew-64-keys", "rlock renew $(<claim)").between(ACQUIRE, RELEASE),
    Work::new("release-64-keys", RELEASE).between(ACQUIRE, ""),
    Work::new("force-release-64-keys", "rlock force-release --yes job-{0..63}").between(ACQUIRE, ""),
    Work::new("freeze", FREEZE).between("", UNFREEZE),
    Work::new("list-frozen", "rlock list").between(FREEZE, UNFREEZE),
    Work::new("unfreeze", UNFREEZE).between(FREEZE, ""),
    Work::new("status-failing-on-one-key", "rlock status job-4").between(FAILURES, ""),
    Work::new("retire-50-names", "rlock retire job-{0..49}"),
    Work::new("retire-host-pattern", "rlock retire --host gone '*'"),
    Work::new("retire-pattern", "rlock retire '*'"),
];
