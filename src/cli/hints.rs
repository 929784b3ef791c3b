//! What a user probably meant by a word that rlock does not know, such as an option of flock, timeout, curl or git.

/// The man pages of section 7, and their aliases.
const TOPICS: &str = "\
    after ci configuration consul containers cron declared-jobs etcd etcd-zookeeper-consul exit-codes fencing flock \
    freezes github-actions gitlab-ci guarantees guide how-it-works install jenkins locks maintenance make monitoring \
    once options ping postgres processes redis redis-failover scripts standby stores systemd troubleshooting \
    zookeeper";

const SET_STORE: &str = "if you mean the store, set it with --url or RLOCK_URL, as in redis://USER@HOST:PORT/DB";

/// Explains a misplaced URL, without repeating it: it may have a password.
pub(super) fn for_url(word: &str) -> Option<String> {
    word.contains("://").then(|| format!("a URL is not taken here: {SET_STORE}"))
}

/// Explains a `word` that `subcommand` does not take. `None` stands for rlock itself.
pub(super) fn for_argument(word: &str, subcommand: Option<&str>) -> Option<String> {
    if !word.starts_with('-') {
        return Some(format!("unexpected argument '{word}'; {}", instead_of_operand(subcommand?)?));
    }
    Some(format!("{word} is not taken here: {}", instead_of(word, subcommand.unwrap_or_default())?))
}

/// Explains a `word` that is no subcommand.
pub(super) fn for_subcommand(word: &str) -> Option<String> {
    [synonym_hint(word).map(String::from), topic_hint(word)]
        .into_iter()
        .flatten()
        .reduce(|one, other| one + "; " + &other)
}

/// Whether `run` has this flock(1) option too.
pub(super) fn is_option_of_run(option: &str) -> bool {
    matches!(option, "-n" | "-w" | "-x" | "-s" | "-e" | "-E" | "-c" | "--nonblock" | "--wait" | "--timeout")
}

/// Advice for a flock(1) option that rlock lacks.
pub(super) fn for_flock_option(option: &str) -> Option<&'static str> {
    Some(match option {
        "-u" | "--unlock" => "the lock is released when the command exits; for a descriptor, use rlock hold -u FD",
        "-o" | "--close" => "to free the lock although background processes still run, pass --leave-running",
        "-F" | "--no-fork" => "omit it, rlock must keep running to renew and release the lock",
        _ => return None,
    })
}

/// Advice for an option that only other subcommands or other tools have.
fn instead_of(option: &str, subcommand: &str) -> Option<&'static str> {
    Some(match (option, subcommand) {
        ("-k" | "--key", _) => return instead_of_a_key(subcommand),
        ("--no-wait" | "--nowait", "run" | "hold" | "acquire") => "pass -n to fail at once if the lock is busy",
        ("--skip-if-locked" | "--skip-if-held" | "--skip-if-busy" | "--skip-if-running", "run") => {
            "pass --skip to exit 0 if the lock is busy"
        }
        ("-f" | "--force", "force-release") => "pass --yes to skip the question",
        ("-f" | "--force", "release") => "`rlock force-release KEY` frees a key without its claim",
        ("--force", "run") => {
            "--again repeats a job that --once has done; if a key's holder is stuck, `rlock force-release KEY` stops it"
        }
        ("-m" | "--message", "force-release" | "freeze") | ("--label", "freeze") => "pass --reason",
        ("--grace", "force-release") => "--wait limits the wait for the holder to stop",
        ("--porcelain", "run" | "hold") => "--report writes the outcome as JSON",
        ("-t" | "--time" | "--duration" | "--max-wait", "run" | "hold") => {
            "--wait limits the wait for the lock, and --ttl sets the length of the lease"
        }
        ("-m" | "--max-time" | "--runtime" | "--time-limit", "run" | "hold") => {
            "--wait limits the wait for the lock, and --max-runtime stops a job that takes too long"
        }
        ("--ttl" | "--until" | "--time" | "--duration", "freeze") => "--for sets how long the keys stay frozen",
        ("--limit", "run" | "hold" | "acquire") => "--permits sets how many may hold the lock at once",
        ("-m" | "-t" | "--max-time" | "--max-wait" | "--time" | "--duration" | "--max-runtime", "acquire") => {
            "--ttl sets how long the lock lasts, and --wait limits the wait for it"
        }
        ("--lease" | "--expire", "run" | "hold" | "acquire" | "renew") => "--ttl sets the length of the lease",
        ("--grace", "run" | "hold") => "--kill-after sets how long a stopped command has until KILL",
        ("--follow", "list" | "status" | "inspect") => "pass --watch",
        ("--skip", "hold") => "after exit code 0 the script would go on unlocked; pass -n -qq, and test for 75",
        ("--expect" | "--overdue-after", "hold") => "put it in the key's section of the config file",
        ("--once" | "--once-per" | "--metrics" | "--keep-stderr" | "--success-codes", "hold") => {
            "it needs the script's exit code, so start the script with `rlock run`"
        }
        _ => return instead_of_global(option),
    })
}

