//! A proxy that adds latency to Redis. Unlike the tests' proxy, it delays messages side by side and costs nothing while
//! idle.

use std::io::{Read as _, Write as _};
use std::net::Shutdown;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use rlock::clock::BootInstant;

/// The delay in each direction.
pub(crate) const DELAY: Duration = Duration::from_millis(5);

/// Returns a socket that leads to `server`.
pub(crate) fn before(server: PathBuf) -> PathBuf {
    let socket = server.with_extension("far");
    let listener = UnixListener::bind(&socket).unwrap();
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let server = UnixStream::connect(&server).unwrap();
            forward(client.try_clone().unwrap(), server.try_clone().unwrap());
            forward(server, client);
        }
    });
    socket
}

fn forward(mut from: UnixStream, mut to: UnixStream) {
    let (sender, in_flight) = mpsc::channel();
    thread::spawn(move || {
        let mut buffer = [0; 16 << 10];
        while let Ok(count @ 1..) = from.read(&mut buffer) {
            sender.send((BootInstant::now() + DELAY, buffer[..count].to_vec())).unwrap();
        }
    });
    // Errors only mean that the peer has left.
    thread::spawn(move || {
        for (due, bytes) in in_flight {
            thread::sleep(due.since(BootInstant::now()));
            let _ = to.write_all(&bytes);
        }
        let _ = to.shutdown(Shutdown::Write);
    });
}

/// One message up and one down: the median time of a PING.
pub(crate) fn round_trip(socket: &Path) -> Duration {
    let mut server = UnixStream::connect(socket).unwrap();
    let mut times = [(); 9].map(|()| {
        let began = BootInstant::now();
        server.write_all(b"PING\r\n").and_then(|()| server.read_exact(&mut [0; "+PONG\r\n".len()])).unwrap();
        BootInstant::now().since(began)
    });
    times.sort_unstable();
    times[times.len() / 2]
}
