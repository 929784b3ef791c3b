//! The plan of one simulation: when each run starts, what it asks for, and which faults strike.

use std::time::Duration;

use kit::Random;

use crate::claim::{ClaimOptions, EarlierBuilds};
use crate::lock::lease::{LeaseConfig, OnLost};
use crate::testing::clock::{Clock, MS, S, Time, nanos};
use crate::timing;

/// The faults of a simulation, in addition to killed and signalled processes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// No further faults, so the queue order and the time limit of a hand-over are checked strictly.
    Quiet,
    /// Messages are lost, delayed, duplicated and reordered.
    Lossy,
    /// rlock, or the whole machine, is stopped for a while; keepers are killed.
    Stopped,
    /// The server hangs, restarts or loses its data, or a replica takes over whose clock differs by less than rlock
    /// allows for drift.
    Server,
    /// Runs are cut off from the server, in one direction or both.
    Cut,
    All,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Fault {
    StopRlock { owner: usize, time: Time },
    StopMachine { owner: usize, time: Time },
    KillRlock { owner: usize },
    KillKeeper { owner: usize },
    Term { owner: usize },
    Cut { owner: usize, time: Time, to: bool, from: bool },
    FreezeServer { time: Time },
    RestartServer { time: Time, loses: bool },
    SetClock { ahead: Time },
    Force { key: usize, now: bool },
}

/// The parameters of one simulated run of rlock.
#[derive(Clone, Debug)]
pub(crate) struct Spec {
    pub(crate) key: usize,
    pub(crate) limit: u32,
    pub(crate) options: ClaimOptions,
    pub(crate) lease: LeaseConfig,
    pub(crate) wait: Option<Duration>,
    pub(crate) store_timeout: Duration,
    pub(crate) clock: Clock,
    pub(crate) born: Time,
    /// How long the command runs.
    pub(crate) work: Time,
    pub(crate) code: i32,
    /// How long the command's background work goes on after it has exited by itself.
    pub(crate) background: Time,
    /// How long the command takes to exit on a signal; `None` if it ignores signals.
    pub(crate) exits_in: Option<Time>,
    /// How long the command's descendants survive when a signal ends the command.
    pub(crate) rest: Time,
    /// How long the command takes to die after KILL.
    pub(crate) dies_in: Time,
}

pub(crate) struct Plan {
    pub(crate) kind: Kind,
    pub(crate) keys: usize,
    pub(crate) owners: Vec<Spec>,
    pub(crate) server: Clock,
    /// One-way latency.
    pub(crate) latency: Time,
    pub(crate) lost_ppm: u64,
    pub(crate) late_ppm: u64,
    pub(crate) twice_ppm: u64,
    /// The longest that a run still waits for a reply after its request has timed out.
    pub(crate) extended_wait: Time,
    pub(crate) faults: Vec<(Time, Fault)>,
}

/// The largest clock drift. Two clocks that drift this much in opposite directions are 1 % apart.
const DRIFT_PPM: u64 = 4_975;
/// The longest scheduling delay of rlock and the keeper, unless they are stopped.
pub(crate) const LATE: Time = 10 * MS;

fn clock(random: &mut Random, ahead: u64) -> Clock {
    let offset = if random.one_in(3) { random.pick(&[0, 2 * DRIFT_PPM]) } else { random.below(2 * DRIFT_PPM) };
    let ppm = offset.cast_signed() - DRIFT_PPM.cast_signed();
    Clock { ppm, ahead }
}

impl Plan {
    pub(crate) fn of(seed: u64) -> Self {
        let kinds = [Kind::Quiet, Kind::Lossy, Kind::Stopped, Kind::Server, Kind::Cut, Kind::All];
        let kind = Random::new(seed).pick(&kinds);
        let plan = Self::of_kind(seed, kind, None);
        let plan = if seed % 5 == 4 { plan.with_background(seed) } else { plan };
        if seed % 3 == 2 { plan.with_options(seed) } else { plan }
    }

    /// Makes the commands leave background work behind, and some of them fail.
    fn with_background(mut self, seed: u64) -> Self {
        let random = &mut Random::new(seed ^ 5);
        for spec in &mut self.owners {
            spec.code = random.one_in(3).into();
            spec.background = random.skewed(3 * S);
            // Some work outlasts the time that it gets after a failure.
            spec.background += if spec.code != 0 && random.one_in(4) { 30 * S } else { 0 };
        }
        self
    }

