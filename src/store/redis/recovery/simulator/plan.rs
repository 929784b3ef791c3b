//! The scenario generated from one seed: the clients, and the faults of the clients and the server.

use std::time::Duration;

use kit::Random;

use crate::store::redis::recovery::model::Evicted;
use crate::testing::clock::{MS, S, Time};

/// The time span within which clients start and faults begin.
const SPAN: Time = 25 * S;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Run,
    /// A run with `--on-lost pause`.
    Pauses,
    /// `--hold-at-least`: the key is kept for this long after the command.
    Keeps(Time),
    /// `acquire`, and `release` after the work, unless the lease has ended.
    Acquires,
    /// A nested run, which adopts the claim of the client with this index.
    Adopts(usize),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Spec {
    pub(super) role: Role,
    pub(super) limit: u32,
    pub(super) ttl: Time,
    pub(super) wait: Option<Duration>,
    pub(super) work: Time,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Flush,
    Evict(Evicted),
    /// The replica receives nothing more.
    ReplicaLags,
    /// The server is down for this long, and comes back empty or as the replica.
    Replace {
        down: Time,
        is_empty: bool,
    },
    /// For this long, the server is flushed after every request.
    Storm(Time),
    Kill(usize),
    Cut(usize, Time),
}

#[derive(Debug)]
pub(super) struct Plan {
    pub(super) clients: Vec<Spec>,
    /// When each client starts. An adopter's time counts from the start of its owner's command.
    pub(super) births: Vec<Time>,
    pub(super) faults: Vec<(Time, Fault)>,
    pub(super) grace: Time,
    pub(super) is_volatile: bool,
    /// Whether permits ask for slots.
    pub(super) has_slots: bool,
    /// One-way latency.
    pub(super) latency: Time,
    /// The probability that a message is lost, and also that it is delayed, in parts per million.
    pub(super) fault_ppm: u64,
}

impl Plan {
    pub(super) fn of(random: &mut Random) -> Self {
        let mut plan = Self {
            clients: Vec::new(),
            births: Vec::new(),
            faults: Vec::new(),
            grace: random.pick(&[3 * S, 3 * S, 10 * S]),
            is_volatile: random.one_in(3),
            has_slots: false,
            latency: random.pick(&[MS / 5, 2 * MS, 10 * MS]),
            fault_ppm: random.pick(&[0, 0, 20_000]),
        };
        let is_crowd = random.one_in(20);
        let count = if is_crowd { 13 } else { random.between(2, 7) };
        let mixtures = [&[1_u32][..], &[1], &[1], &[0, 0, 1], &[2], &[3], &[1, 0, 2, 3]];
        let limits = if is_crowd { &[10][..] } else { random.pick(&mixtures) };
        let ttls = random.pick(&[&[2, 3][..], &[5], &[10], &[30], &[3, 10, 30]]);
        let work = if is_crowd { 20 * S } else { random.pick(&[S, 4 * S, 15 * S]) };
        let span = random.pick(&[2 * S, SPAN]);
        for _ in 0..count {
            let role = match random.below(10) {
                0 | 1 => Role::Pauses,
                2 => Role::Keeps(random.below(20 * S)),
                3 => Role::Acquires,
                _ => Role::Run,
            };
            let wait = random.pick(&[None, None, None, None, Some(Duration::ZERO), Some(Duration::from_secs(4))]);
            let work = random.skewed(work).min(40 * S);
            let spec = Spec { role, limit: random.pick(limits), ttl: random.pick(ttls) * S, wait, work };
            plan.add(random, spec, span);
        }
        plan.lose_data(random);
        plan.has_slots = random.one_in(2);
        if random.one_in(2) {
            plan.flush_before_releases();
        }
        plan
    }

    fn add(&mut self, random: &mut Random, spec: Spec, span: Time) {
        let at = self.clients.len();
        let born = random.below(span);
        self.clients.push(spec);
        self.births.push(born);
        if random.one_in(8) {
            self.faults.push((born + random.below(SPAN), Fault::Kill(at)));
        }
        if random.one_in(4) {
            let time = random.pick(&[2 * S, spec.ttl, 40 * S]);
            self.faults.push((born + random.below(SPAN / 2), Fault::Cut(at, random.skewed(time).min(80 * S))));
        }
        if spec.role == Role::Run && random.one_in(6) {
            self.clients.push(Spec { role: Role::Adopts(at), ..spec });
            self.births.push(random.below(spec.work));
        }
    }

    /// Schedules a flush at the end of each `acquire`, so that `release` finds nothing while a waiter knows the claim.
    fn flush_before_releases(&mut self) {
        let acquirers = self.clients.iter().zip(&self.births).filter(|(spec, _)| spec.role == Role::Acquires);
        self.faults.extend(acquirers.map(|(spec, born)| (born + spec.work, Fault::Flush)));
    }

    fn lose_data(&mut self, random: &mut Random) {
        let kinds = random.pick(&[&[][..], &[0], &[1], &[1], &[2], &[3], &[0, 1, 2, 3], &[0, 1, 2, 3, 4]]);
        let count = if kinds.is_empty() { 0 } else { random.pick(&[1, 1, 2, 6]) };
        for _ in 0..count {
            let at = random.below(SPAN);
            let down = random.skewed(700 * MS).min(6 * S);
            match random.pick(kinds) {
                0 => self.faults.push((at, Fault::Flush)),
                1 => {
                    let share = random.pick(&[20, 50, 100]);
                    let keys = Evicted::ALL.into_iter().map(|key| random.percent(share).then_some(key));
                    self.faults.extend(keys.flatten().map(|key| (at, Fault::Evict(key))));
                }
                2 => self.faults.push((at, Fault::Replace { down, is_empty: true })),
                3 => {
                    self.faults.push((at.saturating_sub(random.skewed(3 * S)), Fault::ReplicaLags));
                    self.faults.push((at, Fault::Replace { down, is_empty: false }));
                }
                _ if random.one_in(2) => self.faults.push((at, Fault::Storm(40 * S))),
                _ => self.faults.extend((0..30).map(|turn| (at + turn * 1800 * MS, Fault::Flush))),
            }
        }
    }
}
