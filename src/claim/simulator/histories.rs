//! Regression tests: histories that earlier versions of the locking rule got wrong.

use crate::claim::{
    AcquireRequest, AcquireResult, ClaimId, Entry, EventKind, Limit, ReleaseResult, RenewRequest, RenewResult,
    RevokeResult, State,
};

const A: ClaimId = ClaimId::from_bits(0xa);
const B: ClaimId = ClaimId::from_bits(0xb);
const C: ClaimId = ClaimId::from_bits(0xc);
const D: ClaimId = ClaimId::from_bits(0xd);
const TTL: u64 = 30_000;
const HOUR: u64 = 3_600_000;

/// A store of one key, and its clock.
struct Store {
    state: State,
    now_ms: u64,
    limit: Limit,
    ttl_ms: u64,
}

impl Store {
    fn with(limit: Limit, ttl_ms: u64) -> Self {
        Self { state: State::default(), now_ms: 1_000_000_000, limit, ttl_ms }
    }

    fn exclusive() -> Self {
        Self::with(Limit::EXCLUSIVE, TTL)
    }

    fn pass(&mut self, ms: u64) {
        self.now_ms += ms;
    }

    fn acquires(&mut self, id: ClaimId, wait: bool) -> AcquireResult {
        let limit = self.limit;
        let ttl_ms = self.ttl_ms;
        let metadata = String::new();
        self.state.at(self.now_ms * 1000).acquire(&AcquireRequest { id, limit, ttl_ms, process: true, wait, metadata })
    }

    fn granted(&mut self, id: ClaimId) -> u64 {
        match self.acquires(id, true) {
            AcquireResult::Granted { token, .. } => token,
            other => panic!("{id} got {other:?}"),
        }
    }

    fn waits(&mut self, id: ClaimId, place: usize) {
        let result = self.acquires(id, true);
        assert!(matches!(result, AcquireResult::Waiting { position, .. } if position == place), "{result:?}");
    }

    fn renews(&mut self, id: ClaimId, token: u64) -> RenewResult {
        let limit = self.limit;
        let ttl_ms = self.ttl_ms;
        let token = Some(token);
        let renew = RenewRequest { id, limit, ttl_ms, process: true, token, metadata: String::new() };
        self.state.at(self.now_ms * 1000).renew(&renew)
    }

    fn releases(&mut self, id: ClaimId) -> ReleaseResult {
        self.state.at(self.now_ms * 1000).release(id, self.ttl_ms)
    }

    fn finishes(&mut self, id: ClaimId, left_ms: u64) -> RenewResult {
        self.state.at(self.now_ms * 1000).finish(id, left_ms, self.ttl_ms)
    }

    fn revoked(&mut self, id: ClaimId) -> RevokeResult {
        self.state.at(self.now_ms * 1000).revoke(id, self.ttl_ms)
    }

    fn holders(&mut self) -> Vec<ClaimId> {
        self.state.at(self.now_ms * 1000).serve();
        self.state.holders.iter().map(|held| held.id).collect()
    }

    fn evicted(&mut self) {
        self.state.holders.clear();
    }
}

fn restored(ttl_ms: u64) -> RenewResult {
    RenewResult::Renewed { left_ms: ttl_ms, restored: true }
}

#[test]
fn a_late_renewal_after_a_finish_restores_nothing() {
    let mut store = Store::exclusive();
    let token = store.granted(A);
    assert_eq!(store.finishes(A, 5_000), RenewResult::Renewed { left_ms: 5_000, restored: false });
    store.pass(5_001);
    assert_eq!(store.renews(A, token), RenewResult::Gone);
    assert!(store.holders().is_empty());
}

#[test]
fn a_renewal_in_flight_does_not_restore_a_revoked_and_evicted_claim() {
    let mut store = Store::exclusive();
    let token = store.granted(A);
    assert_eq!(store.revoked(A), RevokeResult::Revoked { left_ms: TTL });
    store.evicted();
    assert_eq!(store.renews(A, token), RenewResult::Revoked);
    // The revocation also applies to a claim that the store does not currently know.
    let mut store = Store::exclusive();
    let token = store.granted(A);
    store.evicted();
    assert_eq!(store.revoked(A), RevokeResult::Unknown);
    assert_eq!(store.renews(A, token), RenewResult::Revoked);
    store.pass(TTL + 60_000);
    assert_eq!(store.renews(A, token), restored(TTL));
}

#[test]
fn permits_are_all_restored() {
    let mut store = Store::with(Limit::of(3), TTL);
    let tokens = [A, B, C].map(|id| store.granted(id));
    store.evicted();
    for (id, token) in [A, B, C].into_iter().zip(tokens) {
        assert_eq!(store.renews(id, token), restored(TTL));
    }
    assert_eq!(store.holders(), [A, B, C]);
}