    /// Makes the runs with `--permits` ask for slots, and gives some runs `--supersede` or `--next`.
    pub(crate) fn with_options(mut self, seed: u64) -> Self {
        let random = &mut Random::new(seed ^ 3);
        for spec in &mut self.owners {
            let options = crate::testing::random_options(random);
            // Later builds mostly have higher numbers.
            let build = options.build.map(|build| build + spec.born / S);
            spec.options =
                ClaimOptions { wants_slot: spec.limit > 1, build, earlier_builds: EarlierBuilds::Count, ..options };
        }
        self
    }

    /// Generates a random plan with faults of `kind`. With `clock_step`, the store's clock jumps ahead by that much
    /// three times.
    pub(crate) fn of_kind(seed: u64, kind: Kind, clock_step: Option<Time>) -> Self {
        let random = &mut Random::new(seed ^ 0xabcd);
        let keys = 1 + random.index(4);
        let count = if random.one_in(60) { random.between(100, 250) } else { random.between(3, 30) };
        let ttls = random.pick(&[&[2_u64, 3][..], &[5], &[2, 5, 10], &[10], &[30], &[5, 30]]);
        let least = ttls.iter().min().copied().unwrap_or(2) * S;
        // Cap the latency, so that a ttl lasts at least 125 round trips.
        let latency = random.pick(&[MS / 20, MS / 5, MS, 5 * MS, 20 * MS, 40 * MS]).min(least / 250);
        // The interval between arrivals ranges from a burst, as when cron fires, to a trickle.
        let every = random.pick(&[20 * MS, 300 * MS, 1500 * MS]);
        let span = count * random.between(every / 4, every);
        let limits = random.pick(&[&[1_u32][..], &[1], &[0, 1], &[3], &[1, 0, 2, 3], &[2, 5]]);
        let owners = Vec::new();
        let faults = Vec::new();
        let server = clock(random, 0);
        let mut plan = Self {
            kind,
            keys,
            owners,
            server,
            latency,
            lost_ppm: 0,
            late_ppm: 0,
            twice_ppm: 0,
            extended_wait: 0,
            faults,
        };
        for _ in 0..count {
            let key = random.index(keys);
            let limit = random.pick(limits);
            let ttl = random.pick(ttls);
            plan.owners.push(Self::owner(random, kind, key, limit, ttl, span));
        }
        plan.disturb(random, span);
        if let Some(ahead) = clock_step {
            plan.faults.extend((0..3).map(|_| (random.below(span), Fault::SetClock { ahead })));
        }
        plan
    }

    /// A plan in which twenty runs each hold their own key for an hour, on a lossy network.
    pub(crate) fn steady(seed: u64, ttl_s: u64, lost_ppm: u64) -> Self {
        let mut plan = Self::of_kind(seed, Kind::Quiet, None);
        let mut spec = plan.owners[0].clone();
        let ttl = Duration::from_secs(ttl_s);
        let lease = LeaseConfig { ttl, kill_delay: timing::default_kill_delay(ttl), on_lost: OnLost::Terminate };
        spec = Spec { limit: 1, lease, wait: None, work: 3600 * S, dies_in: 0, rest: 0, ..spec };
        plan.keys = 20;
        plan.latency = MS / 5;
        plan.lost_ppm = lost_ppm;
        plan.owners = (0..plan.keys).map(|key| Spec { key, ..spec.clone() }).collect();
        plan.faults.clear();
        plan
    }

    /// Like `steady`, but the server freezes every two minutes, for a median of one second.
    pub(crate) fn halting(seed: u64, ttl_s: u64, lost_ppm: u64) -> Self {
        let mut plan = Self::steady(seed, ttl_s, lost_ppm);
        let random = &mut Random::new(seed);
        for _ in 0..30 {
            plan.faults.push((random.below(3600 * S), Fault::FreezeServer { time: random.skewed(S) }));
        }
        plan
    }

