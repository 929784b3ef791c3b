//! What rlock costs a server that it shares: `cargo bench --bench load`. Append `-- PATH` to measure another build of
//! rlock beside this one. It needs redis-server and GNU time, and takes three minutes for each build.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a benchmark prints, and panics on errors")]

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Arc, Mutex};
use std::thread::{self, sleep};
use std::time::Duration;

use kit::{Calls as _, Cmd, Fate, Proxy, Server, ample};
use rlock::claim::AcquireRequest;
use rlock::clock::BootInstant;

/// How many runs wait at once, each for a key of its own. The counts are their mean, the hand-over their median.
const RUNS: u64 = 9;
const UNRELATED_KEYS: u32 = 1_000_000;
const HELD_KEYS: u32 = 10_000;
const KEYS_OF_ONE_RUN: u32 = 64;

type Rows = Vec<(String, String)>;

fn main() {
    let others = std::env::args().skip(1).filter(|word| !word.starts_with("--")).map(PathBuf::from);
    let columns: Vec<Rows> = [kit::binary()].into_iter().chain(others).map(|build| measure(&build)).collect();
    for (at, (name, _)) in columns[0].iter().enumerate() {
        let cells: Vec<_> = columns.iter().map(|rows| format!("{:>26}", rows[at].1)).collect();
        println!("{name:<80}{}", cells.concat());
    }
}

fn measure(build: &Path) -> Rows {
    let mut rows: Rows = thread::scope(|scope| {
        let kinds = [Obstacle::Holder, Obstacle::Quorum, Obstacle::Library];
        let mut threads = Vec::from(kinds.map(|kind| scope.spawn(move || waiters(build, kind))));
        threads.push(scope.spawn(|| holder(build)));
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    });
    rows.extend(searches(build));
    rows.extend(large_list(build));
    rows.extend(many_keys(build));
    rows
}

fn rlock(build: &Path, url: &str, line: &str) -> Cmd {
    let mut command = kit::rlock(["run"]).sibling(build.to_str().unwrap()).env("RLOCK_URL", url);
    command.0.args(line.split(' '));
    command
}

#[derive(Clone, Copy, Default)]
struct Counts {
    commands: u64,
    round_trips: u64,
    /// The round trips that begin with a script.
    operations: u64,
    is_reply_due: bool,
}

/// A proxy that counts what is sent through it.
struct Meter {
    proxy: Proxy,
    counts: Arc<Mutex<Counts>>,
}

impl Meter {
    /// Replies wait for `delay`, so that one does not overtake the rest of a long request.
    fn before(server: &Server, delay: Duration) -> Self {
        let counts = Arc::<Mutex<Counts>>::default();
        let shared = Arc::clone(&counts);
        let filter = move |_, to_server: bool, chunk: &[u8]| {
            sleep(if to_server { Duration::ZERO } else { delay });
            let mut counts = shared.lock().unwrap();
            if to_server {
                counts.commands +=
                    chunk.split(|byte| *byte == b'\n').filter(|line| line.starts_with(b"*")).count() as u64;
                counts.round_trips += u64::from(!counts.is_reply_due);
                counts.operations += u64::from(!counts.is_reply_due && chunk.windows(4).any(|word| word == b"EVAL"));
            }
            counts.is_reply_due = to_server;
            Fate::Pass
        };
        Self { proxy: Proxy::start(server.port(), Arc::new(filter)), counts }
    }

    fn during(&self, work: impl FnOnce()) -> Counts {
        *self.counts.lock().unwrap() = Counts::default();
        work();
        *self.counts.lock().unwrap()
    }

    fn commands_a_minute(&self, seconds: u64) -> u64 {
        self.during(|| sleep(Duration::from_secs(seconds))).commands * 60 / seconds
    }
}

/// What a run waits behind.
#[derive(Clone, Copy, PartialEq)]
enum Obstacle {
    Holder,
    /// A holder on three servers, of which one is counted.
    Quorum,
    /// Another library's lock, on a server without CLIENT TRACKING.
    Library,
}

