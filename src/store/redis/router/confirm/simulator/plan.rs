//! The scenario generated from one seed: a deployment, its faults, and its runs. Times are in milliseconds.

use std::ops::Range;

use kit::Random;

/// Where a host is during the split. The first master is with the minority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    Minority,
    Majority,
    /// A client that reaches every host.
    Both,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MasterFault {
    None,
    /// Packets between the sides are lost in silence.
    Split,
    /// The master also loses its connections to the replicas, as behind a firewall that rejects.
    SplitWithReset,
    Crash,
}

/// What happens to the first replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReplicaFault {
    Frozen,
    Killed,
    /// The replica is alive, but has lost its connection to the master.
    Disconnected,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Run {
    pub(super) born: u64,
    pub(super) side: Side,
    pub(super) ttl: u64,
    pub(super) is_shared: bool,
    pub(super) work: u64,
    /// For how long rlock is stopped between its grant and the start of its command.
    pub(super) stall: u64,
}

#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent choices")]
pub(super) struct Plan {
    pub(super) is_cluster: bool,
    /// The failure detection timeout: `down-after-milliseconds`, or `cluster-node-timeout`.
    pub(super) timeout: u64,
    pub(super) round_trip: u64,
    /// Each server's side of the partition, the master first.
    pub(super) servers: Vec<Side>,
    pub(super) voters: Vec<Side>,
    /// How many of the sentinels, or of the cluster's other masters, the URL names.
    pub(super) named: usize,
    pub(super) may_wait: bool,
    pub(super) may_read_contact: bool,
    pub(super) are_replicas_in_reach: bool,
    pub(super) master_fault: MasterFault,
    pub(super) outage: Range<u64>,
    pub(super) replica_fault: Option<(ReplicaFault, Range<u64>)>,
    pub(super) runs: Vec<Run>,
}

impl Plan {
    pub(super) fn of(random: &mut Random) -> Self {
        let is_cluster = random.one_in(2);
        let timeout = random.pick(if is_cluster { &[3000, 15_000] } else { &[1000, 5000] });
        let master_fault = random.pick(&[
            MasterFault::None,
            MasterFault::Crash,
            MasterFault::Split,
            MasterFault::Split,
            MasterFault::SplitWithReset,
        ]);
        let cut_at = random.between(15_000, 30_000);
        let mut servers = vec![Side::Minority, Side::Majority];
        servers.extend(random.pick(&[None, Some(Side::Majority), Some(Side::Minority)]));
        let mut voters = vec![Side::Majority; if is_cluster { 2 } else { 3 }];
        if !is_cluster && random.one_in(2) {
            voters[0] = Side::Minority;
        }
        let mut plan = Self {
            is_cluster,
            timeout,
            round_trip: random.pick(&[1, 5, 20]),
            servers,
            named: if is_cluster { voters.len() } else { random.pick(&[1, 2, 3, 3]) },
            voters,
            may_wait: random.one_in(2),
            may_read_contact: !is_cluster || random.one_in(2),
            are_replicas_in_reach: !random.one_in(4),
            master_fault,
            outage: cut_at..cut_at + random.between(500, 2 * timeout + 30_000),
            replica_fault: None,
            runs: Vec::new(),
        };
        if master_fault == MasterFault::None || random.one_in(3) {
            let fault = random.pick(&[ReplicaFault::Frozen, ReplicaFault::Killed, ReplicaFault::Disconnected]);
            // End the replica's fault before the master's outage, so that a replica can be promoted. A killed replica
            // also needs time to resync.
            let until = match (master_fault, fault) {
                (MasterFault::None, _) => cut_at + 30_000,
                (_, ReplicaFault::Killed) => cut_at - 2000,
                _ => cut_at,
            };
            plan.replica_fault = Some((fault, random.between(2000, cut_at - 1)..until));
        }
        plan.runs = (0..random.between(2, 5)).map(|_| plan.run(random)).collect();
        plan
    }

    /// Whether a replica that is already behind may be promoted. What it lacks is then left to recovery.
    pub(super) fn may_lose_writes(&self) -> bool {
        self.replica_fault.is_some() && self.master_fault != MasterFault::None
    }

    fn run(&self, random: &mut Random) -> Run {
        // If writes may be lost, the client must reach both sides: recovery needs holders to reach the new master.
        let side = if self.may_lose_writes() {
            Side::Both
        } else {
            random.pick(&[Side::Minority, Side::Majority, Side::Both])
        };
        let latest = if random.one_in(2) { self.outage.start } else { self.outage.end };
        let is_stalled = random.one_in(if self.may_lose_writes() { 3 } else { 10 });
        let longest_work = random.pick(&[2000, 90_000]);
        Run {
            born: random.below(if is_stalled { 5000 } else { latest }),
            side,
            ttl: if is_stalled { 3000 } else { random.pick(&[6000, 15_000, 30_000, 30_000, 70_000]) },
            is_shared: random.one_in(8),
            work: random.between(100, longest_work),
            stall: if is_stalled { random.between(1000, self.outage.end + 10_000) } else { 0 },
        }
    }
}
