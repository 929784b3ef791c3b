//! Signal numbers, sets and codes, and the state in which the process started.

use std::ffi::c_ulong;
use std::mem::MaybeUninit;
use std::ptr;
use std::sync::atomic::{AtomicI32, AtomicU64, Ordering};

use nix::sys::signal::SigSet;
use nix::unistd::Pid;

use crate::sys::bit;

/// The `si_code` of a signal from the kernel itself, as for a key that was pressed at a terminal.
pub(crate) const FROM_KERNEL: i32 = libc::SI_KERNEL;
/// The `si_code` of a signal from `kill`, and of the parent-death signal.
pub(crate) const FROM_KILL: i32 = libc::SI_USER;

/// The highest signal number.
pub const LAST_SIGNAL: i32 = 64;

static IGNORED_AT_ENTRY: AtomicU64 = AtomicU64::new(0);
static PARENT_AT_ENTRY: AtomicI32 = AtomicI32::new(0);

/// Saves the parent's pid and the ignored signals. Runs before `main`, and so before Rust's runtime ignores SIGPIPE.
extern "C" fn record_entry_state() {
    PARENT_AT_ENTRY.store(Pid::parent().as_raw(), Ordering::Relaxed);
    for signal in 1..=LAST_SIGNAL {
        let mut old = MaybeUninit::<libc::sigaction>::uninit();
        // SAFETY: without a new action, the call only writes the current one to `old`, which is large enough.
        let known = unsafe { libc::sigaction(signal, ptr::null(), old.as_mut_ptr()) } == 0;
        // SAFETY: the call succeeded, so `old` was written.
        if known && unsafe { old.assume_init() }.sa_sigaction == libc::SIG_IGN {
            IGNORED_AT_ENTRY.fetch_or(bit(signal), Ordering::Relaxed);
        }
    }
}

// SAFETY: the section holds function pointers that libc calls before `main`. This function needs no Rust runtime.
#[used]
#[unsafe(link_section = ".init_array")]
static RECORD_ENTRY_STATE: extern "C" fn() = record_entry_state;

/// The signals that were ignored when the process started, one [`bit`] each.
pub fn ignored_at_entry() -> u64 {
    IGNORED_AT_ENTRY.load(Ordering::Relaxed)
}

/// The parent that the process started with.
pub fn parent_at_entry() -> Pid {
    Pid::from_raw(PARENT_AT_ENTRY.load(Ordering::Relaxed))
}

/// The set of these signals, one [`bit`] each, without 32 and 33, which the C library reserves. nix cannot add
/// real-time signals to a set, and musl's `sigaddset` rejects 34, the SIGRTMIN of a command that uses glibc.
pub fn signal_set(bits: u64) -> SigSet {
    let mut set = MaybeUninit::<libc::sigset_t>::zeroed();
    let bits = bits & !(bit(32) | bit(33));
    let words = set.as_mut_ptr().cast::<c_ulong>();
    // SAFETY: a set is an array of longs with at least 64 bits, one per signal, and every value is valid.
    unsafe {
        for at in (0..u64::BITS).filter(|at| bits >> at & 1 == 1) {
            *words.add((at / c_ulong::BITS) as usize) |= 1 << (at % c_ulong::BITS);
        }
        SigSet::from_sigset_t_unchecked(set.assume_init())
    }
}
