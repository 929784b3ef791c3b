//! A child that only notes the signals that it gets.
//!
//! It shares its parent's memory and descriptors, because a fork would make a short run a tenth slower. So it must not
//! allocate, and makes calls that can fail through rustix, which leaves the parent's `errno` alone. It signals
//! its end with SIGCONT instead of SIGCHLD, so that an ordinary wait for children ignores it.

use std::ffi::{c_int, c_void};
use std::mem::ManuallyDrop;
use std::os::fd::{AsRawFd as _, RawFd};
use std::sync::atomic::{AtomicU64, Ordering};

use nix::errno::Errno;
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::Pid;
use rustix::process::{self, Signal};

use super::proc::WITNESS_NAME;
use super::signal_set;
use crate::sys::{bit, kill, wait_child};

const STACK_BYTES: usize = 32 << 10;

/// What a witness does.
#[derive(Clone, Copy)]
pub(crate) struct WitnessSpec {
    /// The signals to note, and those after which to exit, one [`bit`] each.
    pub(crate) signals: u64,
    pub(crate) exits_on: u64,
    /// The word in which it sets the bit of each signal, and the process that then gets SIGCHLD.
    pub(crate) seen: &'static AtomicU64,
    pub(crate) to_wake: Pid,
    /// The word in which it stores the milliseconds since boot of a signal, if the word is 0.
    pub(crate) seen_at: &'static AtomicU64,
}

/// What the child reads.
struct WitnessStart {
    spec: WitnessSpec,
    signals: SignalFd,
    parent: process::Pid,
}

/// A witness that has not been reaped.
pub(crate) struct SignalWitness {
    pub(crate) pid: Pid,
    /// The descriptor that must stay open for it.
    pub(crate) descriptor: RawFd,
}

impl SignalWitness {
    /// Starts a witness, which dies with the caller. The caller must have all signals blocked. It leaks a few pages.
    pub(crate) fn start(spec: WitnessSpec) -> nix::Result<Self> {
        let mut stack = Vec::<u128>::new();
        stack.try_reserve_exact(STACK_BYTES / size_of::<u128>()).map_err(|_| Errno::ENOMEM)?;
        let signals = SignalFd::with_flags(&signal_set(spec.signals), SfdFlags::SFD_CLOEXEC)?;
        let descriptor = signals.as_raw_fd();
        let start = Box::into_raw(Box::new(WitnessStart { spec, signals, parent: process::getpid() }));
        let top = ManuallyDrop::new(stack).spare_capacity_mut().as_mut_ptr_range().end;
        let flags = libc::CLONE_VM | libc::CLONE_FILES | libc::CLONE_FS | libc::SIGCONT;
        // SAFETY: the child uses only its stack and `start`, which are never freed, and two atomic words.
        let pid = unsafe { libc::clone(run, top.cast(), flags, start.cast()) };
        Ok(Self { pid: Pid::from_raw(Errno::result(pid)?), descriptor })
    }

    /// Whether the witness has exited. Its pid stays reserved until [`Self::reap`].
    pub(crate) fn has_exited(&self) -> bool {
        let flags = WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT | WaitPidFlag::__WCLONE;
        matches!(wait_child(Some(self.pid), flags), Ok(Some(_)))
    }

    pub(crate) fn kill(&self) {
        // This cannot fail for an unreaped child.
        let _ = kill(self.pid, libc::SIGKILL);
    }

    /// Waits for the end of the witness.
    pub(crate) fn reap(self) {
        // An error would only leave a zombie.
        let _ = waitpid(self.pid, Some(WaitPidFlag::__WCLONE));
    }
}

extern "C" fn run(start: *mut c_void) -> c_int {
    // SAFETY: this is the pointer that `SignalWitness::start` has leaked.
    let WitnessStart { spec, signals, parent } = unsafe { &*start.cast::<WitnessStart>() };
    let dies_with_parent = process::set_parent_process_death_signal(Some(Signal::KILL)).is_ok();
    if !dies_with_parent || process::getppid() != Some(*parent) {
        return 0;
    }
    let _ = rustix::thread::set_name(WITNESS_NAME);

    let mut info = [0; size_of::<libc::signalfd_siginfo>()];
    while rustix::io::read(signals, &mut info).is_ok() {
        let signal = bit(i32::from_ne_bytes([info[0], info[1], info[2], info[3]]));
        let now_ms = super::clock::since_boot().as_millis().try_into().unwrap_or(0);
        let _ = spec.seen_at.compare_exchange(0, now_ms, Ordering::SeqCst, Ordering::SeqCst);
        spec.seen.fetch_or(signal, Ordering::SeqCst);
        let _ = process::Pid::from_raw(spec.to_wake.as_raw()).map(|pid| process::kill_process(pid, Signal::CHILD));
        if spec.exits_on & signal != 0 {
            break;
        }
    }
    0
}
