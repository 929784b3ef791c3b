//! Starts a program without copying the caller's memory, and without vfork's wait, which nothing can interrupt.
//!
//! Until its exec, the child runs in the parent's memory on a stack of its own. It writes only that stack and `errno`,
//! and the parent does nothing meanwhile but wait.

use std::ffi::{CStr, c_char, c_int, c_void};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd as _, AsRawFd as _, BorrowedFd, OwnedFd, RawFd};
use std::ptr;

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, poll};
use nix::sys::signal::SigSet;
use nix::unistd::{Pid, getpid, setsid};

use super::{bit, kill};

/// The child's stack, in bytes. It calls only system call wrappers, and needs less than a page.
const STACK: usize = 32 << 10;
/// How often the parent checks whether it is too late for the exec, in milliseconds: a twentieth of the least slack.
const CHECK_EVERY: u8 = 5;
const SHELL: &CStr = c"/bin/sh";

/// A program, and the state in which it starts.
pub struct Launch {
    /// The file. One that the kernel cannot run goes to `/bin/sh`, as in execvp(3).
    pub path: &'static CStr,
    /// The arguments, starting with the program's name.
    pub argv: Vec<&'static CStr>,
    /// The variables, as `NAME=VALUE`.
    pub environment: Vec<&'static CStr>,
    /// The signal mask.
    pub mask: SigSet,
    /// The ignored signals, one [`bit`] each. Only PIPE and CHLD may differ from the caller's.
    pub ignored: u64,
    /// Descriptors that the child closes at once, since its exec may take long.
    pub private: [RawFd; 2],
}

/// All that the child reads.
struct Prepared {
    launch: Launch,
    argv: Vec<*const c_char>,
    shell_argv: Vec<*const c_char>,
    environment: Vec<*const c_char>,
    parent: Pid,
    writer: RawFd,
}

impl Launch {
    /// Starts the child, which dies with the caller, and moves the caller to a new session. Waits until the close-on-exec
    /// pipe closes or delivers the child's errno. If `peer` hangs up or `is_late` holds first, kills the child, and
    /// returns true with its pid. The caller must have all signals blocked, and `is_late` must leave `errno` alone.
    pub fn start(
        self,
        (reader, writer): (&OwnedFd, OwnedFd),
        peer: BorrowedFd<'_>,
        is_late: impl Fn() -> bool,
    ) -> Result<(Pid, bool), Errno> {
        let pid = self.clone_child(writer.as_raw_fd())?;
        drop(writer);
        // The child stays in the process group that gets the terminal's signals; we must not die with that group. A new
        // group is not enough: with a parent in the same session but another group, the kernel would assume that a
        // shell is there to resume the child after Ctrl-Z. Fails only for a group's leader.
        let _ = setsid();
        let mut fds = [PollFd::new(reader.as_fd(), PollFlags::POLLIN), PollFd::new(peer, PollFlags::empty())];
        loop {
            // On error, just loop again.
            let _ = poll(&mut fds, CHECK_EVERY);
            if fds[0].any() == Some(true) {
                return Ok((pid, false));
            }
            if fds[1].any() == Some(true) || is_late() {
                // Fails only after the exec of a program that changed its user.
                let _ = kill(pid, libc::SIGKILL);
                return Ok((pid, true));
            }
        }
    }

    fn clone_child(self, writer: RawFd) -> Result<Pid, Errno> {
        let (argv, environment) = (pointers(&self.argv), pointers(&self.environment));
        let shell_argv = pointers([SHELL, self.path].iter().chain(self.argv.iter().skip(1)));
        let prepared = Prepared { launch: self, argv, shell_argv, environment, parent: getpid(), writer };
        let prepared = Box::into_raw(Box::new(prepared));
        let stack: &mut [MaybeUninit<u128>] = Box::leak(Box::new_uninit_slice(STACK / size_of::<u128>()));
        let top = stack.as_mut_ptr_range().end;
        // SAFETY: the stack and all that `child` reads are leaked, so they outlive it and nothing else touches them.
        let clone = |flags| Errno::result(unsafe { libc::clone(child, top.cast(), flags, prepared.cast()) });
        // Emulators, and old kernels in a new time namespace, share memory only between threads.
        clone(libc::SIGCHLD | libc::CLONE_VM).or_else(|_| clone(libc::SIGCHLD)).map(Pid::from_raw)
    }
}

/// The null-terminated array that exec takes.
fn pointers<'a>(words: impl IntoIterator<Item = &'a &'static CStr>) -> Vec<*const c_char> {
    words.into_iter().map(|word| word.as_ptr()).chain([ptr::null()]).collect()
}

/// Returns the exit code, if the exec fails.
extern "C" fn child(prepared: *mut c_void) -> c_int {
    // SAFETY: `clone_child` passes a `Prepared` that is never changed or freed.
    let prepared = unsafe { &*prepared.cast::<Prepared>() };
    let errno = exec(prepared);
    // SAFETY: the call only reads `errno`. It fails only if the parent is dead.
    unsafe { libc::write(prepared.writer, (&raw const errno).cast(), size_of_val(&errno)) };
    libc::EXIT_FAILURE
}

/// Must not allocate, lock or panic. Returns the errno of a failure.
fn exec(Prepared { launch, argv, shell_argv, environment, parent, .. }: &Prepared) -> c_int {
    // SAFETY: these calls are async-signal-safe, and read only the mask and null-terminated arrays of leaked strings.
    unsafe {
        for fd in launch.private {
            libc::close(fd);
        }
        if libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL) != 0 {
            return Errno::last_raw();
        }
        // The parent died before the prctl took effect.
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

/// The process's variables, as `NAME=VALUE`. Unlike std's, they are not copied.
pub fn environment() -> impl Iterator<Item = &'static CStr> {
    unsafe extern "C" {
        static environ: *const *const c_char;
    }
    // SAFETY: `environ` is an array of strings that ends with a null pointer, and rlock never changes its environment.
    (0..).map_while(|at| unsafe { (!(*environ.add(at)).is_null()).then(|| CStr::from_ptr(*environ.add(at))) }).fuse()
}
