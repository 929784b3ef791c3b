//! Sockets that get their flags at creation, and a local pair that keeps the boundaries of messages.

use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};

use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockType, recv, send, socketpair};
use socket2::{Domain, Socket, Type};

/// A new stream socket that never blocks.
pub(crate) fn nonblocking_stream(domain: Domain) -> io::Result<Socket> {
    Socket::new(domain, Type::STREAM.nonblocking(), None)
}

/// Two connected close-on-exec sockets for [`send_message`] and [`receive_message`].
pub(crate) fn message_pair() -> nix::Result<(OwnedFd, OwnedFd)> {
    socketpair(AddressFamily::Unix, SockType::SeqPacket, None, SockFlag::SOCK_CLOEXEC)
}

/// Sends all of `message` or nothing. Never blocks, and raises no SIGPIPE.
pub(crate) fn send_message(socket: &OwnedFd, message: &[u8]) -> nix::Result<()> {
    send(socket.as_raw_fd(), message, MsgFlags::MSG_DONTWAIT | MsgFlags::MSG_NOSIGNAL)?;
    Ok(())
}

/// The next message; empty at end of file. Never blocks.
pub(crate) fn receive_message(socket: &OwnedFd) -> nix::Result<Vec<u8>> {
    // Peek at the length first: most messages are far shorter than the longest.
    let peek = MsgFlags::MSG_DONTWAIT | MsgFlags::MSG_PEEK | MsgFlags::MSG_TRUNC;
    let mut bytes = vec![0; recv(socket.as_raw_fd(), &mut [], peek)?];
    let length = recv(socket.as_raw_fd(), &mut bytes, MsgFlags::MSG_DONTWAIT)?;
    bytes.truncate(length);
    Ok(bytes)
}

/// The addresses of the host's network cards, sorted. Bridges and the interfaces of containers are left out.
pub(crate) fn hardware_addresses() -> Vec<String> {
    let interfaces = std::fs::read_dir("/sys/class/net").into_iter().flatten().flatten().map(|entry| entry.path());
    let cards = interfaces.filter(|path| path.join("device").exists());
    let mut addresses: Vec<_> = cards.filter_map(|path| std::fs::read_to_string(path.join("address")).ok()).collect();
    addresses.sort();
    addresses
}
