//! Resolves an endpoint and connects to it, within one deadline.
//!
//! The name is resolved again for each new connection, but a working connection is kept even if the name has moved. The
//! last good addresses are cached in memory only, so they do not help a run that starts during a DNS outage.

use std::collections::BTreeSet;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fmt, io};

use nix::errno::Errno;
use nix::poll::PollFlags;
use socket2::{Domain, SockAddr, Socket, Type};

use super::cancel::Cancel;
use super::loader::{LoadFailure, Loader};
use super::stream::{Abort, Stream, ready};
use super::{connect_time, extended_wait};
use crate::clock::BootInstant;
use crate::{sys, trace};

/// How long one address is tried alone before the next is tried in parallel.
const HEAD_START: Duration = Duration::from_millis(250);
/// The pause before retrying a unix socket whose backlog is full: no event signals that it has room again.
const BACKLOG_PAUSE: Duration = Duration::from_millis(20);

/// Where a server listens. A host is a name or an IP address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Endpoint {
    Tcp { host: String, port: u16 },
    Unix(PathBuf),
}

impl Endpoint {
    /// Returns the IP address and port, or the socket path, that `stream` is connected to.
    pub(crate) fn of_peer(stream: &Stream) -> Option<Self> {
        let peer = stream.peer_address()?;
        let tcp = peer.as_socket().map(|address| Self::Tcp { host: address.ip().to_string(), port: address.port() });
        tcp.or_else(|| Some(Self::Unix(peer.as_pathname()?.into())))
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp { host, port } if host.contains(':') => write!(f, "[{host}]:{port}"),
            Self::Tcp { host, port } => write!(f, "{host}:{port}"),
            Self::Unix(path) => path.display().fmt(f),
        }
    }
}

/// Opens connections to one endpoint.
pub(crate) struct Dialer {
    endpoint: Endpoint,
    cancel: Cancel,
    resolver: Loader<Vec<SocketAddr>>,
    /// The host's addresses at the last successful dial, best first.
    known: Vec<SocketAddr>,
    /// Whether `known[0]` is the address of the last connection, and has not been demoted since.
    is_first_in_use: bool,
}

impl Dialer {
    pub(crate) fn new(endpoint: Endpoint, cancel: Cancel) -> Self {
        let resolver = Loader::new("look-up", &format!("{endpoint:?}"), &cancel);
        Self { endpoint, cancel, resolver, known: Vec::new(), is_first_in_use: false }
    }

    /// Demotes the address of the last connection, so that later dials try the other addresses first.
    pub(crate) fn next_address(&mut self) {
        if std::mem::take(&mut self.is_first_in_use) {
            self.known.rotate_left(1);
        }
    }

    /// Connects before `deadline`, which also becomes the stream's deadline. The error may carry an [`Abort`].
    pub(crate) fn dial(&mut self, deadline: BootInstant) -> io::Result<Stream> {
        let deadline = extended_wait::for_dialling(deadline);
        let found = match self.endpoint.clone() {
            Endpoint::Unix(_) => Vec::new(),
            Endpoint::Tcp { host, port } => match host.parse() {
                Ok(ip) => vec![SocketAddr::new(ip, port)],
                Err(_) => self.resolve(host, port, deadline)?,
            },
        };

        let began = BootInstant::now();
        let socket = match &self.endpoint {
            Endpoint::Unix(path) => connect_unix(path, &self.cancel, deadline),
            Endpoint::Tcp { .. } => self.connect(found, deadline),
        };
        let stream = socket.map(|socket| Stream::new(socket, self.cancel.clone(), deadline));

        let step = format!("connecting to {}", self.endpoint);
        match &stream {
            Ok(stream) => {
                connect_time::SOCKET.note(began);
                trace::success_if_new(step, || {
                    format!("connected to {} in {}", stream.peer_name(), trace::since(began))
                });
            }
            Err(error) if Abort::of(error) == Some(Abort::Cancelled) => {}
            Err(error) => trace::failure_if_new(step, error),
        }
        stream
    }

    /// Connects to one of the `found` addresses. Tries the last good address first, whatever the resolver's order.
    fn connect(&mut self, mut found: Vec<SocketAddr>, deadline: BootInstant) -> io::Result<Socket> {
        let overdue = extended_wait::overdue_peer();
        found.sort_by_cached_key(|address| Some(*address) == overdue);
        // A new address ranks behind the one in use, but before those that have failed.
        found.sort_by_cached_key(|address| match self.known.iter().position(|known| known == address) {
            Some(0) if self.is_first_in_use => 0,
            None => 1,
            Some(at) => at + 2,
        });
        let socket = connect_tcp(&found, &self.cancel, deadline)?;
        let reached = socket.peer_addr().ok().and_then(|peer| peer.as_socket());
        let failed = found.iter().position(|address| Some(*address) == reached).unwrap_or_default();
        found.rotate_left(failed);
        self.known = found;
        self.is_first_in_use = true;
        Ok(socket)
    }

