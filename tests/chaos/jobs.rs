//! The laws of `kit::jobs`, with real processes on every store.
//!
//! The commands and this harness append to one journal. `RLOCK_WORLDS` sets the number of worlds for each store, and
//! `RLOCK_TEST_BINARY` lets an earlier release show that it breaks the laws.

mod crashes;
mod deployments;
mod evidence;
pub(crate) mod heals;
pub(crate) mod partitions;

use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::symlink;
use std::sync::Mutex;
use std::thread;
use std::time::Duration;

use kit::jobs::{self, Fault, Job, KEYS, Mix, Order, Role, Tally};
use kit::{Clocks, Cmd, Done, Fate, Fixture, Proxy, Random, Running, TestStore};
use nix::sys::signal::Signal;
use rlock::clock::{BootInstant, ms, wall_ms};

pub(crate) use self::crashes::CrashingPostgres;

const DAY_MS: u64 = 86_400_000;
/// Longer than a world lasts.
const BEFORE_MIDNIGHT_MS: u64 = 600_000;
/// Enough for a busy machine, since a run without a fault must not lose its lease.
const TTL: Duration = Duration::from_secs(60);
const FAULTY_TTL: Duration = Duration::from_secs(4);
/// Longer than that ttl, and than the grant window.
const STALL_MS: u64 = 5500;
/// Worlds are added until each verdict has occurred.
const MOST_EXTRA_WORLDS: u64 = 10;

/// All that differs between runs is in variables, because other arguments would make it another command.
const COMMAND: &str = r#"
    echo "$INDEX started $RLOCK_ONCE" >> journal
    [ -z "$NESTED" ] || "$R" run $NESTED true 2> /dev/null
    sleep "$WORKS"
    [ "$FAILS" = false ] && echo "$INDEX succeeded" >> journal"#;
const LEND: &str = r#"echo "$RLOCK_CLAIM" > draft; mv draft frozen; sleep "$WORKS"; rm frozen"#;

pub(crate) fn hold_on<P: TestStore>() {
    let worlds = kit::env_number("RLOCK_WORLDS").unwrap_or(2);
    let mut tally = Tally::default();
    for (played, seed) in (1..=worlds + MOST_EXTRA_WORLDS).zip(kit::seed()..) {
        let world = World::on(Fixture::<P>::new());
        let mix = world.mix();
        let plan = jobs::plan(seed, mix);
        let ends = world.play(&plan);
        let runs = evidence::runs(&world, plan, &ends);
        let violations = jobs::check(&runs, &evidence::shown(&world));
        for (index, (run, end)) in runs.iter().zip(&ends).enumerate().filter(|_| !violations.is_empty()) {
            println!("{index}: {run:?} {:?}", end.stderr);
        }
        assert!(violations.is_empty(), "RLOCK_SEED={seed} on {}: {violations:#?}", world.fixture.name());
        tally.add(&runs);
        if played >= worlds && tally.covers(mix) {
            return println!("{played} worlds on {}: {tally:?}", world.fixture.name());
        }
    }
    panic!("the worlds have shown too little: {tally:?}");
}

/// Random worlds seldom give a job its first name just after a success.
pub(crate) fn a_first_name_inherits_only_its_own_success_and_says_so() {
    let world = World::on(Fixture::<kit::Directory>::new());
    let job = |name| Job { keys: &["a"], program: "save", id: Some(3), is_periodic: true, name, ..Job::default() };
    let plan = vec![job(None), job(Some("other")), job(Some("other"))];
    let mut ends = Vec::new();
    for (index, job) in plan.iter().enumerate() {
        ends.push(world.launch(index, job, 0).running.done());
        world.note(index, "exited");
    }
    let runs = evidence::runs(&world, plan, &ends);
    assert!(runs[1..].iter().all(|run| run.verdict == Some(jobs::Verdict::AlreadyDone)), "{runs:#?}");

    let shown = evidence::shown(&world);
    let broken_laws = |change: fn(&mut [jobs::Run])| {
        let mut runs = runs.clone();
        change(&mut runs);
        jobs::check(&runs, &shown).iter().map(|violation| violation.law).collect::<Vec<_>>()
    };
    assert_eq!(broken_laws(|_| {}), [0_u8; 0]);
    assert!(broken_laws(|runs| runs[1].names_unnamed_success = false).contains(&1));
    assert!(broken_laws(|runs| runs[1].job.is_periodic = false).contains(&1));
    assert!(broken_laws(|runs| runs[0].job.program = "prune").contains(&1));
}

