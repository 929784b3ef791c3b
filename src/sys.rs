//! Safe wrappers for the system calls that std and nix lack. This is the only module with `unsafe`.

#![allow(unsafe_code, reason = "this is the one place for it")]

mod linux;

use std::mem::MaybeUninit;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64, Ordering};
use std::{fs, io, ptr};

use libc::{c_int, c_uint, c_ulong};
use nix::errno::Errno;
use nix::sys::signal::SigSet;
use nix::sys::wait::{Id, WaitPidFlag, waitid};
use nix::unistd::Pid;

pub(crate) use self::linux::proc;
pub(crate) use self::linux::reaper::ProcessHandle;
pub use self::linux::spawn::Launch;
#[expect(deprecated, reason = "a released path")]
pub use self::linux::spawn::environment;

#[doc(hidden)]
pub use crate::compat::in_sys::*;

/// The highest signal number.
pub const LAST_SIGNAL: i32 = 64;

static IGNORED_AT_ENTRY: AtomicU64 = AtomicU64::new(0);
static PARENT_AT_ENTRY: AtomicI32 = AtomicI32::new(0);
/// This process is the child of a [`fork`].
static IS_FORKED: AtomicBool = AtomicBool::new(false);

/// Runs before `main`, and so before Rust's runtime ignores SIGPIPE.
extern "C" fn note_entry() {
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
static NOTE_ENTRY: extern "C" fn() = note_entry;

/// Makes all threads share one malloc arena. glibc reserves 64 MiB of address space per thread to avoid contention,
/// which the few small allocations of two threads never cause. With musl, grows the heap ahead of need, as glibc does,
/// so that a memory limit strikes before a key is taken.
pub fn prepare_heap() {
    #[cfg(target_env = "musl")]
    std::hint::black_box(Vec::<u8>::with_capacity(256 << 10));
    #[cfg(target_env = "gnu")]
    // SAFETY: the call only sets an allocator parameter, and changes nothing on failure.
    unsafe {
        libc::mallopt(libc::M_ARENA_MAX, 1);
    }
}

/// The bit of `signal` in a set of signals.
pub const fn bit(signal: i32) -> u64 {
    1 << (signal - 1)
}

/// The signals that were ignored when the process started, one [`bit`] each.
pub fn ignored_at_entry() -> u64 {
    IGNORED_AT_ENTRY.load(Ordering::Relaxed)
}

/// The parent that the process started with.
pub fn parent_at_entry() -> Pid {
    Pid::from_raw(PARENT_AT_ENTRY.load(Ordering::Relaxed))
}

/// Ignores `signal`, or restores its default disposition.
pub fn set_disposition(signal: i32, ignore: bool) -> io::Result<()> {
    let handler = if ignore { libc::SIG_IGN } else { libc::SIG_DFL };
    // SAFETY: neither value installs a handler.
    let old = unsafe { libc::signal(signal, handler) };
    if old == libc::SIG_ERR { Err(io::Error::last_os_error()) } else { Ok(()) }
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

/// Sends `signal` to a process. Signal 0 only checks that the process exists and may be signalled.
pub fn kill(pid: Pid, signal: i32) -> io::Result<()> {
    // Zero and negative pids address groups or all processes, which no caller intends.
    if pid.as_raw() <= 0 {
        return Err(io::Error::from_raw_os_error(libc::ESRCH));
    }
    // SAFETY: the call touches no memory.
    check(unsafe { libc::kill(pid.as_raw(), signal) })
}

/// Sends SIGSTOP to one thread of `process`, which stops them all. Sent to the process, the signal may wait for a thread
/// in uninterruptible sleep while the others run.
pub fn stop_thread(process: Pid, thread: Pid) {
    // SAFETY: the call touches no memory. The caller looks at the thread's state to see whether it worked.
    unsafe { libc::syscall(libc::SYS_tgkill, process.as_raw(), thread.as_raw(), libc::SIGSTOP) };
}

/// Attaches to `thread` as a debugger would: it does not run before [`unpin`], not even after SIGCONT, and is killed if we
/// exit. Returns false if that is not permitted, or under a seccomp filter, which may kill the caller.
pub fn pin(thread: Pid) -> bool {
    let thread = thread.as_raw();
    let none = ptr::null_mut::<libc::c_void>();
    // SAFETY: none of these requests reads or writes memory.
    unsafe {
        !is_filtered()
            && libc::ptrace(libc::PTRACE_SEIZE, thread, none, libc::c_long::from(libc::PTRACE_O_EXITKILL)) == 0
            && libc::ptrace(libc::PTRACE_INTERRUPT, thread, none, none) == 0
    }
}

/// Undoes [`pin`]. Returns false if the thread is dying, or is still inside a system call.
pub fn unpin(thread: Pid) -> bool {
    let none = ptr::null_mut::<libc::c_void>();
    // SAFETY: the request reads and writes no memory.
    unsafe { libc::ptrace(libc::PTRACE_DETACH, thread.as_raw(), none, none) == 0 }
}

/// Sends `signal` to the calling thread.
pub fn raise(signal: i32) -> io::Result<()> {
    // SAFETY: we install no signal handlers.
    check(unsafe { libc::raise(signal) })
}

/// Forks, and returns the child's pid in the parent and `None` in the child, which must leave through [`exit_now`].
/// Fails in a multi-threaded process, whose child could safely call almost nothing.
pub fn fork() -> io::Result<Option<Pid>> {
    // SAFETY: unsharing the thread group changes nothing; it only fails if there are other threads.
    let is_alone = !is_filtered() && unsafe { libc::unshare(libc::CLONE_THREAD) } == 0;
    if !is_alone && fs::read_dir("/proc/self/task")?.count() != 1 {
        return Err(io::Error::other("there is more than one thread"));
    }
    // SAFETY: there is no other thread that could hold a lock at this moment.
    match unsafe { libc::fork() } {
        -1 => Err(io::Error::last_os_error()),
        0 => {
            IS_FORKED.store(true, Ordering::Relaxed);
            Ok(None)
        }
        pid => Ok(Some(Pid::from_raw(pid))),
    }
}

/// Whether a seccomp filter is in force, which may kill the caller of an unusual system call.
fn is_filtered() -> bool {
    // SAFETY: a read-only query.
    unsafe { libc::prctl(libc::PR_GET_SECCOMP) != 0 }
}

/// Moves this thread to the lowest `SCHED_RR` priority, unless it already has a real-time policy. Fails without
/// `CAP_SYS_NICE` or `RLIMIT_RTPRIO`. Does nothing under a seccomp filter, which may kill the caller (systemd's
/// `SystemCallFilter=~@resources` does).
pub fn raise_priority() -> io::Result<()> {
    // SAFETY: a read-only query.
    let policy = unsafe { libc::syscall(libc::SYS_sched_getscheduler, 0) };
    if is_filtered() || !matches!(policy.try_into(), Ok(libc::SCHED_OTHER | libc::SCHED_BATCH | libc::SCHED_IDLE)) {
        return Ok(());
    }
    set_scheduler(libc::SCHED_RR, 1)?;
    PRIORITY_RAISED.store(true, Ordering::Relaxed);
    Ok(())
}

/// Undoes [`raise_priority`], if that changed the policy.
pub fn restore_priority() {
    if PRIORITY_RAISED.swap(false, Ordering::Relaxed) {
        // A failure changes nothing.
        let _ = set_scheduler(libc::SCHED_OTHER, 0);
    }
}

/// Makes the system call itself, because musl's `sched_setscheduler` and `sched_getscheduler` always fail.
fn set_scheduler(policy: c_int, priority: c_int) -> io::Result<()> {
    // SAFETY: the call reads the kernel's `sched_param`, which is one int and outlives the call.
    Errno::result(unsafe { libc::syscall(libc::SYS_sched_setscheduler, 0, policy, &raw const priority) })?;
    Ok(())
}

static PRIORITY_RAISED: AtomicBool = AtomicBool::new(false);

/// Sets or removes an open file description lock on a whole file, without blocking. Returns whether that succeeded.
pub fn set_file_lock(fd: RawFd, kind: i32) -> bool {
    let Ok(l_type) = kind.try_into() else { return false };
    let lock = libc::flock { l_type, l_whence: 0, l_start: 0, l_len: 0, l_pid: 0 };
    // SAFETY: the call only reads `lock`, and fails if `fd` is not open.
    unsafe { libc::fcntl(fd, libc::F_OFD_SETLK, &raw const lock) == 0 }
}

/// Renames an entry of `folder`; fails with `EEXIST` instead of replacing `to`. nix has this call only for glibc.
pub fn rename_new(folder: &OwnedFd, from: &str, to: &str) -> nix::Result<()> {
    let [Ok(from), Ok(to)] = [from, to].map(std::ffi::CString::new) else { return Err(Errno::EINVAL) };
    let fd = folder.as_raw_fd();
    let flags = libc::RENAME_NOREPLACE;
    // SAFETY: the call only reads the two strings, which outlive it.
    Errno::result(unsafe { libc::syscall(libc::SYS_renameat2, fd, from.as_ptr(), fd, to.as_ptr(), flags) }).map(drop)
}

/// Exits at once, without flushing buffers or running destructors: for a forked child.
pub fn exit_now(code: i32) -> ! {
    // SAFETY: the call only ends the process.
    unsafe { libc::_exit(code) }
}

/// Whether this process may have a child that is not a zombie. Unlike a list in /proc, the answer is atomic: a wait
/// without `WEXITED` fails with ECHILD if only zombies are left.
pub fn has_live_children() -> bool {
    let flags = WaitPidFlag::WSTOPPED | WaitPidFlag::WNOHANG | WaitPidFlag::WNOWAIT | WaitPidFlag::__WALL;
    waitid(Id::All, flags) != Err(Errno::ECHILD)
}

/// A change in a child's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// It exited with this code.
    Exited(i32),
    /// It was killed by this signal.
    Killed(i32),
    /// It was stopped by this signal.
    Stopped(i32),
    /// It was resumed.
    Continued,
}

/// Non-blocking `waitid` for child `which` (`None` for any). Returns `None` if nothing has changed or there is no such
/// child. An error is permanent: no child's state can be read. nix's version fails on a death by real-time signal.
pub fn wait_child(which: Option<Pid>, flags: WaitPidFlag) -> io::Result<Option<(Pid, Change)>> {
    let (kind, id) = which.map_or((libc::P_ALL, 0), |pid| (libc::P_PID, pid.as_raw().unsigned_abs()));
    let mut info = MaybeUninit::<libc::siginfo_t>::zeroed();
    // SAFETY: the call writes at most one `siginfo_t`.
    let done = unsafe { libc::waitid(kind, id, info.as_mut_ptr(), (flags | WaitPidFlag::WNOHANG).bits()) };
    // SAFETY: all zeros is a valid value, which the call may have replaced.
    let info = unsafe { info.assume_init() };
    // SAFETY: waitid has written both fields, or they are still zero.
    let (pid, status) = unsafe { (info.si_pid(), info.si_status()) };
    if done != 0 {
        let error = io::Error::last_os_error();
        return if matches!(error.raw_os_error(), Some(libc::ECHILD | libc::EINTR)) { Ok(None) } else { Err(error) };
    }
    let change = match info.si_code {
        libc::CLD_EXITED => Change::Exited(status),
        libc::CLD_KILLED | libc::CLD_DUMPED => Change::Killed(status),
        libc::CLD_CONTINUED => Change::Continued,
        _ => Change::Stopped(status),
    };
    Ok((pid != 0).then_some((Pid::from_raw(pid), change)))
}

/// Takes over the inherited descriptor `number` and returns a close-on-exec copy. The original becomes close-on-exec
/// too, unless it is a standard stream. Fails with EBADF if it was not inherited. Call it before opening anything else.
pub fn take_fd(number: RawFd) -> io::Result<OwnedFd> {
    // SAFETY: an unknown number only makes the call fail.
    let flags = unsafe { libc::fcntl(number, libc::F_GETFD) };
    if flags == -1 || flags & libc::FD_CLOEXEC != 0 {
        return Err(io::Error::from_raw_os_error(libc::EBADF));
    }
    // SAFETY: the descriptor is open, as just checked, and nothing closes it here.
    let copy = unsafe { BorrowedFd::borrow_raw(number) }.try_clone_to_owned()?;
    if number > libc::STDERR_FILENO {
        // SAFETY: the call changes one flag of an open descriptor.
        check(unsafe { libc::fcntl(number, libc::F_SETFD, flags | libc::FD_CLOEXEC) })?;
    }
    Ok(copy)
}

/// A copy of `fd`, numbered `lowest` or higher, that stays open across exec.
pub fn inheritable_copy(fd: BorrowedFd<'_>, lowest: RawFd) -> io::Result<OwnedFd> {
    let copy = nix::fcntl::fcntl(fd, nix::fcntl::FcntlArg::F_DUPFD(lowest))?;
    // SAFETY: the descriptor is new, so nothing else owns it.
    Ok(unsafe { OwnedFd::from_raw_fd(copy) })
}

/// Takes an exclusive `flock` until the last copy of `fd` is closed; false if the file is already locked. nix's version
/// unlocks on drop, which would release the lock for every process that shares it.
pub fn try_flock(fd: BorrowedFd<'_>) -> io::Result<bool> {
    // SAFETY: the call touches no memory.
    match check(unsafe { libc::flock(fd.as_raw_fd(), libc::LOCK_EX | libc::LOCK_NB) }) {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(false),
        result => result.map(|()| true),
    }
}

/// Closes every descriptor except the standard streams and those in `keep`.
#[doc(hidden)]
#[deprecated(note = "it closes descriptors that other values own; mark them close-on-exec instead")]
pub fn close_all_but(keep: &[RawFd]) {
    // SAFETY: none is checked. The released signature is safe, and leaves the condition to the caller.
    unsafe { close_unlisted(keep) }
}

/// In the child of [`fork`], closes what it has inherited except the standard streams and `keep`, which must list all
/// that the child uses. Does nothing in any other process, where the owners of those descriptors are still at work.
pub(crate) fn close_inherited(keep: &[RawFd]) {
    if IS_FORKED.load(Ordering::Relaxed) {
        // SAFETY: the child leaves through `exit_now`, so the inherited owners never run again.
        unsafe { close_unlisted(keep) }
    }
}

/// # Safety
///
/// Values that own a descriptor above 2 which is not in `keep` must never be used or dropped afterwards.
unsafe fn close_unlisted(keep: &[RawFd]) {
    let mut kept: Vec<c_uint> = keep.iter().filter_map(|fd| c_uint::try_from(*fd).ok()).collect();
    kept.sort_unstable();
    let mut first: c_uint = 3;
    for fd in kept.into_iter().filter(|fd| *fd >= 3) {
        if fd > first {
            // SAFETY: the caller's promise.
            unsafe { close_range(first, fd - 1) };
        }
        first = fd + 1;
    }
    // SAFETY: the caller's promise.
    unsafe { close_range(first, c_uint::MAX) };
}

/// # Safety
///
/// Values that own one of these descriptors must never be used or dropped afterwards.
unsafe fn close_range(first: c_uint, last: c_uint) {
    // SAFETY: the caller's promise.
    if unsafe { libc::syscall(libc::SYS_close_range, first, last, 0) } == 0 {
        return;
    }
    // Linux before 5.9.
    let open: Vec<c_uint> = fs::read_dir("/proc/self/fd")
        .map(|names| names.flatten().filter_map(|name| name.file_name().to_str()?.parse().ok()).collect())
        .unwrap_or_default();
    for fd in open.into_iter().filter(|fd| (first..=last).contains(fd)) {
        // SAFETY: as above.
        unsafe { libc::close(fd.cast_signed()) };
    }
}

/// Zeroed words of memory, shared with all children forked from now on and never unmapped.
pub fn shared_words<const N: usize>() -> io::Result<&'static [AtomicU64; N]> {
    let size = size_of::<[AtomicU64; N]>();
    let protection = libc::PROT_READ | libc::PROT_WRITE;
    let flags = libc::MAP_SHARED | libc::MAP_ANONYMOUS;
    // SAFETY: a new anonymous mapping touches no memory that is in use.
    let page = unsafe { libc::mmap(ptr::null_mut(), size, protection, flags, -1, 0) };
    if page == libc::MAP_FAILED {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the page is zeroed, aligned, large enough and never unmapped, and is only used through atomics.
    Ok(unsafe { &*page.cast::<[AtomicU64; N]>() })
}

/// `fcntl`'s `F_SETSIG`, which the libc crate does not have.
const F_SETSIG: c_int = 10;

/// Makes the kernel send us SIGCONT, which resumes even a stopped process, on any I/O event at `fd`. For the read end
/// of a pipe that is never written, the only event is the last writer closing it.
pub fn sigcont_on_hangup(fd: BorrowedFd<'_>) -> io::Result<()> {
    let fd = fd.as_raw_fd();
    // SAFETY: these calls change how an open descriptor signals, and touch no memory.
    unsafe {
        check(libc::fcntl(fd, libc::F_SETOWN, libc::getpid()))?;
        check(libc::fcntl(fd, F_SETSIG, libc::SIGCONT))?;
        check(libc::fcntl(fd, libc::F_SETFL, libc::O_ASYNC | libc::O_NONBLOCK))
    }
}

/// The error's number; EIO if it did not come from the operating system.
pub fn errno_of(error: &io::Error) -> Errno {
    error.raw_os_error().map_or(Errno::EIO, Errno::from_raw)
}

fn check(result: c_int) -> io::Result<()> {
    if result == -1 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// By how many seconds local time is ahead of UTC at `seconds` since 1970; 0 if that is unknown.
pub fn utc_offset(seconds: u64) -> i32 {
    let (Ok(time), mut local) = (seconds.try_into(), MaybeUninit::<libc::tm>::uninit()) else { return 0 };
    // SAFETY: both pointers are valid, and the result is null or points to `local`, filled in. The call reads TZ, and
    // rlock never changes its own environment.
    let local = unsafe { libc::localtime_r(&raw const time, local.as_mut_ptr()).as_ref() };
    local.and_then(|local| local.tm_gmtoff.try_into().ok()).unwrap_or(0)
}
