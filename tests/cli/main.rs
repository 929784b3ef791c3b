//! The binary as users run it, on real stores. Each test has its own store and directory, and waits for facts rather
//! than sleeping. Tests of behaviour that all stores share are written once and run on each.

#![allow(clippy::unwrap_used, reason = "a test may panic")]
#![allow(clippy::print_stdout, reason = "measurements and skipped cases")]
#![allow(clippy::duplicate_mod, reason = "the same tests run on each store")]

mod doctor;
mod job;
mod logs;
mod look;
mod network;
mod paused;
mod recovery;
mod tls;
mod tmux;

/// [`kit::binary`] as a constant. Cargo rebuilds this suite when the variable changes.
const RLOCK: &str = match option_env!("RLOCK_TEST_BINARY") {
    Some(path) => path,
    None => env!("CARGO_BIN_EXE_rlock"),
};

/// On a Redis server.
#[path = "."]
mod redis {
    pub(crate) type Fixture = kit::Fixture<kit::Redis>;

    /// Time bounds: `--max-runtime`, `--hold-at-least`, `--jitter`.
    mod bounds;
    /// Processes that the command did not start, and the keeper when rlock is killed by name.
    mod bystanders;
    /// SIGKILL, SIGSTOP and signals to anybody at random instants.
    mod chance;
    /// Codes and signals of the command, rlock's own codes, and `--report`.
    mod exit_codes;
    /// Keys that other programs hold.
    mod foreign;
    /// Limits, containers, nesting.
    mod hosts;
    /// SIGKILL and SIGSTOP of rlock, its keeper, its tree and of waiters.
    mod kills;
    /// Shared locks, permits and their mixtures.
    mod kinds;
    /// Renewal and release.
    mod lease;
    /// Leaving the queue promptly.
    mod leaving;
    /// Other programs' lock libraries on the same key.
    mod libraries;
    /// Out of descriptors, of memory and of processes, at every step.
    mod limits;
    /// What a wait shows on a terminal.
    mod live;
    /// `--local-first`.
    mod local_first;
    /// What `inspect`, `list` and `ttl` show.
    mod looking;
    /// The lease is lost: replaced, condemned, frozen, cut off.
    mod lost;
    /// A search of a large server.
    mod many;
    /// The log, and what reads it.
    mod monitoring;
    /// A run inside a run: who adopts a claim, and how long the key stays held.
    mod nested;
    /// Renewal and release without new connections, logins or threads.
    mod open;
    /// `force-release` of a live holder.
    mod passing;
    /// Lines that are meant to be pasted into a shell.
    mod pasting;
    /// `--on-lost pause` while the server is out of reach.
    mod pause_outages;
    /// `--on-lost pause` while rlock is stopped.
    mod pausing;
    /// The patterns of rlock-steps(7).
    mod pipelines;
    /// Proxies, and servers without MULTI and SCAN.
    mod proxies;
    /// Queue order, and the messages of a wait.
    mod queue;
    /// The end of a claim's owner against the start of an adopter.
    mod races;
    /// Usage errors and their messages.
    mod refused;
    /// `--hold-tree` and `--die-with-parent`.
    mod relatives;
    /// The release while the server is out of reach.
    mod releasing;
    /// A command that rlock may not signal.
    mod risen;
    /// Behaviour specific to a server: other programs' keys, ACLs, logins, timeouts.
    mod server;
    /// Several keys in one run.
    mod sets;
    /// Signals to rlock, to the command and to both; leftover processes after a stop signal.
    mod signals;
    /// How the command starts, and an exec that hangs.
    mod starting;
    /// `acquire`, `renew` and `release`.
    mod steps;
    /// Peers that are not Redis, or that deny access.
    mod strangers;
    /// Streams that are closed, full or not read.
    mod streams;
    /// Descriptors, environment, dispositions, secrets.
    mod surroundings;
    /// Job control that is aimed at the command alone.
    mod suspending;
    /// Randomly injected system call errors.
    mod syscalls;
    /// Job control, the keyboard's signals and pagers on a real terminal.
    mod terminal;
    /// Adoption and release when the server is late, down or forgetful.
    mod unanswered;
    /// A later rlock on the same key.
    mod versions;
}

/// On a directory of this host.
#[path = "."]
mod local {
    pub(crate) type Fixture = kit::Fixture<kit::Directory>;

    mod bounds;
    mod bystanders;
    /// Shell completion.
    mod completing;
    /// Damage to the directory: a full disk, limits, removal, corrupt records.
    mod damage;
    /// Behaviour specific to the local store, which detects dead processes.
    mod directory;
    mod exit_codes;
    /// `rlock fence`, which uses no store.
    mod fence;
    /// A directory that a group shares.
    mod group;
    mod hosts;
    mod kills;
    mod kinds;
    mod lease;
    mod limits;
    mod live;
    mod looking;
    mod monitoring;
    /// Containers that share a directory, but not the boot id or the clock.
    mod namespaces;
    mod nested;
    mod passing;
    /// The directory's path: who could tamper with it, and the modes of new files.
    mod path;
    mod pausing;
    mod pipelines;
    mod queue;
    mod races;
    mod refused;
    mod relatives;
    mod sets;
    mod signals;
    mod starting;
    mod steps;
    mod streams;
    mod surroundings;
    mod suspending;
    mod syscalls;
    mod terminal;
    /// Ownership and default location of the directory.
    mod users;
    mod versions;
}
