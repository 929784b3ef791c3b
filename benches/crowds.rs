//! What many holders and waiters cost: `cargo bench --bench crowds`. The figures are counts and CPU time (the server's
//! for Redis, the caller's for the local store), which depend little on the machine's load.
//!
//! Needs redis-server and, for the last table, root. Append `-- operations`, `-- readers` or `-- fleet` to choose.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a benchmark prints, and panics on errors")]
#![allow(clippy::cast_precision_loss, reason = "counts are far below 2^52")]

use std::time::Duration;

use kit::{Calls as _, Directory, Fixture, Machine, Redis, Server, TTL, TestStore as _, ample, id, until};
use nix::sys::resource::{Resource, UsageWho, getrlimit, getrusage, setrlimit};
use nix::sys::time::TimeValLike as _;
use nix::time::ClockId;
use nix::unistd::Pid;
use rlock::claim::{AcquireRequest, AcquireResult, ClaimOptions, Limit, RenewResult};
use rlock::clock::BootInstant;
use rlock::key::Key;
use rlock::store::Backend;

const SIZES: [u32; 2] = [10, 1000];
/// Samples behind each median.
const ROUNDS: u32 = 31;
const READ_SECONDS: u64 = 32;
const HOSTS: usize = 10;
const WAITERS_PER_HOST: usize = 50;

fn main() {
    // Each local claim keeps a FIFO open, and each run its output.
    let (_, most) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    setrlimit(Resource::RLIMIT_NOFILE, most, most).unwrap();
    let tables = [("operations", one_key as fn()), ("readers", readers), ("fleet", fleets)];
    let chosen = tables.iter().find(|(name, _)| std::env::args().any(|word| word == *name));
    for (_, print) in chosen.map_or(&tables[..], std::slice::from_ref) {
        print();
    }
}

fn one_key() {
    let stores = [("Redis", Crowd::on_redis as fn() -> Crowd), ("local", Crowd::on_disk)];

    println!("One operation among many holders: median CPU time (commands that the server runs)\n");
    row("holders", &["release", "acquire", "renew", "busy"]);
    for (name, open) in stores {
        for size in SIZES {
            row(&format!("{name}, {size} shared"), &operations(open(), size, Limit::SHARED));
            row(&format!("{name}, {size} permits"), &operations(open(), size, Limit::of(size)));
            row(&format!("{name}, {size} slots"), &operations(open().with_slots(), size, Limit::of(size)));
        }
    }

    println!("\nOne grant (a release, and the next waiter's confirmation), and one waiter joining the queue\n");
    row("waiters", &["grant", "join"]);
    for (name, open) in stores {
        for size in SIZES {
            row(&format!("{name}, {size}"), &grants(open(), size));
        }
    }
}

/// Starts real readers all at once. Each renews its lease three times.
fn readers() {
    println!("\nRuns of `--shared` on the local store with the default ttl, which hold for {READ_SECONDS} s\n");
    row("readers", &["failed", "CPU time each"]);
    let cpu = || {
        let usage = getrusage(UsageWho::RUSAGE_CHILDREN).unwrap();
        (usage.user_time() + usage.system_time()).num_microseconds()
    };
    for size in SIZES {
        let fixture = Fixture::<Directory>::new();
        let before = cpu();
        let reader = || fixture.run("job", &["--shared", "--", "sleep", &READ_SECONDS.to_string()]).start();
        let runs: Vec<_> = (0..size).map(|_| reader()).collect();
        std::thread::sleep(Duration::from_secs(READ_SECONDS));
        let failed = runs.into_iter().map(|run| run.done().status).filter(|status| !status.success()).count();
        row(&size.to_string(), &[failed.to_string(), format!("{} us", (cpu() - before) / i64::from(size))]);
    }
}

fn fleets() {
    println!("\n{HOSTS} hosts with {WAITERS_PER_HOST} runs of `sleep 0.02` each: requests to the server\n");
    row("", &["in its queue", "a second, held", "a hand-over", "drained in"]);
    for (name, options) in [("--local-first", &["--local-first"][..]), ("direct", &[])] {
        let Some(cells) = fleet(options) else { return };
        row(name, &cells);
    }
}

fn row(name: &str, cells: &[impl AsRef<str>]) {
    let cells: Vec<_> = cells.iter().map(|cell| format!("{:>16}", cell.as_ref())).collect();
    println!("{name:<22}{}", cells.concat());
}

/// CPU time and, on Redis, the number of commands.
type Cost = (Duration, Option<u64>);

fn median(mut costs: Vec<Cost>) -> String {
    costs.sort_unstable();
    let (time, commands) = costs[costs.len() / 2];
    format!("{} us{}", time.as_micros(), commands.map(|count| format!(" ({count})")).unwrap_or_default())
}

/// Many claims on one key, numbered by this process.
struct Crowd {
    store: Box<dyn Backend>,
    key: Key,
    options: ClaimOptions,
    redis: Option<Fixture<Redis>>,
    _directory: Option<Directory>,
}

impl Crowd {
    fn on_redis() -> Self {
        let fixture = Fixture::<Redis>::new();
        let store = kit::open(&fixture.server().unix_url()).0;
        Self { store, key: kit::key("job"), options: ClaimOptions::default(), redis: Some(fixture), _directory: None }
    }

    fn on_disk() -> Self {
        let directory = Directory::start();
        Self {
            store: kit::open(&directory.url()).0,
            key: kit::key("job"),
            options: ClaimOptions::default(),
            redis: None,
            _directory: Some(directory),
        }
    }

