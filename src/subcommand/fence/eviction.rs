//! `fence --evict`: lets a waiter stop a command that runs under a lower token. Only the waiter needs the option.
//!
//! The waiter locks the byte of the state file whose offset is its token. This lock changes no content, and ends with
//! the waiter. A running fence looks for a byte lock above its own token, and then stops its command.
//!
//! If the file is still locked under a lower token after 6 seconds, the waiter kills the holders and their descendants.
//! That covers the command of a stopped `fence`, and leftover background processes. The waiter
//! keeps waiting for an interactive shell, and for processes that it may not kill.

use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use super::event_loop::KILL_DELAY;
use super::state::FenceStateFile;
use crate::child::{Family, Process};
use crate::clock::BootInstant;
use crate::exit::{Error, ExitKind};
use crate::sys::byte_locks::{self, FoundLock};
use crate::sys::descriptors::Descriptor;
use crate::sys::{fs, proc};

/// The highest token that can evict. A byte lock at `i64::MAX` would be reported as an unbounded range.
const GREATEST_TOKEN: i64 = i64::MAX - 1;
/// How long a running fence has to stop its command before the waiter kills it.
const STOP_TIMEOUT: Duration = KILL_DELAY.saturating_add(Duration::from_secs(1));
/// The delay before the first scan for the file's holders. A scan reads all processes, and most commands stop sooner.
const FIRST_SCAN: Duration = Duration::from_secs(1);
/// The file systems that emulate flock with a lock on all bytes. There the waiter's own byte lock would block it
/// forever.
const WITHOUT_REAL_FLOCK: [&str; 3] = ["NFS", "SMB", "CIFS"];

/// Returns the token of a `fence --evict` that waits for the file `state`, if that is higher than `token`.
pub(super) fn higher_than(token: u64, state: impl AsFd) -> Option<i64> {
    let token = i64::try_from(token).ok().filter(|token| *token < GREATEST_TOKEN)?;
    match byte_locks::find(state, token + 1..=GREATEST_TOKEN) {
        FoundLock::Byte(higher) => Some(higher),
        FoundLock::Nothing | FoundLock::Unknown => None,
    }
}

/// Returns the offset of the state file's byte that `fence --evict` locks to announce `token`. Fails if the token is
/// too high, or if `wait` is too short to stop the running command.
pub(super) fn offset_of(token: u64, wait: Option<Duration>) -> Result<i64, Error> {
    // Reject a short wait, which could stop the earlier command and then time out without running the new one.
    if wait.is_some_and(|wait| wait < STOP_TIMEOUT + Duration::from_secs(1)) {
        return Err(ExitKind::Usage.error("--evict must wait until the earlier command is dead; pass -w 7s or more"));
    }
    let too_high =
        || ExitKind::Usage.error(format!("--evict takes tokens up to {GREATEST_TOKEN}; give the holder's RLOCK_TOKEN"));
    i64::try_from(token).ok().filter(|token| *token <= GREATEST_TOKEN).ok_or_else(too_high)
}

/// The request of a waiting `fence --evict` that commands with a lower token stop. Dropping it withdraws the request.
pub(super) struct Eviction {
    _lock: OwnedFd,
    token: u64,
    /// The processes that had the state file locked at the last scan.
    holders: Vec<Process>,
    scan_at: BootInstant,
    killed: Vec<Process>,
}

impl Eviction {
    pub(super) fn begin(state: &FenceStateFile<'_>, offset: i64) -> Result<Self, Error> {
        let failed = |error| ExitKind::Os.error(format!("not run: cannot evict on {}: {error}", state.name()));
        let lock = Descriptor::own(state.descriptor()).reopen().map_err(failed)?.into();
        if let Ok(Some(kind)) = fs::shared_file_system(&lock)
            && WITHOUT_REAL_FLOCK.contains(&kind.as_str())
        {
            let why = format!("not run: --evict does not work on {kind}; keep {} on a local disk", state.name());
            return Err(ExitKind::Usage.error(why));
        }
        byte_locks::lock(&lock, offset).map_err(|errno| failed(errno.into()))?;
        let token = offset.unsigned_abs();
        Ok(Self {
            _lock: lock,
            token,
            holders: Vec::new(),
            scan_at: BootInstant::now() + FIRST_SCAN,
            killed: Vec::new(),
        })
    }

    /// Whether any process selected for KILL is still alive, even if it does not hold the file lock.
    pub(super) fn has_survivor(&self) -> bool {
        self.killed.iter().any(|process| process.stat().is_some())
    }

    /// Kills the processes that still hold the file under a lower token after `STOP_TIMEOUT`. Returns whether it killed
    /// any.
    pub(super) fn enforce(&mut self, state: &FenceStateFile<'_>) -> Result<bool, Error> {
        if BootInstant::now() < self.scan_at {
            return Ok(false);
        }
        self.scan_at = BootInstant::now() + STOP_TIMEOUT.saturating_sub(FIRST_SCAN);
        let holders: Vec<_> = proc::lock_holders(state.descriptor()).into_iter().filter_map(Process::of).collect();
        // Kill only if a holder was seen in the previous scan too: a new holder may not have written its token yet.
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
        // Never signal a keeper. It exits by itself, and until then keeps the file locked for processes that we may not
        // kill.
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
