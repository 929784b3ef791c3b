//! On a directory of this host.

mod completions;
mod damage;
mod dead_processes;
mod eviction;
mod fence;
mod flock_idioms;
mod group;
mod hold_callers;
mod leftovers;
mod logouts;
mod namespaces;
mod path;
mod reboots;
mod small_disk;
mod stopping;
mod users;

// The tests that every store must pass.
#[path = "../locks/mod.rs"]
mod locks;
#[path = "../nested/mod.rs"]
mod nested;
#[path = "../output/mod.rs"]
mod output;
#[path = "../run/mod.rs"]
mod run;
#[path = "../signals/mod.rs"]
mod signals;
#[path = "../subcommands/mod.rs"]
mod subcommands;

type Fixture = kit::Fixture<kit::Directory>;
