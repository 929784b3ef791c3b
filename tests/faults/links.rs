use std::fs;
use std::sync::{Arc, Mutex, OnceLock};

use kit::{Fate, Proxy, Server, Way};

/// Which requests a proxy loses. A connection that has lost one stays silent.
#[derive(Default)]
struct Losses {
    matching: Option<fn(&[u8]) -> bool>,
    /// The connections with higher numbers lose everything.
    last_accepted: Option<usize>,
    silent: Vec<usize>,
}

impl Losses {
    fn fate(&mut self, connection: usize, request: &[u8]) -> Fate {
        let is_too_new = self.last_accepted.is_some_and(|last| connection > last);
        if is_too_new || self.matching.is_some_and(|matches| matches(request)) {
            self.silent.push(connection);
        }
        if self.silent.contains(&connection) { Fate::Drop } else { Fate::Pass }
    }
}

/// A proxy before each of a store's ports. They give their own ports for those that the servers announce.
pub(super) struct Links {
    proxies: Vec<(Proxy, Arc<Mutex<Losses>>)>,
    url: String,
}

impl Links {
    pub(super) fn before(url: &str, ports: &[u16]) -> Self {
        let pairs = Arc::new(OnceLock::<Vec<(u16, u16)>>::new());
        let proxy = |port: &u16| {
            let pairs = pairs.clone();
            let losses = Arc::new(Mutex::new(Losses::default()));
            let shared = losses.clone();
            let filter = move |connection, to_server, chunk: &[u8]| match str::from_utf8(chunk) {
                _ if to_server => shared.lock().unwrap().fate(connection, chunk),
                Ok(text) if text.contains("\r\n127.0.0.1\r\n") => Fate::Replace(moved(text, pairs.wait(), "\r\n")),
                _ => Fate::Pass,
            };
            (Proxy::start(*port, Arc::new(filter)), losses)
        };
        let proxies: Vec<_> = ports.iter().map(proxy).collect();
        let pairs = pairs.get_or_init(|| ports.iter().copied().zip(proxies.iter().map(|it| it.0.port())).collect());
        Self { url: moved(url, pairs, ""), proxies }
    }

    pub(super) fn url(&self) -> &str {
        &self.url
    }

    pub(super) fn set(&self, to_client: Way) {
        self.proxies.iter().for_each(|(proxy, _)| proxy.set(Way::Open, to_client));
    }

    pub(super) fn lose_requests(&self, matching: fn(&[u8]) -> bool) {
        self.change(|_, losses| losses.matching = Some(matching));
    }

    pub(super) fn silence_new_connections(&self) {
        self.change(|made, losses| losses.last_accepted = Some(made));
    }

    pub(super) fn silence_present_connections(&self) {
        self.change(|made, losses| losses.silent.extend(1..=made));
    }

    /// Silences no further connection.
    pub(super) fn recover(&self) {
        self.change(|_, losses| {
            losses.matching = None;
            losses.last_accepted = None;
        });
    }

    pub(super) fn has_silenced_any(&self) -> bool {
        self.proxies.iter().any(|(_, losses)| !losses.lock().unwrap().silent.is_empty())
    }

    fn change(&self, change: impl Fn(usize, &mut Losses)) {
        self.proxies.iter().for_each(|(proxy, losses)| change(proxy.made(), &mut losses.lock().unwrap()));
    }

    /// The most connections that are open to any one server, as the kernel counts them.
    pub(super) fn connections(&self) -> usize {
        const ESTABLISHED: &str = "01";
        let table = fs::read_to_string("/proc/net/tcp").unwrap();
        let count = |port: u16| {
            let local = format!(": 0100007F:{port:04X} ");
            let rows = table.lines().filter_map(|line| line.split_once(&local)?.1.split_once(' '));
            // A row may be listed twice while the table changes.
            let peers = rows.filter(|(_, state)| state.starts_with(ESTABLISHED)).map(|(peer, _)| peer);
            peers.collect::<std::collections::BTreeSet<_>>().len()
        };
        self.proxies.iter().map(|(proxy, _)| count(proxy.port())).max().unwrap()
    }
}

/// Replaces each port that comes before `end`.
fn moved(text: &str, pairs: &[(u16, u16)], end: &str) -> String {
    pairs.iter().fold(text.into(), |text, (from, to)| text.replace(&format!("{from}{end}"), &format!("{to}{end}")))
}

pub(super) fn ports(servers: &[Server]) -> Vec<u16> {
    servers.iter().map(Server::port).collect()
}
