//! Starts processes: forks of this process, and programs. The wait for a program's exec can be cut short.

use std::ffi::{CStr, CString, c_char, c_int, c_uint};
use std::os::fd::{AsFd as _, AsRawFd as _, BorrowedFd, OwnedFd, RawFd};
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fs, io, ptr};

use nix::errno::Errno;
use nix::fcntl::OFlag;
use nix::poll::{PollFd, PollFlags, poll};
use nix::sys::signal::SigSet;
use nix::unistd::{Pid, getpid, getppid, pipe2, setsid};

use super::own_pids::OwnPids;
use super::process::is_filtered;
use crate::sys::{bit, exit_now, kill};

/// How often the parent checks its deadline while it waits for the child's exec: a twentieth of the 100 ms that are
/// reserved at least for killing a command before its lease ends.
const CHECK_INTERVAL_MS: u8 = 5;
const SHELL: &CStr = c"/bin/sh";

/// This process is the child of a [`fork`].
static IS_FORKED: AtomicBool = AtomicBool::new(false);

/// Forks, and returns the child's pid in the parent and `None` in the child, which must leave through [`exit_now`].
/// Fails in a multi-threaded process, whose child could safely call almost nothing.
pub fn fork() -> io::Result<Option<Pid>> {
    check_single_thread()?;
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

fn check_single_thread() -> io::Result<()> {
    // SAFETY: unsharing the thread group changes nothing; it only fails if there are other threads.
    let is_alone = !is_filtered() && unsafe { libc::unshare(libc::CLONE_THREAD) } == 0;
    if !is_alone && fs::read_dir("/proc/self/task")?.count() != 1 {
        return Err(io::Error::other("there is more than one thread"));
    }
    Ok(())
}

/// Empties an inherited variable in place, so that /proc no longer shows its value. Fails in a multi-threaded process.
pub(crate) fn blank_variable(name: &str) -> io::Result<()> {
    check_single_thread()?;
    let name = CString::new(name)?;
    // SAFETY: no other thread can change the environment.
    let value = unsafe { libc::getenv(name.as_ptr()) };
    if !value.is_null() {
        // SAFETY: `getenv` returns a string that ends in a null.
        let length = unsafe { libc::strlen(value) };
        // SAFETY: the inherited variables are in writable memory, and nothing borrows them.
        unsafe { value.write_bytes(0, length) };
    }
    Ok(())
}

/// Runs `work` in a child that has a session of its own, and keeps neither the caller's directory nor any descriptor
/// but `socket`.
///
/// Unlike [`fork`], it allows other threads. `work` may allocate and make system calls. It must not start a thread,
/// print, take a lock that another thread may hold, or use an inherited descriptor.
pub(crate) fn fork_helper(name: &CStr, socket: &OwnedFd, work: impl FnOnce()) -> nix::Result<Pid> {
    #[cfg(target_env = "musl")]
    // SAFETY: the call only makes `fork` take the allocator's lock, as glibc does by itself. It may be repeated.
    unsafe {
        dlmalloc::enable_alloc_after_fork();
    }
    // SAFETY: the allocator is usable in the child, `work` needs nothing else of other threads, and it never returns.
    let pid = Errno::result(unsafe { libc::fork() })?;
    if pid != 0 {
        return Ok(Pid::from_raw(pid));
    }
    // SAFETY: the child leaves through `exit_now`, so the values that own these descriptors are never used or dropped.
    unsafe {
        close_unlisted(&[socket.as_raw_fd()]);
        close_range(0, 2);
    }
    // Occupy descriptors 0 to 2, so that a panic message cannot end up in a file that is opened later.
    // `Stat::is_copier` recognises a helper by them.
    let _standard_streams = [(); 3].map(|()| fs::File::open("/"));
    let _ = nix::unistd::setsid();
    let _ = nix::unistd::chdir("/");
    let _ = super::process::set_name(name);
    let has_panicked = std::panic::catch_unwind(std::panic::AssertUnwindSafe(work)).is_err();
    exit_now(has_panicked.into())
}

/// The read and write ends of a new pipe, which have `flags` from the start.
pub(crate) fn pipe(flags: OFlag) -> nix::Result<(OwnedFd, OwnedFd)> {
    pipe2(flags)
}

/// A program, and the state in which it starts.
pub struct Launch {
    /// The file to execute. If the kernel cannot run it, it is passed to `/bin/sh`, as in execvp(3).
    pub path: &'static CStr,
    /// The arguments, starting with the program's name.
    pub argv: Vec<&'static CStr>,
    /// The environment, as `NAME=VALUE`. systemd's `LISTEN_PID` and `WATCHDOG_PID` are set to the program's pid if they
    /// name the caller's parent.
    pub environment: Vec<&'static CStr>,
    /// The signal mask.
    pub mask: SigSet,
    /// The ignored signals, one [`bit`] each. Only PIPE and CHLD may differ from the caller's.
    pub ignored: u64,
    /// Descriptors that the child closes at once, since its exec may take long.
    pub private: [RawFd; 2],
}

/// The arrays for exec, built before the fork so that the child need not allocate.
struct ExecArrays {
    argv: Vec<*const c_char>,
    shell_argv: Vec<*const c_char>,
    environment: Vec<*const c_char>,
}

impl Launch {
    /// Starts the child, which dies with the caller, and moves the caller to a new session. Waits until the
    /// close-on-exec pipe closes or delivers the child's errno. If `peer` hangs up or `is_late` holds first, kills the
    /// child, and returns true with its pid. The caller must have all signals blocked.
    pub fn start(
        self,
        (reader, writer): (&OwnedFd, OwnedFd),
        peer: BorrowedFd<'_>,
        is_late: impl Fn() -> bool,
    ) -> Result<(Pid, bool), Errno> {
        let pid = self.fork_child(writer.as_raw_fd())?;
        drop(writer);
        // Start a new session, so that the terminal's signals reach the child's process group but not us. A new group
        // is not enough: with a parent in the same session but another group, the kernel would assume that a shell is
        // there to resume the child after Ctrl-Z. `setsid` fails only for a group leader.
        let _ = setsid();
        let mut fds = [PollFd::new(reader.as_fd(), PollFlags::POLLIN), PollFd::new(peer, PollFlags::empty())];
        loop {
            // On error, just loop again.
            let _ = poll(&mut fds, CHECK_INTERVAL_MS);
            if fds[0].any() == Some(true) {
                return Ok((pid, false));
            }
            if fds[1].any() == Some(true) || is_late() {
                // Ignore the error: the kill fails only after the exec of a program that changed its user.
                let _ = kill(pid, libc::SIGKILL);
                return Ok((pid, true));
            }
        }
    }

    fn fork_child(&self, writer: RawFd) -> Result<Pid, Errno> {
        let (mut own_pids, others) = OwnPids::split_off(&self.environment, getppid());
        let mut arrays = ExecArrays {
            argv: pointers(&self.argv),
            shell_argv: pointers([SHELL, self.path].iter().chain(self.argv.iter().skip(1))),
            environment: [vec![ptr::null(); own_pids.len()], pointers(&others)].concat(),
        };
        let parent = getpid();
        // SAFETY: the child makes only async-signal-safe calls, and never returns.
        let pid = Errno::result(unsafe { libc::fork() })?;
        if pid != 0 {
            return Ok(Pid::from_raw(pid));
        }
        for (pointer, variable) in arrays.environment.iter_mut().zip(own_pids.naming(getpid())) {
            *pointer = variable.as_ptr().cast();
        }
        let errno = exec(self, &arrays, parent);
        // SAFETY: the call only reads `errno`. It fails only if the parent is dead.
        unsafe { libc::write(writer, (&raw const errno).cast(), size_of_val(&errno)) };
        exit_now(libc::EXIT_FAILURE)
    }
}

/// The null-terminated array that exec takes.
fn pointers<'a>(strings: impl IntoIterator<Item = &'a &'static CStr>) -> Vec<*const c_char> {
    strings.into_iter().map(|string| string.as_ptr()).chain([ptr::null()]).collect()
}