    /// Resolves `host` to at least one address. Falls back on the last good result if the look-up fails or is slow.
    fn resolve(&mut self, host: String, port: u16, deadline: BootInstant) -> io::Result<Vec<SocketAddr>> {
        let fallback = self.resolver.last_good();
        self.resolver.load(fallback.is_some(), deadline, move || traced_look_up(&host, port)).or_else(|failure| {
            match failure {
                LoadFailure::Aborted(Abort::Cancelled) => Err(Abort::Cancelled.into()),
                LoadFailure::Aborted(Abort::Late) => {
                    fallback.ok_or_else(|| not_found("no answer from the resolver in time"))
                }
                LoadFailure::NoThread(error) | LoadFailure::Failed(error) => fallback.ok_or(error),
            }
        })
    }
}

fn traced_look_up(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let began = BootInstant::now();
    let step = format!("looking up {host}");
    let found = look_up(host, port).inspect_err(|error| trace::failure_if_new(&step, error))?;
    connect_time::LOOK_UP.note(began);

    let addresses: BTreeSet<_> = found.iter().map(|address| address.ip().to_string()).collect();
    let addresses = Vec::from_iter(addresses).join(", ");
    trace::step_if_new(&step, &addresses, || format!("looked up {host} in {}: {addresses}", trace::since(began)));
    Ok(found)
}

/// Calls `getaddrinfo`, which has no timeout.
fn look_up(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    match (host, port).to_socket_addrs().map(Vec::from_iter) {
        Ok(found) if found.is_empty() => Err(not_found("the name has none")),
        Ok(found) => Ok(found),
        Err(error) => {
            // Out of descriptors, `getaddrinfo` claims that the name does not exist. A socket shows the real cause.
            Socket::new(Domain::UNIX, Type::DGRAM, None)?;
            Err(if error.raw_os_error().is_some() { error } else { not_found(&error.to_string()) })
        }
    }
}

fn not_found(why: &str) -> io::Error {
    io::Error::other(format!("the host's address was not found: {why}"))
}

fn connect_unix(path: &Path, cancel: &Cancel, deadline: BootInstant) -> io::Result<Socket> {
    loop {
        match start_connect(&SockAddr::unix(path)?) {
            Err(err) if err.kind() == io::ErrorKind::WouldBlock && deadline.left().is_zero() => {
                return Err(Abort::Late.into());
            }
            Err(err) if err.kind() == io::ErrorKind::WouldBlock => {
                ready(&[], cancel, deadline.min(BootInstant::now() + BACKLOG_PAUSE))?
            }
            result => return result,
        };
    }
}

/// Returns the first connection to succeed. Attempts overlap, so a silent address costs only its head start.
fn connect_tcp(addresses: &[SocketAddr], cancel: &Cancel, deadline: BootInstant) -> io::Result<Socket> {
    let head_start = HEAD_START.min(deadline.left() / u32::try_from(addresses.len() + 1).unwrap_or(u32::MAX));
    let mut pending = Vec::new();
    let mut last_error = Errno::EADDRNOTAVAIL.into();
    for (at, address) in addresses.iter().enumerate() {
        match start_connect(&(*address).into()) {
            Ok(socket) => pending.push(socket),
            Err(err) => last_error = err,
        }
        let is_last = at + 1 == addresses.len();
        let until = if is_last { deadline } else { deadline.min(BootInstant::now() + head_start) };
        while !pending.is_empty() {
            let polled: Vec<_> = pending.iter().map(|socket| (socket as &dyn AsFd, PollFlags::POLLOUT)).collect();
            if !ready(&polled, cancel, until)? {
                break;
            }
            for socket in std::mem::take(&mut pending) {
                match check_connected(&socket) {
                    Ok(()) => return Ok(socket),
                    Err(err) if err.kind() == io::ErrorKind::NotConnected => pending.push(socket),
                    Err(err) => last_error = err,
                }
            }
        }
        if deadline.left().is_zero() && !(is_last && pending.is_empty()) {
            return Err(Abort::Late.into());
        }
    }
    Err(last_error)
}

fn start_connect(address: &SockAddr) -> io::Result<Socket> {
    let socket = sys::socket::nonblocking_stream(address.domain())?;
    if !address.is_unix() {
        socket.set_tcp_nodelay(true)?;
    }
    match socket.connect(address) {
        Err(err) if !matches!(err.raw_os_error(), Some(libc::EINPROGRESS | libc::EINTR)) => Err(err),
        _ => Ok(socket),
    }
}