    /// A plan in which a hundred runs each want the same key briefly, and one in twenty dies in the queue.
    pub(crate) fn crowd(seed: u64, lost_ppm: u64) -> Self {
        let mut plan = Self::steady(seed, 30, lost_ppm);
        let spec = plan.owners[0].clone();
        let random = &mut Random::new(seed);
        plan.keys = 1;
        plan.owners.clear();
        for owner in 0..100 {
            let born = random.below(5 * S);
            plan.owners.push(Spec { key: 0, work: 50 * MS, born, ..spec.clone() });
            if random.one_in(20) {
                plan.faults.push((born + random.below(10 * S), Fault::KillRlock { owner }));
            }
        }
        plan
    }

    /// Like `crowd`, in which a hundred runs want one key, but every other run is paused once, for a median of 1 s.
    pub(crate) fn paused_crowd(seed: u64, lost_ppm: u64) -> Self {
        let mut plan = Self::crowd(seed, lost_ppm);
        let random = &mut Random::new(seed ^ 1);
        for owner in (0..plan.owners.len()).step_by(2) {
            let at = plan.owners[owner].born + random.below(10 * S);
            plan.faults.push((at, Fault::StopRlock { owner, time: random.skewed(S) }));
        }
        plan
    }

    /// A plan in which the holder finishes just after all waiters but the last have died.
    pub(crate) fn deserted(seed: u64) -> Self {
        let mut plan = Self::crowd(seed, 0);
        let random = &mut Random::new(seed ^ 2);
        plan.faults.clear();
        plan.owners.truncate(20);
        let last = plan.owners.len() - 1;
        for (owner, spec) in plan.owners.iter_mut().enumerate() {
            spec.born = (owner as u64) * 50 * MS;
            spec.work = if owner == 0 { 5 * S } else { 50 * MS };
            if owner != 0 && owner != last {
                plan.faults.push((4 * S + random.below(S), Fault::KillRlock { owner }));
            }
        }
        plan
    }

    /// A plan in which a thousand waiters queue behind a holder, and then hold for `work` each. The first `dead`
    /// waiters die just before the holder releases.
    pub(crate) fn thousand(seed: u64, lost_ppm: u64, work: Time, dead: usize) -> Self {
        let mut plan = Self::steady(seed, 30, lost_ppm);
        let spec = Spec { key: 0, store_timeout: Duration::from_secs(30), ..plan.owners[0].clone() };
        let random = &mut Random::new(seed);
        let release = 6 * S + random.below(5 * S);
        plan.keys = 1;
        plan.latency = MS / 20;
        plan.owners = vec![Spec { born: 0, work: release, ..spec.clone() }];
        plan.owners.extend((0..1000).map(|at| Spec { born: 2 * S + at * 3 * MS, work, ..spec.clone() }));
        plan.faults = (1..=dead).map(|owner| (release - random.below(S), Fault::KillRlock { owner })).collect();
        plan
    }

    fn owner(random: &mut Random, kind: Kind, key: usize, limit: u32, ttl: u64, span: Time) -> Spec {
        let ttl = Duration::from_secs(ttl);
        let kill_delay = match random.below(4) {
            0 => timing::greatest_kill_delay(ttl),
            1 => Duration::from_millis(random.below(500)),
            _ => timing::default_kill_delay(ttl),
        };
        let on_lost = match random.below(12) {
            0 => OnLost::Pause(Duration::from_secs(3)),
            1..4 => OnLost::Pause(Duration::from_secs(100)),
            4..6 => OnLost::Kill,
            _ => OnLost::Terminate,
        };
        let wait = match random.below(8) {
            0 => Some(Duration::ZERO),
            1 => Some(Duration::from_millis(random.between(100, 20_000))),
            _ => None,
        };
        let stops = matches!(kind, Kind::Stopped | Kind::All);
        // The time that the command has to die after KILL, even if rlock is late or the keeper has to step in.
        let most = timing::slack(ttl, 0).saturating_sub(timing::KEEPER_LATER);
        let most = nanos(most).saturating_sub(2 * LATE) / if stops { 2 } else { 1 };
        let ahead = random.below(1_000_000 * S);
        let works = random.pick(&[20 * MS, 300 * MS, 1500 * MS]);
        let work = if stops && random.one_in(3) {
            // Make the command run long enough for a stop of rlock to outlast the lease.
            random.between(nanos(ttl), 3 * nanos(ttl))
        } else {
            random.skewed(works).min(3 * nanos(ttl))
        };
        let rest = match random.below(4) {
            0 => random.skewed(100 * MS),
            1 => 3 * nanos(ttl),
            _ => 0,
        };
        Spec {
            key,
            limit,
            options: ClaimOptions::default(),
            lease: LeaseConfig { ttl, kill_delay, on_lost },
            wait,
            store_timeout: Duration::from_secs(random.pick(&[30, 30, 8, 120])),
            clock: clock(random, ahead),
            born: random.below(span),
            work,
            code: 0,
            background: 0,
            exits_in: (!random.one_in(3)).then(|| random.skewed(100 * MS)),
            rest,
            dies_in: random.below(most + 1),
        }
    }

