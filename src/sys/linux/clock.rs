//! The clock that keeps running during suspend, and its offset in a time namespace.

use std::time::Duration;
use std::{fs, io};

use nix::time::{ClockId, clock_gettime};

/// The clock offsets of the time namespace for our children.
pub(crate) const OFFSETS_FILE: &str = "/proc/self/timens_offsets";
/// Our time namespace and our children's. They differ only between an `unshare` and the next fork.
const NAMESPACE_LINKS: [&str; 2] = ["/proc/self/ns/time", "/proc/self/ns/time_for_children"];
/// The machine's own time namespace, which has no offsets. The kernel gives it a fixed inode number.
const INITIAL_NAMESPACE: &str = "time:[4026531834]";

/// The time since boot, including suspend, as this time namespace sees it.
pub(crate) fn since_boot() -> Duration {
    // Every supported kernel has this clock; a zero would only end leases early.
    clock_gettime(ClockId::CLOCK_BOOTTIME).map_or(Duration::ZERO, Duration::from)
}

/// The processor time that this thread has used.
pub(crate) fn thread_time() -> Duration {
    clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).map_or(Duration::ZERO, Duration::from)
}

/// By how many microseconds [`since_boot`] is ahead of the machine's own clock.
pub(crate) fn namespace_offset_us() -> io::Result<i64> {
    let here = fs::read_link(NAMESPACE_LINKS[0]);
    if here.as_ref().is_ok_and(|here| here.as_os_str() == INITIAL_NAMESPACE) {
        return Ok(0);
    }
    let text = match fs::read_to_string(OFFSETS_FILE) {
        // The file is missing on a kernel without time namespaces.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
        text => text?,
    };
    if here? != fs::read_link(NAMESPACE_LINKS[1])? {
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