#[test]
fn a_tombstone_outlives_a_lease_of_an_hour() {
    let mut store = Store::with(Limit::EXCLUSIVE, HOUR);
    let token = store.granted(A);
    assert!(matches!(store.releases(A), ReleaseResult::Held(_)));
    for _ in 0..59 {
        store.pass(61_000);
        assert_eq!(store.renews(A, token), RenewResult::Gone);
        assert_eq!(store.acquires(A, true), AcquireResult::Gone);
    }
    // A released claim must be refused for its whole lease, even if the release request states a shorter ttl.
    let mut store = Store::with(Limit::EXCLUSIVE, HOUR);
    let token = store.granted(A);
    store.ttl_ms = 2_000;
    store.releases(A);
    store.pass(HOUR);
    assert_eq!(store.renews(A, token), RenewResult::Gone);
}

#[test]
fn a_release_blocks_a_late_acquire_that_does_not_wait() {
    let mut store = Store::exclusive();
    store.granted(B);
    assert!(matches!(store.acquires(A, false), AcquireResult::Busy { .. }), "its second request; the first is late");
    assert_eq!(store.releases(A), ReleaseResult::Unknown);
    store.releases(B);
    assert_eq!(store.acquires(A, false), AcquireResult::Gone, "the first request arrives");
    assert!(store.holders().is_empty());
}

#[test]
fn acquiring_again_keeps_the_place() {
    let mut store = Store::exclusive();
    store.granted(A);
    store.waits(B, 1);
    store.waits(C, 2);
    for _ in 0..5 {
        store.pass(5_000);
        store.waits(B, 1);
        store.waits(C, 2);
    }
    store.releases(A);
    assert_eq!(store.holders(), [B]);
    store.waits(C, 1);
}

#[test]
fn the_remaining_lease_may_exceed_the_requested_ttl() {
    let mut store = Store::exclusive();
    let token = store.granted(A);
    store.ttl_ms = 2_000;
    assert_eq!(store.renews(A, token), RenewResult::Renewed { left_ms: TTL, restored: false });
    // The longest ttl ever requested bounds the lease, even if the clock is set back.
    store.now_ms -= HOUR;
    assert_eq!(store.renews(A, token), RenewResult::Renewed { left_ms: TTL, restored: false });
    assert!(matches!(store.acquires(A, true), AcquireResult::Granted { left_ms, .. } if left_ms == TTL));
}

#[test]
fn setting_the_clock_back_extends_no_lease_and_no_heartbeat() {
    let mut store = Store::exclusive();
    store.granted(A);
    store.waits(B, 1);
    store.waits(C, 2);
    store.now_ms -= HOUR;
    // The holder and both waiters fall silent for good.
    for place in [3, 3, 1, 1, 1, 1] {
        store.waits(D, place);
        store.pass(TTL / 6);
    }
    assert!(matches!(store.acquires(D, true), AcquireResult::Granted { .. }));
}

#[test]
fn setting_the_clock_back_leaves_a_finished_lease_unchanged() {
    let mut store = Store::exclusive();
    store.granted(A);
    assert_eq!(store.finishes(A, HOUR), RenewResult::Renewed { left_ms: HOUR, restored: false });
    store.now_ms -= HOUR;
    assert!(
        matches!(store.acquires(B, true), AcquireResult::Waiting { next_expiry_ms: Some(left), .. } if left == 2 * HOUR)
    );
}

#[test]
fn a_repeated_finish_neither_shortens_nor_extends_the_lease() {
    let mut store = Store::exclusive();
    store.granted(A);
    store.finishes(A, 20_000);
    store.pass(5_000);
    assert_eq!(
        store.finishes(A, 15_000),
        RenewResult::Renewed { left_ms: 15_000, restored: false },
        "its answer was lost"
    );
    assert_eq!(
        store.finishes(A, 20_000),
        RenewResult::Renewed { left_ms: 15_000, restored: false },
        "the first one, late"
    );
    store.waits(B, 1);
    store.pass(14_999);
    store.waits(B, 1);
    store.pass(1);
    assert_eq!(store.holders(), [B]);
}

#[test]
fn finishing_a_revoked_claim_releases_it() {
    let mut store = Store::exclusive();
    store.granted(A);
    store.waits(B, 1);
    store.revoked(A);
    assert_eq!(store.finishes(A, 20_000), RenewResult::Revoked);
    assert_eq!(store.holders(), [B]);
}

