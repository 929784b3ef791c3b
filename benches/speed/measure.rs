//! Taking samples.

use std::collections::HashMap;
use std::fs::{self, File};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::Duration;

use kit::{Killed, children, until};
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike as _;
use nix::time::ClockId;
use nix::unistd::Pid;
use rlock::clock::BootInstant;

use crate::contenders::{COPIES, Lock, Setup};
use crate::delay;
use crate::table::{Figure, Samples, median};

/// Runs of `true` for each copy.
const WRAPS: usize = 300;
/// Keys to rotate through: a key acquired a hundred times a second has an unusually long record.
const KEYS: usize = 10;
/// Slow contenders take part in one round out of this many.
const SLOW_SHARE: usize = 15;
/// The queue with delay, and the longest one for slow contenders.
const SHORT_QUEUE: usize = 50;
/// rlock reaches its steady state after 100 ms, when it opens a second connection.
const SETTLING: Duration = Duration::from_millis(150);

/// Calls `measure(row, copy, round)` for every copy of every contender in each round, in random order.
fn sample(setup: &Setup, rounds: usize, mut measure: impl FnMut(usize, usize, usize) -> Vec<(Figure, f64)>) -> Samples {
    let mut samples = Samples::new();
    for (round, turn) in kit::interleaved(rounds.max(1), setup.contenders.len() * COPIES) {
        let row = turn / COPIES;
        let copy = turn % COPIES;
        if round % SLOW_SHARE == 0 || !setup.contenders[row].is_slow() {
            for (figure, value) in measure(row, copy, round) {
                samples.entry((figure, row)).or_default()[copy].push(value);
            }
        }
    }
    samples
}

pub(crate) fn wraps(setup: &Setup, percent: usize) -> Samples {
    // A process that outlives its wrapper becomes our child, so that its CPU time counts too.
    nix::sys::prctl::set_child_subreaper(true).unwrap();
    let servers = children("self");
    let mut commands = HashMap::new();
    let run = |command: &mut std::process::Command| {
        let cpu = children_cpu_ms();
        let began = BootInstant::now();
        assert!(command.status().unwrap().success(), "{command:?}");
        let wall = ms(BootInstant::now().since(began));
        for orphan in children("self").iter().filter(|pid| !servers.contains(pid)) {
            nix::sys::wait::waitpid(Pid::from_raw(orphan.parse().unwrap()), None).unwrap();
        }
        vec![(Figure::Wall, wall), (Figure::Cpu, children_cpu_ms() - cpu)]
    };
    sample(setup, WRAPS * percent / 100, |row, copy, round| {
        run(commands.entry((row, copy, round % KEYS)).or_insert_with(|| {
            // The first run creates files and loads scripts.
            let mut command = setup.lock(row, copy, &setup.redis.socket()).wrap(&["true"]);
            run(&mut command);
            command
        }))
    })
}

pub(crate) fn hand_overs(setup: &Setup, waiters: usize, percent: usize) -> Samples {
    let requests = || ["eval", "evalsha", "blpop"].map(|name| setup.redis.calls(name)).iter().sum::<u64>() as f64;
    let server_ms = || ms(ClockId::pid_cpu_clock_id(setup.redis.pid()).unwrap().now().unwrap().into());
    // 7 queues of 20, 4 of 50 and 1 of 1000.
    let rounds = (1000 / waiters).isqrt().clamp(1, 7);
    sample(setup, rounds * percent / 100, |row, copy, _| {
        if setup.contenders[row].is_slow() && waiters > SHORT_QUEUE {
            return Vec::new();
        }
        let lock = setup.lock(row, copy, &setup.redis.socket());
        let queue = Queue::fill(setup, &lock, waiters);
        let before = (requests(), server_ms());
        let starts = queue.starts.clone();
        let mut totals = vec![(Figure::WholeQueue(waiters), queue.drain_ms())];
        if setup.contenders[row].uses_redis() && lock.url().is_some() {
            totals.push((Figure::ServerCpu(waiters), server_ms() - before.1));
            totals.push((Figure::Requests(waiters), requests() - before.0));
        }
        let means = totals.into_iter().map(|(figure, total)| (figure, total / waiters as f64));
        means.chain(median_gap_ms(&starts).map(|gap| (Figure::HandOver(waiters), gap))).collect()
    })
}

/// The median time between two lines of `starts`, which are in nanoseconds.
fn median_gap_ms(starts: &Path) -> Option<f64> {
    let text = fs::read_to_string(starts).unwrap();
    // Some wrappers print a line of their own, such as the empty reply of redis-cli.
    let times: Vec<i64> = text.lines().filter_map(|line| line.parse().ok()).collect();
    let gaps: Vec<_> = times.windows(2).map(|pair| (pair[1] - pair[0]) as f64 / 1e6).collect();
    (!gaps.is_empty()).then(|| median(gaps))
}

