//! Which sockets listen, according to the kernel's tables in /proc.

use std::collections::{HashMap, HashSet};
use std::fs;
use std::path::{Path, PathBuf};

use nix::unistd::Pid;

/// The state LISTEN in the tables of TCP.
const TCP_LISTEN: &str = "0A";
/// The flags of a unix socket that accepts connections.
const UNIX_LISTEN: &str = "00010000";

/// The listening TCP and unix sockets. The tables of a network namespace are read once, when they are first needed.
#[derive(Default)]
pub(crate) struct Listeners {
    by_namespace: HashMap<Option<PathBuf>, HashSet<u64>>,
}

impl Listeners {
    /// Whether `file`, the target of a descriptor of `pid`, is a socket that listens.
    pub(crate) fn contains(&mut self, pid: Pid, file: &Path) -> bool {
        let Some(inode) = socket_inode(file) else { return false };
        let namespace = fs::read_link(format!("/proc/{pid}/ns/net")).ok();
        if let Some(inodes) = self.by_namespace.get(&namespace) {
            return inodes.contains(&inode);
        }
        // A process that has just exited has no tables, which says nothing about the others.
        let Some(inodes) = listening_beside(pid) else { return false };
        self.by_namespace.entry(namespace).or_insert(inodes).contains(&inode)
    }
}

fn socket_inode(file: &Path) -> Option<u64> {
    file.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?.parse().ok()
}

/// The inodes of the listening sockets in the network namespace of `pid`.
fn listening_beside(pid: Pid) -> Option<HashSet<u64>> {
    let table = |name| Some(String::from_utf8_lossy(&fs::read(format!("/proc/{pid}/net/{name}")).ok()?).into_owned());
    // A kernel without IPv6 has no `tcp6`.
    let tcp = table("tcp")? + &table("tcp6").unwrap_or_default();
    let unix = table("unix")?;
    Some(tcp.lines().filter_map(tcp_listener).chain(unix.lines().filter_map(unix_listener)).collect())
}

fn tcp_listener(row: &str) -> Option<u64> {
    let mut fields = row.split_ascii_whitespace();
    if fields.nth(3)? == TCP_LISTEN { fields.nth(5)?.parse().ok() } else { None }
}

fn unix_listener(row: &str) -> Option<u64> {
    let mut fields = row.split_ascii_whitespace();
    if fields.nth(3)? == UNIX_LISTEN { fields.nth(2)?.parse().ok() } else { None }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream, UdpSocket};
    use std::os::fd::AsRawFd;
    use std::os::unix::net::{UnixDatagram, UnixListener, UnixStream};

    use proptest::prelude::*;

    use super::*;
    use crate::sys::descriptors::Descriptor;

    fn listens(socket: &impl AsRawFd) -> bool {
        Listeners::default().contains(Pid::this(), &Descriptor::own(socket.as_raw_fd()).target().unwrap())
    }

    #[test]
    fn servers_listen_and_their_connections_do_not() {
        let tcp = TcpListener::bind("127.0.0.1:0").unwrap();
        let client = TcpStream::connect(tcp.local_addr().unwrap()).unwrap();
        assert!(listens(&tcp) && !listens(&client) && !listens(&tcp.accept().unwrap().0));
        assert!(!listens(&UdpSocket::bind("127.0.0.1:0").unwrap()));

        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a b\nc");
        let unix = UnixListener::bind(&path).unwrap();
        let client = UnixStream::connect(&path).unwrap();
        assert!(listens(&unix) && !listens(&client) && !listens(&unix.accept().unwrap().0));
        assert!(!listens(&UnixDatagram::bind(directory.path().join("datagrams")).unwrap()));
    }

    proptest! {
        #[test]
        fn only_the_row_of_a_listener_gives_its_inode(state in 0..16u8, flags in 0..3u32, inode: u64, rest in ".*") {
            let tcp = format!("   0: 0100007F:1F90 00000000:0000 {state:02X} 0:0 00:0 0  1000    0 {inode} {rest}");
            prop_assert_eq!(tcp_listener(&tcp), (state == 10).then_some(inode));
            let unix = format!("0000: 00000002 00000000 {:08X} 0001 01 {inode:5} {rest}", flags << 16);
            prop_assert_eq!(unix_listener(&unix), (flags == 1).then_some(inode));
        }
    }
}
