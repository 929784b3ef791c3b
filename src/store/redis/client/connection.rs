//! The Redis protocol over a [`Stream`]. The `redis` crate's own connection has neither a deadline nor a cancel.

use std::io::{self, Read, Write as _};
use std::net::IpAddr;
use std::time::Duration;

use redis::{Cmd, ConnectionLike, ErrorKind, Parser, RedisResult, Value};

use crate::clock::BootInstant;
use crate::net::stream::{Abort, Stream};
use crate::net::tls::TlsFailure;

/// The largest reply, in bytes: enough for over ten thousand waiters with full metadata.
const LARGEST_REPLY: usize = 16 << 20;
/// The most lines in one reply. A line of a few bytes parses into a 56-byte value.
const MOST_LINES: usize = 1 << 20;

/// A connection to a server.
pub(in crate::store::redis) struct Connection {
    stream: Stream,
    parser: Parser,
    is_open: bool,
    /// Sends ASKING before each request, which lets its first command use a slot that the server is importing.
    pub(super) is_asking: bool,
    /// The number of replies due for a request that was written in full, until their first byte arrives.
    owed: Option<usize>,
    /// A push arrived among the replies to the last request.
    pub(in crate::store::redis) has_skipped_push: bool,
    /// When the client last began to read replies on this connection.
    pub(in crate::store::redis) used_at: BootInstant,
    /// How long the last answered request took.
    pub(in crate::store::redis) round_trip: Option<Duration>,
}

impl Connection {
    pub(in crate::store::redis) fn new(stream: Stream) -> Self {
        Self {
            stream,
            parser: Parser::new(),
            is_open: true,
            is_asking: false,
            owed: None,
            has_skipped_push: false,
            used_at: BootInstant::now(),
            round_trip: None,
        }
    }

    /// Sets the deadline for later requests.
    pub(in crate::store::redis) fn until(&mut self, deadline: BootInstant) -> &mut Self {
        self.stream.set_deadline(deadline);
        self
    }

    /// Whether the last request timed out or was cancelled.
    pub(in crate::store::redis) fn aborted(&self) -> Option<Abort> {
        self.stream.aborted
    }

    /// The server's address; `None` on a unix socket.
    pub(in crate::store::redis) fn peer(&self) -> Option<IpAddr> {
        self.stream.peer()
    }

    /// Whether the server is reached by neither loopback nor a unix socket. `0.0.0.0` connects to loopback.
    pub(in crate::store::redis) fn is_remote(&self) -> bool {
        self.peer().is_some_and(|address| !address.is_loopback())
    }

    /// Whether a complete request got no reply at all, so that the server may still execute it.
    pub(in crate::store::redis) fn is_unanswered(&self) -> bool {
        self.owed.is_some()
    }

    /// Whether the peer has closed the connection or sent unexpected data.
    pub(in crate::store::redis) fn is_stale(&self) -> bool {
        self.stream.is_stale()
    }

    /// Waits until the server pushes a message or closes the connection.
    pub(in crate::store::redis) fn await_push(&mut self, until: BootInstant) -> Result<(), Abort> {
        self.stream.listen_until(until);
        // Read through the parser: polling the socket would miss a push that was buffered with the last reply.
        let _ = self.parser.parse_value(BoundedReader { stream: &mut self.stream, bytes: 0, lines: 0 });
        self.aborted().map_or(Ok(()), Err)
    }

    /// Writes as much of `request` as fits without waiting, then closes. Best effort: nobody could act on an error.
    pub(in crate::store::redis) fn post_and_close(mut self, request: &[u8]) {
        let _ = self.until(BootInstant::now()).stream.write_all(request);
    }

