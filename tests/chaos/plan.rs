//! A world's schedule of faults and runs, derived from its seed alone.

mod fault;
mod run;

use std::time::Duration;

use kit::Random;

pub(crate) use self::fault::{Fault, FaultKind, NetworkFault, ServerFault, Sig, Target};
pub(crate) use self::run::{RunPlan, Wait};
pub(crate) use crate::backend::Backend;
use crate::command::{Job, OnTerm};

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
        let hold_at_least =
            (random.one_in(12) && self.backend.features().detached).then_some(Duration::from_millis(500));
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
