//! Sources of wake-ups: signals, timers and flags as descriptors, and the signals that resume a stopped process.
//!
//! Instants are times since boot, as [`super::clock::since_boot`] gives them.

use std::ffi::c_int;
use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd};
use std::time::Duration;
use std::{io, iter};

use nix::poll::{PollFd, ppoll};
use nix::sys::eventfd::{EfdFlags, EventFd};
use nix::sys::signal::{SigEvent, SigSet, SigevNotify, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::sys::time::TimeSpec;
use nix::sys::timer::{self, Expiration, TimerSetTimeFlags};
use nix::sys::timerfd::{self, TimerFd, TimerFlags};
use nix::time::ClockId;
use nix::unistd::Pid;

use crate::sys::unix::check;

/// A descriptor that is readable while one of a set of blocked signals is pending.
#[derive(Debug)]
pub(crate) struct SignalReader(SignalFd);

/// A signal, with what the kernel knows about its origin.
pub(crate) struct SignalInfo {
    pub(crate) signal: i32,
    /// The `si_code` of sigaction(2).
    pub(crate) code: i32,
    /// The sending process; `None` for the kernel or a process in another PID namespace.
    pub(crate) sender: Option<Pid>,
}

impl SignalReader {
    pub(crate) fn new(signals: &SigSet) -> nix::Result<Self> {
        SignalFd::with_flags(signals, SfdFlags::SFD_CLOEXEC | SfdFlags::SFD_NONBLOCK).map(Self)
    }

    /// Takes the next pending signal, if any. Never blocks.
    pub(crate) fn read(&self) -> Option<SignalInfo> {
        let info = self.0.read_signal().ok().flatten()?;
        let has_sender = matches!(info.ssi_code, libc::SI_USER | libc::SI_QUEUE | libc::SI_TKILL) && info.ssi_pid != 0;
        let sender = has_sender.then(|| Pid::from_raw(info.ssi_pid.cast_signed()));
        Some(SignalInfo { signal: info.ssi_signo.cast_signed(), code: info.ssi_code, sender })
    }
}

impl AsFd for SignalReader {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// A descriptor that is readable from [`Flag::set`] until [`Flag::clear`]. Neither blocks.
#[derive(Debug)]
pub(crate) struct Flag(EventFd);

impl Flag {
    pub(crate) fn new() -> nix::Result<Self> {
        EventFd::from_value_and_flags(0, EfdFlags::EFD_CLOEXEC | EfdFlags::EFD_NONBLOCK).map(Self)
    }

    pub(crate) fn set(&self) {
        // Fails only if the counter is full, which means that the flag is set.
        let _ = self.0.write(1);
    }

    pub(crate) fn clear(&self) {
        // Fails only if the flag was not set.
        let _ = self.0.read();
    }
}

impl AsFd for Flag {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// A descriptor that becomes readable at an instant. Unlike the timeout of `poll`, its clock runs during suspend.
#[derive(Debug)]
pub(crate) struct Timer(TimerFd);

impl Timer {
    pub(crate) fn new() -> nix::Result<Self> {
        TimerFd::new(timerfd::ClockId::CLOCK_BOOTTIME, TimerFlags::TFD_CLOEXEC | TimerFlags::TFD_NONBLOCK).map(Self)
    }

    /// Sets the time since boot at which the timer fires; `None` disarms it.
    pub(crate) fn set(&self, at: Option<Duration>) -> nix::Result<()> {
        match at {
            Some(at) => self.0.set(Expiration::OneShot(at.into()), TimerSetTimeFlags::TFD_TIMER_ABSTIME),
            None => self.0.unset(),
        }
    }
}

impl AsFd for Timer {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// The delays of a [`ResumeTimer`]'s backup timers, relative to its first timer.
const BACKUP_DELAYS: [Duration; 3] = [Duration::from_millis(25), Duration::from_millis(250), Duration::from_secs(5)];

/// A timer that sends this process SIGCONT, and so wakes it even if it is stopped. Its clock runs during suspend.
///
/// SIGSTOP discards a pending SIGCONT, and the kernel repeats a timer only once its signal was read. So backup timers
/// follow the first.
pub(crate) struct ResumeTimer(Vec<timer::Timer>);

impl ResumeTimer {
    pub(crate) fn new() -> nix::Result<Self> {
        let event = SigevNotify::SigevSignal { signal: Signal::SIGCONT, si_value: 0 };
        let new = || timer::Timer::new(ClockId::CLOCK_BOOTTIME, SigEvent::new(event));
        let mut timers = vec![new()?];
        // Create as many of the backup timers as `ulimit -i` allows.
        timers.extend(BACKUP_DELAYS.iter().map_while(|_| new().ok()));
        Ok(Self(timers))
    }

    /// Fires at `at`, and from then on at every `interval`. `None` disarms the timer.
    pub(crate) fn set(&mut self, at: Option<Duration>, interval: Duration) -> nix::Result<()> {
        for (timer, delay) in self.0.iter_mut().zip(iter::once(Duration::ZERO).chain(BACKUP_DELAYS)) {
            let at = TimeSpec::from_duration(at.map_or(Duration::ZERO, |at| at.saturating_add(delay)));
            let repeating = Expiration::IntervalDelayed(at, TimeSpec::from_duration(interval));
            timer.set(repeating, TimerSetTimeFlags::TFD_TIMER_ABSTIME)?;
        }
        Ok(())
    }
}

/// `poll` with a timeout that is not rounded to milliseconds. Its clock stops during suspend.
pub(crate) fn poll_precisely(fds: &mut [PollFd<'_>], timeout: Duration) -> nix::Result<c_int> {
    ppoll(fds, Some(TimeSpec::from_duration(timeout)), None)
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