    /// Sends the commands in one round trip. Error replies are returned as values.
    pub(in crate::store::redis) fn pipeline<'a>(
        &mut self,
        commands: impl IntoIterator<Item = &'a Cmd>,
    ) -> RedisResult<Vec<Value>> {
        let packed: Vec<_> = commands.into_iter().map(Cmd::get_packed_command).collect();
        if packed.is_empty() { Ok(Vec::new()) } else { self.req_packed_commands(&packed.concat(), 0, packed.len()) }
    }

    /// Reads the replies to an abandoned request. If that works, the connection is usable again.
    pub(super) fn late_replies(&mut self) -> Option<Vec<Value>> {
        self.read(self.owed?).ok()
    }

    fn read(&mut self, count: usize) -> RedisResult<Vec<Value>> {
        let replies = self.read_replies(count)?;
        self.is_open = true;
        self.owed = None;
        Ok(replies)
    }

    fn read_replies(&mut self, count: usize) -> RedisResult<Vec<Value>> {
        let mut reader = BoundedReader { stream: &mut self.stream, bytes: 0, lines: 0 };
        let mut replies = Vec::new();
        self.has_skipped_push = false;
        self.used_at = BootInstant::now();
        while replies.len() < count {
            let reply = self.parser.parse_value(&mut reader);
            self.owed = (reader.bytes == 0).then_some(count);
            match reply? {
                Value::Push { .. } => self.has_skipped_push = true,
                reply => replies.push(reply),
            }
        }
        Ok(replies)
    }
}

/// Counts the bytes and lines of one exchange and fails when they exceed the limits.
struct BoundedReader<'a> {
    stream: &'a mut Stream,
    bytes: usize,
    lines: usize,
}

impl Read for BoundedReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.stream.read(buffer)?;
        self.bytes += count;
        self.lines += memchr::memchr_iter(b'\n', &buffer[..count]).count();
        match count {
            0 => Err(io::Error::new(io::ErrorKind::UnexpectedEof, "it was closed")),
            _ if self.bytes > LARGEST_REPLY || self.lines > MOST_LINES => {
                Err(io::Error::other("its reply is too large"))
            }
            _ => Ok(count),
        }
    }
}

impl ConnectionLike for Connection {
    fn req_packed_command(&mut self, request: &[u8]) -> RedisResult<Value> {
        Ok(self.req_packed_commands(request, 0, 1)?.remove(0))
    }

    fn req_packed_commands(&mut self, request: &[u8], offset: usize, count: usize) -> RedisResult<Vec<Value>> {
        // The connection counts as closed until the last reply is read: a partial request or reply makes it unusable.
        if !self.is_open {
            return Err(io::Error::from(io::ErrorKind::NotConnected).into());
        }
        self.is_open = false;
        let request =
            if self.is_asking { &[&redis::cmd("ASKING").get_packed_command(), request].concat() } else { request };
        let offset = offset + usize::from(self.is_asking);
        let started = BootInstant::now();
        let replies = self.stream.write_all(request).map_err(Into::into).and_then(|()| self.read(offset + count));
        let mut replies = replies.map_err(|err| match self.stream.tls_failure() {
            Some(TlsFailure::Refused(why)) => (ErrorKind::AuthenticationFailed, "TLS", why).into(),
            _ => err,
        })?;
        self.round_trip = Some(BootInstant::now().since(started));
        // The skipped replies are a MULTI's `QUEUED`s; an error among them says more than EXEC's.
        replies.drain(..offset).try_for_each(|reply| reply.extract_error().map(drop))?;
        Ok(replies)
    }

    fn get_db(&self) -> i64 {
        0
    }

    fn check_connection(&mut self) -> bool {
        redis::cmd("PING").exec(self).is_ok()
    }