pub(crate) fn delayed_hand_overs(setup: &Setup, percent: usize) -> Samples {
    let socket = delay::before(setup.redis.socket());
    sample(setup, 3 * percent / 100, |row, copy, _| {
        if !setup.contenders[row].uses_redis() {
            return Vec::new();
        }
        let round_trip = ms(delay::round_trip(&socket));
        // The last waiter's release hands nothing over.
        let total = Queue::fill(setup, &setup.lock(row, copy, &socket), SHORT_QUEUE).drain_ms() - round_trip;
        vec![(Figure::RoundTrip, round_trip), (Figure::Delayed, total / SHORT_QUEUE as f64 / round_trip)]
    })
}

pub(crate) fn memory(setup: &Setup) -> Samples {
    sample(setup, 1, |row, copy, _| {
        let queue = Queue::fill(setup, &setup.lock(row, copy, &setup.redis.socket()), 0);
        let kib = wrapper_pss_kib(&queue.runs[0].0.id().to_string());
        assert!(!queue.drain_ms().is_nan(), "{} failed", setup.contenders[row].name);
        vec![(Figure::Memory, kib / 1024.0)]
    })
}

/// A holder, and runs of `date` that wait for it.
struct Queue {
    runs: Vec<Killed>,
    /// The holder's command ends when this is closed.
    fifo: File,
    /// The file to which each waiter's command appends the time.
    starts: PathBuf,
}

impl Queue {
    fn fill(setup: &Setup, lock: &Lock<'_>, waiters: usize) -> Self {
        let path = setup.dir.path().join(&lock.key).with_extension("fifo");
        nix::unistd::mkfifo(&path, nix::sys::stat::Mode::S_IRWXU).unwrap();
        let mut runs = vec![Killed(lock.wrap(&["cat", path.to_str().unwrap()]).spawn().unwrap())];
        let fifo = until("it holds", || File::options().write(true).custom_flags(libc::O_NONBLOCK).open(&path).ok());
        let starts = path.with_extension("starts");
        let mut waiter = lock.wrap(&["date", "+%s%N"]);
        waiter.stdout(File::options().append(true).create(true).open(&starts).unwrap());
        runs.extend((0..waiters).map(|_| Killed(waiter.spawn().unwrap())));
        // Most tools cannot show their waiters.
        for run in &runs {
            until("it waits", || is_idle(&run.0.id().to_string()));
        }
        if let Some(url) = lock.url() {
            let mut store = kit::open(&url).0;
            let key = kit::key(&lock.key);
            // The records of a much older commit may be unreadable.
            until("all are queued", || {
                !store.inspect(&key, kit::ample()).is_ok_and(|status| status.queue.len() < waiters)
            });
        }
        sleep(SETTLING);
        Self { runs, fifo, starts }
    }

    /// From the end of the holder's command until all have exited; NaN if one failed.
    fn drain_ms(mut self) -> f64 {
        let began = BootInstant::now();
        drop(self.fifo);
        // The last one first, so that this process sleeps while the others work.
        let failed = self.runs.iter_mut().rev().map(|run| run.0.wait().unwrap()).filter(|end| !end.success()).count();
        if failed == 0 { ms(BootInstant::now().since(began)) } else { f64::NAN }
    }
}

/// Whether no thread in this tree of processes is at work.
fn is_idle(pid: &str) -> bool {
    let mut threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    threads.all(|thread| !matches!(kit::state(&thread.file_name().to_string_lossy()), Some('R' | 'D')))
        && children(pid).iter().all(|child| is_idle(child))
}

/// The memory of a holder's tree without its command.
fn wrapper_pss_kib(pid: &str) -> f64 {
    let read = |name| fs::read_to_string(format!("/proc/{pid}/{name}")).unwrap();
    if read("comm") == "cat\n" {
        return 0.0;
    }
    let own = read("smaps_rollup").split_whitespace().skip_while(|word| *word != "Pss:").nth(1).unwrap().parse();
    children(pid).iter().map(|child| wrapper_pss_kib(child)).chain([own.unwrap()]).sum()
}

fn children_cpu_ms() -> f64 {
    let usage = getrusage(UsageWho::RUSAGE_CHILDREN).unwrap();
    (usage.user_time() + usage.system_time()).num_microseconds() as f64 / 1000.0
}

fn ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1000.0
}
