//! Exclusion and the laws while the network is cut and clocks are stepped, with a network namespace for each host.
//!
//! Every client's host runs a share of a random plan, and holds keys that a rival wants. A file lock shows any overlap.

use std::thread::{self, sleep};
use std::time::Duration;

use kit::jobs::{self, Fault, Job, Role};
use kit::{Cmd, Done, Fixture, Random, Running, until};
use rlock::clock::{BootInstant, ms};

pub(crate) use super::deployments::Kind;
use super::deployments::{BETWEEN, Deployment, FAR, NEAR};
use super::{World, evidence};

/// Long enough for a failover whose first election fails.
const TTL: Duration = Duration::from_secs(36);
/// When the network is cut. That lasts for a ttl, so that every holder has had to renew.
const CUT_AT_MS: u64 = 1000;
/// A plan is slowed down by this factor, so that its runs meet every stage of the failover.
const STRETCH: u64 = 10;
const HOUR: i64 = 3600;

const HOLD: &str = r#"
    exec 9> "held-$RLOCK_KEY$RLOCK_SLOT"
    flock -n 9 || echo "$RLOCK_KEY" >> overlaps
    echo > "began-$RLOCK_KEY"
    until [ -e over ]; do sleep 0.5; done"#;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shape {
    /// The leader is cut off, with a client and a sentinel.
    Split,
    /// One of the two replicas is with them.
    SplitWithReplica,
    /// The leader also loses the connections to its replicas, as behind a firewall that rejects.
    SplitWithReset,
    /// They hear the others, but are not heard.
    OneWay,
    /// The leader and one peer are connected only through the others.
    Bridge,
}

impl Shape {
    pub(super) fn lost_links(self, leader: usize) -> Vec<(usize, usize)> {
        let peer = (leader + 1) % 3;
        let minority = match self {
            Self::Bridge => return vec![(leader, peer), (peer, leader)],
            Self::SplitWithReplica => vec![leader, peer, 3, NEAR],
            Self::Split | Self::SplitWithReset | Self::OneWay => vec![leader, 3, NEAR],
        };
        let mut links = Vec::new();
        for outside in (0..BETWEEN).filter(|host| !minority.contains(host)) {
            links.extend(minority.iter().map(|inside| (*inside, outside)));
            links.extend(minority.iter().filter(|_| self != Self::OneWay).map(|inside| (outside, *inside)));
        }
        links
    }

    fn has_majority(self, host: usize) -> bool {
        host != NEAR || self == Self::Bridge
    }
}

/// Plays a world of each shape, side by side. Under Sentinel and in a cluster, every other has the login of 0.2.0.
pub(crate) fn hold_on(kind: Kind) {
    let has_replicas = matches!(kind, Kind::Sentinel | Kind::Cluster);
    let shapes = [Shape::Split, Shape::OneWay, Shape::Bridge, Shape::SplitWithReplica, Shape::SplitWithReset];
    for first in (kit::seed()..).take(kit::env_number("RLOCK_WORLDS").unwrap_or(1).try_into().unwrap()) {
        thread::scope(|scope| {
            for (shape, seed) in shapes.into_iter().zip(first..).take(if has_replicas { 5 } else { 3 }) {
                scope.spawn(move || {
                    let world = World::on(Fixture::at(Deployment::of(kind)));
                    let is_restricted = has_replicas && seed % 2 == 0;
                    let url =
                        if is_restricted { world.fixture.store.with_advised_login() } else { world.fixture.url() };
                    let faults = Partition { world, shape, url }.play(seed);
                    assert!(faults.is_empty(), "RLOCK_SEED={first}, {kind:?}, {shape:?}: {faults:#?}");
                });
            }
        });
    }
}

struct Partition {
    world: World<Deployment>,
    shape: Shape,
    url: String,
}

impl Partition {
    /// Returns all that has gone wrong.
    fn play(&self, seed: u64) -> Vec<String> {
        let fixture = &self.world.fixture;
        fixture.write("config", "store-timeout = \"60s\"\n");
        let mut holders = Vec::from([NEAR, FAR, BETWEEN].map(|host| self.hold(host, &format!("early{host}"))));
        for host in [NEAR, FAR, BETWEEN] {
            fixture.written(&format!("began-early{host}"));
            holders.push(self.hold(FAR, &format!("early{host}")));
        }
        let (hosts, plan) = self.plan(seed);
        let ends = self.run_through_cut(&plan, &hosts, &mut holders);

        let mut faults = Vec::new();
        for (host, holder) in holders {
            let done = holder.done();
            if self.shape.has_majority(host) && !done.status.success() {
                faults.push(format!("a holder on host {host} had a majority: {done:?}"));
            }
        }
        faults.extend(fixture.lines("overlaps").iter().map(|key| format!("two commands have held {key}")));
        if fixture.store.kind != Kind::Quorum {
            until("one leads", || (0..3).filter(|host| fixture.store.leads(*host)).count() == 1);
        }
        let runs = evidence::runs(&self.world, plan, &ends);
        assert!(runs.iter().any(|run| run.job.at_ms > CUT_AT_MS && run.started.is_some()), "nothing has run: {ends:?}");
        for violation in jobs::check(&runs, &evidence::shown(&self.world)) {
            let index = violation.run;
            faults.push(format!("{violation:?}, on host {}: {:?} {}", hosts[index], runs[index], ends[index].stderr));
        }
        faults
    }