    fn with_slots(self) -> Self {
        Self { options: ClaimOptions { wants_slot: true, ..self.options }, ..self }
    }

    fn request(&mut self, claim: u32, limit: Limit, wait: bool) -> AcquireResult {
        self.store.register(id(claim.into()));
        let plain = kit::acquire_request(claim.into(), wait);
        let metadata = self.options.applied_to(&plain.metadata);
        let request = AcquireRequest { limit, ttl_ms: 3_600_000, metadata, ..plain };
        self.store.send_acquire(&self.key, &request, ample()).unwrap()
    }

    fn acquire(&mut self, claim: u32, limit: Limit) {
        assert!(
            matches!(self.request(claim, limit, true), AcquireResult::Granted { .. }),
            "too slow: a heartbeat expired"
        );
    }

    fn renew(&mut self, claim: u32) {
        let renewal = self.store.send_renew(&self.key, &kit::renew_request(claim.into()), ample());
        assert!(matches!(renewal, Ok(RenewResult::Renewed { .. })));
    }

    fn release(&mut self, claim: u32) {
        self.store.send_release(&self.key, id(claim.into()), TTL, ample()).unwrap();
    }

    fn commands(&self) -> Option<u64> {
        self.redis.as_ref()?.redis::<redis::InfoDict>(&["INFO", "stats"]).get("total_commands_processed")
    }

    fn cpu(&self) -> Duration {
        let worker = self.redis.as_ref().map_or_else(Pid::this, |fixture| fixture.server().pid());
        // The kernel brings another process's clock up to date only when that process sleeps.
        until("the server is idle", || worker == Pid::this() || kit::state(&worker.to_string()) == Some('S'));
        ClockId::pid_cpu_clock_id(worker).unwrap().now().unwrap().into()
    }

    fn cost<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> Cost {
        let commands = self.commands();
        let cpu = self.cpu();
        work(self);
        // The first INFO is a command too.
        (self.cpu().saturating_sub(cpu), self.commands().zip(commands).map(|(after, before)| after - before - 1))
    }
}

/// Replaces the oldest of `size` holders in each round.
fn operations(mut crowd: Crowd, size: u32, limit: Limit) -> [String; 4] {
    (0..size).for_each(|claim| crowd.acquire(claim, limit));
    let [mut release, mut acquire, mut renew, mut busy] = [const { Vec::new() }; 4];
    for oldest in 0..ROUNDS {
        release.push(crowd.cost(|crowd| crowd.release(oldest)));
        acquire.push(crowd.cost(|crowd| crowd.acquire(oldest + size, limit)));
        renew.push(crowd.cost(|crowd| crowd.renew(oldest + size / 2)));
        busy.push(crowd.cost(|crowd| crowd.request(u32::MAX, Limit::EXCLUSIVE, false)));
    }
    [release, acquire, renew, busy].map(median)
}

/// Passes an exclusive lock down a queue that stays `size` long.
fn grants(mut crowd: Crowd, size: u32) -> [String; 2] {
    for claim in 0..=size {
        crowd.request(claim, Limit::EXCLUSIVE, true);
        // Keep the head's heartbeat alive, however long the queue takes to fill.
        crowd.request(claim.min(1), Limit::EXCLUSIVE, true);
    }
    let [mut grant, mut join] = [const { Vec::new() }; 2];
    for holder in 0..ROUNDS {
        crowd.request(holder + 2, Limit::EXCLUSIVE, true);
        grant.push(crowd.cost(|crowd| {
            crowd.release(holder);
            crowd.acquire(holder + 1, Limit::EXCLUSIVE);
        }));
        join.push(crowd.cost(|crowd| crowd.request(holder + size + 1, Limit::EXCLUSIVE, true)));
    }
    assert!(
        matches!(crowd.request(u32::MAX, Limit::SHARED, true), AcquireResult::Waiting { position, .. } if position > size as usize)
    );
    [grant, join].map(median)
}

fn requests(server: &Server) -> f64 {
    ["eval", "evalsha", "blpop"].iter().map(|command| server.calls(command)).sum::<u64>() as f64
}

/// Queues real runs behind a holder, counts their requests while they wait, then drains the queue.
fn fleet(options: &[&str]) -> Option<[String; 4]> {
    let fixture = Fixture::<Redis>::new();
    let hosts: Vec<_> = (0..HOSTS).map(|_| Fixture::<Machine>::boot()).collect::<Option<_>>()?;
    let holder = fixture.holder_until_go(&[]);
    let args = [options, &["-q", "--", "sleep", "0.02"]].concat();
    let all = HOSTS * WAITERS_PER_HOST;
    let mut runs = Vec::new();
    let queued = || fixture.inspect("job").queue.len();
    while runs.len() < all {
        runs.extend(hosts.iter().map(|host| host.hosting(fixture.run("job", &args)).start()));
        let at_home = || hosts.iter().map(|host| host.inspect("job").queue.len()).sum::<usize>();
        until("all are queued", || queued() + at_home() == runs.len());
    }
    let in_queue = queued();
    let before = requests(fixture.server());
    let began = BootInstant::now();
    std::thread::sleep(2 * rlock::timing::LONGEST_REFRESH);
    let held = requests(fixture.server());
    let freed = BootInstant::now();
    fixture.go();
    for run in runs.into_iter().chain([holder]) {
        run.done().code(0);
    }
    Some([
        in_queue.to_string(),
        format!("{:.0}", (held - before) / freed.since(began).as_secs_f64()),
        format!("{:.1}", (requests(fixture.server()) - held) / all as f64),
        format!("{:.1} s", BootInstant::now().since(freed).as_secs_f64()),
    ])
}
