//! Which signals another process ignores or handles.

use nix::unistd::Pid;

use crate::sys::bit;

/// One reading of /proc/PID/status. /proc/PID/stat has the same masks, but they are always 0 under gVisor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Dispositions {
    ignored: u64,
    caught: u64,
    /// Whether the main thread was asleep or dead at that moment.
    pub(crate) is_at_rest: bool,
}

impl Dispositions {
    /// A process that is gone ignores and handles nothing.
    pub(crate) fn of(pid: Pid) -> Self {
        Self::parse(&String::from_utf8_lossy(&super::proc::read(format!("/proc/{pid}/status")).unwrap_or_default()))
    }

    fn parse(status: &str) -> Self {
        let field = |name| status.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default().trim();
        let mask = |name| u64::from_str_radix(field(name), 16).unwrap_or(0);
        Self { ignored: mask("SigIgn:"), caught: mask("SigCgt:"), is_at_rest: field("State:").starts_with(['S', 'Z']) }
    }

    pub(crate) fn ignores(self, signal: i32) -> bool {
        self.ignored & bit(signal) != 0
    }

    pub(crate) fn catches(self, signal: i32) -> bool {
        self.caught & bit(signal) != 0
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_masks_are_read_whatever_the_name(name in "(SigIgn:|[^\n]){0,8}", ignored: u64, caught: u64) {
            let status = format!("Name:\t{name}\nState:\tS (sleeping)\nSigIgn:\t{ignored:016x}\nSigCgt:\t{caught:016x}\n");
            prop_assert_eq!(Dispositions::parse(&status), Dispositions { ignored, caught, is_at_rest: true });
        }
    }

    #[test]
    fn this_process_ignores_sigpipe() {
        let own = Dispositions::of(Pid::this());
        assert!(own.ignores(libc::SIGPIPE) && !own.ignores(libc::SIGKILL));
    }
}