/// Fails with `NotConnected` while the TCP handshake is still in progress.
fn check_connected(socket: &Socket) -> io::Result<()> {
    match socket.take_error()? {
        Some(err) => Err(err),
        // Dialling an unused local port can connect the socket to itself.
        None if Some(socket.peer_addr()?) == socket.local_addr().ok() => Err(Errno::ECONNREFUSED.into()),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use nix::fcntl::{FcntlArg, fcntl};

    use super::*;

    fn in_ms(ms: u64) -> BootInstant {
        BootInstant::now() + Duration::from_millis(ms)
    }

    /// A listener with room for one connection in its backlog.
    fn listen(address: &SockAddr) -> Socket {
        let socket = Socket::new(address.domain(), Type::STREAM, None).unwrap();
        socket.bind(address).and_then(|()| socket.listen(0)).unwrap();
        socket
    }

    fn listen_tcp() -> (SocketAddr, Socket) {
        let socket = listen(&SocketAddr::from(([127, 0, 0, 1], 0)).into());
        (socket.local_addr().unwrap().as_socket().unwrap(), socket)
    }

    #[test]
    fn a_silent_address_leaves_time_for_the_next() {
        let (silent, _full) = listen_tcp();
        let (alive, _listener) = listen_tcp();
        let _backlog = [silent; 4].map(|address| start_connect(&address.into()).unwrap());
        let cancel = Cancel::new().unwrap();
        let deadline = in_ms(if kit::is_timed() { 2000 } else { 10_000 });
        let socket = connect_tcp(&[silent, silent, alive], &cancel, deadline).unwrap();
        assert!((deadline.left() > Duration::from_millis(500) || !kit::is_timed()) && socket.tcp_nodelay().unwrap());
        assert_eq!(socket.peer_addr().unwrap().as_socket(), Some(alive));
        assert_eq!(fcntl(&socket, FcntlArg::F_GETFD), Ok(libc::FD_CLOEXEC));
        // A silent address on its own times out at the deadline.
        let deadline = in_ms(200);
        assert_eq!(Abort::of(&connect_tcp(&[silent], &cancel, deadline).unwrap_err()), Some(Abort::Late));
        let late = BootInstant::now().since(deadline);
        assert!(deadline.left().is_zero() && late < kit::allowed(Duration::from_secs(1)));
    }

    #[test]
    fn the_last_good_address_comes_first_until_it_is_given_up() {
        let listeners = [(); 3].map(|()| std::net::TcpListener::bind("127.0.0.1:0").unwrap());
        let [a, b, c] = listeners.each_ref().map(|one| one.local_addr().unwrap());
        let closed = listen_tcp().0;
        let mut dialer = Dialer::new(Endpoint::Unix(PathBuf::new()), Cancel::new().unwrap());
        for (failures, found, reached) in [
            (0, &[closed, a, b][..], a),
            (0, &[b, closed, a], a),
            (1, &[a, b], b),
            // Two failures in a row, as when both connections of a holder break, demote only one address.
            (2, &[b, a], a),
            (0, &[c, a], a),
            (0, &[b], b),
            (1, &[b, c], c),
        ] {
            (0..failures).for_each(|_| dialer.next_address());
            let socket = dialer.connect(found.to_vec(), in_ms(5000)).unwrap();
            assert_eq!(socket.peer_addr().unwrap().as_socket(), Some(reached), "{failures}, {found:?}");
        }
    }

    #[test]
    fn a_refused_address_is_skipped_at_once() {
        let (alive, _listener) = listen_tcp();
        let closed = listen_tcp().0;
        let cancel = Cancel::new().unwrap();
        let deadline = in_ms(2000);
        assert!(connect_tcp(&[closed, alive], &cancel, deadline).is_ok());
        assert_eq!(
            connect_tcp(&[closed, closed], &cancel, deadline).unwrap_err().kind(),
            io::ErrorKind::ConnectionRefused
        );
        assert!(deadline.left() > Duration::from_secs(1));
        assert!(connect_tcp(&[], &cancel, deadline).is_err());
    }

    #[test]
    fn a_unix_socket_with_a_full_backlog_is_retried() {
        let dir = kit::tempdir();
        let cancel = Cancel::new().unwrap();
        let listener = listen(&SockAddr::unix(dir.path().join("s")).unwrap());
        let connect = |ms| connect_unix(&dir.path().join("s"), &cancel, in_ms(ms));
        let _first = connect(2000).unwrap();
        assert_eq!(Abort::of(&connect(100).unwrap_err()), Some(Abort::Late));
        cancel.fire();
        assert_eq!(Abort::of(&connect(2000).unwrap_err()), Some(Abort::Cancelled));
        cancel.clear();
        let accepting = std::thread::spawn(move || (listener.accept().unwrap(), listener));
        assert!(connect(2000).is_ok());
        accepting.join().unwrap();
    }

    kit::long_forms![a_silent_address_leaves_time_for_the_next];
}
