//! The wire format (jute) of the requests that rlock sends, and of their responses. No I/O.

// The error codes of a response.
pub(crate) const UNIMPLEMENTED: i32 = -6;
pub(crate) const NO_NODE: i32 = -101;
pub(crate) const NO_AUTH: i32 = -102;
pub(crate) const BAD_VERSION: i32 = -103;
pub(crate) const EPHEMERAL_PARENT: i32 = -108;
pub(crate) const NODE_EXISTS: i32 = -110;
pub(crate) const NOT_EMPTY: i32 = -111;
pub(crate) const SESSION_EXPIRED: i32 = -112;
pub(crate) const AUTH_FAILED: i32 = -115;
pub(crate) const LOCAL_SESSION: i32 = -120;
pub(crate) const NEEDS_SASL: i32 = -124;
pub(crate) const OVER_QUOTA: i32 = -125;

/// The version that matches every version of a node.
pub(crate) const ANY_VERSION: i32 = -1;
/// A version that no node reaches.
pub(crate) const NO_VERSION: i32 = i32::MAX;
/// The request id (xid) that identifies a frame as a watch event.
pub(crate) const EVENT_XID: i32 = -1;

/// One entry of a node's access control list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AclEntry {
    pub(crate) permissions: i32,
    pub(crate) scheme: String,
    pub(crate) id: String,
}

/// A node to create.
#[derive(Clone, Copy)]
pub(crate) struct NewNode<'a> {
    pub(crate) path: &'a str,
    pub(crate) data: &'a [u8],
    pub(crate) acl: &'a [AclEntry],
    pub(crate) mode: CreateMode,
}

/// How long a node lives, and whether the server appends a sequence number to its name.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum CreateMode {
    Persistent = 0,
    Ephemeral = 1,
    EphemeralSequential = 3,
    /// A node that the server removes some time after its last child is gone.
    Container = 4,
}

