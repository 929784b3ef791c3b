//! What the script does when a real server has lost data, has just started, or may evict.

use std::time::Duration;

use kit::{Calls as _, Server, TTL, acquire_request, ample, id, key, renew_request, until};
use redis::FromRedisValue;
use rlock::claim::{AcquireRequest, AcquireResult, ClaimOptions, Limit, Op, OpResult, RenewRequest, RenewResult};
use rlock::job::LogEvent;
use rlock::store::StoreErrorKind::Unavailable;
use rlock::store::redis::layout::side_key;
use rlock::store::{Backend, OpRequest, Recovery, StoreError, StoreResult};

use crate::store::support::{StoreExt as _, run};

const JOB: &str = "job";
const HOUR: Duration = Duration::from_secs(3600);
const HOUR_MS: i64 = 3_600_000;
const VOLATILE: [&str; 1] = ["maxmemory-policy volatile-lru"];

fn open(server: &Server, grace: Duration) -> Box<dyn Backend> {
    let mut store = kit::open(&server.url()).0;
    store.set_grace(grace);
    store
}

fn side(name: &str) -> String {
    side_key(&key(JOB), name)
}

fn query<T: FromRedisValue>(server: &Server, args: &[&str]) -> T {
    redis::Cmd::new().arg(args).query(&mut server.connect()).unwrap()
}

fn keys_without_ttl(server: &Server) -> Vec<String> {
    let mut names: Vec<String> = query(server, &["KEYS", "*"]);
    names.sort();
    names.into_iter().filter(|name| query::<i64>(server, &["PTTL", name]) == -1).collect()
}

/// The worst that a volatile policy can do.
fn evict_all(server: &Server) {
    let kept = keys_without_ttl(server);
    for name in query::<Vec<String>>(server, &["KEYS", "*"]).iter().filter(|name| !kept.contains(name)) {
        run(server, &["DEL", name]);
    }
}

fn acquire_with(store: &mut dyn Backend, claim: u128, limit: u32, wait: bool) -> AcquireResult {
    store
        .send_acquire(&key(JOB), &AcquireRequest { limit: Limit::of(limit), ..acquire_request(claim, wait) }, ample())
        .unwrap()
}

#[track_caller]
fn share(store: &mut dyn Backend, claim: u128, limit: u32) {
    expect!(acquire_with(store, claim, limit, false), AcquireResult::Granted { .. });
}

/// Returns whether the renewal has restored the claim, and what the store says of its recovery.
#[track_caller]
fn renews(store: &mut dyn Backend, request: RenewRequest) -> (bool, Option<Recovery>) {
    let outcome = store.apply(OpRequest::new(&key(JOB), &Op::Renew(request)), ample());
    expect!(outcome.result, Ok(OpResult::Renew(RenewResult::Renewed { restored, .. })) => (restored, outcome.recovery))
}

#[track_caller]
fn reclaims(store: &mut dyn Backend, claim: u128) -> Option<Recovery> {
    expect!(renews(store, renew_request(claim)), (true, recovery) => recovery)
}

#[track_caller]
fn is_deferred(reply: StoreResult<impl std::fmt::Debug>) {
    expect!(reply, Err(StoreError { kind: Unavailable, text, .. }) if text.contains("--recovery-grace"));
}

/// Makes `server` a replica of a new server, and then a master again.
fn promote(server: &Server) {
    let master = Server::with(&["repl-diskless-sync-delay 0"]);
    run(server, &["REPLICAOF", "127.0.0.1", &master.port().to_string()]);
    until("it has synced", || query::<String>(server, &["INFO", "replication"]).contains("master_link_status:up"));
    run(server, &["REPLICAOF", "NO", "ONE"]);
}

