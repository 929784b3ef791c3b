//! A registry of this host's `hold` processes by key. It lets rlock find an earlier hold, or a release in progress,
//! without scanning all processes.
//!
//! For each key, a background rlock locks one byte of the directory `/proc`, at an offset made of the key's hash and
//! its own pid. Nobody can lock a directory exclusively, so these locks never conflict. They end with their process.

use std::fs::File;
use std::ops::RangeInclusive;

use nix::unistd::Pid;

use crate::key::Key;
use crate::store::policy::fnv1a;
use crate::sys::byte_locks::{self, FoundLock};
use crate::sys::proc;

/// The number of bits in the kernel's largest pid.
const PID_BITS: u32 = 22;

/// Lets other runs on this host find this `hold` process by its `keys`, while the returned file is open. If that fails,
/// a run that directly follows the calling shell script does not await the release, and may find the key busy.
pub(in crate::run) fn enter(keys: &[Key]) -> Option<File> {
    let directory = proc::common_directory().ok()?;
    for key in keys {
        byte_locks::lock(&directory, bytes_of(key).start() + i64::from(Pid::this().as_raw())).ok()?;
    }
    Some(directory)
}

/// Returns this host's `rlock hold` processes for any of `keys`, or for a key with the same hash.
pub(super) fn holds_of(keys: &[Key]) -> Vec<Pid> {
    let Ok(directory) = proc::common_directory() else { return Vec::new() };
    let mut ranges: Vec<_> = keys.iter().map(bytes_of).collect();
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

fn bytes_of(key: &Key) -> RangeInclusive<i64> {
    let first = (fnv1a(key.as_str().bytes().map(u64::from)) << (PID_BITS + 2) >> 2).cast_signed();
    first..=first + (1 << PID_BITS) - 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hold_is_listed_under_its_keys_while_it_lasts() {
        let [first, second, other] = ["register:a", "register:b", "register:c"].map(|key| Key::parse(key).unwrap());
        let keys = [first, second];
        let entry = enter(&keys).unwrap();
        assert_eq!(holds_of(&keys), [Pid::this()]);
        assert_eq!(holds_of(&keys[1..]), [Pid::this()]);
        assert_eq!(holds_of(&[other]), []);
        for key in &keys {
            byte_locks::unlock(&entry, bytes_of(key).start() + i64::from(Pid::this().as_raw()));
        }
        assert_eq!(holds_of(&keys), []);
    }
}
