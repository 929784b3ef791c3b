//! A socket whose reads and writes end at an absolute deadline, or at once on a cancel, whatever the peer does. A
//! timeout per read would not do: a peer that sends one byte at a time never trips it. Only the thread's
//! [extended wait](super::extended_wait) lets a reply come later.

use std::cell::RefCell;
use std::io::ErrorKind::{Interrupted, WouldBlock};
use std::io::{self, IoSlice, Read, Write};
use std::mem::MaybeUninit;
use std::net::IpAddr;
use std::os::fd::{AsFd, BorrowedFd};

use nix::poll::PollFlags;
use socket2::{SockAddr, Socket};

use super::cancel::Cancel;
use super::extended_wait::OverdueReply;
pub(crate) use super::poll::Abort;
use super::poll::{self, Woken};
use super::tls::{TlsFailure, TlsSession};
use crate::clock::BootInstant;
use crate::trace;

/// Waits until one of `fds` is ready (true) or `deadline` has passed (false). Fails only with [`Abort::Cancelled`].
pub(crate) fn ready(fds: &[(&dyn AsFd, PollFlags)], cancel: &Cancel, deadline: BootInstant) -> Result<bool, Abort> {
    match poll::wait(fds, cancel, deadline) {
        Woken::Cancelled => Err(Abort::Cancelled),
        woken => Ok(woken == Woken::Ready),
    }
}

/// A connection whose reads and writes end at a deadline, or when another thread cancels them.
pub(crate) struct Stream {
    socket: Socket,
    /// The TLS session, if any. It is in a `RefCell` because checking for unread data has to decrypt that data.
    tls: Option<Box<RefCell<TlsSession>>>,
    cancel: Cancel,
    deadline: BootInstant,
    /// Whether reads await optional data rather than a reply, so that their deadline is never extended.
    is_listening: bool,
    /// Whether any data has arrived since the last write.
    has_received: bool,
    /// Whether any data has ever arrived on this connection.
    has_answered: bool,
    /// Why a read or write gave up under the current deadline: for callers whose protocol library hides the error.
    pub(crate) aborted: Option<Abort>,
}

impl Stream {
    /// Wraps a connected, non-blocking socket.
    pub(crate) fn new(socket: Socket, cancel: Cancel, deadline: BootInstant) -> Self {
        Self {
            socket,
            tls: None,
            cancel,
            deadline,
            is_listening: false,
            has_received: false,
            has_answered: false,
            aborted: None,
        }
    }

    /// Encrypts everything from now on. [`Self::handshake`] comes next.
    pub(crate) fn start_tls(&mut self, mut session: TlsSession) {
        session.began = BootInstant::now();
        self.tls = Some(Box::new(RefCell::new(session)));
    }

    /// Performs the TLS handshake, or resumes it after a timeout. The error may carry an [`Abort`] or a [`TlsFailure`].
    pub(crate) fn handshake(&mut self, deadline: BootInstant) -> io::Result<()> {
        self.set_deadline(deadline);
        let result = self.complete_handshake();
        if let Some(tls) = self.tls.as_ref().filter(|_| result.is_ok()) {
            tls.borrow().note_handshake_time();
        }
        if let Some(tls) = self.tls.as_ref().filter(|_| trace::is_on() && self.aborted.is_none()) {
            tls.borrow().trace_handshake(&self.peer_name(), &result);
        }
        result
    }

    fn complete_handshake(&mut self) -> io::Result<()> {
        self.flush()?;
        while self.tls.as_ref().is_some_and(|tls| tls.borrow().is_handshaking()) {
            self.receive_records()?;
            self.flush()?;
        }
        Ok(())
    }

    /// Why TLS has failed. In TLS 1.3 a server refuses a client only after the handshake, in place of the first reply.
    pub(crate) fn tls_failure(&self) -> Option<TlsFailure> {
        self.tls.as_ref()?.borrow().failure.clone()
    }

    /// The server's certificate, if the connection is encrypted.
    pub(crate) fn certificate(&self) -> Option<Vec<u8>> {
        self.tls.as_ref()?.borrow().certificate()
    }

    /// The peer's address; `None` on a unix socket.
    pub(crate) fn peer(&self) -> Option<IpAddr> {
        Some(self.socket.peer_addr().ok()?.as_socket()?.ip().to_canonical())
    }

    /// Whether the peer has ever sent anything.
    pub(crate) fn has_answered(&self) -> bool {
        self.has_answered
    }

