//! One connection: frames, pipelined requests, and the watches that end with it.

use std::collections::{BTreeSet, HashMap};
use std::io::ErrorKind::{FileTooLarge, InvalidData, OutOfMemory, UnexpectedEof};
use std::io::{self, Read as _, Write as _};

use super::jute::{AUTH_FAILED, EVENT_XID, JuteReader, NEEDS_SASL, Packet, ResponseOrCode, SessionTicket};
use crate::clock::BootInstant;
use crate::net::stream::{Abort, Stream};
use crate::store::policy::has_memory;

/// The maximum frame size in bytes: 800,000 children of 80 bytes. ZooKeeper lists a node's children in one frame.
/// A text protocol's reply, read as a length, exceeds it.
pub(super) const LONGEST_FRAME: usize = 64 << 20;
/// The bytes of memory that a listing takes for each byte of its frame, once it is decoded.
const MEMORY_PER_BYTE: usize = 8;

/// A connection to one ZooKeeper server. A read can be resumed after a timeout or a cancel.
pub(crate) struct Connection {
    stream: Stream,
    unread: Vec<u8>,
    last_xid: i32,
    /// The paths with a watch that has not fired.
    pub(crate) watched: BTreeSet<String>,
    /// Whether a write has succeeded on this connection.
    pub(crate) has_written: bool,
    /// Whether the server is known to accept at least one more connection from this host.
    pub(crate) leaves_room: bool,
    /// The paths of the unanswered reads from [`Self::post`], by request id. Their responses go to `read_back`.
    posted: HashMap<i32, String>,
    pub(crate) read_back: HashMap<String, ResponseOrCode>,
}

impl Connection {
    pub(crate) fn new(stream: Stream) -> Self {
        Self {
            stream,
            unread: Vec::new(),
            last_xid: 0,
            watched: BTreeSet::new(),
            has_written: false,
            leaves_room: false,
            posted: HashMap::new(),
            read_back: HashMap::new(),
        }
    }

    /// Resumes or creates a session, within the stream's deadline.
    pub(crate) fn open_session(&mut self, ticket: &SessionTicket, timeout_ms: i32) -> io::Result<SessionTicket> {
        self.stream.write_all(&ticket.encode(timeout_ms))?;
        Ok(SessionTicket::decode(&self.frame()?).ok_or(InvalidData)?)
    }

    /// Sends the packets in one write, and returns their ids.
    pub(crate) fn send(&mut self, packets: &[Packet<'_>], deadline: BootInstant) -> io::Result<Vec<i32>> {
        let mut xids = Vec::new();
        let mut bytes = Vec::new();
        for packet in packets {
            self.last_xid = self.last_xid % i32::MAX + 1;
            let xid = packet.xid(self.last_xid);
            bytes.extend(packet.encode(xid));
            xids.push(xid);
        }
        self.stream.set_deadline(deadline);
        self.stream.write_all(&bytes).map(|()| xids)
    }

    /// Writes a node, reads it back and watches it, all without waiting.
    pub(crate) fn post(&mut self, path: &str, data: &[u8], version: i32, deadline: BootInstant) -> io::Result<()> {
        let xids =
            self.send(&[Packet::SetData { path, data, version }, Packet::GetData { path, watch: true }], deadline)?;
        self.posted.insert(xids[1], path.into());
        self.watched.insert(path.into());
        Ok(())
    }

    /// Reads the response to `packet`, skipping other responses.
    /// A failed login is returned whichever request it answers.
    pub(crate) fn receive(&mut self, packet: &Packet<'_>, xid: i32) -> io::Result<ResponseOrCode> {
        loop {
            let frame = self.frame()?;
            let mut from = JuteReader(&frame);
            match self.header(&mut from)? {
                (_, code @ (AUTH_FAILED | NEEDS_SASL)) => return Ok(Err(code)),
                (other, _) if other != xid => {}
                (_, 0) => {
                    if let Packet::GetData { path, watch: true } | Packet::GetChildren { path, watch: true } = packet {
                        self.watched.insert((*path).into());
                    }
                    self.has_written |= matches!(packet, Packet::Create(_) | Packet::SetData { .. });
                    return Ok(packet.decode(from).ok_or(InvalidData)?);
                }
                (_, code) => return Ok(Err(code)),
            }
        }
    }

    /// Waits until `until` for a frame, usually a watch event, and processes all frames that have arrived.
    pub(crate) fn listen(&mut self, until: BootInstant) -> io::Result<()> {
        self.stream.listen_until(until);
        loop {
            match self.frame() {
                Err(err) if Abort::of(&err) == Some(Abort::Late) => return Ok(()),
                frame => self.header(&mut JuteReader(&frame?))?,
            };
            self.stream.listen_until(BootInstant::now());
        }
    }

    /// Takes the frames that have arrived. Fails if the server has closed the connection.
    pub(crate) fn drain(&mut self, deadline: BootInstant) -> io::Result<()> {
        while self.stream.is_stale() && BootInstant::now() < deadline {
            self.listen(deadline)?;
        }
        Ok(())
    }

    fn header(&mut self, from: &mut JuteReader<'_>) -> io::Result<(i32, i32)> {
        let (xid, code) = from.header().ok_or(InvalidData)?;
        if xid == EVENT_XID {
            self.watched.remove(&from.event().ok_or(InvalidData)?);
        } else if let Some(path) = self.posted.remove(&xid) {
            let read = Packet::GetData { path: &path, watch: true };
            let response = if code == 0 { read.decode(JuteReader(from.0)).ok_or(InvalidData)? } else { Err(code) };
            self.read_back.insert(path, response);
        }
        Ok((xid, code))
    }

    fn frame(&mut self) -> io::Result<Vec<u8>> {
        let mut chunk = [0; 8192];
        loop {
            if let Some((length, rest)) = self.unread.split_first_chunk() {
                let length = u32::from_be_bytes(*length) as usize;
                if length > LONGEST_FRAME {
                    return Err(FileTooLarge.into());
                }
                if length > self.unread.capacity() {
                    if !has_memory(length * MEMORY_PER_BYTE) {
                        return Err(OutOfMemory.into());
                    }
                    self.unread.reserve(length);
                    continue;
                }
                if let Some(frame) = rest.get(..length).map(<[u8]>::to_vec) {
                    self.unread.drain(..size_of::<u32>() + length);
                    return Ok(frame);
                }
            }
            match self.stream.read(&mut chunk)? {
                0 => return Err(UnexpectedEof.into()),
                count => self.unread.extend(&chunk[..count]),
            }
        }
    }
}
