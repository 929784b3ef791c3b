//! A world's schedule of faults and runs, derived from its seed alone.

use std::time::Duration;

use kit::Random;
use rlock::store::Limits;

pub(crate) use crate::backend::Backend;
use crate::command::{Family, Job, OnTerm};
use crate::history::SHARED;

/// In the order in which rlock takes them.
pub(crate) const KEYS: [&str; 3] = ["a", "b b", "{c}d"];
pub(crate) const HOSTS: usize = 3;
/// A nested run has the number of its outer run plus this.
pub(crate) const NESTED: usize = 1_000_000;
/// The `--wait` of a run with [`Wait::Limited`].
pub(crate) const WAIT: Duration = Duration::from_millis(1_500);

/// The default `--recovery-grace`.
pub(crate) const GRACE: Duration = Duration::from_secs(3);

/// The faults, their instants and the runs all follow from `seed` and `world`.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) seed: u64,
    pub(crate) world: u64,
    pub(crate) backend: Backend,
    pub(crate) lasts: Duration,
    /// In order of time.
    pub(crate) faults: Vec<Fault>,
    pub(crate) jobs: Jobs,
    /// Each run picks one of these.
    pub(crate) limits: &'static [usize],
    /// Whether runs also use several keys, `--local-first` and nesting.
    pub(crate) is_varied: bool,
    /// The first runs, if they are not to follow from the seed.
    pub(crate) given: Vec<RunPlan>,
    /// Whether runs have the default grace, or none. The world then waits until its new server is past that.
    pub(crate) has_grace: bool,
    /// `--local-first` and a full disk need mounts, and so root. Without them they are left out.
    pub(crate) may_mount: bool,
}

/// The kind of commands that a world runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Jobs {
    Any,
    /// All outlive a lease that is not renewed, with `--on-lost warn`, which promises nothing.
    Warned,
    /// All outlive such a lease and ignore every signal.
    Stubborn,
}

