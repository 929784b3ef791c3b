//! `fence --evict`: how a waiter has a command stopped that runs under a lower token.
//!
//! The waiter locks the byte of the state file whose offset is its token. That changes no content, and ends with the
//! waiter. A running fence looks for such a lock above its own token, and stops its command. What no fence stops, the
//! waiter kills: the command of a stopped or older rlock, or what a command has left in the background.

use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use super::event_loop::GRACE;
use super::state::StateFile;
use crate::child::{Family, Process};
use crate::clock::BootInstant;
use crate::exit::{Error, ExitKind};
use crate::sys::byte_locks::{self, Found};
use crate::sys::descriptors::Descriptor;
use crate::sys::{fs, proc};

/// A lock on the next byte would count as one without end.
const GREATEST_TOKEN: i64 = i64::MAX - 1;
/// How long a running fence has to stop its command.
const PATIENCE: Duration = GRACE.saturating_add(Duration::from_secs(1));
/// The first look for the file's holders reads all of the host's processes. Most commands have stopped by then.
const FIRST_LOOK: Duration = Duration::from_secs(1);
/// Where an flock is a lock on all bytes, for which the waiter's own byte would make it wait for ever.
const WITHOUT_REAL_FLOCK: [&str; 3] = ["NFS", "SMB", "CIFS"];

/// The token of a waiter that evicts `token`.
pub(super) fn higher_than(token: u64, state: impl AsFd) -> Option<i64> {
    let token = i64::try_from(token).ok().filter(|token| *token < GREATEST_TOKEN)?;
    match byte_locks::find(state, token + 1..=GREATEST_TOKEN) {
        Found::Byte(higher) => Some(higher),
        Found::Nothing | Found::Unknown => None,
    }
}

/// The offset for `token`, if it can evict within `wait`.
pub(super) fn offset_of(token: u64, wait: Option<Duration>) -> Result<i64, Error> {
    // Giving up sooner could end the earlier command and run none.
    if wait.is_some_and(|wait| wait < PATIENCE + Duration::from_secs(1)) {
        return Err(ExitKind::Usage.error("--evict must wait until the earlier command is dead; give -w 7s or more"));
    }
    let too_high =
        || ExitKind::Usage.error(format!("--evict takes tokens up to {GREATEST_TOKEN}; give the holder's RLOCK_TOKEN"));
    i64::try_from(token).ok().filter(|token| *token <= GREATEST_TOKEN).ok_or_else(too_high)
}

/// A waiter's demand, until it is dropped.
pub(super) struct Eviction {
    _lock: OwnedFd,
    token: u64,
    /// The processes that had the state file locked at the last look, and when the next is due.
    holders: Vec<Process>,
    look_at: BootInstant,
    killed: Vec<Process>,
}

impl Eviction {
    pub(super) fn begin(state: &StateFile<'_>, offset: i64) -> Result<Self, Error> {
        let failed = |error| ExitKind::Os.error(format!("cannot evict on {}: {error}; not run", state.name()));
        let lock = Descriptor::own(state.descriptor()).reopen().map_err(failed)?.into();
        if let Ok(Some(kind)) = fs::shared_file_system(&lock)
            && WITHOUT_REAL_FLOCK.contains(&kind.as_str())
        {
            let why = format!("--evict does not work on {kind}; not run: keep {} on a local disk", state.name());
            return Err(ExitKind::Usage.error(why));
        }
        byte_locks::lock(&lock, offset).map_err(|errno| failed(errno.into()))?;
        let token = offset.unsigned_abs();
        Ok(Self {
            _lock: lock,
            token,
            holders: Vec::new(),
            look_at: BootInstant::now() + FIRST_LOOK,
            killed: Vec::new(),
        })
    }

    /// Whether a process that was to be killed is alive. It need not have the file locked.
    pub(super) fn has_survivor(&self) -> bool {
        self.killed.iter().any(|process| process.stat().is_some())
    }

    /// Kills the holders that have outlasted our patience under a lower token. Returns whether it has killed any.
    pub(super) fn enforce(&mut self, state: &StateFile<'_>) -> Result<bool, Error> {
        if BootInstant::now() < self.look_at {
            return Ok(false);
        }
        self.look_at = BootInstant::now() + PATIENCE.saturating_sub(FIRST_LOOK);
        let holders: Vec<_> = proc::lock_holders(state.descriptor()).into_iter().filter_map(Process::of).collect();
        // A new holder may not have recorded its token yet.
        let is_overdue = holders.iter().any(|holder| self.holders.contains(holder));
        self.holders = holders;
        let is_lower = state.recorded()?.is_some_and(|recorded| recorded < self.token);
        let before = self.killed.len();
        if is_overdue && is_lower {
            self.kill_holders();
        }
        Ok(self.killed.len() > before)
    }

    fn kill_holders(&mut self) {
        // A keeper ends by itself, and until then keeps the file locked for processes that we cannot kill.
        let send = |process: Process, signal| {
            if process.stat().is_some_and(|stat| !proc::is_keeper_name(&stat.comm)) {
                process.send(signal);
            }
        };
        let mut family = Family::new([], BootInstant::NEVER);
        for holder in self.holders.iter().filter(|holder| !holder.is_spared()) {
            family.add(*holder, &|process| send(process, libc::SIGSTOP));
        }
        for process in family.members {
            send(process, libc::SIGKILL);
            if !self.killed.contains(&process) {
                self.killed.push(process);
            }
        }
    }
}
