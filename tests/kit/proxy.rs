//! A proxy between rlock and its server that cuts, holds, delays or loses traffic, separately for each direction.

use std::io::ErrorKind::{Interrupted, WouldBlock};
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::thread;
use std::time::Duration;

/// What happens to the traffic in one direction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Way {
    /// Forwarded at once.
    #[default]
    Open,
    /// Forwarded after this delay.
    Slow(Duration),
    /// The same, along with all that has arrived meanwhile: a reply in several pieces is no later than one.
    Late(Duration),
    /// Forwarded byte by byte at this interval.
    Drip(Duration),
    /// Buffered until the way reopens, then delivered even if the sender has given up.
    Held,
    /// Discarded, with all later traffic of that connection in this direction.
    Lost,
}

/// What a filter does with one chunk of traffic.
pub enum Fate {
    Pass,
    Drop,
    Close,
    PassAndClose,
    /// Sends this back instead of forwarding the chunk.
    Reply(&'static str),
    /// Forwards this instead of the chunk.
    Replace(String),
}

/// Takes the connection's number (from 1), whether the chunk goes to the server, and the chunk.
type Filter = Arc<dyn Fn(usize, bool, &[u8]) -> Fate + Send + Sync>;

#[derive(Debug, Default)]
struct Ways {
    to_server: Way,
    to_client: Way,
    /// Connections with a lower number are closed at both ends.
    cut_before: usize,
    made: usize,
    refuses: bool,
    /// How long a server that does not listen yet is waited for.
    patience: Duration,
    /// The sockets of lost connections, kept so that both peers see them as open but silent.
    lost: Vec<(TcpStream, TcpStream)>,
    is_over: bool,
}

/// A proxy in front of a server.
pub struct Proxy {
    port: u16,
    ways: Arc<(Mutex<Ways>, Condvar)>,
}

impl Proxy {
    /// Forwards everything to this port of 127.0.0.1.
    pub fn before(server: u16) -> Self {
        Self::on_replies(server, |_| Fate::Pass)
    }

    /// Waits this long for the server to listen: for clients that retry a refused connection, but not a closed one.
    pub fn patient(self, patience: Duration) -> Self {
        self.ways.0.lock().unwrap().patience = patience;
        self
    }

    /// A proxy that filters requests; the filter also gets the connection's number, counted from 1.
    pub fn on_requests(server: u16, filter: impl Fn(usize, &[u8]) -> Fate + Send + Sync + 'static) -> Self {
        Self::start(
            server,
            Arc::new(move |at, to_server, chunk| if to_server { filter(at, chunk) } else { Fate::Pass }),
        )
    }

    /// A proxy that filters replies.
    pub fn on_replies(server: u16, filter: impl Fn(&[u8]) -> Fate + Send + Sync + 'static) -> Self {
        Self::start(server, Arc::new(move |_, to_server, chunk| if to_server { Fate::Pass } else { filter(chunk) }))
    }

    /// A proxy that replaces the first text of each pair with the second, in both directions.
    pub fn rewriting(server: u16, pairs: &'static [(&str, &str)]) -> Self {
        let rewrite = |text: &str| pairs.iter().fold(text.to_owned(), |text, (from, to)| text.replace(from, to));
        let filter = move |_, _, chunk: &[u8]| str::from_utf8(chunk).map(rewrite).map_or(Fate::Pass, Fate::Replace);
        Self::start(server, Arc::new(filter))
    }

    /// A proxy that filters both directions.
    pub fn start(server: u16, filter: Filter) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let ways = Arc::new((Mutex::new(Ways::default()), Condvar::new()));
        let shared = Arc::clone(&ways);
        thread::spawn(move || {
            for client in listener.incoming() {
                if shared.0.lock().unwrap().is_over {
                    return;
                }
                let client = client.unwrap();
                let (number, refuses, patience) = {
                    let mut ways = shared.0.lock().unwrap();
                    ways.made += 1;
                    (ways.made, ways.refuses, ways.patience)
                };
                if refuses {
                    continue;
                }
                // A server that is down refuses, and so does its proxy.
                let Some(upstream) = crate::within(patience, || TcpStream::connect(("127.0.0.1", server)).ok()) else {
                    continue;
                };
                let _ = (client.set_nodelay(true), upstream.set_nodelay(true));
                let is_closing = Arc::default();
                for to_server in [true, false] {
                    let client = client.try_clone().unwrap();
                    let upstream = upstream.try_clone().unwrap();
                    let (from, to) = if to_server { (client, upstream) } else { (upstream, client) };
                    let pipe = Pipe {
                        ways: Arc::clone(&shared),
                        filter: Arc::clone(&filter),
                        is_closing: Arc::clone(&is_closing),
                        to_server,
                        number,
                        to,
                    };
                    thread::spawn(move || pipe.pass(from));
                }
            }
        });
        Self { port, ways }
    }

    /// Its port on 127.0.0.1.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Its URL.
    pub fn url(&self) -> String {
        format!("redis://127.0.0.1:{}", self.port)
    }

    /// Sets both ways.
    pub fn set(&self, to_server: Way, to_client: Way) {
        let mut ways = self.ways.0.lock().unwrap();
        ways.to_server = to_server;
        ways.to_client = to_client;
        self.ways.1.notify_all();
    }