struct World<P> {
    fixture: Fixture<P>,
    clocks: Clocks,
    journal: File,
    /// What the clock of each periodic run shows at its launch.
    clock_ms: u64,
}

/// A run that has been launched.
struct Process {
    index: usize,
    running: Running,
    is_queued: bool,
    /// A signal, and when it is due.
    planned: Option<(Signal, u64)>,
    _proxies: Vec<Proxy>,
}

impl<P: TestStore> World<P> {
    fn on(fixture: Fixture<P>) -> Self {
        for program in ["save", "prune"] {
            symlink("/bin/sh", fixture.path(program)).unwrap();
        }
        let journal = File::options().create(true).append(true).open(fixture.path("journal")).unwrap();
        // No period ends during a run, and rlock refuses a clock that is an hour behind the store's.
        let now_ms = wall_ms();
        let clock_ms = now_ms.min((now_ms / DAY_MS + 1) * DAY_MS - BEFORE_MIDNIGHT_MS);
        Self { fixture, clocks: Clocks::new(), journal, clock_ms }
    }

    fn mix(&self) -> Mix {
        let options = self.fixture.features();
        let names = self.fixture.rlock(["run", "--help"]).done().stdout.contains("--once-name");
        Mix { supersede: options.supersede, next: options.next, names }
    }

    /// An ID stands for the present period of that many weeks.
    fn period(&self, id: u64) -> String {
        let start_ms = self.clock_ms - self.clock_ms % (7 * id * DAY_MS);
        format!("{}/{}d", humantime::format_rfc3339(std::time::UNIX_EPOCH + Duration::from_millis(start_ms)), 7 * id)
    }

    fn note(&self, index: usize, event: &str) {
        (&self.journal).write_all(format!("{index} {event}\n").as_bytes()).unwrap();
    }

    fn play(&self, plan: &[Job]) -> Vec<Done> {
        let began = BootInstant::now();
        let mut processes = Vec::new();
        let mut ends = Vec::new();
        while ends.len() < plan.len() {
            let now_ms = ms(BootInstant::now().since(began));
            assert!(now_ms < ms(kit::PATIENCE * 3), "a run hangs: {:?}", self.fixture.lines("journal"));
            let next = processes.len() + ends.len();
            processes
                .extend(plan.get(next).filter(|job| job.at_ms <= now_ms).map(|job| self.launch(next, job, now_ms)));
            let waiters = KEYS
                .iter()
                .flat_map(|key| kit::until("the store answers", || self.fixture.try_inspect(key).ok()).queue);
            let labels: Vec<_> = waiters.filter_map(|waiter| waiter.owner().label).collect();
            for process in &mut processes {
                if !process.is_queued && labels.contains(&process.index.to_string()) {
                    self.on_queued(process, &plan[process.index], now_ms);
                }
                if let Some((signal, _)) = process.planned.take_if(|(_, at_ms)| *at_ms <= now_ms) {
                    process.running.signal(signal);
                }
            }
            for process in processes.extract_if(.., |process| process.running.is_over()) {
                self.note(process.index, "exited");
                ends.push((process.index, process.running.done()));
            }
            thread::sleep(Duration::from_millis(15));
        }
        ends.sort_by_key(|(index, _)| *index);
        ends.into_iter().map(|(_, done)| done).collect()
    }

    fn on_queued(&self, process: &mut Process, job: &Job, now_ms: u64) {
        self.note(process.index, "queued");
        process.is_queued = true;
        if job.fault == Some(Fault::Stalled) {
            process.running.signal(Signal::SIGSTOP);
            process.planned = Some((Signal::SIGCONT, now_ms + STALL_MS));
        }
    }