/// One fault.
#[derive(Clone, Debug)]
pub(crate) struct Fault {
    pub(crate) at: Duration,
    pub(crate) lasts: Duration,
    pub(crate) what: FaultKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FaultKind {
    Network {
        host: usize,
        how: NetworkFault,
    },
    Server(ServerFault),
    /// A signal for one run, which `pick` selects.
    Process {
        pick: u64,
        target: Target,
        how: Sig,
    },
    /// The local store's file system is full.
    FullDisk,
    /// Observed, never planned: the machine stalled this process.
    Busy,
    /// Observed, never planned: a cluster did not answer even the observer, whose connections have no faults.
    Stalled,
}

/// A fault between a host and the server. The first word applies to requests, the second to replies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NetworkFault {
    LostLost,
    LostOpen,
    OpenLost,
    HeldHeld,
    HeldOpen,
    OpenHeld,
    /// Delays both directions by this many milliseconds.
    Slow(u64),
    /// Delays replies by this many milliseconds, within a try's timeout.
    Late(u64),
    /// Delivers replies a byte at a time.
    Drip,
    /// Closes every connection.
    Cut,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ServerFault {
    Freeze,
    /// Killed, then restarted with its data.
    Restart,
    /// Killed, then restarted without data.
    RestartEmpty,
    /// Killed, then restarted without the writes of this many of the last scripts.
    Rollback(usize),
    /// Every key with a TTL is evicted before each command.
    Eviction,
    ClientKill,
    ClientPause,
    ScriptFlush,
    SlowScript,
    FlushAll,
    OutOfMemory,
    RightsTaken,
    Demoted,
    LeaderKilled,
    LeaderCutOff,
    FollowerKilled,
    /// In milliseconds.
    ClockBack(u64),
    ClockForward(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    Rlock,
    Keeper,
    /// rlock and its keeper.
    Both,
    /// The command's whole tree.
    Command,
    /// rlock's process group, as a terminal or a supervisor would signal it.
    Group,
    /// The rlock that the command started.
    Nested,
    All,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sig {
    /// SIGSTOP, then SIGCONT when the fault ends.
    Stop,
    Cont,
    Kill,
    Term,
}

impl FaultKind {
    /// The fault's name in the summary, without its parameters.
    pub(crate) fn kind(&self) -> String {
        let name = match self {
            Self::Network { how, .. } => format!("network {how:?}"),
            Self::Server(how) => format!("server {how:?}"),
            Self::Process { target, how, .. } => format!("{how:?} {target:?}"),
            Self::FullDisk => "full disk".into(),
            Self::Busy => "busy machine".into(),
            Self::Stalled => "stalled cluster".into(),
        };
        name.split('(').next().unwrap().into()
    }

    /// Whether the fault ends at once, whatever time the schedule reserves for it.
    pub(crate) fn is_instant(&self) -> bool {
        use ServerFault::{ClientKill, ClockBack, ClockForward, FlushAll, ScriptFlush};
        match self {
            Self::Network { how, .. } => *how == NetworkFault::Cut,
            Self::Server(how) => {
                matches!(how, ClientKill | ScriptFlush | FlushAll | ClockBack(_) | ClockForward(_))
            }
            Self::Process { how, .. } => *how != Sig::Stop,
            Self::FullDisk | Self::Busy | Self::Stalled => false,
        }
    }

    /// Whether the fault may lose messages for good, including a waiter's release.
    pub(crate) fn loses(&self) -> bool {
        match self {
            Self::Network { how, .. } => matches!(
                how,
                NetworkFault::LostLost | NetworkFault::LostOpen | NetworkFault::OpenLost | NetworkFault::Cut
            ),
            // A paused server discards the requests of clients that disconnect meanwhile.
            Self::Server(how) => !matches!(how, ServerFault::Freeze | ServerFault::ScriptFlush),
            Self::Process { .. } | Self::FullDisk | Self::Busy | Self::Stalled => true,
        }
    }

    /// Whether the server forgets claims that it has acknowledged.
    pub(crate) fn loses_claims(&self) -> bool {
        matches!(self, Self::Server(ServerFault::FlushAll | ServerFault::RestartEmpty | ServerFault::Rollback(_)))
    }

    /// Whether it forgets anything, such as a queue or a key's token.
    pub(crate) fn loses_data(&self) -> bool {
        self.loses_claims() || *self == Self::Server(ServerFault::Eviction)
    }

    pub(crate) fn restarts(&self) -> bool {
        matches!(self, Self::Server(ServerFault::Restart | ServerFault::RestartEmpty | ServerFault::Rollback(_)))
    }

    /// Whether the fault ends with a server that has just started or been promoted.
    pub(crate) fn begins_grace(&self) -> bool {
        self.restarts() || *self == Self::Server(ServerFault::Demoted)
    }

    /// Whether the fault can fail a request however soon it ends. Others must outlast the request's timeout.
    pub(crate) fn fails_requests(&self) -> bool {
        use ServerFault::{ClientPause, ClockBack, ClockForward, FlushAll, Freeze, ScriptFlush};
        match self {
            // The proxy finishes a delay that it has begun.
            Self::Network { how, .. } => {
                self.loses() || matches!(how, NetworkFault::Drip | NetworkFault::Slow(1_000..))
            }
            Self::Server(how) => {
                !matches!(how, Freeze | ClientPause | ScriptFlush | FlushAll | ClockBack(_) | ClockForward(_))
            }
            Self::FullDisk => true,
            Self::Process { .. } | Self::Busy | Self::Stalled => false,
        }
    }

    /// Whether the fault keeps a holder from renewing.
    pub(crate) fn keeps_from_renewing(&self) -> bool {
        match self {
            // Even a new connection's round trips fit into one try.
            Self::Network { how: NetworkFault::Slow(..=5), .. } => false,
            Self::Network { .. } | Self::FullDisk | Self::Busy | Self::Stalled => true,
            // Renewals work on a full or flushed server, and a clock that steps back only lengthens leases.
            Self::Server(how) => {
                use ServerFault::{ClockBack, ClockForward, Eviction, FlushAll, OutOfMemory};
                !matches!(how, OutOfMemory | Eviction | FlushAll | ClockBack(_) | ClockForward(_))
            }
            Self::Process { target, how, .. } => *how == Sig::Stop && *target != Target::Keeper,
        }
    }
}

impl Plan {
    pub(crate) fn new(seed: u64, world: u64, backend: Backend, lasts: Duration) -> Self {
        let mut random = Random::of(&[seed, world]);
        let mut faults = processes(&mut random, lasts);
        match backend {
            Backend::Directory => faults.extend(disk(&mut random, lasts)),
            Backend::Server | Backend::Stepped | Backend::Ensemble(_) => {
                for host in 0..HOSTS {
                    faults.extend(network_faults(&mut random, lasts, host));
                }
                faults.extend(server_faults(&mut random, lasts, backend));
            }
        }
        faults.sort_by_key(|fault| fault.at);
        let limits = backend.limits(world);
        Self { seed, limits, is_varied: true, ..Self::plain(world, backend, lasts, faults) }
    }

    /// A plan with just these faults, each with its start and duration in milliseconds.
    pub(crate) fn only(world: u64, backend: Backend, faults: &[(FaultKind, u64, u64)]) -> Self {
        let ms = Duration::from_millis;
        let mut faults: Vec<Fault> =
            faults.iter().map(|(what, at, lasts)| Fault { at: ms(*at), lasts: ms(*lasts), what: *what }).collect();
        faults.sort_by_key(|fault| fault.at);
        let lasts = faults.iter().map(|fault| fault.at + fault.lasts).max().unwrap_or_default();
        Self::plain(world, backend, lasts + Duration::from_secs(1), faults)
    }

    fn plain(world: u64, backend: Backend, lasts: Duration, faults: Vec<Fault>) -> Self {
        let is_redis = matches!(backend, Backend::Server | Backend::Stepped);
        Self {
            has_grace: is_redis && faults.iter().any(|fault| fault.what.begins_grace()),
            seed: 0,
            world,
            backend,
            lasts,
            faults,
            jobs: Jobs::Any,
            limits: &[1],
            is_varied: false,
            may_mount: false,
            given: Vec::new(),
        }
    }

    /// Whether the server has a `volatile-*` policy.
    pub(crate) fn evicts(&self) -> bool {
        self.faults.iter().any(|fault| fault.what == FaultKind::Server(ServerFault::Eviction))
    }

    /// The `number`th run.
    pub(crate) fn run(&self, number: usize) -> RunPlan {
        if let Some(given) = self.given.get(number) {
            return given.clone();
        }
        let mut random = Random::of(&[self.seed, self.world, number as u64]);
        let key = random.index(KEYS.len());
        let mut host = random.index(HOSTS);
        let mut ttl = random.pick(&[2, 3, 3, 4, 5]);
        let wait = random.pick(&[Wait::Forever, Wait::Forever, Wait::Forever, Wait::Forever, Wait::Limited, Wait::Not]);
        let on_lost = if random.one_in(4) { "kill" } else { "terminate" };
        let on_lost = if self.jobs == Jobs::Warned { "warn" } else { on_lost };
        let mut max_runtime = random.one_in(12).then_some(Duration::from_secs(1));
        let hold_at_least = (random.one_in(12) && self.backend.can().detached).then_some(Duration::from_millis(500));
        let mut job = Job::random(&mut random, number, vec![key], 1);
        match self.jobs {
            Jobs::Any => {}
            // The first three runs are on a host that is cut off; the later ones are not.
            Jobs::Warned => {
                ttl = 2;
                job.lasts = Duration::from_secs(5);
                host = usize::from(number < 3);
                max_runtime = None;
            }
            Jobs::Stubborn => {
                ttl = 3;
                job.lasts = Duration::from_secs(10);
                job.on_term = OnTerm::Ignores;
            }
        }
        let pause = random.ms(5, 60);
        let ttl = Duration::from_secs(ttl);
        let plain = RunPlan {
            host,
            typed_keys: vec![key],
            ttl,
            wait,
            on_lost,
            max_runtime,
            hold_at_least,
            store_timeout: None,
            is_local_first: false,
            job,
            nested: None,
            pause,
        };
        if self.is_varied { plain.varied(&mut random, self) } else { plain }
    }
}

/// Network faults of one host, one after the other.
fn network_faults(random: &mut Random, end: Duration, host: usize) -> Vec<Fault> {
    let faults = series(random, end, (300, 3_000), |random| {
        let how = match random.below(11) {
            0 => NetworkFault::LostLost,
            1 => NetworkFault::LostOpen,
            2 => NetworkFault::OpenLost,
            3 => NetworkFault::HeldHeld,
            4 => NetworkFault::HeldOpen,
            5 => NetworkFault::OpenHeld,
            6 => NetworkFault::Slow(random.pick(&[5, 40, 150, 1_500])),
            7 => NetworkFault::Drip,
            8 => NetworkFault::Cut,
            _ => return (FaultKind::Network { host, how: NetworkFault::Late(150) }, random.ms(9_000, 12_000)),
        };
        (FaultKind::Network { host, how }, short_or_long(random))
    });
    // A slow network earns a longer timeout. Replies then use all of it, and a total loss tests the deadline that the
    // last of them set.
    let parts = faults.into_iter().flat_map(|fault| {
        let FaultKind::Network { how: NetworkFault::Late(_), .. } = fault.what else { return vec![fault] };
        let part = |how: NetworkFault, at: u32, lasts: u32| {
            let quarter = fault.lasts / 4;
            Fault { at: fault.at + quarter * at, lasts: quarter * lasts, what: FaultKind::Network { host, how } }
        };
        vec![
            part(NetworkFault::Late(150), 0, 1),
            part(NetworkFault::Late(400), 1, 1),
            part(NetworkFault::LostLost, 2, 2),
        ]
    });
    parts.collect()
}

/// Faults of the server, one after the other.
fn server_faults(random: &mut Random, end: Duration, backend: Backend) -> Vec<Fault> {
    if let Backend::Ensemble(_) = backend {
        use ServerFault::{FollowerKilled, Freeze, LeaderCutOff, LeaderKilled, Restart};
        let all = [Freeze, LeaderCutOff, LeaderKilled, FollowerKilled, Restart];
        return series(random, end, (2_000, 4_000), |random| {
            (FaultKind::Server(random.pick(&all)), short_or_long(random))
        });
    }
    let is_stepped = backend == Backend::Stepped;
    let evicts = !is_stepped && random.one_in(3);
    series(random, end, (500, 3_000), |random| {
        use ServerFault::{
            ClientKill, ClientPause, ClockBack, ClockForward, Demoted, Eviction, FlushAll, Freeze, OutOfMemory,
            Restart, RestartEmpty, RightsTaken, Rollback, ScriptFlush, SlowScript,
        };
        let lasts = short_or_long(random);
        if is_stepped && random.one_in(2) {
            // The smallest margin is 22 ms; a step has no effect after the longest lease.
            let back = random.pick(&[30, 500, 5_000]);
            let (how, lasts) =
                if random.one_in(2) { (ClockBack(back), 10) } else { (ClockForward(random.pick(&[5, 15])), 5_500) };
            return (FaultKind::Server(how), Duration::from_millis(lasts));
        }
        let outages = [Freeze, Freeze, Restart, ClientKill, ClientPause];
        let full = if evicts { Eviction } else { OutOfMemory };
        let mut all = [&outages[..], &[ScriptFlush, SlowScript, full, RightsTaken, Demoted]].concat();
        // No loss of data if the clock steps back: a lost token is then not promised to come back larger.
        if !is_stepped {
            let rollback = Rollback(random.pick(&[3, 15, 80]));
            all.extend([FlushAll, FlushAll, FlushAll, RestartEmpty, RestartEmpty, rollback, rollback]);
        }
        if evicts {
            all.extend([Eviction; 8]);
        }
        let how = random.pick(&all);
        let lasts = match how {
            ClientKill | ScriptFlush | FlushAll => Duration::from_millis(10),
            // No holder would survive a long one.
            RestartEmpty | Rollback(_) => random.ms(20, 700),
            // Redis serves nothing else meanwhile, and the script cannot be killed.
            SlowScript => lasts.min(Duration::from_millis(1_500)),
            _ => lasts,
        };
        (FaultKind::Server(how), lasts)
    })
}

/// Signals to processes.
fn processes(random: &mut Random, end: Duration) -> Vec<Fault> {
    use Target::{All, Both, Command, Group, Keeper, Nested, Rlock};
    let signals = series(random, end, (50, 360), |random| {
        let how = random.pick(&[Sig::Stop, Sig::Stop, Sig::Kill, Sig::Kill, Sig::Kill, Sig::Term, Sig::Cont]);
        let target = random.pick(&[Rlock, Rlock, Keeper, Keeper, Command, Command, Both, Group, All, Nested, Nested]);
        let what = FaultKind::Process { pick: random.bits(), target, how };
        // These faults may overlap.
        (what, Duration::ZERO)
    });
    signals.into_iter().map(|signal| Fault { lasts: short_or_long(random), ..signal }).collect()
}

fn disk(random: &mut Random, end: Duration) -> Vec<Fault> {
    series(random, end, (1_500, 5_000), |random| (FaultKind::FullDisk, short_or_long(random)))
}

/// Either short enough for a lease to survive, or longer than a lease.
fn short_or_long(random: &mut Random) -> Duration {
    if random.one_in(2) { random.ms(2_000, 6_500) } else { random.ms(20, 700) }
}

/// Consecutive faults, separated by a pause from this range of milliseconds.
fn series(
    random: &mut Random,
    end: Duration,
    pause: (u64, u64),
    mut next: impl FnMut(&mut Random) -> (FaultKind, Duration),
) -> Vec<Fault> {
    let mut faults = Vec::new();
    let mut at = random.ms(pause.0, pause.1);
    while at < end {
        let (what, lasts) = next(random);
        faults.push(Fault { at, lasts, what });
        at += lasts + random.ms(pause.0, pause.1);
    }
    faults
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wait {
    Forever,
    Limited,
    Not,
}

/// One run of rlock.
#[derive(Clone, Debug)]
pub(crate) struct RunPlan {
    pub(crate) host: usize,
    /// The keys as on the command line: in any order, perhaps with repeats.
    pub(crate) typed_keys: Vec<usize>,
    pub(crate) ttl: Duration,
    pub(crate) wait: Wait,
    pub(crate) on_lost: &'static str,
    pub(crate) max_runtime: Option<Duration>,
    pub(crate) hold_at_least: Option<Duration>,
    pub(crate) store_timeout: Option<Duration>,
    pub(crate) is_local_first: bool,
    pub(crate) job: Job,
    /// The run that the command starts.
    pub(crate) nested: Option<Box<RunPlan>>,
    /// The time until the next run starts.
    pub(crate) pause: Duration,
}

impl RunPlan {
    /// An exclusive run of a single process on the first key and host, whose lease and command outlast any stall.
    pub(crate) fn plain(run: usize) -> Self {
        let lasts = Duration::from_secs(600);
        Self {
            host: 0,
            typed_keys: vec![0],
            ttl: lasts,
            wait: Wait::Forever,
            on_lost: "terminate",
            max_runtime: None,
            hold_at_least: None,
            store_timeout: None,
            is_local_first: false,
            job: Job { run, keys: vec![0], limit: 1, on_term: OnTerm::Obeys, family: Family::Alone, lasts },
            nested: None,
            pause: Duration::ZERO,
        }
    }

    fn varied(mut self, random: &mut Random, plan: &Plan) -> Self {
        for _ in 0..random.pick(&[0, 0, 0, 0, 1, 1, 2]) {
            self.typed_keys.push(random.index(KEYS.len()));
        }
        self.job.keys = (0..KEYS.len()).filter(|key| self.typed_keys.contains(key)).collect();
        self.job.limit = random.pick(plan.limits);
        self.is_local_first = random.one_in(3);
        if random.one_in(3) {
            // Only a command that outlasts its lease is ever paused.
            self.on_lost = "pause";
            self.job.lasts = self.job.lasts.max(self.ttl * random.pick(&[0, 1, 2]));
        }
        if random.one_in(5) {
            self.nested = Some(Box::new(self.inner(random, plan.backend)));
            self.job.family = random.pick(&[Family::Nested, Family::NestedLeft, Family::NestedLeft]);
            if random.one_in(2) {
                // The owner's end races with the adopter's start.
                self.job.lasts = Duration::from_millis(random.pick(&[0, 5, 15]));
            }
        }
        if plan.has_grace && plan.backend == Backend::Server && random.one_in(10) {
            self.store_timeout = Some(GRACE * 2 / 3);
        }
        self
    }

    /// A run that may adopt one or all of this run's claims.
    fn inner(&self, random: &mut Random, backend: Backend) -> Self {
        let keys = if random.one_in(2) { self.job.keys.clone() } else { vec![random.pick(&self.job.keys)] };
        let less = if backend.can().limits == Limits::Any { SHARED } else { self.job.limit };
        let limit = random.pick(&[self.job.limit, self.job.limit, less]);
        let job = Job::random(random, self.job.run + NESTED, keys.clone(), limit);
        let ttl = Duration::from_secs(random.pick(&[2, 5]));
        // A run that comes too late to adopt is an orphan, and must end by itself.
        Self { typed_keys: keys, ttl, wait: Wait::Limited, max_runtime: None, hold_at_least: None, job, ..self.clone() }
    }

    /// What the summary counts this run as.
    pub(crate) fn kinds(&self) -> impl Iterator<Item = &'static str> {
        let limit = self.job.limit;
        let is_set = self.job.keys.len() > 1;
        let kinds = [
            (limit == 1, "exclusive"),
            (limit == SHARED, "shared"),
            (limit != 1 && limit != SHARED, "permits"),
            (is_set && self.typed_keys.is_sorted(), "set in order"),
            (is_set && !self.typed_keys.is_sorted(), "set out of order"),
            (self.is_local_first, "local first"),
            (self.may_pause(), "on-lost pause"),
            (self.job.run >= NESTED, "nested"),
        ];
        kinds.into_iter().filter_map(|(applies, name)| applies.then_some(name))
    }

    pub(crate) fn may_pause(&self) -> bool {
        self.on_lost == "pause"
    }

    /// The report's file name.
    pub(crate) fn report(&self) -> String {
        format!("report {}", self.job.run)
    }

    /// rlock's arguments, beginning with those that name the `store`.
    pub(crate) fn args(&self, store: &[String]) -> Vec<String> {
        let limit = format!("{}ms", WAIT.as_millis());
        let wait: &[&str] = match self.wait {
            Wait::Forever => &[],
            Wait::Limited => &["-w", &limit],
            Wait::Not => &["-n"],
        };
        let mut args = store.to_vec();
        args.extend(["run".into(), "-q".into(), "--ttl".into(), format!("{}s", self.ttl.as_secs())]);
        args.extend(self.typed_keys.iter().flat_map(|key| ["-k", KEYS[*key]]).map(str::to_owned));
        args.push(match self.job.limit {
            1 => "-x".into(),
            SHARED => "-s".into(),
            permits => format!("--permits={permits}"),
        });
        if self.is_local_first {
            args.push("--local-first".into());
        }
        args.extend(wait.iter().map(ToString::to_string));
        args.extend(["--report".into(), self.report()]);
        args.extend(["--on-lost", self.on_lost].map(str::to_owned));
        let bounds = [
            ("--max-runtime", self.max_runtime),
            ("--hold-at-least", self.hold_at_least),
            ("--store-timeout", self.store_timeout),
        ];
        for (name, time) in bounds.into_iter().filter_map(|(name, time)| Some((name, time?))) {
            args.extend([name.to_owned(), format!("{}ms", time.as_millis())]);
        }
        args.push("--".into());
        args.extend(self.job.args());
        if let Some(nested) = &self.nested {
            args.push(kit::binary().to_str().unwrap().into());
            args.extend(nested.args(store));
        }
        args
    }

    pub(crate) fn skip_local_level(&mut self) {
        self.is_local_first = false;
        self.nested.iter_mut().for_each(|nested| nested.skip_local_level());
    }

    /// Whether the command is a single process.
    pub(crate) fn is_alone(&self) -> bool {
        self.job.family == Family::Alone
    }
}
