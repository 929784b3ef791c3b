//! Random histories, longer than those of `explore.rs`, with more claims and mixed ttls. Only these check that every
//! reply matches the state and that every operation is idempotent.

use proptest::collection::vec;
use proptest::prelude::*;

use super::laws;
use crate::claim::{
    AcquireRequest, AcquireResult, ClaimId, Limit, Op, OpResult, ReleaseResult, RenewRequest, RenewResult,
    RevokeResult, State,
};
use crate::testing::{claim, id};

const START_MS: u64 = 1_000_000_000;
const CLAIMS: usize = 6;
/// In a renewal, a placeholder for the claim's latest token.
const GRANTED: u64 = u64::MAX;

/// Generates operations, each with the pause before it in milliseconds. [`complete`] fills in limits and tokens.
fn moves() -> impl Strategy<Value = Vec<(u64, Op)>> {
    let pause = prop_oneof![5 => Just(0), 3 => 1..1500_u64, 2 => 2000..4000_u64, 1 => 9000..12_000_u64, 1 => 60_000..100_000_u64];
    let id = (0..CLAIMS).prop_map(id);
    let ttl = prop_oneof![Just(2000_u64), Just(5000), Just(30_000)];
    let token = prop_oneof![Just(None), Just(Some(GRANTED)), any::<u32>().prop_map(|token| Some(token.into()))];
    let left = prop_oneof![Just(0), 1..40_000_u64];
    let one = (pause, id, 0..13_u8, ttl, any::<(bool, bool)>(), token, left).prop_map(
        |(pause_ms, id, kind, ttl_ms, (process, wait), token, left_ms)| {
            let limit = Limit::EXCLUSIVE;
            let metadata = String::new();
            let op = match kind {
                0..6 => Op::Acquire(AcquireRequest { id, limit, ttl_ms, process, wait, metadata }),
                6..9 => Op::Renew(RenewRequest { id, limit, ttl_ms, process, token, metadata }),
                9..11 => Op::Release { id, ttl_ms },
                11 => Op::Finish { id, left_ms, ttl_ms },
                _ => Op::Revoke { id, ttl_ms },
            };
            (pause_ms, op)
        },
    );
    vec(one, 1..60)
}

fn is_present(state: &State, id: ClaimId) -> bool {
    state.holders.iter().chain(&state.queue).any(|entry| entry.id == id)
}

/// Whether the reply matches the state after the operation.
fn shows(state: &State, now_ms: u64, op: &Op, result: &OpResult) -> bool {
    let id = op.id();
    let held = state.holders.iter().find(|held| held.id == id);
    let holds_for = |left_ms| held.is_some_and(|held| held.until_ms == now_ms + left_ms);
    let is_overtaken = |renew: &RenewRequest| renew.token.zip(held).is_some_and(|(token, held)| token < held.token);
    match (op, result) {
        (Op::Renew(renew), OpResult::Renew(renewal)) if is_overtaken(renew) && *renewal != RenewResult::Revoked => {
            *renewal == RenewResult::Gone
        }
        (Op::Acquire(request), OpResult::Acquire(AcquireResult::Granted { left_ms, .. })) => {
            holds_for(*left_ms) && *left_ms >= request.ttl_ms
        }
        (
            Op::Acquire(request),
            OpResult::Acquire(AcquireResult::Waiting { position, next_expiry_ms, count, holders }),
        ) => {
            request.wait
                && (state.queue[position - 1].id, state.queue[position - 1].until_ms) == (id, now_ms + 10_000)
                && (*count, holders) == (state.holders.len(), &state.holders)
                && *next_expiry_ms == holders.iter().map(|held| held.until_ms - now_ms).min()
        }
        (Op::Acquire(request), OpResult::Acquire(AcquireResult::Busy { holders, .. })) => {
            !request.wait && *holders == state.holders && !is_present(state, id)
        }
        (_, OpResult::Acquire(AcquireResult::Gone)) => state.tombstones.iter().any(|tombstone| tombstone.id == id),
        (Op::Renew(renew), OpResult::Renew(RenewResult::Renewed { left_ms, .. })) => {
            holds_for(*left_ms) && *left_ms >= renew.ttl_ms && held.is_some_and(|held| held.process || !renew.process)
        }
        (Op::Renew(_), OpResult::Renew(RenewResult::Revoked)) => {
            state.tombstones.iter().any(|tombstone| tombstone.id == id && tombstone.revoked)
        }
        (Op::Renew(_), OpResult::Renew(RenewResult::Gone)) => held.is_none() || !state.tombstones.is_empty(),
        (Op::Finish { left_ms: most, .. }, OpResult::Renew(RenewResult::Renewed { left_ms, .. })) => {
            left_ms <= most && (holds_for(*left_ms) || held.is_none() && *left_ms == 0)
        }
        (_, OpResult::Revoke(RevokeResult::Revoked { .. })) => held.is_some_and(|held| held.process),
        (_, OpResult::Release(ReleaseResult::Held(was) | ReleaseResult::Waited(was))) => {
            was.id == id && !is_present(state, id)
        }
        _ => !is_present(state, id),
    }
}

fn complete(op: &Op, limits: &[u32], granted: &[u64]) -> Op {
    let at = claim(op.id());
    let limit = Limit::of(limits[at]);
    match op.clone() {
        Op::Acquire(request) => Op::Acquire(AcquireRequest { limit, ..request }),
        Op::Renew(renew) => {
            let token = renew.token.map(|token| if token == GRANTED { granted[at] } else { token });
            Op::Renew(RenewRequest { limit, token, ..renew })
        }
        op => op,
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..crate::testing::scaled_cases(2000) })]

    #[test]
    fn the_laws_hold(moves in moves(), limits in vec(prop_oneof![3 => Just(1_u32), 2 => Just(0), 2 => 2..4_u32], 6)) {
        let mut state = State::default();
let mut now_ms = START_MS;
let mut granted = [0; 6];
        for (pause_ms, op) in &moves {
            now_ms += pause_ms;
            let op = complete(op, &limits, &granted);
let before = state.clone();
            let result = state.at(now_ms * 1000).apply(&op);
            if let OpResult::Acquire(AcquireResult::Granted { token, .. }) = result {
                granted[claim(op.id())] = token;
            }
            prop_assert!(shows(&state, now_ms, &op, &result), "{:?} returned {:?} and left {:#?}", op, result, state);
            let law = laws::broken(&before, &state, &op, now_ms);
            prop_assert_eq!(law, None, "{:?} turned {:#?} into {:#?}", op, before, state);
        }
    }

    /// Retrying is safe: repeating an operation at the same instant changes only how long an ended claim is remembered.
    #[test]
    fn repeating_changes_nothing(moves in moves()) {
        let mut state = State::default();
let mut now_ms = START_MS;
        for (pause_ms, op) in &moves {
            now_ms += pause_ms;
            let op = complete(op, &[0, 1, 2, 0, 1, 2], &[0; 6]);
            state.at(now_ms * 1000).apply(&op);
            let once = state.clone();
            state.at(now_ms * 1000).apply(&op);
            prop_assert_eq!((&once.holders, &once.queue, once.last_token), (&state.holders, &state.queue, state.last_token));
            let tombstones = |state: &State| state.tombstones.iter().map(|t| (t.id, t.revoked)).collect::<Vec<_>>();
            prop_assert_eq!(tombstones(&once), tombstones(&state));
        }
    }
}