fn waiters(build: &Path, kind: Obstacle) -> Rows {
    let servers = [(); 3].map(|()| Server::with(&["rename-command CLIENT ''"]));
    let meter = Meter::before(&servers[0], Duration::ZERO);
    let (name, url) = match kind {
        Obstacle::Holder => ("a waiter", meter.proxy.url()),
        Obstacle::Quorum => {
            ("on a quorum", format!("{} {} {}?quorum-max-ttl=0", meter.proxy.url(), servers[1].url(), servers[2].url()))
        }
        Obstacle::Library => ("behind a library", meter.proxy.url()),
    };
    let wait = |key: u64| {
        let claim = if kind == Obstacle::Library {
            servers[0].query(&["SET", &key.to_string(), "theirs", "PX", "3600000"])
        } else {
            rlock(build, &url, &format!("acquire --ttl 1h -k {key}")).done().code(0).stdout
        };
        (key, claim, rlock(build, &url, &format!("run -q -k {key} true")).start())
    };
    let runs: Vec<_> = (0..RUNS).map(wait).collect();
    sleep(Duration::from_secs(2));
    let first = meter.commands_a_minute(25) / RUNS;
    sleep(Duration::from_secs(8));
    let later = meter.commands_a_minute(60) / RUNS;
    let mut hand_overs = Vec::new();
    for (key, claim, run) in runs {
        let began = BootInstant::now();
        if kind == Obstacle::Library {
            servers[0].query::<()>(&["DEL", &key.to_string()]);
        } else {
            rlock(build, &url, &format!("release {}", claim.trim())).done().code(0);
        }
        run.done().code(0);
        hand_overs.push(BootInstant::now().since(began).as_millis());
    }
    hand_overs.sort_unstable();
    vec![
        (format!("{name}: commands a minute, at first and after 30 s"), format!("{first}, {later}")),
        (
            format!("{name}: from the release to the end of its `true`"),
            format!("{} ms", hand_overs[hand_overs.len() / 2]),
        ),
    ]
}

fn holder(build: &Path) -> Rows {
    let server = Server::start();
    let meter = Meter::before(&server, Duration::ZERO);
    let run = rlock(build, &meter.proxy.url(), "run -k job sleep 65").start();
    sleep(Duration::from_secs(2));
    let commands = meter.commands_a_minute(60);
    run.done().code(0);
    vec![("a holder with a ttl of 30 s: commands a minute".into(), commands.to_string())]
}

fn searches(build: &Path) -> Rows {
    let server = Server::with(&["slowlog-max-len 100000"]);
    let fill = format!("for n = 1, {UNRELATED_KEYS} do redis.call('SET', 'cache:' .. n, n) end");
    server.query::<()>(&["EVAL", &fill, "0"]);
    server.query::<()>(&["SET", "app:schedule-3f9a", "theirs"]);
    rlock(build, &server.url(), "acquire --ttl 1h -k job:a").done().code(0);
    let meter = Meter::before(&server, Duration::ZERO);
    server.query::<()>(&["CONFIG", "SET", "slowlog-log-slower-than", "100"]);
    let search = |line| {
        server.query::<()>(&["SLOWLOG", "RESET"]);
        let mut peak_mb = None;
        let counts = meter.during(|| peak_mb = peak_memory(rlock(build, &meter.proxy.url(), line)));
        let log: Vec<Vec<redis::Value>> = server.query(&["SLOWLOG", "GET", "100000"]);
        let longest = log.iter().map(|entry| redis::from_redis_value_ref::<u32>(&entry[2]).unwrap()).max().unwrap_or(0);
        let name = format!("`{line}` beside {UNRELATED_KEYS} keys: round trips, longest call, memory");
        let cost = |peak_mb| format!("{}, {:.1} ms, {peak_mb} MB", counts.round_trips, f64::from(longest) / 1000.0);
        (name, peak_mb.map_or("fails".into(), cost))
    };
    Vec::from(
        ["metrics job:a", "list", "metrics", "list --all *schedule*", "list --all *", "list --all --json *"]
            .map(search),
    )
}

/// In MB. `None` if the command fails, as an older build does with a newer option.
fn peak_memory(command: Cmd) -> Option<u32> {
    let output = command.under(&["time", "--format=%M"]).0.stdout(Stdio::null()).output().unwrap();
    let kib: u32 = String::from_utf8_lossy(&output.stderr).lines().last().unwrap().parse().unwrap();
    output.status.success().then_some(kib * 1024 / 1_000_000)
}

fn large_list(build: &Path) -> Rows {
    let server = Server::start();
    let mut store = kit::open(&server.url()).0;
    for claim in 1..=HELD_KEYS {
        let request = AcquireRequest { ttl_ms: 3_600_000, ..kit::acquire_request(claim.into(), false) };
        store.send_acquire(&kit::key(&format!("job:{claim}")), &request, ample()).unwrap();
    }
    let peak = |line| {
        let peak_mb = peak_memory(rlock(build, &server.url(), line)).unwrap();
        (format!("`{line}` of {HELD_KEYS} held keys: peak memory"), format!("{peak_mb} MB"))
    };
    Vec::from(["list", "list --json"].map(peak))
}

fn many_keys(build: &Path) -> Rows {
    let server = Server::start();
    let meter = Meter::before(&server, Duration::from_millis(5));
    let keys: Vec<_> = (0..KEYS_OF_ONE_RUN).map(|key| format!("-k{key}")).collect();
    // The renewals are due after 6 s, and the command ends after 9 s.
    let run = rlock(build, &meter.proxy.url(), &format!("run --ttl 18s {} sleep 9", keys.join(" "))).start();
    sleep(Duration::from_secs(4));
    let renewal = meter.during(|| sleep(Duration::from_secs(4))).operations;
    let release = meter.during(|| drop(run.done().code(0))).operations;
    vec![(format!("{KEYS_OF_ONE_RUN} keys: round trips to renew, and to release"), format!("{renewal}, {release}"))]
}
