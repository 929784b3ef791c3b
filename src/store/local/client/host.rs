//! The boot and the clock that a record's times refer to.
//!
//! Containers that share a directory may disagree on both. A mount namespace can show another boot id, and then the
//! clocks cannot be compared. A time namespace shifts `CLOCK_BOOTTIME` by an offset that the kernel reports;
//! subtracting the offset gives every namespace on the machine the same clock.

use std::{fs, io};

use crate::clock::{self, BootInstant};
use crate::proc::{BOOT_ID, boot_id};
use crate::store::local::url::LocalUrl;
use crate::store::{StoreError, StoreResult};
use crate::sys;

/// The clock offsets of the time namespace for our children.
const OFFSETS: &str = "/proc/self/timens_offsets";
/// Our time namespace and our children's. They differ only between an `unshare` and the next fork.
const NAMESPACES: [&str; 2] = ["/proc/self/ns/time", "/proc/self/ns/time_for_children"];
/// The machine's own time namespace, which has no offsets. The kernel gives it a fixed inode number.
const INITIAL: &str = "time:[4026531834]";

/// The current boot of this machine.
#[derive(Clone, Copy, Debug)]
pub(in crate::store::local) struct Host {
    /// The boot id.
    pub(in crate::store::local) boot: &'static str,
    /// How far this namespace's `CLOCK_BOOTTIME` is ahead of the machine's.
    ahead_us: i64,
}

impl Host {
    pub(in crate::store::local) fn read(url: &LocalUrl) -> StoreResult<Self> {
        let failed = |what: &str, path: &str, error: io::Error| {
            let exhausted = StoreError::of_os(url, what, sys::errno_of(&error));
            exhausted.unwrap_or_else(|| StoreError::Config(format!("{what}: {path}: {error}")))
        };
        let boot = boot_id().map_err(|error| failed("cannot read the boot id", BOOT_ID, error))?;
        let ahead_us = ahead_us().map_err(|error| failed("cannot read the clock offset", OFFSETS, error))?;
        Ok(Self { boot, ahead_us })
    }

    /// Microseconds since boot, the same in every time namespace.
    pub(in crate::store::local) fn uptime_us(&self) -> u64 {
        clock::us(BootInstant::now().since_boot()).saturating_add_signed(self.ahead_us.saturating_neg())
    }
}

fn ahead_us() -> io::Result<i64> {
    let here = fs::read_link(NAMESPACES[0]);
    if here.as_ref().is_ok_and(|here| here.as_os_str() == INITIAL) {
        return Ok(0);
    }
    let text = match fs::read_to_string(OFFSETS) {
        // A kernel without time namespaces.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
        text => text?,
    };
    if here? != fs::read_link(NAMESPACES[1])? {
        return Err(io::Error::other("it describes another time namespace; fork before starting rlock"));
    }
    boottime_us(&text).ok_or_else(|| io::Error::other("it has no valid boottime line"))
}

/// The offset of `CLOCK_BOOTTIME`: seconds, which may be negative, and nanoseconds, which are not.
fn boottime_us(offsets: &str) -> Option<i64> {
    let line = offsets.lines().find(|line| line.starts_with("boottime"))?;
    let [_, seconds, nanos] = line.split_ascii_whitespace().collect::<Vec<_>>()[..] else { return None };
    let seconds = seconds.parse::<i64>().ok()?;
    let nanos = nanos.parse::<i64>().ok()?;
    seconds.checked_mul(1_000_000)?.checked_add(nanos / 1000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_are_parsed() {
        for (boottime, us) in [
            ("0         0", Some(0)),
            ("100         5000", Some(100_000_005)),
            ("-3         999999000", Some(-2_000_001)),
            ("9223372036854775807 0", None),
            ("x 0", None),
            ("1", None),
        ] {
            let offsets = format!("monotonic           7         0\nboottime   {boottime}\n");
            assert_eq!(boottime_us(&offsets), us, "{boottime}");
        }
        assert_eq!(boottime_us("monotonic 0 0\n"), None);
    }
}