    /// The runs, and the host of each. The partition is their only fault, and no claim is lent across hosts.
    fn plan(&self, seed: u64) -> (Vec<usize>, Vec<Job>) {
        let mut random = Random::new(seed);
        let place = |job: Job| {
            let host = random.pick(&[NEAR, FAR, BETWEEN]);
            let role = if job.role == Role::Adopter { Role::Exclusive } else { job.role };
            let fault = (!self.shape.has_majority(host)).then_some(Fault::CutOff);
            (host, Job { at_ms: job.at_ms * STRETCH, role, fault, ..job })
        };
        jobs::plan(seed, self.world.mix()).into_iter().filter(|job| job.role != Role::Freeze).map(place).unzip()
    }

    fn start(&self, host: usize, command: Cmd) -> Running {
        let command = command.with_default_grace().env("RLOCK_URL", &self.url).env("RLOCK_CONFIG", "config");
        self.world.fixture.store.network.on(host, command).start()
    }

    /// Starts a run that holds `key` until the network has healed.
    fn hold(&self, host: usize, key: &str) -> (usize, Running) {
        let fixture = &self.world.fixture;
        let ttl = if self.shape.has_majority(host) { TTL } else { TTL / 3 };
        let limit = if key == "slot" && fixture.features().slots { "--permits=2" } else { "-x" };
        let run = fixture.run(key, &["-q", limit, &format!("--ttl={ttl:?}"), "-c", HOLD]);
        (host, self.start(host, fixture.store.with_clock(host, run)))
    }

    fn cut(&self, holders: &mut Vec<(usize, Running)>) {
        let store = &self.world.fixture.store;
        store.network.cut(&self.shape.lost_links(store.leader));
        if self.shape == Shape::SplitWithReset {
            store.disconnect_replicas();
        }
        for key in ["late", "slot"] {
            holders.extend([NEAR, FAR, BETWEEN].map(|host| self.hold(host, key)));
        }
        store.set_clock(NEAR, -HOUR);
        store.set_clock(FAR, HOUR);
        // Under Sentinel and in a cluster, the clock of one server ends the leases.
        if matches!(store.kind, Kind::Quorum | Kind::Zk) {
            store.set_clock(store.leader, HOUR);
        }
    }

    fn run_through_cut(&self, plan: &[Job], hosts: &[usize], holders: &mut Vec<(usize, Running)>) -> Vec<Done> {
        let world = &self.world;
        let began = BootInstant::now();
        let mut cut_at = Some(CUT_AT_MS);
        let mut fail_over_at = Some(CUT_AT_MS + 3000);
        let mut heal_at = Some(CUT_AT_MS + ms(TTL));
        let mut running = Vec::new();
        let mut ends = Vec::new();
        while ends.len() < plan.len() || heal_at.is_some() {
            let now_ms = ms(BootInstant::now().since(began));
            assert!(now_ms < ms(kit::PATIENCE * 4), "a run hangs: {:?}", world.fixture.lines("journal"));
            if cut_at.take_if(|at| *at <= now_ms).is_some() {
                self.cut(holders);
            }
            if fail_over_at.take_if(|at| *at <= now_ms).is_some() {
                world.fixture.store.fail_over();
            }
            if heal_at.take_if(|at| *at <= now_ms).is_some() {
                world.fixture.store.heal();
                world.fixture.write("over", "");
            }
            let next = running.len() + ends.len();
            if let Some(job) = plan.get(next).filter(|job| job.at_ms <= now_ms) {
                world.note(next, "launched");
                running.push((next, self.start(hosts[next], world.command(next, job))));
            }
            for (index, run) in running.extract_if(.., |(_, run)| run.is_over()) {
                world.note(index, "exited");
                ends.push((index, run.done()));
            }
            sleep(Duration::from_millis(15));
        }
        ends.sort_by_key(|(index, _)| *index);
        ends.into_iter().map(|(_, done)| done).collect()
    }
}