    fn is_open(&self) -> bool {
        self.is_open
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixStream;

    use redis::RedisError;

    use super::*;
    use crate::net::cancel::Cancel;

    fn pair() -> (Connection, UnixStream, Cancel) {
        let (ours, peer) = UnixStream::pair().unwrap();
        let cancel = Cancel::new().unwrap();
        ours.set_nonblocking(true).unwrap();
        (Connection::new(Stream::new(ours.into(), cancel.clone(), ample())), peer, cancel)
    }

    fn ample() -> BootInstant {
        BootInstant::now() + kit::PATIENCE
    }

    fn soon() -> BootInstant {
        BootInstant::now() + Duration::from_millis(200)
    }

    fn failed_ping(connection: &mut Connection) -> RedisError {
        redis::cmd("PING").exec(connection).unwrap_err()
    }

    /// Writes `bytes` over and over until the connection is closed.
    fn flood(mut peer: UnixStream, bytes: Vec<u8>) {
        std::thread::spawn(move || while peer.write_all(&bytes).is_ok() {});
    }

    #[test]
    fn a_push_is_noticed_and_never_taken_for_a_reply() {
        const PUSH: &[u8] = b">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\nk\r\n";
        let (mut connection, mut peer, cancel) = pair();
        assert_eq!(connection.await_push(BootInstant::now()), Err(Abort::Late));
        // Half a push; then its other half, a reply and a second push.
        peer.write_all(&PUSH[..9]).unwrap();
        assert_eq!(connection.await_push(BootInstant::now()), Err(Abort::Late));
        peer.write_all(&[&PUSH[9..], b":5\r\n", PUSH].concat()).unwrap();
        assert_eq!(connection.until(ample()).req_packed_command(b"x").unwrap(), Value::Int(5));
        assert_eq!(connection.await_push(ample()), Ok(()), "buffered with the reply");
        assert_eq!(connection.await_push(BootInstant::now()), Err(Abort::Late));
        cancel.fire();
        assert_eq!(connection.await_push(ample()), Err(Abort::Cancelled));
        cancel.clear();
        drop(peer);
        assert_eq!(connection.await_push(ample()), Ok(()));
    }

    #[test]
    fn a_silent_or_dripping_peer_cannot_outlast_the_deadline() {
        for drips in [false, true] {
            let (mut connection, peer, _) = pair();
            let deadline = soon();
            if drips {
                flood(peer, b"+".into());
            }
            failed_ping(connection.until(deadline));
            let late = BootInstant::now().since(deadline);
            assert!(deadline.left().is_zero() && late < kit::allowed(Duration::from_secs(1)));
            assert!(
                connection.aborted() == Some(Abort::Late)
                    && !connection.is_open()
                    && (drips || connection.is_unanswered())
            );
        }
    }

    #[test]
    fn a_cancel_ends_a_request_at_once() {
        let (mut connection, _peer, cancel) = pair();
        cancel.fire();
        failed_ping(&mut connection);
        assert_eq!(connection.aborted(), Some(Abort::Cancelled));
    }

    #[test]
    fn a_half_written_request_is_not_in_flight() {
        let (mut connection, _peer, _) = pair();
        assert!(connection.until(soon()).req_packed_command(&vec![b'x'; 64 << 20]).is_err());
        assert!(connection.aborted() == Some(Abort::Late) && !connection.is_open() && !connection.is_unanswered());
    }

    #[test]
    fn an_error_reply_keeps_the_connection() {
        let (mut connection, mut peer, _) = pair();
        peer.write_all(b"-LOADING x\r\n").unwrap();
        assert_eq!(failed_ping(&mut connection).code(), Some("LOADING"));
        assert!(connection.is_open() && !connection.is_stale());
        peer.write_all(b"+stray\r\n").unwrap();
        assert!(connection.is_stale());
    }

    #[test]
    fn garbage_or_deep_nesting_closes_the_connection() {
        for reply in ["HTTP/1.1 400 Bad Request\r\n\r\n", &"*1\r\n".repeat(5000)] {
            let (mut connection, mut peer, _) = pair();
            peer.write_all(reply.as_bytes()).unwrap();
            assert_eq!((failed_ping(&mut connection).kind(), connection.is_open()), (ErrorKind::Parse, false));
        }
    }

    #[test]
    #[ignore = "slow: takes 11 s"]
    fn an_endless_reply_is_cut_off() {
        let lines = ":1\r\n".repeat(MOST_LINES);
        let bytes = "x".repeat(LARGEST_REPLY);
        for (head, body) in [("*1000000000\r\n", &lines), ("$1000000000000\r\n", &lines), ("+", &bytes)] {
            let (mut connection, mut peer, _) = pair();
            let reply = [head, body].concat();
            // The peer hangs up just past the limit, so no deadline has to end the read on a busy machine.
            connection.until(BootInstant::now() + Duration::from_secs(3600));
            std::thread::spawn(move || peer.write_all(reply.as_bytes()));
            assert_eq!(failed_ping(&mut connection).to_string(), "its reply is too large", "{head}");
        }
    }

    kit::long_forms![a_silent_or_dripping_peer_cannot_outlast_the_deadline];
}
