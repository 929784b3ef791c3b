//! Seeded mixes of options and faults.

use crate::Random;

pub const KEYS: [&str; 2] = ["a", "b"];
const RUNS: u64 = 36;

/// The options that a store and a release have.
#[derive(Clone, Copy, Debug)]
pub struct Mix {
    pub supersede: bool,
    /// `--next` and slots.
    pub next: bool,
    pub names: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Order {
    #[default]
    Plain,
    /// `--supersede`.
    Arrival,
    /// `--supersede=N`.
    Build(u64),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    #[default]
    Exclusive,
    /// `--permits=2`.
    Permit,
    /// Holds all keys, and lends its claims.
    Freeze,
    /// Adopts the claims of a freeze, if one holds.
    Adopter,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// rlock is killed this many milliseconds after its launch.
    Killed(u64),
    /// Once it is queued, rlock is stopped for so long that its place may expire.
    Stalled,
    /// Requests and replies are lost, as this seed decides.
    Lossy(u64),
    /// Its host is cut off from the majority of the servers.
    CutOff,
}

/// A command line, and what befalls it.
#[derive(Clone, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent options")]
pub struct Job {
    /// When it is launched, and how long its command works.
    pub at_ms: u64,
    pub works_ms: u64,
    pub keys: &'static [&'static str],
    pub program: &'static str,
    pub fails: bool,
    pub role: Role,
    pub waits: bool,
    pub next: bool,
    pub order: Order,
    pub id: Option<u64>,
    /// The ID comes from `--once-per`.
    pub is_periodic: bool,
    pub name: Option<&'static str>,
    pub attempts: Option<u32>,
    pub again: bool,
    /// The command begins with a nested run of the same ID, which succeeds.
    pub nests: bool,
    pub fault: Option<Fault>,
}

/// The runs of a world, in the order of their launch. Worlds differ in their options, so that each mix is dense in some.
pub fn plan(seed: u64, mix: Mix) -> Vec<Job> {
    let random = &mut Random::new(seed);
    let sets: &[&[&str]] = if seed.is_multiple_of(2) { &[&["a"]] } else { &[&["a"], &["b"], &KEYS, &KEYS] };
    let once_share = if mix.supersede { [90, 20, 60][usize::try_from(seed % 3).unwrap()] } else { 90 };
    let build_share = random.pick(&[0, 50, 100, 100]);
    let mut at_ms = 0;
    let draw = |index: u64| {
        at_ms += random.skewed(80);
        let plain = Job { at_ms, keys: &KEYS, program: "save", waits: true, ..Job::default() };
        if index % 12 == 4 {
            return Job { role: Role::Freeze, works_ms: random.between(400, 900), next: mix.next, ..plain };
        }
        let id = random.percent(once_share).then(|| 1 + index / 14 + random.below(2));
        let build = Order::Build(index / 3 + random.below(4));
        let order = if random.percent(build_share) { build } else { Order::Arrival };
        let order = if mix.supersede && random.percent(110 - once_share) { order } else { Order::Plain };
        let permit = if mix.next && id.is_none() { Role::Permit } else { Role::Exclusive };
        let faults = [Fault::Killed(random.below(300)), Fault::Stalled, Fault::Lossy(random.bits())];
        Job {
            works_ms: random.skewed(60),
            keys: random.pick(sets),
            program: if random.one_in(6) { "prune" } else { "save" },
            fails: random.percent(45),
            role: random.pick(&[Role::Exclusive, Role::Exclusive, permit, Role::Adopter, Role::Adopter]),
            waits: random.percent(80),
            next: mix.next && random.one_in(8),
            order,
            id,
            is_periodic: id.is_some() && random.one_in(3),
            name: (mix.names && id.is_some() && random.one_in(6)).then_some("other"),
            attempts: id.and(random.pick(&[None, Some(1), Some(2)])),
            again: (id.is_some() || order == build) && random.one_in(12),
            nests: id.is_some() && random.one_in(3),
            fault: random.one_in(4).then(|| faults[random.pick(&[0, 1, 1, 2, 2, 2])]),
            ..plain
        }
    };
    (0..RUNS).map(draw).collect()
}
