//! Holders and waiters on each side of a split under Sentinel and in a cluster, until well after the heal.
//!
//! Each key has a holder, and the holders begin at different times, so the cut meets every part of a renewal period. A
//! file lock shows any overlap.

use std::thread::{self, sleep};
use std::time::Duration;

use kit::{Fixture, Running, until};
use rlock::clock::BootInstant;

use super::deployments::{BETWEEN, Deployment, FAR, Kind, NEAR};
use super::partitions::Shape;

/// It ignores the first signal, so it runs for as long as rlock lets it.
const HOLD: &str = r#"
    trap '' TERM
    exec 9> "held-$RLOCK_KEY"
    flock -n 9 || echo "$RLOCK_KEY" >> overlaps
    echo > "began-$RLOCK_KEY"
    flock -s gate true"#;
/// The default grace of a run whose ttl is shorter.
const SHORTEST_GRACE: Duration = Duration::from_secs(30);
/// When the waiters beside the old master arrive.
const INTO_THE_SPLIT: Duration = Duration::from_secs(4);
/// Long enough for Sentinel to demote the old master, and for its clients to find the new one.
const AFTER_THE_HEAL: Duration = Duration::from_secs(8);

#[derive(Clone, Copy)]
struct Timing {
    /// How long a master may be silent.
    timeout_ms: u64,
    /// For each holder's host, the ttl and whether that covers the failover.
    holders: [(usize, u64, bool); 3],
    split: Duration,
}

impl Timing {
    fn of(kind: Kind) -> Self {
        if kind == Kind::Sentinel {
            let holders = [(FAR, 15, true), (BETWEEN, 15, true), (NEAR, 15, false)];
            Self { timeout_ms: 1000, holders, split: Duration::from_secs(25) }
        } else {
            // The defaults, and the ttl that `doctor` advises for them.
            let holders = [(FAR, 70, true), (BETWEEN, 30, false), (NEAR, 30, false)];
            Self { timeout_ms: 15_000, holders, split: Duration::from_secs(36) }
        }
    }
}

/// Plays a world with every permission, and one with the login of 0.2.0.
pub(crate) fn hold_on(kind: Kind) {
    thread::scope(|scope| {
        for is_restricted in [false, true] {
            scope.spawn(move || {
                let timing = Timing::of(kind);
                let fixture = Fixture::at(Deployment::with_timeout(kind, timing.timeout_ms));
                // The ttls cover one election. After a split vote, this cluster would wait a minute for the next.
                fixture.store.allow_one_candidate();
                let url = if is_restricted { fixture.store.with_advised_login() } else { fixture.url() };
                let faults = Heal { fixture, url, timing }.play();
                assert!(faults.is_empty(), "{kind:?}, restricted: {is_restricted}: {faults:#?}");
            });
        }
    });
}

struct Heal {
    fixture: Fixture<Deployment>,
    url: String,
    timing: Timing,
}

/// A run, and whether it must succeed.
struct Run {
    key: String,
    ttl: u64,
    running: Running,
    is_covered: bool,
}

impl Heal {
    fn start(&self, host: usize, key: &str, ttl: u64, is_covered: bool) -> Run {
        let run = self.fixture.run(key, &[&format!("--ttl={ttl}s"), "--store-timeout=2m", "-c", HOLD]);
        let run = run.with_default_grace().env("RLOCK_URL", &self.url);
        Run { key: key.into(), ttl, running: self.fixture.store.network.on(host, run).start(), is_covered }
    }

    /// Returns when the last have held for a tenth of the shortest renewal period.
    fn start_holders(&self) -> Vec<Run> {
        let period = Duration::from_secs(self.timing.holders[1].1) / 3;
        // The servers have just started. Their grace would delay each holder by its own ttl, and so shift the phases.
        let ttls = self.timing.holders.iter().map(|(_, ttl, _)| Duration::from_secs(*ttl));
        sleep(ttls.fold(SHORTEST_GRACE, Duration::max));

        let mut runs = Vec::new();
        for (phase, tenths) in [3, 5, 1].into_iter().enumerate() {
            let began = BootInstant::now();
            for (host, ttl, is_covered) in self.timing.holders {
                runs.push(self.start(host, &format!("{host}-{phase}"), ttl, is_covered));
            }
            for run in &runs {
                self.fixture.written(&format!("began-{}", run.key));
            }
            sleep((began + period * tenths / 10).left());
        }
        runs
    }

    /// Returns all that has gone wrong.
    fn play(&self) -> Vec<String> {
        let store = &self.fixture.store;
        let gate = std::fs::File::create(self.fixture.path("gate")).unwrap();
        let gate = nix::fcntl::Flock::lock(gate, nix::fcntl::FlockArg::LockExclusive).unwrap();
        let holders = self.start_holders();
        store.network.cut(&Shape::Split.lost_links(store.leader));
        let heals_at = BootInstant::now() + self.timing.split;
        sleep(INTO_THE_SPLIT);
        // The second beside the old master is shown the first as the holder.
        let waiters =
            holders.iter().flat_map(|run| [NEAR, NEAR, FAR].map(|host| self.start(host, &run.key, run.ttl, true)));
        let waiters: Vec<_> = waiters.collect();
        until("a replica is promoted", || (1..3).any(|host| store.leads(host)));
        sleep(heals_at.left());
        store.heal();
        sleep(AFTER_THE_HEAL);
        drop(gate);

        let mut faults = Vec::new();
        for Run { key, running, is_covered, .. } in holders.into_iter().chain(waiters) {
            let done = running.done();
            if is_covered && !done.status.success() {
                faults.push(format!("a run on {key} has failed: {done:?}"));
            }
        }
        faults.extend(self.fixture.lines("overlaps").iter().map(|key| format!("two commands have held {key}")));
        faults
    }
}