    /// Adds random faults of the plan's `Kind`.
    fn disturb(&mut self, random: &mut Random, span: Time) {
        if self.has(Kind::Lossy) {
            self.lost_ppm = random.pick(&[1_000, 10_000, 20_000, 50_000]);
            self.late_ppm = random.pick(&[0, 5_000, 20_000]);
            self.twice_ppm = random.pick(&[0, 5_000, 20_000]);
        }
        self.disturb_owners(random, span);
        if self.has(Kind::Server) {
            self.disturb_server(random, span);
        }
        if self.kind != Kind::Quiet && random.one_in(2) {
            for _ in 0..random.between(1, 3) {
                let key = random.index(self.keys);
                self.faults.push((random.below(span + 5 * S), Fault::Force { key, now: random.one_in(3) }));
            }
        }
    }

    fn has(&self, kind: Kind) -> bool {
        self.kind == kind || self.kind == Kind::All
    }

    fn disturb_owners(&mut self, random: &mut Random, span: Time) {
        let stopped = self.has(Kind::Stopped);
        let cut = self.has(Kind::Cut);
        let deaths = random.pick(&[0, 5, 15, 50]);
        // A host with many runs may die too, leaving a string of dead waiters.
        let host = random.one_in(4).then(|| (random.below(span + 3 * S), random.pick(&[30, 80])));
        for owner in 0..self.owners.len() {
            let spec = self.owners[owner].clone();
            let mut at = || spec.born + random.skewed(4 * S);
            let times = [at(), at(), at(), at(), at(), at()];
            if random.percent(deaths) {
                self.faults.push((times[0], Fault::KillRlock { owner }));
            } else if let Some((at, share)) = host
                && random.percent(share)
            {
                self.faults.push((at, Fault::KillRlock { owner }));
            }
            if random.one_in(15) {
                self.faults.push((times[1], Fault::Term { owner }));
            }
            if stopped && random.one_in(3) {
                let time =
                    if random.one_in(2) { random.skewed(nanos(spec.lease.ttl)) } else { random.skewed(300 * MS) };
                self.faults.push((times[2], Fault::StopRlock { owner, time }));
            }
            if stopped && random.one_in(3) {
                let keeps = 3 * LATE + nanos(timing::KEEPER_LATER) + spec.dies_in;
                let time = random.below(nanos(timing::slack(spec.lease.ttl, 0)).saturating_sub(keeps));
                self.faults.push((times[3], Fault::StopMachine { owner, time }));
            }
            if stopped && random.one_in(12) {
                self.faults.push((times[4], Fault::KillKeeper { owner }));
            }
            if cut && random.one_in(3) {
                let both = random.below(3);
                let fault =
                    Fault::Cut { owner, time: random.skewed(3 * S).min(20 * S), to: both != 1, from: both != 2 };
                self.faults.push((times[5], fault));
            }
        }
    }

    fn disturb_server(&mut self, random: &mut Random, span: Time) {
        if random.one_in(8) {
            // Add an outage that is longer than most runs' `--store-timeout`.
            self.faults.push((random.below(span), Fault::RestartServer { time: 60 * S, loses: false }));
        }
        for _ in 0..random.between(1, 4) {
            let at = random.below(span + 10 * S);
            let long = random.pick(&[100 * MS, S, 4 * S]);
            let time = random.skewed(long).min(15 * S);
            self.faults.push(match random.below(3) {
                0 => (at, Fault::RestartServer { time, loses: random.one_in(2) }),
                _ => (at, Fault::FreezeServer { time }),
            });
        }
    }
}
