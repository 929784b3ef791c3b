//! A cheap check that a pid has not been reused.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::time::Duration;

use nix::unistd::Pid;

/// The longest gap between reads in which the pid counter is assumed not to go full circle (32,000 forks or more).
const LONGEST_GAP: Duration = Duration::from_secs(1);

/// Tracks the counter from which the kernel allocates pids, in ascending order until it wraps.
pub(crate) struct PidCounter {
    /// The open `ns_last_pid` file; `None` if the kernel lacks it, or once the counter may have wrapped.
    file: Option<File>,
    first: i32,
    last: i32,
    read_at: Duration,
}

impl PidCounter {
    /// Starts tracking the kernel's pid counter. `now` is the time on any monotonic clock.
    pub(crate) fn start(now: Duration) -> Self {
        Self::in_file(File::open("/proc/sys/kernel/ns_last_pid").ok(), now)
    }

    fn in_file(file: Option<File>, now: Duration) -> Self {
        let first = file.as_ref().and_then(read).unwrap_or(i32::MAX);
        Self { file, first, last: first, read_at: now }
    }

    /// Whether `pid` may have been allocated to a new process since [`Self::start`].
    pub(crate) fn may_be_new(&mut self, pid: Pid, now: Duration) -> bool {
        let last = self.file.as_ref().and_then(read);
        let Some(last) = last.filter(|last| *last >= self.last && now < self.read_at + LONGEST_GAP) else {
            self.file = None;
            return true;
        };
        self.last = last;
        self.read_at = now;
        self.first < pid.as_raw() && pid.as_raw() <= last
    }
}

fn read(file: &File) -> Option<i32> {
    let mut text = [0; 16];
    let length = file.read_at(&mut text, 0).ok()?;
    str::from_utf8(text[..length].trim_ascii()).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pid_is_old_only_while_the_counter_is_known_not_to_have_passed_it() {
        for (later, after_ms, may_be_new) in
            [("599", 0, false), ("600", 0, true), ("400", 0, true), ("599", 1000, true), ("???", 0, true)]
        {
            let file = tempfile::tempfile().unwrap();
            file.write_all_at(b"500\n", 0).unwrap();
            let mut counter = PidCounter::in_file(file.try_clone().ok(), Duration::ZERO);
            file.write_all_at(later.as_bytes(), 0).unwrap();
            assert_eq!(counter.may_be_new(Pid::from_raw(600), Duration::from_millis(after_ms)), may_be_new, "{later}");
        }
        assert!(PidCounter::in_file(None, Duration::ZERO).may_be_new(Pid::from_raw(1), Duration::ZERO));
    }
}
