//! A registry by key of this host's `hold` processes, and of its runs with `--no-reenter`. It lets rlock find an
//! earlier hold, a release in progress, or a background process that waits for its own lock, without scanning all
//! processes.
//!
//! For each key, such a process locks one byte of the directory `/proc`, at an offset made of the key's hash and its
//! own pid. Nobody can lock a directory exclusively, so these locks never conflict. They end with their process.

use std::fs::File;
use std::ops::RangeInclusive;

use nix::unistd::Pid;

use crate::key::Key;
use crate::store::policy::fnv1a;
use crate::sys::byte_locks::{self, FoundLock};
use crate::sys::proc;

/// The number of bits in the kernel's largest pid.
const PID_BITS: u32 = 22;
/// The bytes of all keys.
const ALL_BYTES: RangeInclusive<i64> = 0..=i64::MAX >> 1;

/// What a process is listed as.
#[derive(Clone, Copy)]
pub(super) enum Register {
    /// The background process of a `hold`. If it is not listed, a run that directly follows its script does not await
    /// the release, and may find the key busy.
    Holds,
    /// A run that takes its own lock, even inside another run on the key. That run must not wait for it.
    Rivals,
}

impl Register {
    /// Lets other runs on this host find this process by its `keys`, while the returned file is open.
    pub(super) fn enter(self, keys: &[Key]) -> Option<File> {
        let directory = proc::common_directory().ok()?;
        for key in keys {
            byte_locks::lock(&directory, self.bytes_of(key).start() + i64::from(Pid::this().as_raw())).ok()?;
        }
        Some(directory)
    }

    /// Returns the processes for any of `keys`, or for a key with the same hash.
    pub(super) fn of(self, keys: &[Key]) -> Vec<Pid> {
        Self::within(keys.iter().map(|key| self.bytes_of(key)).collect())
    }

    /// Returns the processes of either kind, for all keys.
    pub(super) fn all() -> Vec<Pid> {
        Self::within(vec![ALL_BYTES])
    }

    /// Whether no process is listed. It takes one system call however many there are.
    pub(super) fn is_empty() -> bool {
        !proc::common_directory().is_ok_and(|directory| byte_locks::find(&directory, ALL_BYTES) != FoundLock::Nothing)
    }

    fn within(mut ranges: Vec<RangeInclusive<i64>>) -> Vec<Pid> {
        let Ok(directory) = proc::common_directory() else { return Vec::new() };
        let mut pids = Vec::new();
        while let Some(range) = ranges.pop() {
            if !range.is_empty()
                && let FoundLock::Byte(offset) = byte_locks::find(&directory, range.clone())
            {
                pids.extend((offset % (1 << PID_BITS)).try_into().map(Pid::from_raw));
                ranges.extend([*range.start()..=offset - 1, offset + 1..=*range.end()]);
            }
        }
        pids.sort_unstable();
        pids.dedup();
        pids
    }

    fn bytes_of(self, key: &Key) -> RangeInclusive<i64> {
        // No key has a control character.
        let suffix = matches!(self, Self::Rivals).then_some(0);
        let hash = fnv1a(key.as_str().bytes().chain(suffix).map(u64::from));
        let first = (hash << (PID_BITS + 2) >> 2).cast_signed();
        first..=first + (1 << PID_BITS) - 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hold_is_listed_under_its_keys_while_it_lasts() {
        let [first, second, other] = ["register:a", "register:b", "register:c"].map(|key| Key::parse(key).unwrap());
        let keys = [first, second];
        let entry = Register::Holds.enter(&keys).unwrap();
        assert_eq!(Register::Holds.of(&keys), [Pid::this()]);
        assert_eq!(Register::Holds.of(&keys[1..]), [Pid::this()]);
        assert_eq!(Register::Holds.of(&[other]), []);
        assert_eq!(Register::Rivals.of(&keys), []);
        for key in &keys {
            byte_locks::unlock(&entry, Register::Holds.bytes_of(key).start() + i64::from(Pid::this().as_raw()));
        }
        assert_eq!(Register::Holds.of(&keys), []);
    }
}
