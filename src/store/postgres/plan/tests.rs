//! Applies plans to in-memory tables, and compares the result with the locking rule applied to the whole state.

use std::time::Duration;

use proptest::prelude::*;

use super::*;
use crate::claim::{AcquireRequest, Memory, RenewRequest, order};
use crate::clock::BootInstant;
use crate::store::postgres::recovery::decide;

fn op(kind: u8, claim: u8) -> Op {
    let id = ClaimId::from_bits(claim.into());
    let limit = Limit::of([1, 0, 2, 0, 3][usize::from(claim % 5)]);
    let supersede = claim.is_multiple_of(3);
    let build = claim.is_multiple_of(6).then_some(claim.into());
    let options = ClaimOptions {
        wants_slot: u32::from(limit) > 1,
        supersede,
        build,
        next: claim % 7 == 1,
        ..ClaimOptions::default()
    };
    let metadata = options.applied_to("");
    match kind {
        0 | 1 => Op::Release { id, ttl_ms: 0 },
        2 => Op::Revoke { id, ttl_ms: 0 },
        3 => Op::Finish { id, left_ms: 900, ttl_ms: 0 },
        4 | 5 => Op::Renew(RenewRequest { id, limit, ttl_ms: 5000, process: true, token: None, metadata }),
        _ => Op::Acquire(AcquireRequest { id, limit, ttl_ms: 5000, process: true, wait: kind > 6, metadata }),
    }
}

/// Plans `op` from the smallest snapshot that has enough waiters.
fn plan(tables: &Snapshot, op: &Op, version: u64) -> Plan {
    let planned = |waiter_limit| {
        let mut snapshot = tables.clone();
        let mut waiters = 0;
        snapshot.rows.retain(|row| {
            waiters += usize::from(row.claim.waits.is_some());
            row.id == op.id() || row.claim.holds.is_some() || row.claim.waits.is_some() && waiters <= waiter_limit
        });
        let decision = decide(&snapshot, op, None, Duration::ZERO, BootInstant::now()).unwrap();
        has_enough_waiters(&snapshot, op, waiter_limit, &decision.state)
            .then(|| Plan::of(&snapshot, op, &decision, version))
    };
    (1..100).find_map(planned).unwrap()
}

pub(in crate::store::postgres) fn commit(
    tables: &mut Snapshot,
    Plan { conditions, header, puts, deletions, .. }: Plan,
) -> bool {
    let state = tables.state();
    let stands = conditions.key_version.is_none_or(|version| version == tables.version)
        && conditions.row_versions.iter().all(|(id, was)| tables.row(*id).map_or(ABSENT, |row| row.version) == *was)
        && conditions.most_holders.is_none_or(|most| state.holders.len() <= most)
        && conditions.least_holders.is_none_or(|least| state.holders.len() >= least)
        && conditions.most_waiters.is_none_or(|most| state.queue.len() <= most);
    if !stands {
        return false;
    }
    if let Some(header) = header {
        (tables.version, tables.header) = header;
    }
    let last = tables.rows.iter().map(|row| row.arrival).max().unwrap_or(0);
    tables.rows.retain(|row| !deletions.contains(&(row.id, row.version)) && puts.iter().all(|put| put.id != row.id));
    for (Put { id, version, arrival, claim }, nth) in puts.into_iter().zip(1..) {
        tables.rows.push(ClaimRow { id, version, arrival: arrival.unwrap_or(last + nth), claim });
    }
    tables.rows.sort_by_key(|row| (row.claim.role(), row.arrival));
    true
}

/// Does what `sql::heartbeat` does if `op` is the refresh of a waiter, and returns whether it is.
pub(in crate::store::postgres) fn heartbeat(tables: &mut Snapshot, op: &Op) -> bool {
    let until_ms = tables.now_ms() + ms(timing::HEARTBEAT);
    let own = tables.rows.iter_mut().find(|row| row.id == op.id() && matches!(op, Op::Acquire(_)));
    let Some(waiter) = own.and_then(|row| row.claim.waits.as_mut()) else { return false };
    waiter.until_ms = until_ms;
    true
}

fn steps() -> impl Strategy<Value = Vec<(u8, u8, u64, usize)>> {
    proptest::collection::vec((0..14_u8, 0..24_u8, 1..900_u64, 0..4_usize), 120)
}

proptest! {
    #![proptest_config(crate::testing::scaled_cases(256))]

    #[test]
    fn a_snapshot_has_the_effect_of_the_whole_state(steps in steps()) {
        let mut tables = Snapshot { epoch: Some(0), ..Snapshot::default() };
        let mut whole = State::default();
        let mut memory = Memory::default();
        for ((kind, claim, passed_ms, _), version) in steps.into_iter().zip(1..) {
            tables.now_us += passed_ms * 1000;
            let op = op(kind, claim);
            memory.apply(&mut whole, &op, tables.now_us);
            let plan = plan(&tables, &op, version);
            prop_assert!(commit(&mut tables, plan));
            prop_assert_eq!(&State { tombstones: whole.tombstones.clone(), ..tables.state() }, &whole);
            prop_assert_eq!(&tables.header.memory, &memory);
        }
    }

    #[test]
    fn a_heartbeat_saves_the_commit_exactly_if_that_would_change_nothing(steps in steps()) {
        let mut tables = Snapshot { epoch: Some(0), ..Snapshot::default() };
        for ((kind, claim, passed_ms, _), version) in steps.into_iter().zip(1..) {
            tables.now_us += passed_ms * 1000;
            let op = op(kind, claim);
            let is_refresh = heartbeat(&mut tables, &op);
            let before = (tables.state(), tables.header.clone());
            let plan = plan(&tables, &op, version);
            let is_heartbeat = plan.is_heartbeat_of(op.id());
            prop_assert!(commit(&mut tables, plan));
            prop_assert!(!is_refresh || is_heartbeat == (before == (tables.state(), tables.header.clone())));
        }
    }

    #[test]
    fn stale_plans_exceed_no_limit_and_cut_no_lease_short(steps in steps()) {
        let mut tables = Snapshot { epoch: Some(0), ..Snapshot::default() };
        let mut clients = HashMap::new();
        for ((kind, claim, passed_ms, client), version) in steps.into_iter().zip(1..) {
            tables.now_us += passed_ms * 1000;
            let op = op(kind, claim);
            let Some((id, stale)) = clients.insert(client, (op.id(), plan(&tables, &op, version))) else { continue };
            let before = tables.state();
            commit(&mut tables, stale);
            let State { last_token, holders, .. } = tables.state();
            let slots: Vec<_> = holders.iter().filter_map(|held| ClaimOptions::of(&held.metadata).slot).collect();
            prop_assert_eq!(order::holding(holders.iter().map(|held| held.limit)), holders.len());
            prop_assert_eq!(slots.iter().collect::<HashSet<_>>().len(), slots.len());
            prop_assert!(last_token >= before.last_token);
            for held in before.holders.iter().filter(|held| held.id != id && held.until_ms > tables.now_ms()) {
                prop_assert!(holders.contains(held));
            }
        }
    }
}
