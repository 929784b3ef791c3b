//! The smallest ACL rule for each subcommand.
//!
//! Locks work without the optional permissions. `+info` enables the recovery grace, and copies of claims and `--once`
//! records that a `volatile` policy cannot evict; only a quorum whose servers may not vote after a restart requires it.
//! With `+evalsha`, `inspect` sees that a promotion's grace is over. With the permissions of `inspect`, `run` can
//! report who took a lock that it lost. With `+eval` and `+info`, monitoring sees why a server would refuse writes.

pub(super) mod rights;

use std::collections::BTreeSet;

use self::rights::{INSPECT, SCRIPT, glob_rule};
use crate::exit::Error;
use crate::store::{Options, policy};
use crate::text::quoted;

const EVAL: &str = "eval evalsha";
const HISTORY: &str = "time get hvals xrevrange";
/// The commands that read another program's hash, such as a Redisson lock. A hash must be read before it is removed.
const FOREIGN_HASH: &str = "object|encoding hgetall";

/// The command with which rlock's Lua script detects a restart, a promotion and the eviction policy.
pub(super) const INFO: &str = "info";
/// The commands that subscribe to a key's changes. Only Redis 6.0 checks the permission for HELLO.
pub(super) const TRACKING: &str = "hello client|tracking";
/// The command that finds the pins (eviction-proof copies of claims) left by killed runs.
pub(super) const SWEEP: &str = "scan";

/// A table of rlock subcommands and the Redis commands that each uses. A test compares the tables with the manual.
type Rights = [(&'static str, &'static [&'static str])];

/// The commands that each subcommand needs.
const NEEDS: &Rights = &[
    ("run", &[EVAL, SCRIPT, "blpop"]),
    ("hold", &[EVAL, SCRIPT, "blpop"]),
    ("acquire", &[EVAL, SCRIPT, "blpop"]),
    ("renew", &[EVAL, SCRIPT, INSPECT]),
    ("release", &[EVAL, SCRIPT, INSPECT, HISTORY]),
    ("force-release", &[EVAL, SCRIPT, INSPECT, HISTORY, FOREIGN_HASH]),
    ("freeze", &[EVAL, SCRIPT, INSPECT, HISTORY, "scan"]),
    ("unfreeze", &[EVAL, SCRIPT, INSPECT, HISTORY, "scan"]),
    ("inspect", &[INSPECT, HISTORY]),
    ("ttl", &[INSPECT]),
    ("list", &[INSPECT, "scan"]),
    ("status", &[INSPECT, HISTORY, "scan"]),
    ("retire", &[EVAL, SCRIPT, INSPECT, HISTORY, "scan"]),
    ("history", &[HISTORY, "scan"]),
    ("stats", &[HISTORY, "scan"]),
    ("check", &[INSPECT, HISTORY]),
    ("metrics", &[INSPECT, HISTORY, "scan"]),
    ("export", &[INSPECT, HISTORY, "scan"]),
    ("import", &[EVAL, SCRIPT, HISTORY]),
    // CONFIG GET is left out, because it also reveals the server's passwords.
    ("doctor", &[INFO]),
];

/// Each subcommand's optional commands. They protect locks against data loss, or show more of a server's state.
const PROTECTIONS: &Rights = &[
    ("run", &[INFO, TRACKING, SWEEP]),
    ("hold", &[INFO, TRACKING, SWEEP]),
    ("acquire", &[INFO, TRACKING, SWEEP]),
    ("renew", &[INFO]),
    ("release", &[INFO, SWEEP]),
    ("force-release", &[INFO, SWEEP]),
    ("freeze", &[INFO]),
    ("unfreeze", &[INFO]),
    ("inspect", &[INFO, "evalsha"]),
    ("list", &[FOREIGN_HASH]),
    ("status", &[INFO, "eval"]),
    ("check", &[INFO, "eval"]),
    ("metrics", &[INFO, "eval"]),
    ("retire", &[INFO]),
    ("import", &[INFO]),
];

fn needed_by(is_wanted: impl Fn(&str) -> bool) -> BTreeSet<&'static str> {
    listed_in(NEEDS, is_wanted)
}

fn listed_in(rights: &Rights, is_wanted: impl Fn(&str) -> bool) -> BTreeSet<&'static str> {
    let lists = rights.iter().filter(|(name, _)| is_wanted(name)).flat_map(|(_, lists)| *lists);
    lists.flat_map(|list| list.split_whitespace()).collect()
}

/// Builds the ACL SETUSER command that allows `subcommands` (all of them if empty) and the commands in `routing`. An
/// unknown subcommand is a usage error.
pub(super) fn command(
    user: Option<&str>,
    db: u32,
    routing: &'static str,
    glob: &str,
    subcommands: &[String],
    options: &Options,
) -> Result<String, Error> {
    let known: Vec<_> = NEEDS.iter().map(|(name, _)| *name).collect();
    policy::check_subcommands(subcommands, &known)?;
    let is_wanted = |name: &str| subcommands.is_empty() || subcommands.iter().any(|wanted| wanted == name);
    let mut names = needed_by(is_wanted);
    let writes = names.contains("eval");
    names.extend(listed_in(PROTECTIONS, is_wanted));
    names.extend((options.replicas > 0 && writes).then_some("wait"));
    names.extend(routing.split_whitespace());
    if writes {
        names.extend(for_confirmation(routing));
    }
    names.extend((db != 0).then_some("select"));
    Ok(format!("ACL SETUSER {} {} {}", quoted(user.unwrap_or("USER")), glob_rule(glob), grants(names)))
}

/// Returns the optional commands that speed up the check that a server is still the master, given the `routing`
/// commands that discover the master.
pub(super) fn for_confirmation(routing: &str) -> &'static [&'static str] {
    match routing {
        rights::ROLE => &["wait"],
        rights::CLUSTER => &["wait", "cluster|nodes"],
        _ => &[],
    }
}

/// The rules that allow these commands, quoted for a shell.
pub(super) fn grants<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    let rule = |name: &str| if name.contains('|') { format!("'+{name}'") } else { format!("+{name}") };
    names.into_iter().map(rule).collect::<Vec<_>>().join(" ")
}

/// The Redis commands that subcommands other than `doctor` need, and that rlock's Lua script does not call.
pub(super) fn outside_script() -> Vec<&'static str> {
    let names = needed_by(|name| name != "doctor").into_iter();
    names.filter(|name| !SCRIPT.split_whitespace().any(|called| called == *name)).collect()
}

/// Whether only subcommands other than `run` need the command.
pub(super) fn is_read_only(command: &str) -> bool {
    needed_by(|_| true).contains(command) && !needed_by(|name| name == "run").contains(command)
}