/// Executes the program in the forked child, and returns the errno on failure. Must not allocate, lock or panic.
fn exec(launch: &Launch, ExecArrays { argv, shell_argv, environment }: &ExecArrays, parent: Pid) -> c_int {
    // SAFETY: these calls are async-signal-safe, and read only the mask and null-terminated arrays of static strings.
    unsafe {
        for fd in launch.private {
            libc::close(fd);
        }
        if libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL) != 0 {
            return Errno::last_raw();
        }
        // Give up if the parent died before the prctl took effect.
        if libc::getppid() != parent.as_raw() {
            return libc::ESRCH;
        }
        for signal in [libc::SIGPIPE, libc::SIGCHLD] {
            libc::signal(signal, if launch.ignored & bit(signal) == 0 { libc::SIG_DFL } else { libc::SIG_IGN });
        }
        libc::sigprocmask(libc::SIG_SETMASK, launch.mask.as_ref(), ptr::null_mut());
        libc::execve(launch.path.as_ptr(), argv.as_ptr(), environment.as_ptr());
        if Errno::last() == Errno::ENOEXEC {
            libc::execve(SHELL.as_ptr(), shell_argv.as_ptr(), environment.as_ptr());
        }
    }
    Errno::last_raw()
}

/// In the child of [`fork`], closes what it has inherited except the standard streams and `keep`, which must list all
/// that the child uses. Does nothing in any other process, where the owners of those descriptors are still at work.
pub(crate) fn close_inherited(keep: &[RawFd]) {
    if IS_FORKED.load(Ordering::Relaxed) {
        // SAFETY: the child leaves through `exit_now`, so the values that own these descriptors are never used again.
        unsafe { close_unlisted(keep) }
    }
}

