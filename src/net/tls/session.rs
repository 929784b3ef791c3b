//! One TLS session over a non-blocking socket. Nothing here waits: on `WouldBlock`, the caller waits for the socket.

use std::io::{self, Read, Write};

use rustls::{AlertDescription, ClientConnection, Error, ProtocolVersion};

use super::{TlsFailure, TlsFiles};
use crate::clock::BootInstant;
use crate::net::connect_time;
use crate::trace;

/// The most reads in one check for unread data. 16 × 4 KiB fit any session tickets, and the limit guards against
/// floods.
const MOST_READS: usize = 16;

/// The state of one encrypted connection.
pub(crate) struct TlsSession {
    connection: ClientConnection,
    /// The paths of the TLS files, for error messages.
    files: TlsFiles,
    left_out: Option<String>,
    /// Why the session has failed, if a retry would fail in the same way.
    pub(crate) failure: Option<TlsFailure>,
    /// When the handshake began.
    pub(in crate::net) began: BootInstant,
}

impl TlsSession {
    pub(super) fn new(connection: ClientConnection, files: TlsFiles, left_out: Option<String>) -> Self {
        Self { connection, files, left_out, failure: None, began: BootInstant::now() }
    }

    pub(in crate::net) fn note_handshake_time(&self) {
        connect_time::TLS.note(self.began);
    }

    pub(in crate::net) fn trace_handshake(&self, peer: &str, result: &io::Result<()>) {
        let step = format!("the TLS handshake with {peer}");
        let version = if self.connection.protocol_version() == Some(ProtocolVersion::TLSv1_2) { "1.2" } else { "1.3" };
        match result {
            Ok(()) => {
                trace::success_if_new(&step, || format!("{step} took {}: TLS {version}", trace::since(self.began)));
            }
            Err(error) => trace::failure_if_new(&step, error),
        }
    }

    pub(crate) fn is_handshaking(&self) -> bool {
        self.connection.is_handshaking()
    }

    pub(crate) fn certificate(&self) -> Option<Vec<u8>> {
        Some(self.connection.peer_certificates()?.first()?.to_vec())
    }

    /// Encrypts some of `bytes` for [`Self::send`], and returns how many.
    pub(crate) fn encrypt(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.connection.writer().write(bytes)
    }

    /// Writes all pending TLS records to `socket`.
    pub(crate) fn send(&mut self, socket: &mut dyn Write) -> io::Result<()> {
        while self.connection.wants_write() {
            self.connection.write_tls(socket)?;
        }
        Ok(())
    }

    /// Reads once, and processes the complete TLS records. The error may carry a [`TlsFailure`].
    pub(crate) fn receive(&mut self, socket: &mut dyn Read) -> io::Result<()> {
        if self.connection.read_tls(socket)? == 0 {
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "it was closed"));
        }
        let Err(err) = self.connection.process_new_packets() else { return Ok(()) };
        // In TLS 1.2 a `HandshakeFailure` alert can also mean a missing client certificate, once a cipher is agreed.
        let has_no_cipher = self.connection.negotiated_cipher_suite().is_none();
        self.failure = match err {
            Error::AlertReceived(AlertDescription::HandshakeFailure) if has_no_cipher => {
                Some(TlsFailure::incompatible())
            }
            _ => TlsFailure::explain(&err, &self.files, self.is_handshaking()),
        };
        if let (
            Some(TlsFailure::Untrusted(text) | TlsFailure::Unsupported(text) | TlsFailure::Refused(text)),
            Some(left_out),
        ) = (&mut self.failure, &self.left_out)
        {
            text.extend(["; ", left_out]);
        }
        Err(self.failure.clone().map_or_else(|| io::Error::other(err), io::Error::other))
    }

    /// Takes bytes that [`Self::receive`] has decrypted.
    pub(crate) fn decrypted(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.connection.reader().read(buffer)
    }

    /// Processes what has arrived, and returns whether that was only TLS's own traffic: session tickets, key updates.
    pub(crate) fn is_quiet(&mut self, socket: &mut dyn Read) -> bool {
        for _ in 0..MOST_READS {
            let state = self.connection.process_new_packets();
            if !state.is_ok_and(|state| state.plaintext_bytes_to_read() == 0 && !state.peer_has_closed()) {
                return false;
            }
            if let Err(err) = self.receive(socket) {
                return err.kind() == io::ErrorKind::WouldBlock;
            }
        }
        false
    }

    /// Queues the TLS `close_notify` alert, without which servers log an error.
    pub(crate) fn close(&mut self) {
        self.connection.send_close_notify();
    }
}