#[test]
fn a_revoked_holder_keeps_its_lease_but_cannot_renew() {
    let mut store = Store::exclusive();
    let token = store.granted(A);
    store.waits(B, 1);
    store.pass(9_000);
    assert_eq!(store.revoked(A), RevokeResult::Revoked { left_ms: TTL - 9_000 });
    store.waits(B, 1);
    assert_eq!(store.renews(A, token), RenewResult::Revoked);
    assert_eq!(store.acquires(A, true), AcquireResult::Gone);
    for _ in 0..2 {
        store.pass(9_000);
        store.waits(B, 1);
    }
    store.pass(3_000);
    assert_eq!(store.holders(), [B]);
}

#[test]
fn revoking_releases_a_claim_without_a_process_unless_a_run_renewed_it() {
    let acquired = |store: &mut Store| {
        let token = store.granted(A);
        store.state.holders[0].process = false;
        token
    };
    let mut store = Store::exclusive();
    acquired(&mut store);
    assert_eq!(store.revoked(A), RevokeResult::Released);
    assert!(store.holders().is_empty());
    let mut store = Store::exclusive();
    let token = acquired(&mut store);
    store.renews(A, token);
    assert!(matches!(store.revoked(A), RevokeResult::Revoked { .. }));
}

#[test]
fn an_exclusive_waiter_is_not_starved_by_shared_ones() {
    let mut store = Store::with(Limit::SHARED, TTL);
    store.granted(A);
    store.limit = Limit::EXCLUSIVE;
    store.waits(B, 1);
    store.limit = Limit::SHARED;
    store.waits(C, 2);
    store.releases(A);
    assert_eq!(store.holders(), [B]);
    store.releases(B);
    assert_eq!(store.holders(), [C]);
}

#[test]
fn the_smallest_limit_in_force_governs() {
    let mut store = Store::with(Limit::of(3), TTL);
    store.granted(A);
    store.limit = Limit::of(2);
    store.granted(B);
    store.limit = Limit::of(3);
    store.waits(C, 1);
    store.releases(B);
    assert_eq!(store.holders(), [A, C]);
}

#[test]
fn ten_dead_waiters_cost_one_heartbeat_and_a_window() {
    let mut store = Store::exclusive();
    store.granted(A);
    for dead in 1..=10 {
        store.waits(ClaimId::from_bits(100 + dead), usize::try_from(dead).expect("small"));
    }
    store.waits(B, 11);
    store.releases(A);
    let mut waited = 0;
    while !store.holders().contains(&B) {
        store.pass(1_000);
        waited += 1_000;
        let _ = store.acquires(B, true);
        assert!(waited <= 14_000, "B still waits");
    }
}

#[test]
fn the_token_grows_despite_data_loss_and_a_lagging_clock() {
    let mut store = Store::exclusive();
    let first = store.granted(A);
    store.releases(A);
    let second = store.granted(B);
    assert_eq!(second, first + 1, "within one instant it increments");
    store.releases(B);
    store.state = State::default();
    store.pass(1);
    assert!(store.granted(C) > second, "after data loss it restarts from the clock");
}

#[test]
fn the_log_records_each_end_once() {
    let mut store = Store::exclusive();
    store.granted(A);
    store.waits(B, 1);
    let mut step = store.state.at(store.now_ms * 1000);
    step.finish(A, 0, TTL);
    let events: Vec<_> = step.events.iter().map(|event| (event.what, event.entry.id)).collect();
    assert_eq!(events, [(EventKind::Released, A), (EventKind::Served, B)]);
    let mut step = store.state.at((store.now_ms + 3_000) * 1000);
    step.serve();
    let events: Vec<(EventKind, Entry)> = step.events.drain(..).map(|event| (event.what, event.entry)).collect();
    assert!(matches!(&events[..], [(EventKind::Lost, held)] if held.id == B), "{events:?}");
}

#[test]
fn a_delayed_acquire_does_not_let_a_paused_holder_resume_after_another() {
    let mut store = Store::exclusive();
    let token = store.granted(A);
    store.pass(TTL);
    store.granted(B);
    store.releases(B);
    store.granted(A);
    assert_eq!(store.renews(A, token), RenewResult::Gone);
}

#[test]
fn a_waiter_that_left_a_quiet_key_is_remembered_for_its_ttl_and_a_minute() {
    let mut store = Store::exclusive();
    store.granted(A);
    store.waits(B, 1);
    store.state.at(store.now_ms * 1000).release(B, 0);
    store.pass(TTL + 59_000);
    assert_eq!(store.acquires(B, true), AcquireResult::Gone);
}