/// Advice for another tool's option that means the same for every subcommand.
fn instead_of_global(option: &str) -> Option<&'static str> {
    Some(match option {
        "--redis-url" | "--redis" | "--store" | "--server" | "--host" | "--port" | "--db" | "--user" => SET_STORE,
        "--local" => "--url local: keeps the lock on this host",
        "--password" | "--pass" | "--auth" => "put the password in a --password-file, or in the URL of RLOCK_URL",
        "--connect-timeout" => "--store-timeout limits the wait for the store",
        "--grace" => "--recovery-grace sets the wait after a restart of the store",
        "--silent" => "pass -q for fewer messages",
        "--debug" => "pass --trace",
        "--porcelain" => "pass --json",
        "--cacert" => "pass --tls-ca",
        "--cert" => "pass --tls-cert",
        "--insecure" => "pass --tls-insecure",
        _ => return None,
    })
}

/// Advice for an operand that `subcommand` does not take.
fn instead_of_operand(subcommand: &str) -> Option<&'static str> {
    Some(match subcommand {
        "acquire" => "pass the key with -k and the time with --ttl, or use `rlock run` for a command",
        "hold" => "hold takes one descriptor, so use `rlock run` for a command",
        "renew" => "pass one claim, and the time with --ttl",
        "doctor" => "pass a key with -k",
        _ => return None,
    })
}

/// Returns advice for `-k` given to a subcommand that takes a pattern or a claim instead.
fn instead_of_a_key(subcommand: &str) -> Option<&'static str> {
    Some(match subcommand {
        "list" | "status" | "stats" | "metrics" | "export" | "freeze" | "unfreeze" => {
            "pass the key, or a pattern such as 'job:*', without it"
        }
        "renew" => "pass the claim that acquire printed",
        "release" => "pass the claim that acquire printed, or free the key with `rlock force-release KEY`",
        _ => return None,
    })
}

/// Suggests the rlock equivalent of another tool's subcommand, such as `unlock`.
fn synonym_hint(word: &str) -> Option<&'static str> {
    Some(match word.to_lowercase().as_str() {
        "ls" | "ps" | "locks" | "keys" | "state" | "show" | "info" | "get" | "who" | "describe" => {
            "`rlock list` shows the keys in use, and `rlock inspect KEY` one of them"
        }
        "unlock" | "force-unlock" | "break" | "clear" | "free" | "kill" | "stop" | "rm" | "remove" | "del"
        | "delete" | "cancel" | "abort" | "steal" | "force" => {
            "`rlock force-release KEY` frees a key, and `rlock list` shows those in use"
        }
        "is-locked" | "is-held" | "is-free" | "islocked" | "locked" | "held" | "exists" | "test" => {
            "`rlock ttl KEY` exits 0 if the key is held, and 1 if it is free"
        }
        "try" | "trylock" | "try-lock" => "`rlock run -n -k KEY -- COMMAND` fails at once if the lock is busy",
        "lock" | "exec" | "start" => {
            "`rlock run -k KEY -- COMMAND` locks for one command, and `rlock acquire -k KEY` for several"
        }
        "pause" | "suspend" | "disable" | "drain" | "maintenance" => {
            "`rlock freeze KEY --for 2h` keeps a job from starting, and `rlock unfreeze KEY` ends that"
        }
        "resume" | "unpause" | "enable" | "thaw" => "`rlock unfreeze KEY` lets a frozen job start again",
        "log" | "logs" | "tail" => "`rlock history KEY` shows the log of a key",
        "extend" | "refresh" => "`rlock renew CLAIM` extends a lease",
        "watch" | "top" => "`rlock list --watch` keeps showing the keys in use",
        "ping" => "`rlock doctor` checks the store",
        "version" => "`rlock --version` prints the version",
        _ => return None,
    })
}

/// Returns a hint that names the man page about `word`.
fn topic_hint(word: &str) -> Option<String> {
    let word = word.to_lowercase();
    let topic = match word.as_str() {
        "once-per" => "once",
        "config" | "hosts" => "configuration",
        "input" => "options",
        "queue" | "queues" | "supersede" => "locks",
        "tls" | "logins" | "local" | "changing-stores" => "stores",
        "redis-hosted" => "redis",
        "redis-quorum" | "redis-recovery" => "redis-failover",
        "migrating" => "flock",
        "steps" => "ci",
        "remote" | "pausing" => "fencing",
        "upgrading" => "install",
        "terms" => "how-it-works",
        "expect" | "overdue-after" => "status",
        word => TOPICS.split(' ').find(|topic| *topic == word)?,
    };
    Some(format!("it is a topic of the manual (man 7 rlock-{topic})"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hint_names_a_man_page_that_exists() {
        let synonyms = "once-per config hosts input queue queues supersede tls logins local flock migrating steps \
                        remote pausing upgrading terms expect overdue-after changing-stores redis-hosted redis-quorum redis-recovery";
        for word in synonyms.split(' ').chain(TOPICS.split(' ')) {
            let hint = topic_hint(word).unwrap();
            let page = hint.rsplit(' ').next().unwrap().trim_end_matches(')');
            assert!(std::fs::exists(format!("{}/man/{page}.7", env!("CARGO_MANIFEST_DIR"))).unwrap(), "{word}: {hint}");
        }
    }
}
