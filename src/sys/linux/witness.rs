//! A child that only notes the signals that it gets.
//!
//! It shares its parent's memory and descriptors, because a fork would make a short run a tenth slower. So it must not
//! allocate, and makes calls that can fail through rustix, which leaves the parent's `errno` alone. It signals
//! its end with SIGCONT instead of SIGCHLD, so that an ordinary wait for children ignores it.

use std::ffi::{c_int, c_void};
use std::mem::ManuallyDrop;
use std::os::fd::{AsRawFd as _, RawFd};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::Pid;
use rustix::process::{self, Signal};

use super::proc::WITNESS_NAME;
use super::signal_set;
use super::signals::LAST_SIGNAL;
use crate::sys::{bit, kill, wait_child};

const STACK_BYTES: usize = 32 << 10;

/// What a witness does.
#[derive(Clone, Copy)]
pub(crate) struct WitnessSpec {
    /// The signals to note, and those after which to exit, one [`bit`] each.
    pub(crate) signals: u64,
    pub(crate) exits_on: u64,
    /// Where it counts each signal, and the process that then gets SIGCHLD.
    pub(crate) tally: SignalTally,
    pub(crate) to_wake: Pid,
}

/// Counts signals in shared memory. Each kind of signal has a word. Its low bits hold the count, and the others the
/// milliseconds since boot of the first signal.
#[derive(Clone, Copy)]
pub(crate) struct SignalTally(pub(crate) &'static [AtomicU64]);

impl SignalTally {
    pub(crate) const WORDS: usize = LAST_SIGNAL as usize + 1;
    const COUNT_BITS: u32 = 16;
    const MOST: u64 = (1 << Self::COUNT_BITS) - 1;

    fn add(self, signal: i32, since_boot: Duration) {
        let Some(word) = self.0.get(signal.unsigned_abs() as usize) else { return };
        let first = u64::try_from(since_boot.as_millis()).unwrap_or(0) << Self::COUNT_BITS | 1;
        let next = |old| if old == 0 { Some(first) } else { (old & Self::MOST < Self::MOST).then_some(old + 1) };
        // This fails only if the count is full.
        let _ = word.fetch_update(Ordering::SeqCst, Ordering::SeqCst, next);
    }

    /// Takes the signals that were counted, each as often as it came, and with the time since boot of the first.
    pub(crate) fn take(self) -> impl Iterator<Item = (i32, Duration)> {
        (0..).zip(self.0).flat_map(|(signal, word)| {
            let word = word.swap(0, Ordering::SeqCst);
            (0..word & Self::MOST).map(move |_| (signal, Duration::from_millis(word >> Self::COUNT_BITS)))
        })
    }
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
        // SAFETY: the child uses only its stack and `start`, which are never freed, and the atomic words of the tally.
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
        let signal = i32::from_ne_bytes([info[0], info[1], info[2], info[3]]);
        spec.tally.add(signal, super::clock::since_boot());
        let _ = process::Pid::from_raw(spec.to_wake.as_raw()).map(|pid| process::kill_process(pid, Signal::CHILD));
        if spec.exits_on & bit(signal) != 0 {
            break;
        }
    }
    0
}
