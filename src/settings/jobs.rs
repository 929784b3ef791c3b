//! Which settings of a job's table apply to a command line, and which jobs the config file expects.

use std::collections::BTreeMap;
use std::slice;
use std::time::Duration;

use super::file::{File, Scope, scope_of};
use super::once;
use super::sources::{Setting, Sources};
use crate::cli::{Cli, TaskArgs};
use crate::exit::Error;
use crate::key::Key;
use crate::lock::claim_file::ClaimFile;
use crate::lock::inherited::{self, ClaimList};

const FOR_ACQUIRE: [&str; 9] =
    ["label", "no-reenter", "nonblock", "permits", "quiet", "ttl", "verbose", "wait", "wait-log"];

/// Options, and the other settings of a table that each of them overrides.
const OVERRIDES: [(&[&str], &[&str]); 5] = [
    (&["wait", "nonblock", "skip"], &["wait", "nonblock", "skip"]),
    (&["once"], &["once-per"]),
    (&["exclusive", "once", "once-per"], &["permits"]),
    (&["permits"], &["once-per"]),
    // A reader is another job than the key's own.
    (&["shared"], &["permits", "once-per", "expect", "skip"]),
];

/// The file as the subcommand sees it. `canonical` gives the store's own spelling of a key.
pub(super) fn in_force(cli: &Cli, file: &File, canonical: impl Fn(&Key) -> Option<Key>) -> Result<File, Error> {
    let (names, unset) = match &cli.task {
        TaskArgs::Run(args) => (&args.lock.keys[..], &args.lock.unset[..]),
        TaskArgs::Hold(args) => (&args.lock.keys[..], &args.lock.unset[..]),
        TaskArgs::Acquire(args) => (&args.lock.keys[..], &args.lock.unset[..]),
        TaskArgs::Doctor(args) => (args.key.as_slice(), &[][..]),
        _ => (&[][..], &[][..]),
    };
    for name in unset {
        let is_for_jobs = |name: &str| scope_of(name).filter(|scope| *scope != Scope::TopLevel);
        Setting::from_cli("--unset", name)
            .parse(is_for_jobs, "is no setting of a job; `rlock doctor -k KEY` lists those in force")?;
    }
    let is_given = |option: &&str| cli.global.given.iter().any(|given| given == option);
    let is_overridden = |name: &str| {
        is_given(&name)
            || OVERRIDES.iter().any(|(options, names)| names.contains(&name) && options.iter().any(is_given))
    };
    let is_taken = |name: &str| match cli.task {
        TaskArgs::Acquire(_) => FOR_ACQUIRE.contains(&name),
        TaskArgs::Hold(_) => FOR_ACQUIRE.contains(&name) || scope_of(name) == Some(Scope::Both),
        _ => true,
    };
    // A bad key is refused later.
    let keys = names.iter().filter_map(|name| Key::parse(name.to_str()?).ok());
    let keys: Vec<_> = keys.map(|key| canonical(&key).unwrap_or(key)).collect();
    // The run around this one has applied the table, or was told not to. The kind of lock must still match.
    let is_own = |key: &Key, name: &str| name == "permits" || !is_inside_run_on(key);
    file.for_keys(&keys, |key, name| is_taken(name) && !is_overridden(name) && is_own(key, name), unset)
}

fn is_inside_run_on(key: &Key) -> bool {
    ClaimList::inherited()
        .on(key)
        .any(|id| inherited::enclosing_runs().iter().any(|run| ClaimFile::is_used_by(id, *run)))
}

/// The keys with a table of their own that should succeed, each with the longest time between two successes.
pub(super) fn expected(file: &File, now: Duration) -> Result<BTreeMap<Key, Duration>, Error> {
    let mut expected = BTreeMap::new();
    for key in file.named_keys() {
        let file = &file.for_keys(slice::from_ref(key), |_, _| true, &[])?;
        expected.extend(once::longest_gap(Sources { file }, now)?.map(|gap| (key.clone(), gap)));
    }
    Ok(expected)
}