    fn launch(&self, index: usize, job: &Job, now_ms: u64) -> Process {
        let (url, proxies) = match job.fault {
            Some(Fault::Lossy(seed)) => through_lossy_proxies(&self.fixture.url(), seed),
            _ => (self.fixture.url(), Vec::new()),
        };
        let command = self.command(index, job).env("RLOCK_URL", url);
        let planned =
            if let Some(Fault::Killed(after)) = job.fault { Some((Signal::SIGKILL, now_ms + after)) } else { None };
        self.note(index, "launched");
        Process { index, running: command.start(), is_queued: false, planned, _proxies: proxies }
    }

    fn command(&self, index: usize, job: &Job) -> Cmd {
        let command = if job.role == Role::Freeze { self.freeze(job) } else { self.run(index, job) };
        let works = Duration::from_millis(job.works_ms).as_secs_f64().to_string();
        command.env("R", kit::binary()).env("WORKS", works)
    }

    /// Where a claim cannot outlive its process, a run lends its own.
    fn freeze(&self, job: &Job) -> Cmd {
        let options = format!("-q -k a -k b --ttl=30s --log-entries=500 {}", if job.next { "--next" } else { "" });
        let script = if self.fixture.features().detached {
            format!(r#"RLOCK_CLAIM=$("$R" acquire {options}); {LEND}; "$R" release --log-entries=500 "$RLOCK_CLAIM""#)
        } else {
            format!(r#""$R" run {options} -c '{LEND}'"#)
        };
        self.fixture.through("sh", &["-ec", &script])
    }

    fn run(&self, index: usize, job: &Job) -> Cmd {
        let mut identity: Vec<_> = job.keys.iter().map(|key| format!("--key={key}")).collect();
        identity.extend(job.name.map(|name| format!("--once-name={name}")));
        let once =
            |id| if job.is_periodic { format!("--once-per={id}w") } else { format!("--once={}", self.period(id)) };
        identity.extend(job.id.map(once));
        let ttl = if job.fault.is_some() { FAULTY_TTL.max(self.fixture.features().least_ttl) } else { TTL };
        let mut command = self.fixture.rlock(["run", "-q", "--log-entries=500"]);
        command.0.args([format!("--label={index}"), format!("--report=report{index}"), format!("--ttl={ttl:?}")]);
        command.0.args(&identity).args(options(job)).args([&format!("./{}", job.program), "-c", COMMAND]);
        command = command.env("INDEX", index.to_string()).env("FAILS", job.fails.to_string()).env("TZ", "UTC0");
        command = command.env("NESTED", if job.nests { identity.join(" ") } else { String::new() });
        if job.role == Role::Adopter {
            let claims = fs::read_to_string(self.fixture.path("frozen")).unwrap_or_default();
            command = command.env("RLOCK_CLAIM", claims.trim());
        }
        if job.is_periodic { self.clocks.at(self.clock_ms, command) } else { command }
    }
}

fn options(job: &Job) -> Vec<String> {
    let flags = [
        (!job.waits, "-n"),
        (job.next, "--next"),
        (job.again, "--again"),
        (job.role == Role::Permit, "--permits=2"),
        (job.order == Order::Arrival, "--supersede"),
    ];
    let mut options: Vec<_> = flags.iter().filter(|(is_on, _)| *is_on).map(|(_, flag)| flag.to_string()).collect();
    options.extend(job.attempts.map(|most| format!("--attempts={most}")));
    if let Order::Build(build) = job.order {
        options.push(format!("--supersede={build}"));
    }
    options
}

/// `url` with a proxy for each of its servers, which closes the connection in place of three of the first replies.
fn through_lossy_proxies(url: &str, seed: u64) -> (String, Vec<Proxy>) {
    const HOST: &str = "127.0.0.1:";
    let mut random = Random::new(seed);
    let mut parts: Vec<_> = url.split(HOST).map(str::to_owned).collect();
    let mut proxies = Vec::new();
    for part in &mut parts[1..] {
        let digits = part.chars().take_while(char::is_ascii_digit).count();
        let lost = [6, 12, 24].map(|bound| random.below(bound));
        let replies = Mutex::new(0..);
        let proxy = Proxy::on_replies(part[..digits].parse().unwrap(), move |_| {
            let number = replies.lock().unwrap().next().unwrap();
            if lost.contains(&number) { Fate::Close } else { Fate::Pass }
        });
        part.replace_range(..digits, &proxy.port().to_string());
        proxies.push(proxy);
    }
    (parts.join(HOST), proxies)
}