    /// Closes all current connections.
    pub fn cut(&self) {
        let mut ways = self.ways.0.lock().unwrap();
        ways.cut_before = ways.made + 1;
        ways.lost.clear();
        self.ways.1.notify_all();
    }

    /// Closes the lost connections, as their peers eventually would.
    pub fn forget_the_lost(&self) {
        self.ways.0.lock().unwrap().lost.clear();
    }

    /// Closes each new connection immediately; existing ones stay.
    pub fn refuse(&self) {
        self.ways.0.lock().unwrap().refuses = true;
    }

    /// Stops listening; existing connections stay.
    pub fn close(&self) {
        self.ways.0.lock().unwrap().is_over = true;
        crate::promptly("the proxy is closed", || TcpStream::connect(("127.0.0.1", self.port)).is_err());
    }

    /// How many connections were made.
    pub fn made(&self) -> usize {
        self.ways.0.lock().unwrap().made
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.cut();
        self.ways.0.lock().unwrap().is_over = true;
        // Wakes the accepting thread.
        let _ = TcpStream::connect(("127.0.0.1", self.port));
    }
}

/// One direction of one connection.
struct Pipe {
    ways: Arc<(Mutex<Ways>, Condvar)>,
    filter: Filter,
    /// One direction is passing its last chunk. The answer could overtake the close, so the other passes nothing more.
    is_closing: Arc<AtomicBool>,
    to_server: bool,
    number: usize,
    to: TcpStream,
}

impl Pipe {
    fn pass(mut self, mut from: TcpStream) {
        // Lets an idle connection notice a cut.
        from.set_read_timeout(Some(Duration::from_millis(20))).unwrap();
        let mut buffer = [0; 16 << 10];
        let is_lost = loop {
            let (way, count) = match from.read(&mut buffer) {
                Ok(count @ 1..) => (self.hold(), count + self.gather(&mut from, &mut buffer[count..])),
                // With a timeout set, even an ignored SIGCHLD can interrupt the read.
                Err(error) if matches!(error.kind(), WouldBlock | Interrupted) => (self.now(), 0),
                _ => break false,
            };
            if way == Some(Way::Lost) {
                break true;
            }
            if way.is_none() || count > 0 && self.relay(&mut from, &buffer[..count]).is_none() {
                break false;
            }
        };
        let mut ways = self.ways.0.lock().unwrap();
        if is_lost && self.way(&ways).is_some() {
            // To the peer, a lost connection just goes silent.
            let pair = (from, self.to.try_clone().unwrap());
            ways.lost.push(pair);
            return;
        }
        drop(ways);
        let _ = (self.to.shutdown(Shutdown::Write), from.shutdown(Shutdown::Read));
    }

    /// Sleeps if the way is late, and then returns how many more bytes have come.
    fn gather(&self, from: &mut TcpStream, room: &mut [u8]) -> usize {
        let Some(Way::Late(by)) = self.now() else { return 0 };
        thread::sleep(by);
        from.read(room).unwrap_or(0)
    }

    /// Applies the filter to a chunk; `None` if the connection is closed.
    fn relay(&mut self, from: &mut TcpStream, chunk: &[u8]) -> Option<()> {
        if self.is_closing.load(Ordering::SeqCst) {
            return Some(());
        }
        match (self.filter)(self.number, self.to_server, chunk) {
            Fate::Pass => return self.send(chunk),
            Fate::Drop => return Some(()),
            Fate::Replace(text) => return self.send(text.as_bytes()),
            Fate::Reply(reply) => return from.write_all(reply.as_bytes()).ok(),
            Fate::PassAndClose => {
                self.is_closing.store(true, Ordering::SeqCst);
                self.send(chunk)?;
            }
            Fate::Close => {}
        }
        let _ = (from.shutdown(Shutdown::Both), self.to.shutdown(Shutdown::Both));
        None
    }

    /// Forwards bytes as the current way demands; `None` if the connection is closed.
    fn send(&mut self, bytes: &[u8]) -> Option<()> {
        match self.now()? {
            Way::Slow(by) => thread::sleep(by),
            Way::Drip(pause) => {
                for byte in bytes {
                    thread::sleep(pause);
                    self.now()?;
                    self.to.write_all(&[*byte]).ok()?;
                }
                return Some(());
            }
            Way::Open | Way::Late(_) | Way::Held | Way::Lost => {}
        }
        self.to.write_all(bytes).ok()
    }

    /// Blocks while the way is held; `None` if the connection was cut.
    fn hold(&self) -> Option<Way> {
        let mut ways = self.ways.0.lock().unwrap();
        loop {
            match self.way(&ways)? {
                Way::Held => ways = self.ways.1.wait(ways).unwrap(),
                way => return Some(way),
            }
        }
    }

    fn now(&self) -> Option<Way> {
        self.way(&self.ways.0.lock().unwrap())
    }

    fn way(&self, ways: &Ways) -> Option<Way> {
        let way = if self.to_server { ways.to_server } else { ways.to_client };
        (self.number >= ways.cut_before).then_some(way)
    }
}
