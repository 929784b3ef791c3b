//! The simulation's state and event loop.

use std::collections::BTreeMap;
use std::time::Duration;

use kit::Random;

use super::client::{Client, Resume};
use super::laws::{Law, Laws};
use super::plan::Plan;
use super::servers::Servers;
use crate::clock::{BootInstant, ms};

/// How often the servers' timers run.
const TICK: u64 = 200;
/// The simulated time, in milliseconds, by which every run must have ended.
const END: u64 = 1_200_000;
/// The clients' clocks at the beginning.
const BOOTED_FOR: Duration = Duration::from_secs(1000);

/// A planted bug that the invariants must catch. Each is injected by altering the input of the real code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    /// A claim remembers a grant that may have come from a replaced master, and later reclaims it.
    UnconfirmedGrantIsReclaimed,
    /// A waiter remembers holders from a reply that may be a replaced master's, and later restores them.
    UnconfirmedHolderIsPutBack,
    /// In a cluster, the other masters confirm a renewal until they suspect the master, and the holder never looks for
    /// a new master.
    RenewalNeedsNoContact,
    /// A retry gets its whole lease, although the server was shown to be the master only as of an earlier try.
    EarlierEvidenceCounts,
    /// A replica that the client cannot reach counts as dead.
    AnySilenceIsDeath,
    /// A sentinel confirms the master without contact with its peers, even if the URL omits those peers.
    LoneSentinelVouches,
    /// A command may start after a reclaim without proof that nobody else held the key meanwhile.
    AnyReclaimStarts,
    ReplicasAreNotProbed,
}

#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "a few are queued at a time")]
pub(super) enum Event {
    Born,
    /// Resumes the client. Ignored if the client's `turn` counter no longer has this value.
    Resume(u64, Resume),
    StallEnds,
    WorkDone,
    /// The lease may be so near its end that the command must get its first stop signal.
    Late,
    Dies,
}

pub(super) struct World {
    pub(super) servers: Servers,
    pub(super) clients: Vec<Client>,
    pub(super) laws: Laws,
    bug: Option<Bug>,
    queue: BTreeMap<(u64, u64), (usize, Event)>,
    order: u64,
    is_traced: bool,
}

pub(super) fn boot(at: u64) -> BootInstant {
    BootInstant::at(BOOTED_FOR + Duration::from_millis(at))
}

/// Converts `instant` to simulated milliseconds, rounding up.
pub(super) fn time_of(instant: BootInstant) -> u64 {
    ms(instant.since(boot(0)) + Duration::from_nanos(999_999))
}

pub(super) fn play(seed: u64, bug: Option<Bug>, is_traced: bool) -> Laws {
    let mut random = Random::new(seed);
    let plan = Plan::of(&mut random);
    let mut world = World {
        clients: plan.runs.iter().map(|_| Client::default()).collect(),
        servers: Servers::new(plan, Random::of(&[seed, 1])),
        laws: Laws::default(),
        bug,
        queue: BTreeMap::new(),
        order: 0,
        is_traced,
    };
    world.trace(format_args!("{:#?}", world.servers.plan));
    world.run();
    world.laws
}

impl World {
    pub(super) fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    pub(super) fn trace(&self, what: std::fmt::Arguments<'_>) {
        if self.is_traced {
            println!("{} {what}", self.servers.now);
        }
    }

    pub(super) fn at(&mut self, at: u64, run: usize, event: Event) {
        self.order += 1;
        self.queue.insert((at.max(self.servers.now), self.order), (run, event));
    }

    fn run(&mut self) {
        for run in 0..self.clients.len() {
            self.at(self.servers.plan.runs[run].born, run, Event::Born);
        }
        let mut tick = 0;
        while let Some(((at, _), (run, event))) = self.queue.pop_first() {
            if at > END {
                return self.require(Law::AllEnd, false, run);
            }
            while tick <= at {
                self.servers.advance(tick);
                tick += TICK;
            }
            self.servers.now = at;
            self.trace(format_args!("run {run}: {event:?}"));
            self.handle(run, event);
        }
    }
}