    /// Sets the deadline for later reads and writes. Past it, a write still sends as much as fits without waiting.
    pub(crate) fn set_deadline(&mut self, deadline: BootInstant) {
        self.deadline = deadline;
        self.is_listening = false;
        self.aborted = None;
    }

    /// Sets the deadline for reading optional data, such as notifications. Unlike a reply's, it is never extended.
    pub(crate) fn listen_until(&mut self, deadline: BootInstant) {
        self.set_deadline(deadline);
        self.is_listening = true;
    }

    /// The peer's address and port, or its socket.
    pub(super) fn peer_address(&self) -> Option<SockAddr> {
        self.socket.peer_addr().ok()
    }

    /// The peer's address and port, or its socket, for the trace.
    pub(super) fn peer_name(&self) -> String {
        let name = |peer: SockAddr| match peer.as_socket() {
            Some(address) => Some(address.to_string()),
            None => Some(peer.as_pathname()?.display().to_string()),
        };
        self.peer_address().and_then(name).unwrap_or_else(|| "the server".into())
    }

    /// Whether the peer has closed the connection or sent data that is still unread. Never blocks.
    pub(crate) fn is_stale(&self) -> bool {
        if let Some(tls) = &self.tls {
            return !tls.borrow_mut().is_quiet(&mut &self.socket);
        }
        !self.socket.peek(&mut [MaybeUninit::uninit()]).is_err_and(|err| matches!(err.kind(), WouldBlock | Interrupted))
    }

    fn receive_records(&mut self) -> io::Result<()> {
        self.wait_for(PollFlags::POLLIN)?;
        match self.tls.as_mut().map(|tls| tls.get_mut().receive(&mut self.socket)) {
            Some(Err(err)) if !matches!(err.kind(), WouldBlock | Interrupted) => Err(err),
            _ => Ok(()),
        }
    }

    fn wait_for(&mut self, events: PollFlags) -> Result<(), Abort> {
        let since = BootInstant::now();
        let mut woken = poll::wait(&[(&self.socket, events)], &self.cancel, self.deadline);
        if woken == Woken::Late && events == PollFlags::POLLIN && !self.is_listening {
            let peer = self.peer_address().and_then(|address| address.as_socket());
            woken = OverdueReply { fd: &self.socket, cancel: &self.cancel, since, has_begun: self.has_received, peer }
                .keep_waiting();
        }
        self.has_received |= woken == Woken::Ready && events == PollFlags::POLLIN;
        self.has_answered |= self.has_received;
        let abort = match woken {
            Woken::Ready => return Ok(()),
            Woken::Cancelled => Abort::Cancelled,
            Woken::Late => Abort::Late,
        };
        self.aborted = Some(abort);
        Err(abort)
    }
}

impl AsFd for Stream {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(tls) = &mut self.tls {
            match tls.get_mut().decrypted(buffer) {
                Err(err) if err.kind() == WouldBlock => self.receive_records()?,
                result => return result,
            }
        }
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
        self.has_received = false;
        if let Some(tls) = &mut self.tls {
            let count = tls.get_mut().encrypt(bytes)?;
            return self.flush().map(|()| count);
        }
        loop {
            match NoSigpipe(&self.socket).write(bytes) {
                Err(err) if err.kind() == WouldBlock => self.wait_for(PollFlags::POLLOUT)?,
                result => return result,
            }
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        while let Some(tls) = self.tls.as_deref_mut().map(RefCell::get_mut) {
            match tls.send(&mut NoSigpipe(&self.socket)) {
                Ok(()) => break,
                Err(err) if err.kind() == WouldBlock => self.wait_for(PollFlags::POLLOUT)?,
                Err(err) => {
                    // Read any TLS alert that the peer sent before it hung up: it explains the failure.
                    tls.is_quiet(&mut self.socket);
                    return Err(tls.failure.clone().map_or(err, io::Error::other));
                }
            }
        }
        Ok(())
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        if let Some(tls) = self.tls.as_deref_mut().map(RefCell::get_mut) {
            // Drain the socket: with a session ticket unread, the kernel would reset the connection and discard our
            // last request.
            tls.is_quiet(&mut self.socket);
            tls.close();
            // Ignore errors, since the connection is closing anyway.
            let _ = tls.send(&mut NoSigpipe(&self.socket));
        }
    }
}

/// Writes to a socket without raising SIGPIPE.
struct NoSigpipe<'a>(&'a Socket);

impl Write for NoSigpipe<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.send_with_flags(bytes, libc::MSG_NOSIGNAL)
    }

    fn write_vectored(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.send_vectored_with_flags(parts, libc::MSG_NOSIGNAL)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
