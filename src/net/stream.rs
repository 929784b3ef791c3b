//! A socket whose reads and writes end at an absolute deadline, or at once on a cancel, whatever the peer does. A timeout
//! per read would not do: a peer that sends one byte at a time never trips it.

use std::fmt;
use std::io::ErrorKind::{Interrupted, WouldBlock};
use std::io::{self, Read, Write};
use std::mem::MaybeUninit;
use std::os::fd::AsFd;

use nix::poll::PollFlags;
use socket2::Socket;

use super::cancel::Cancel;
use super::poll::{self, Woken};
use crate::clock::Boot;

/// Why we stopped waiting for the peer. It travels inside an [`io::Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Abort {
    Late,
    Cancelled,
}

impl Abort {
    pub(crate) fn of(err: &io::Error) -> Option<Self> {
        err.get_ref()?.downcast_ref().copied()
    }
}

impl fmt::Display for Abort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Self::Late { "timed out" } else { "cancelled" })
    }
}

impl std::error::Error for Abort {}

impl From<Abort> for io::Error {
    fn from(abort: Abort) -> Self {
        Self::other(abort)
    }
}

/// Waits until one of `fds` is ready (true) or `by` has passed (false). Fails only with [`Abort::Cancelled`].
pub(crate) fn ready(fds: &[(&dyn AsFd, PollFlags)], cancel: &Cancel, by: Boot) -> Result<bool, Abort> {
    match poll::wait(fds, cancel, by) {
        Woken::Cancelled => Err(Abort::Cancelled),
        woken => Ok(woken == Woken::Ready),
    }
}

/// A connection with a deadline and a cancel.
pub(crate) struct Stream {
    socket: Socket,
    cancel: Cancel,
    deadline: Boot,
    /// Why a read or write gave up under the current deadline: for callers whose protocol library hides the error.
    pub(crate) aborted: Option<Abort>,
}

impl Stream {
    /// Wraps a connected, non-blocking socket.
    pub(crate) fn new(socket: Socket, cancel: Cancel, deadline: Boot) -> Self {
        Self { socket, cancel, deadline, aborted: None }
    }

    /// Sets the deadline for later reads and writes. Past it, a write still sends as much as fits without waiting.
    pub(crate) fn set_deadline(&mut self, deadline: Boot) {
        (self.deadline, self.aborted) = (deadline, None);
    }

    /// Whether the peer has closed the connection or sent bytes that are still unread. Never blocks.
    pub(crate) fn is_stale(&self) -> bool {
        !self.socket.peek(&mut [MaybeUninit::uninit()]).is_err_and(|err| matches!(err.kind(), WouldBlock | Interrupted))
    }

    fn wait_for(&mut self, events: PollFlags) -> Result<(), Abort> {
        match ready(&[(&self.socket, events)], &self.cancel, self.deadline) {
            Ok(true) => Ok(()),
            other => Err(*self.aborted.insert(other.err().unwrap_or(Abort::Late))),
        }
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            self.wait_for(PollFlags::POLLIN)?;
            match self.socket.read(buffer) {
                Err(err) if matches!(err.kind(), WouldBlock | Interrupted) => {}
                result => return result,
            }
        }
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        loop {
            match self.socket.send_with_flags(bytes, libc::MSG_NOSIGNAL) {
                Err(err) if err.kind() == WouldBlock => self.wait_for(PollFlags::POLLOUT)?,
                result => return result,
            }
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