#[test]
#[ignore = "needs Redis"]
fn pinned_holders_outlast_the_eviction_of_every_key_with_a_ttl() {
    for limit in [1, 2] {
        let server = Server::with(&VOLATILE);
        let store = &mut *open(&server, Duration::ZERO);
        for claim in 1..=limit {
            share(store, claim.into(), limit);
        }
        let holders = store.status(JOB).holders;
        assert_eq!(keys_without_ttl(&server), [side("log-open"), side("pins")]);
        evict_all(&server);
        expect!(acquire_with(store, 3, limit, false), AcquireResult::Busy { holders: found, .. } => assert_eq!(found, holders));
        assert!(query::<i64>(&server, &["PTTL", JOB]) > 0, "other clients see a key with a TTL");
        for claim in 1..=limit {
            assert_eq!(renews(store, renew_request(claim.into())), (false, None));
            store.release(JOB, claim.into());
        }
        assert_eq!(keys_without_ttl(&server), [""; 0]);
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_kept_claim_stays_pinned() {
    let server = Server::with(&VOLATILE);
    let store = &mut *open(&server, Duration::ZERO);
    store.acquire(JOB, 1);
    store.send_finish(&key(JOB), id(1), HOUR, TTL, ample()).unwrap();
    run(&server, &["DEL", JOB]);
    expect!(store.try_acquire(JOB, 2), Ok(AcquireResult::Busy { count: 1, .. }));
}

#[test]
#[ignore = "needs Redis"]
fn a_shared_holder_whose_token_was_evicted_is_not_taken_for_overtaken() {
    let server = Server::with(&VOLATILE);
    let store = &mut *open(&server, Duration::ZERO);
    let token = store.acquire(JOB, 1);
    store.release(JOB, 1);
    share(store, 2, 0);
    run(&server, &["DEL", &side("token")]);
    until("the token's millisecond has passed", || store.status(JOB).now_ms > token / 1000);
    expect!(acquire_with(store, 3, 0, false), AcquireResult::Granted { token: 0, .. });
    store.try_renew(JOB, 2).unwrap();
    run(&server, &["DEL", JOB]);
    expect!(store.try_acquire(JOB, 4), Ok(AcquireResult::Busy { count: 2, .. }));
}

#[test]
#[ignore = "needs Redis"]
fn the_pins_of_a_crash_never_block_and_go_with_the_next_claim() {
    let server = Server::with_own_clock(&VOLATILE);
    let crashed = &mut *open(&server, Duration::ZERO);
    crashed.acquire(JOB, 1);
    crashed.enqueue(JOB, 2);
    server.step_clock(HOUR_MS);
    assert_eq!(keys_without_ttl(&server), [side("log-open"), side("pins")]);
    assert_eq!(query::<u64>(&server, &["HLEN", &side("pins")]), 3, "the two claims and their date");
    let next = &mut *open(&server, Duration::ZERO);
    next.acquire(JOB, 3);
    next.release(JOB, 3);
    assert_eq!(keys_without_ttl(&server), [side("log-totals")], "only the failure of the crashed run stays");
}

#[test]
#[ignore = "needs Redis"]
fn every_key_has_a_ttl_under_any_other_policy() {
    let server = Server::start();
    promote(&server);
    let store = &mut *open(&server, Duration::ZERO);
    share(store, 1, 0);
    store.enqueue(JOB, 2);
    run(&server, &["FLUSHALL"]);
    store.enqueue(JOB, 2);
    is_deferred(open(&server, HOUR).send_acquire(
        &key(JOB),
        &AcquireRequest { limit: Limit::SHARED, ..acquire_request(3, false) },
        ample(),
    ));
    assert_eq!(query::<u64>(&server, &["EXISTS", &side("awaited"), &side("promoted")]), 2);
    assert_eq!(keys_without_ttl(&server), [""; 0]);
}

#[test]
#[ignore = "needs Redis"]
fn a_server_that_has_just_started_only_lets_holders_reclaim() {
    let mut server = Server::with_own_clock(&[]);
    server.step_clock(2 * HOUR_MS);
    let holder = &mut *open(&server, HOUR);
    let new = &mut *open(&server, HOUR);
    let token = holder.acquire(JOB, 1);
    server.restart();
    let outcome = new.apply(OpRequest::new(&key(JOB), &Op::Acquire(acquire_request(2, false))), ample());
    is_deferred(outcome.result);
    assert_eq!(outcome.recovery, Some(Recovery::Grace));
    until("the holder has noticed", || !holder.is_up());
    assert_eq!(reclaims(holder, 1), None, "nobody else can have held the key");
    expect!(new.try_acquire(JOB, 2), Ok(AcquireResult::Busy { holders, .. }) => assert_eq!(holders[0].token, token));
    holder.release(JOB, 1);
    is_deferred(new.try_acquire(JOB, 2));
    server.step_clock(4 * HOUR_MS);
    assert!(new.acquire(JOB, 2) > token);
}

#[test]
#[ignore = "needs Redis"]
fn a_promotion_starts_a_grace() {
    // With its backlog, it would forget the promotion after a step of its clock.
    let server = Server::with_own_clock(&["repl-backlog-ttl 0"]);
    server.step_clock(2 * HOUR_MS);
    let store = &mut *open(&server, HOUR);
    store.acquire("before", 1);
    promote(&server);
    is_deferred(store.try_acquire(JOB, 2));
    server.step_clock(2 * HOUR_MS + HOUR_MS / 2);
    is_deferred(store.try_acquire(JOB, 2));
    is_deferred(open(&server, HOUR).try_acquire("early", 3));
    server.step_clock(3 * HOUR_MS + HOUR_MS / 4);
    store.acquire(JOB, 2);
    // It has passed for all keys, but not for a longer grace, or for the next promotion.
    open(&server, HOUR).acquire("early", 3);
    open(&server, HOUR).acquire("late", 4);
    is_deferred(open(&server, 2 * HOUR).try_acquire("longer", 5));
    promote(&server);
    is_deferred(open(&server, HOUR).try_acquire("next", 6));
}

#[test]
#[ignore = "needs Redis"]
fn a_server_that_has_written_much_since_its_promotion_has_no_grace() {
    let server = Server::with_own_clock(&[]);
    server.step_clock(HOUR_MS);
    promote(&server);
    let store = &mut *open(&server, Duration::from_secs(3));
    is_deferred(store.try_acquire("early", 1));
    // As if over a long time: these writes do not raise the rate of input.
    run(&server, &["EVAL", "redis.call('SET', KEYS[1], string.rep('x', 8000000))", "1", "cache"]);
    store.acquire(JOB, 2);
}

#[test]
#[ignore = "needs Redis"]
fn without_the_right_to_info_there_is_no_grace_and_no_pin() {
    let server = Server::with(&VOLATILE);
    run(&server, &["ACL", "SETUSER", "default", "-info"]);
    let store = &mut *open(&server, HOUR);
    store.acquire(JOB, 1);
    store.enqueue(JOB, 2);
    assert_eq!(keys_without_ttl(&server), [""; 0]);
    run(&server, &["FLUSHALL"]);
    assert_eq!(store.enqueue(JOB, 2), 1, "a waiter is a witness all the same");
    reclaims(store, 1);
}

#[test]
#[ignore = "needs Redis"]
fn the_first_waiter_puts_back_more_than_eight_holders() {
    for (returning, is_free) in [(9, false), (10, true)] {
        let server = Server::start();
        let store = &mut *open(&server, Duration::ZERO);
        for claim in 1..=10 {
            share(store, claim, 0);
        }
        store.enqueue(JOB, 11);
        run(&server, &["FLUSHALL"]);
        expect!(acquire_with(store, 11, 1, true), AcquireResult::Waiting { count: 10, .. });
        for claim in 1..=returning {
            reclaims(store, claim);
        }
        for claim in 1..=returning {
            store.release(JOB, claim);
        }
        assert_eq!(matches!(acquire_with(store, 11, 1, true), AcquireResult::Granted { .. }), is_free, "{returning}");
    }
}

#[test]
#[ignore = "needs Redis"]
fn holders_that_no_waiter_could_name_are_awaited_until_they_have_released() {
    let server = Server::with_own_clock(&[]);
    server.step_clock(2 * HOUR_MS);
    let store = &mut *open(&server, HOUR);
    for claim in 1..=101 {
        let request = AcquireRequest { limit: Limit::SHARED, ttl_ms: 86_400_000, ..acquire_request(claim, false) };
        store.send_acquire(&key(JOB), &request, ample()).unwrap();
    }
    store.enqueue(JOB, 200);
    run(&server, &["FLUSHALL"]);
    expect!(acquire_with(store, 200, 1, true), AcquireResult::Waiting { count: 100, .. });
    for claim in 1..=100 {
        store.release(JOB, claim);
    }
    server.step_clock(3 * HOUR_MS);
    expect!(acquire_with(store, 200, 1, true), AcquireResult::Waiting { count: 0, .. });
    store.release(JOB, 101);
    store.acquire(JOB, 200);
}

#[test]
#[ignore = "needs Redis"]
fn a_peer_that_comes_first_does_not_hide_a_flush_from_a_waiter() {
    for (limit, waiters_limit) in [(0, 1), (2, 2)] {
        let server = Server::with_own_clock(&[]);
        let store = &mut *open(&server, Duration::ZERO);
        let short = AcquireRequest { limit: Limit::of(limit), ttl_ms: 5000, ..acquire_request(1, false) };
        store.send_acquire(&key(JOB), &short, ample()).unwrap();
        share(store, 2, limit);
        expect!(acquire_with(store, 3, waiters_limit, true), AcquireResult::Waiting { count: 2, .. });
        // The lease that the waiter saw is over, but claim 1 may have renewed it.
        server.step_clock(5000);
        run(&server, &["FLUSHALL"]);
        reclaims(store, 2);
        store.release(JOB, 2);
        expect!(acquire_with(store, 3, waiters_limit, true), AcquireResult::Waiting { .. });
        server.step_clock(10_000);
        expect!(acquire_with(store, 3, waiters_limit, true), AcquireResult::Granted { .. });
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_lease_that_was_renewed_unseen_between_two_losses_is_awaited() {
    let server = Server::with_own_clock(&[]);
    let store = &mut *open(&server, Duration::ZERO);
    let ttl_ms = i64::try_from(TTL.as_millis()).unwrap();
    share(store, 1, 1);
    expect!(acquire_with(store, 2, 1, true), AcquireResult::Waiting { .. });
    run(&server, &["FLUSHALL"]);
    expect!(acquire_with(store, 2, 1, true), AcquireResult::Waiting { count: 1, .. });
    server.step_clock(ttl_ms / 2);
    reclaims(store, 1);
    run(&server, &["FLUSHALL"]);
    expect!(acquire_with(store, 2, 1, true), AcquireResult::Waiting { count: 1, .. });
    // The entry that the waiter saw is over, but the renewed lease is not.
    server.step_clock(ttl_ms);
    expect!(acquire_with(store, 2, 1, true), AcquireResult::Waiting { .. });
    server.step_clock(ttl_ms * 2);
    expect!(acquire_with(store, 2, 1, true), AcquireResult::Granted { .. });
}

#[test]
#[ignore = "needs Redis"]
fn the_first_use_of_a_key_is_no_loss_after_the_clock_is_set_back() {
    let server = Server::with_own_clock(&[]);
    let store = &mut *open(&server, Duration::ZERO);
    server.step_clock(3000);
    let short = AcquireRequest { limit: Limit::SHARED, ttl_ms: 5000, ..acquire_request(1, false) };
    store.send_acquire(&key(JOB), &short, ample()).unwrap();
    server.step_clock(0);
    store.enqueue(JOB, 2);
    server.step_clock(5000);
    expect!(acquire_with(store, 2, 1, true), AcquireResult::Granted { .. });
}

#[test]
#[ignore = "needs Redis"]
fn a_shared_holder_reclaims_its_lost_hash_and_the_others_are_awaited() {
    let server = Server::start();
    let store = &mut *open(&server, Duration::ZERO);
    share(store, 1, 2);
    share(store, 2, 2);
    run(&server, &["DEL", &side("holders")]);
    reclaims(store, 1);
    expect!(acquire_with(store, 3, 2, false), AcquireResult::Busy { count: 1, .. });
    reclaims(store, 2);
}

#[test]
#[ignore = "needs Redis"]
fn a_grant_that_was_served_past_a_missing_holder_is_withdrawn_for_good() {
    let server = Server::start();
    let store = &mut *open(&server, Duration::ZERO);
    store.acquire(JOB, 1);
    store.enqueue(JOB, 2);
    run(&server, &["DEL", JOB]);
    // The newcomer's acquire request serves claim 2, which it then takes for the holder.
    for (claim, holder) in [(3, 2), (2, 1), (3, 1), (2, 1)] {
        let result = acquire_with(store, claim, 1, true);
        expect!(result, AcquireResult::Waiting { holders, .. } => assert_eq!(holders[0].id, id(holder), "{claim}"));
    }
    run(&server, &["DEL", JOB]);
    reclaims(store, 1);
}

#[test]
#[ignore = "needs Redis"]
fn a_grant_that_is_put_back_before_it_was_confirmed_gets_a_new_token() {
    let server = Server::start();
    let store = &mut *open(&server, Duration::ZERO);
    // Its owner has not read the reply.
    let old = open(&server, Duration::ZERO).acquire(JOB, 1);
    store.enqueue(JOB, 2);
    run(&server, &["FLUSHALL"]);
    store.enqueue(JOB, 2);
    assert!(store.acquire(JOB, 1) > old);
}

#[test]
#[ignore = "needs Redis"]
fn a_permit_without_a_process_is_put_back_and_leaves_the_others_free() {
    let server = Server::with_own_clock(&[]);
    let store = &mut *open(&server, Duration::ZERO);
    let acquired =
        AcquireRequest { limit: Limit::of(2), process: false, ttl_ms: 86_400_000, ..acquire_request(1, false) };
    store.send_acquire(&key(JOB), &acquired, ample()).unwrap();
    share(store, 2, 2);
    expect!(acquire_with(store, 3, 2, true), AcquireResult::Waiting { count: 2, .. });
    run(&server, &["FLUSHALL"]);
    expect!(acquire_with(store, 3, 2, true), AcquireResult::Waiting { count: 2, .. });
    store.release(JOB, 2);
    server.step_clock(HOUR_MS);
    share(store, 4, 2);
    expect!(acquire_with(store, 5, 2, false), AcquireResult::Busy { count: 2, .. });
}

#[test]
#[ignore = "needs Redis"]
fn an_unproven_reclaim_is_in_the_log_and_the_totals() {
    let server = Server::start();
    let store = &mut *open(&server, Duration::ZERO);
    store.acquire(JOB, 1);
    for _ in 0..2 {
        run(&server, &["DEL", JOB]);
        assert_eq!(reclaims(store, 1), Some(Recovery::UnprovenReclaim));
    }
    let history = store.history(&[key(JOB)], 10, ample()).unwrap().remove(0);
    let restored = history.entries.iter().filter(|entry| entry.event == LogEvent::Restored);
    assert_eq!(restored.map(|entry| entry.outcome.as_deref()).collect::<Vec<_>>(), [Some("unproven"); 2]);
    assert_eq!(history.totals.unproven_reclaims, 2);
}

#[test]
#[ignore = "needs Redis"]
fn an_expiry_or_a_release_is_no_loss() {
    let server = Server::with_own_clock(&[]);
    let store = &mut *open(&server, Duration::ZERO);
    store.acquire(JOB, 1);
    store.enqueue(JOB, 2);
    store.release(JOB, 1);
    let token = Some(store.acquire(JOB, 2));
    store.enqueue(JOB, 3);
    server.step_clock(HOUR_MS);
    // The client still counts on its lease, like one whose request was delayed.
    assert_eq!(renews(store, RenewRequest { token, ..renew_request(2) }), (true, None));
    server.step_clock(2 * HOUR_MS);
    store.acquire(JOB, 3);
}

#[test]
#[ignore = "needs Redis"]
fn an_expiry_is_no_loss_after_the_clock_is_set_back() {
    let server = Server::with_own_clock(&[]);
    let store = &mut *open(&server, Duration::ZERO);
    let short = AcquireRequest { ttl_ms: 5000, ..acquire_request(1, false) };
    store.send_acquire(&key(JOB), &short, ample()).unwrap();
    store.enqueue(JOB, 2);
    server.step_clock(5000);
    expect!(store.try_acquire(JOB, 3), Ok(AcquireResult::Busy { holders, .. }) => assert_eq!(holders[0].id, id(2)));
    // The lease that claim 2 saw seems to be running again.
    server.step_clock(0);
    store.acquire(JOB, 2);
}

#[test]
#[ignore = "needs Redis"]
fn after_the_clock_is_set_back_no_waiter_takes_a_slot_from_its_holder() {
    let server = Server::with_own_clock(&[]);
    let store = &mut *open(&server, Duration::from_millis(1));
    let mut request = |claim, ttl_ms| {
        let metadata = ClaimOptions { wants_slot: true, ..ClaimOptions::default() }.applied_to("");
        let request = AcquireRequest { limit: Limit::of(2), ttl_ms, metadata, ..acquire_request(claim, true) };
        store.send_acquire(&key(JOB), &request, ample()).unwrap()
    };
    server.step_clock(2 * HOUR_MS);
    for (claim, ttl_ms) in [(1, 5000), (2, 60_000), (3, 60_000), (4, 60_000)] {
        request(claim, ttl_ms);
    }
    // Claim 1 expires, and claim 3 gets its slot at what seems an earlier time. Claim 4 sees none of this.
    server.step_clock(HOUR_MS);
    expect!(request(3, 60_000), AcquireResult::Waiting { .. });
    server.step_clock(HOUR_MS + 5000);
    expect!(request(3, 60_000), AcquireResult::Granted { .. });
    expect!(request(4, 60_000), AcquireResult::Waiting { holders, .. } => {
        assert_eq!(holders.iter().map(|held| held.id).collect::<Vec<_>>(), [id(3), id(2)]);
    });
}

#[test]
#[ignore = "needs Redis"]
fn after_a_rollback_a_permit_displaces_the_holder_that_had_left_and_not_one_without_a_process() {
    let mut server = Server::with_own_clock(&[]);
    let store = &mut *open(&server, Duration::ZERO);
    let day_ms = 86_400_000;
    let permit = |claim, process| AcquireRequest {
        limit: Limit::of(2),
        process,
        ttl_ms: day_ms,
        ..acquire_request(claim, false)
    };
    store.send_acquire(&key(JOB), &permit(1, false), ample()).unwrap();
    store.send_acquire(&key(JOB), &permit(2, true), ample()).unwrap();
    run(&server, &["SAVE"]);
    store.release(JOB, 2);
    store.send_acquire(&key(JOB), &permit(3, true), ample()).unwrap();
    server.step_clock(HOUR_MS);
    server.restart();
    until("the holder has noticed", || !store.is_up());
    store.set_grace(HOUR);
    reclaims(store, 3);
    assert_eq!(store.status(JOB).holders.iter().map(|held| held.id).collect::<Vec<_>>(), [id(1), id(3)]);
}
