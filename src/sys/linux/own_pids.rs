//! Rewrites systemd's `LISTEN_PID` and `WATCHDOG_PID` from rlock's pid to the command's. Only the command can use the
//! sockets and the watchdog, and it ignores them unless these variables have its own pid.

use std::ffi::CStr;
use std::io::Write as _;

use nix::unistd::Pid;

const NAMES: [&str; 2] = ["LISTEN_PID", "WATCHDOG_PID"];
/// The variable by which systemd 258 also identifies the process. It is removed, so that only the pid counts.
const PIDFD_ID_PREFIX: &[u8] = b"LISTEN_PIDFDID=";
/// The buffer size for `NAME=PID` and its terminating null.
const LONGEST: usize = 32;

/// The names of the variables to set to the command's pid, each with a buffer for `NAME=PID`.
pub(super) struct OwnPids(Vec<(&'static str, [u8; LONGEST])>);

impl OwnPids {
    /// Splits `environment` into the systemd pid variables that are set to `rlock`, and the remaining variables.
    pub(super) fn split_off(environment: &[&'static CStr], rlock: Pid) -> (Self, Vec<&'static CStr>) {
        let mut others = environment.to_vec();
        let mut names = Vec::new();
        for name in NAMES {
            let naming_rlock = format!("{name}={rlock}");
            if let Some(at) = others.iter().position(|variable| variable.to_bytes() == naming_rlock.as_bytes()) {
                others.remove(at);
                names.push((name, [0; LONGEST]));
            }
        }
        if !names.is_empty() {
            others.retain(|variable| !variable.to_bytes().starts_with(PIDFD_ID_PREFIX));
        }
        (Self(names), others)
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Formats each variable as a null-terminated `NAME=pid`. Does not allocate, so a forked child may call it.
    pub(super) fn naming(&mut self, pid: Pid) -> impl Iterator<Item = &[u8]> {
        self.0.iter_mut().map(move |(name, text)| {
            // The write cannot fail: the buffer has room for any pid.
            let _ = write!(&mut text[..], "{name}={pid}");
            &text[..]
        })
    }
}
