//! A store with many jobs, far away: counts the round trips that a subcommand takes.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::sync::{Arc, Mutex};
use std::thread::sleep;
use std::time::Duration;

use rlock::claim::{Limit, Op};
use rlock::exit::ExitKind;
use rlock::job::LogEntry;
use rlock::key::Key;
use rlock::store::OpRequest;

use crate::{Calls as _, Cmd, Fate, Proxy, acquire_request, ample, id, key, open};

/// How long the first part of a reply waits, so that it does not overtake the rest of a long request.
const DELAY: Duration = Duration::from_millis(20);
const HOST: &str = "127.0.0.1:";

/// The keys of 100 jobs.
pub fn hundred_jobs() -> Vec<Key> {
    (0..100).map(|job| key(&format!("job-{job}"))).collect()
}

/// Logs `runs_of(n)` runs for job `n`, every third of them a failure. The 32nd compacts the log, and so does the 64th.
pub fn log_runs(url: &str, runs_of: impl Fn(u128) -> u128) {
    let mut store = open(url).0;
    for (job, key) in (0..).zip(hundred_jobs()) {
        for run in 1..=runs_of(job) {
            let claim = job << 16 | run;
            store.send_acquire(&key, &acquire_request(claim, false), ample()).unwrap();
            let end = LogEntry::finished(ExitKind::Ok, (run % 3 == 0).into());
            let note = LogEntry { id: Some(id(claim)), limit: Some(Limit::EXCLUSIVE), held_ms: Some(1), ..end };
            store
                .apply(OpRequest::of_owner(&key, &Op::Release { id: id(claim), ttl_ms: 0 }, Some(&note)), ample())
                .result
                .unwrap();
        }
    }
}

#[derive(Default)]
struct Traffic {
    /// The port of each server's proxy.
    proxies: BTreeMap<u16, u16>,
    /// The connections on which a reply is due, as the server's port and a number.
    unanswered: BTreeSet<(u16, usize)>,
    round_trips: BTreeMap<u16, u64>,
    bytes: u64,
}

/// What has passed between rlock and a store.
pub struct Usage {
    /// The round trips one after the other: a quorum asks its servers at the same time. A busy machine can make one
    /// count twice, but never hide one.
    pub round_trips: u64,
    /// The bytes to and from all servers.
    pub bytes: u64,
}

impl Traffic {
    /// The nodes of a Redis cluster name each other's ports.
    fn with_ports_of_proxies(&self, reply: &[u8]) -> Fate {
        let Ok(text) = str::from_utf8(reply) else { return Fate::Pass };
        let element = |port| format!("\r\n:{port}\r\n");
        let replace = |text: String, (server, proxy)| text.replace(&element(server), &element(proxy));
        Fate::Replace(self.proxies.iter().fold(text.into(), replace))
    }
}

/// A counting proxy before each server of a store.
pub struct Distance {
    url: String,
    traffic: Arc<Mutex<Traffic>>,
    proxies: Vec<Proxy>,
}

impl Distance {
    pub fn to(url: &str) -> Self {
        Self::with_delay(url, DELAY)
    }

    pub fn with_delay(url: &str, delay: Duration) -> Self {
        let mut parts = url.split(HOST);
        let mut distance = Self { url: parts.next().unwrap().into(), traffic: Arc::default(), proxies: Vec::new() };
        for part in parts {
            let (port, rest) = part.split_at(part.find(|c: char| !c.is_ascii_digit()).unwrap_or(part.len()));
            let proxy = distance.add_proxy(port.parse().unwrap(), delay);
            distance.url.extend([HOST, &proxy.to_string(), rest]);
        }
        // A client may ask any node of a cluster for the masters.
        if let Some(hosts) = url.strip_prefix("redis+cluster://") {
            let mut first = redis::Client::open(format!("redis://{}", hosts.split(',').next().unwrap())).unwrap();
            let nodes: String = redis::cmd("CLUSTER").arg("NODES").query(&mut first).unwrap();
            for node in nodes.split(HOST).skip(1) {
                distance.add_proxy(node.split_once('@').unwrap().0.parse().unwrap(), delay);
            }
        }
        distance
    }

    fn add_proxy(&mut self, server: u16, delay: Duration) -> u16 {
        let traffic = Arc::clone(&self.traffic);
        let filter = move |connection, to_server: bool, chunk: &[u8]| {
            let lock = || traffic.lock().unwrap();
            lock().bytes += chunk.len() as u64;
            if to_server {
                lock().unanswered.insert((server, connection));
                return Fate::Pass;
            }
            if lock().unanswered.contains(&(server, connection)) {
                sleep(delay);
                lock().unanswered.remove(&(server, connection));
                *lock().round_trips.entry(server).or_default() += 1;
            }
            lock().with_ports_of_proxies(chunk)
        };
        let proxy = Proxy::start(server, Arc::new(filter));
        let port = proxy.port();
        self.traffic.lock().unwrap().proxies.insert(server, port);
        self.proxies.push(proxy);
        port
    }

    /// The store's URL through the proxies.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// What has passed since the last call.
    pub fn take_usage(&self) -> Usage {
        let mut traffic = self.traffic.lock().unwrap();
        let each = take(&mut traffic.round_trips).into_values();
        let round_trips = if self.url.contains("quorum") { each.max().unwrap_or(0) } else { each.sum() };
        Usage { round_trips, bytes: take(&mut traffic.bytes) }
    }

    /// The round trips in which `rlock` shows all [`hundred_jobs`].
    #[track_caller]
    pub fn round_trips(&self, rlock: Cmd) -> u64 {
        self.take_usage();
        let output = rlock.env("RLOCK_URL", &self.url).0.output().unwrap();
        let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        assert!(hundred_jobs().iter().all(|key| stdout.contains(key.as_str())), "{stderr}");
        self.take_usage().round_trips
    }
}