/// A request to the server. A `watch` fires once: when the node is deleted, or for `GetData` also when it is written.
#[derive(Clone, Copy)]
pub(crate) enum Packet<'a> {
    Create(NewNode<'a>),
    /// Creates a node in a transaction, provided that `sibling` has this version.
    CreateBeside {
        node: NewNode<'a>,
        sibling: &'a str,
        version: i32,
    },
    /// A dry run: creates a node in a transaction that always fails. [`BAD_VERSION`] means that it could be created.
    TryCreate(NewNode<'a>),
    /// Makes all of these creations, writes and deletions, or none.
    Transaction(&'a [Self]),
    Exists(&'a str),
    GetAcl(&'a str),
    Delete {
        path: &'a str,
        version: i32,
    },
    GetData {
        path: &'a str,
        watch: bool,
    },
    SetData {
        path: &'a str,
        data: &'a [u8],
        version: i32,
    },
    GetChildren {
        path: &'a str,
        watch: bool,
    },
    /// Makes a follower catch up with its leader before later requests.
    Sync,
    Ping,
    /// Logs in as `user:password`.
    Auth(&'a str),
    CloseSession,
}

/// A node's metadata.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct NodeStat {
    /// The id of the transaction that created the node.
    pub(crate) czxid: u64,
    /// When the node was created, by the leader's clock. `mtime_ms` is its last write.
    pub(crate) ctime_ms: u64,
    pub(crate) mtime_ms: u64,
    pub(crate) version: i32,
    /// The session that owns an ephemeral node, or 0 for any other node.
    pub(crate) owner: u64,
}

/// A successful response. Fields that the request does not return are empty.
#[derive(Clone, Debug, Default)]
pub(crate) struct Znode {
    pub(crate) path: String,
    pub(crate) data: Vec<u8>,
    pub(crate) children: Vec<String>,
    pub(crate) acl: Vec<AclEntry>,
    pub(crate) stat: NodeStat,
}

/// A response, or its error code.
pub(crate) type ResponseOrCode = Result<Znode, i32>;

/// The credentials for resuming a session. An id of 0 requests a new session, and in a response means "expired".
#[derive(Clone, Copy, Default)]
pub(crate) struct SessionTicket {
    pub(crate) id: u64,
    pub(crate) timeout_ms: i32,
    password: [u8; 16],
}

impl SessionTicket {
    /// Encodes a connection's first frame. It sends no last-seen zxid, or a rebuilt ensemble would refuse the client
    /// for ever; [`Packet::Sync`] prevents stale reads instead.
    pub(crate) fn encode(&self, timeout_ms: i32) -> Vec<u8> {
        let protocol = 0;
        let last_zxid = 0;
        let accepts_read_only = false;
        let start = JuteWriter::default().int(protocol).long(last_zxid).int(timeout_ms);
        start.long(self.id).bytes(&self.password).flag(accepts_read_only).frame()
    }

    /// Decodes the handshake's response. Returns `None` if it is malformed, or comes from a read-only server.
    pub(crate) fn decode(frame: &[u8]) -> Option<Self> {
        let mut from = JuteReader(frame);
        let _protocol = from.int()?;
        let timeout_ms = from.int()?;
        let id = from.long()?;
        let password = from.bytes()?.try_into().ok()?;
        matches!(from.0, [] | [0]).then_some(Self { id: if timeout_ms > 0 { id } else { 0 }, timeout_ms, password })
    }
}

impl Packet<'_> {
    /// Returns the request id for this packet: `next`, unless the protocol fixes the id.
    pub(crate) fn xid(&self, next: i32) -> i32 {
        match self {
            Self::Ping => -2,
            Self::Auth(_) => -4,
            _ => next,
        }
    }

    /// Encodes the request as a length-prefixed frame with the id `xid`.
    pub(crate) fn encode(&self, xid: i32) -> Vec<u8> {
        let op = |opcode| JuteWriter::default().int(xid).int(opcode);
        let written = match *self {
            Self::Create(node) => op(if node.mode == CreateMode::Container { 19 } else { 15 }).node(node),
            Self::CreateBeside { node, sibling, version } => {
                op(14).part(13).text(sibling).int(version).part(1).node(node).part(-1)
            }
            Self::TryCreate(node) => op(14).part(1).node(node).part(13).text(node.path).int(NO_VERSION).part(-1),
            Self::Transaction(parts) => parts.iter().fold(op(14), JuteWriter::change).part(-1),
            Self::Exists(path) => op(3).text(path).flag(false),
            Self::GetAcl(path) => op(6).text(path),
            Self::Delete { path, version } => op(2).text(path).int(version),
            Self::GetData { path, watch } => op(4).text(path).flag(watch),
            Self::SetData { path, data, version } => op(5).text(path).bytes(data).int(version),
            Self::GetChildren { path, watch } => op(8).text(path).flag(watch),
            Self::Sync => op(9).text("/"),
            Self::Ping => op(11),
            Self::Auth(login) => op(100).int(0).text("digest").text(login),
            Self::CloseSession => op(-11),
        };
        written.frame()
    }

    /// Reads the body of a response whose header has no error; `None` if it is malformed.
    pub(crate) fn decode(&self, mut from: JuteReader<'_>) -> Option<ResponseOrCode> {
        let mut node = Znode::default();
        match self {
            Self::Create(_) => {
                node.path = from.text()?;
                node.stat = from.stat()?;
            }
            Self::GetData { .. } => {
                node.data = from.bytes()?.into();
                node.stat = from.stat()?;
            }
            Self::SetData { .. } | Self::Exists(_) => node.stat = from.stat()?,
            Self::GetAcl(_) => node.acl = (0..from.int()?).map(|_| from.acl_entry()).collect::<Option<_>>()?,
            Self::GetChildren { .. } => node.children = (0..from.int()?).map(|_| from.text()).collect::<Option<_>>()?,
            // Each part of a failed transaction has the type -1; those before the failure have the code 0.
            Self::CreateBeside { .. } | Self::TryCreate(_) | Self::Transaction(_) => {
                while from.int()? == -1 {
                    let _is_last = from.take::<1>()?;
                    let _header_code = from.int()?;
                    let code = from.int()?;
                    if code < 0 {
                        return Some(Err(code));
                    }
                }
            }
            _ => {}
        }
        Some(Ok(node))
    }
}

#[derive(Default)]
struct JuteWriter(Vec<u8>);

impl JuteWriter {
    fn raw(mut self, bytes: &[u8]) -> Self {
        self.0.extend(bytes);
        self
    }

    fn flag(self, value: bool) -> Self {
        self.raw(&[value.into()])
    }

    fn int(self, value: i32) -> Self {
        self.raw(&value.to_be_bytes())
    }

    fn long(self, value: u64) -> Self {
        self.raw(&value.to_be_bytes())
    }

    fn bytes(self, bytes: &[u8]) -> Self {
        self.int(i32::try_from(bytes.len()).unwrap_or(i32::MAX)).raw(bytes)
    }

    fn text(self, text: &str) -> Self {
        self.bytes(text.as_bytes())
    }

    /// The header of one operation in a transaction; -1 ends the transaction.
    fn part(self, op: i32) -> Self {
        self.int(op).flag(op == -1).int(-1)
    }

    /// One operation of a [`Packet::Transaction`].
    fn change(self, packet: &Packet<'_>) -> Self {
        match *packet {
            Packet::Create(node) => self.part(1).node(node),
            Packet::SetData { path, data, version } => self.part(5).text(path).bytes(data).int(version),
            Packet::Delete { path, version } => self.part(2).text(path).int(version),
            _ => self,
        }
    }

    fn node(self, NewNode { path, data, acl, mode }: NewNode<'_>) -> Self {
        let start = self.text(path).bytes(data).int(i32::try_from(acl.len()).unwrap_or(i32::MAX));
        let entries = acl.iter().fold(start, |to, entry| to.int(entry.permissions).text(&entry.scheme).text(&entry.id));
        entries.int(mode as i32)
    }

    fn frame(self) -> Vec<u8> {
        Self::default().bytes(&self.0).0
    }
}

/// The unread part of a frame. A read past its end gives `None`.
pub(crate) struct JuteReader<'a>(pub(crate) &'a [u8]);

impl<'a> JuteReader<'a> {
    /// Reads a response's header: the request's id, and the error code, which is 0 on success.
    pub(crate) fn header(&mut self) -> Option<(i32, i32)> {
        let xid = self.int()?;
        let _zxid = self.long()?;
        Some((xid, self.int()?))
    }

    /// The path in a watch event.
    pub(crate) fn event(&mut self) -> Option<String> {
        let _kind = self.int()?;
        let _state = self.int()?;
        self.text()
    }

    fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.0.split_off(..N)?.try_into().ok()
    }

    fn int(&mut self) -> Option<i32> {
        self.take().map(i32::from_be_bytes)
    }

    fn long(&mut self) -> Option<u64> {
        self.take().map(u64::from_be_bytes)
    }

    /// Reads a length-prefixed buffer. Null, which has the length -1, reads as empty.
    fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = usize::try_from(self.int()?).unwrap_or(0);
        self.0.split_off(..length)
    }

    fn text(&mut self) -> Option<String> {
        Some(String::from_utf8_lossy(self.bytes()?).into())
    }

    fn acl_entry(&mut self) -> Option<AclEntry> {
        Some(AclEntry { permissions: self.int()?, scheme: self.text()?, id: self.text()? })
    }

    fn stat(&mut self) -> Option<NodeStat> {
        let czxid = self.long()?;
        let _mzxid = self.long()?;
        let ctime_ms = self.long()?;
        let mtime_ms = self.long()?;
        let version = self.int()?;
        let _cversion = self.int()?;
        let _aversion = self.int()?;
        let owner = self.long()?;
        Some(NodeStat { czxid, ctime_ms, mtime_ms, version, owner })
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;

    proptest! {
        #[test]
        fn no_response_causes_a_panic(frame in vec(select(&[0_u8, 0, 0, 1, 127, 255][..]), 0..99)) {
            let path = "/";
            let watch = false;
            let trial = Packet::TryCreate(NewNode { path, data: b"", acl: &[], mode: CreateMode::Ephemeral });
            let reads = [Packet::GetData { path, watch }, Packet::GetChildren { path, watch }, Packet::GetAcl(path)];
            for packet in reads.into_iter().chain([trial]) {
                packet.decode(JuteReader(&frame));
            }
            SessionTicket::decode(&frame);
        }
    }

    #[test]
    fn a_read_only_server_is_refused() {
        let response = |read_only| JuteWriter::default().int(0).int(4000).long(7).bytes(&[0; 16]).flag(read_only).0;
        let ids = [false, true].map(|read_only| SessionTicket::decode(&response(read_only)).map(|ticket| ticket.id));
        assert_eq!(ids, [Some(7), None]);
    }
}
