//! What the times of a record are told by: which start of the machine, and its clock.
//!
//! Containers can share a directory and not these. A namespace of mounts can show another boot id; then nothing tells
//! how two clocks compare. A time namespace sets `CLOCK_BOOTTIME` ahead or back by an offset that the kernel tells, so
//! taking it off gives everybody on the machine the same clock, whatever namespace they are in.

use std::fs;
use std::io;
use std::time::Duration;

use nix::errno::Errno;

use super::location::Location;
use crate::clock::Boot;
use crate::store::{Reply, StoreError};

const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";
/// The clocks of the time namespace that children are born in.
const OFFSETS: &str = "/proc/self/timens_offsets";
/// This process's time namespace, and that of its children: another only between an `unshare` and the next fork.
const NAMESPACES: [&str; 2] = ["/proc/self/ns/time", "/proc/self/ns/time_for_children"];

/// The machine as it was started.
#[derive(Clone, Debug)]
pub(super) struct Host {
    /// The name of this boot.
    pub(super) boot: String,
    /// How far this namespace's `CLOCK_BOOTTIME` is ahead of the machine's.
    ahead_us: i64,
}

impl Host {
    /// To be read first while nothing else is open: descriptors may be few.
    pub(super) fn read(location: &Location) -> Reply<Self> {
        let told = |what: &str, path: &str, error: &io::Error| {
            let errno = Errno::from_raw(error.raw_os_error().unwrap_or(libc::EIO));
            let none = || StoreError::Config(format!("{what}: {path}: {error}"));
            StoreError::of_os(location, what, errno).unwrap_or_else(none)
        };
        let boot = fs::read_to_string(BOOT_ID);
        let boot = boot.map_err(|error| told("cannot tell one boot from another", BOOT_ID, &error))?;
        let ahead_us = ahead_us().map_err(|error| told("cannot tell one clock from another", OFFSETS, &error))?;
        Ok(Self { boot: boot.trim().to_owned(), ahead_us })
    }

    /// The time since the machine was started, as every namespace of it agrees.
    pub(super) fn since_boot(&self) -> Duration {
        let ahead = Duration::from_micros(self.ahead_us.unsigned_abs());
        let here = Boot::now().since_boot();
        if self.ahead_us > 0 { here.saturating_sub(ahead) } else { here + ahead }
    }
}

fn ahead_us() -> io::Result<i64> {
    let text = match fs::read_to_string(OFFSETS) {
        // A kernel without time namespaces.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
        text => text?,
    };
    let [here, below] = NAMESPACES.map(fs::read_link);
    if here? != below? {
        return Err(io::Error::other("it is another time namespace's than this process's; start rlock by a fork"));
    }
    boottime_us(&text).ok_or_else(|| io::Error::other("it has no line for boottime that can be read"))
}

/// The offset of `CLOCK_BOOTTIME`: seconds, which may be negative, and nanoseconds, which are not.
fn boottime_us(offsets: &str) -> Option<i64> {
    let line = offsets.lines().find(|line| line.starts_with("boottime"))?;
    let [_, seconds, nanos] = line.split_ascii_whitespace().collect::<Vec<_>>()[..] else { return None };
    let (seconds, nanos) = (seconds.parse::<i64>().ok()?, nanos.parse::<i64>().ok()?);
    seconds.checked_mul(1_000_000)?.checked_add(nanos / 1000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_are_read() {
        for (boottime, us) in [
            ("0         0", Some(0)),
            ("100         5000", Some(100_000_005)),
            ("-3         999999000", Some(-2_000_001)),
            ("9223372036854775807 0", None),
            ("x 0", None),
            ("1", None),
        ] {
            assert_eq!(
                boottime_us(&format!("monotonic           7         0\nboottime   {boottime}\n")),
                us,
                "{boottime}"
            );
        }
        assert_eq!(boottime_us("monotonic 0 0\n"), None);
    }
}