/// Closes every descriptor except the standard streams and those in `keep`.
///
/// # Safety
///
/// Values that own a descriptor above 2 which is not in `keep` must never be used or dropped afterwards.
unsafe fn close_unlisted(keep: &[RawFd]) {
    let mut kept: Vec<c_uint> = keep.iter().filter_map(|fd| c_uint::try_from(*fd).ok()).collect();
    kept.sort_unstable();
    let mut first: c_uint = 3;
    for fd in kept.into_iter().filter(|fd| *fd >= 3) {
        if fd > first {
            // SAFETY: the caller guarantees that descriptors outside `keep` are never used again.
            unsafe { close_range(first, fd - 1) };
        }
        first = fd + 1;
    }
    // SAFETY: the caller guarantees that descriptors outside `keep` are never used again.
    unsafe { close_range(first, c_uint::MAX) };
}

/// Closes the descriptors from `first` to `last`, inclusive.
///
/// # Safety
///
/// Values that own one of these descriptors must never be used or dropped afterwards.
unsafe fn close_range(first: c_uint, last: c_uint) {
    // SAFETY: the caller guarantees that these descriptors are never used again.
    if unsafe { libc::syscall(libc::SYS_close_range, first, last, 0) } == 0 {
        return;
    }
    // Linux before 5.9 lacks `close_range`, so close the descriptors one by one.
    let open: Vec<c_uint> = fs::read_dir("/proc/self/fd")
        .map(|names| names.flatten().filter_map(|name| name.file_name().to_str()?.parse().ok()).collect())
        .unwrap_or_default();
    for fd in open.into_iter().filter(|fd| (first..=last).contains(fd)) {
        // SAFETY: the caller guarantees that this descriptor is never used again.
        unsafe { libc::close(fd.cast_signed()) };
    }
}
