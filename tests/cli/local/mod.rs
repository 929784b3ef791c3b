//! On a directory of this host.

mod clean_up;
mod completions;
mod damage;
mod dead_processes;
mod default_store;
mod eviction;
mod fence;
mod flock_idioms;
mod frozen;
mod full_memory;
mod group;
mod hold_callers;
mod lasting;
mod leftovers;
mod logouts;
mod namespaces;
mod own_failure;
mod path;
mod reboots;
mod shifted_clock;
mod small_disk;
mod stalled_disks;
mod stopping;
mod users;

type Fixture = kit::Fixture<kit::Directory>;
