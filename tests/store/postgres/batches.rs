//! The transaction that renews or releases many claims.

use std::sync::{Arc, Mutex};

use kit::{Fate, Proxy, after, ample, id, key, postgres_url, renew_request};
use rlock::claim::{Op, OpResult, ReleaseResult, RenewRequest};
use rlock::clock::BootInstant;
use rlock::store::{Backend, OpRequest, StoreResult};

use super::session::Session;
use super::{Fixture, has, used};
use crate::store::support::StoreExt as _;

/// Out of order. Their claims are 1 to 3.
const KEYS: [&str; 3] = ["job-c", "job-a", "job-b"];
/// What only a request that commits to a key contains.
const LOCKS_KEY: &str = "rlock_keys AS stored VALUES (";

fn holder(fixture: &Fixture) -> Box<dyn Backend> {
    let mut holder = kit::open_unlogged(&fixture.url());
    for (claim, name) in (1..).zip(KEYS) {
        holder.acquire(name, claim);
    }
    holder
}

fn renewal(claim: u128) -> Op {
    Op::Renew(RenewRequest { token: None, ..renew_request(claim) })
}

fn release(claim: u128) -> Op {
    Op::Release { id: id(claim), ttl_ms: 0 }
}

/// Sends `op` for the claim of each of [`KEYS`] in one batch.
fn apply_all(url: &str, op: fn(u128) -> Op, deadline: BootInstant) -> Vec<Option<StoreResult<OpResult>>> {
    let ops: Vec<_> = (1..).zip(KEYS).map(|(claim, name)| (key(name), op(claim))).collect();
    let batch: Vec<_> = ops.iter().map(|(key, op)| OpRequest::new(key, op)).collect();
    let outcomes = kit::open_unlogged(url).batches().unwrap().apply_all(&batch, deadline).unwrap();
    outcomes.into_iter().map(|outcome| Some(outcome?.result)).collect()
}

fn are_released(results: &[Option<StoreResult<OpResult>>]) -> Vec<bool> {
    results.iter().map(|result| matches!(result, Some(Ok(OpResult::Release(ReleaseResult::Held(_)))))).collect()
}

#[test]
#[ignore = "needs PostgreSQL and PgBouncer"]
fn a_batch_locks_its_keys_in_order_and_the_flag_of_a_pooler_last() {
    let fixture = used("");
    let _holder = holder(&fixture);
    let (_pooler, port) = fixture.store.pooler();
    let sent = Arc::new(Mutex::new(String::new()));
    let text = Arc::clone(&sent);
    let proxy = Proxy::on_requests(port, move |_, chunk| {
        text.lock().unwrap().push_str(&String::from_utf8_lossy(chunk));
        Fate::Pass
    });
    let results = apply_all(&postgres_url(&[proxy.port()]), renewal, ample());
    assert!(results.iter().all(|result| matches!(result, Some(Ok(_)))), "{results:?}");

    let sent = sent.lock().unwrap();
    let keys = ["am9iLWE=", "am9iLWI=", "am9iLWM="].map(|in_base64| format!("{LOCKS_KEY}decode('{in_base64}'"));
    let locks = keys.iter().map(String::as_str).chain(["rlock_keys SELECT ''"]);
    assert!(locks.map(|lock| sent.find(lock).unwrap()).is_sorted(), "{sent}");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_batch_hands_its_keys_over_and_leaves_out_a_claim_that_has_changed_since_its_read() {
    let fixture = used("");
    let mut other = holder(&fixture);
    other.enqueue("job-b", 4);
    let rival = Mutex::new(Some(kit::open_unlogged(&fixture.url())));
    let proxy = Proxy::on_requests(fixture.store.port, move |_, chunk| {
        if let Some(mut rival) = rival.lock().unwrap().take_if(|_| has(chunk, LOCKS_KEY)) {
            rival.release("job-a", 2);
        }
        Fate::Pass
    });
    let results = apply_all(&postgres_url(&[proxy.port()]), release, ample());
    assert_eq!(are_released(&results), [true, false, true]);
    assert_eq!(results[1], None);
    assert_eq!(other.status("job-b").holders[0].id, id(4));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_batch_does_not_keep_its_keys_locked_while_another_is() {
    let fixture = used("");
    let mut holder = holder(&fixture);
    let mut application = Session::open(&fixture.store, "shop");
    application.run("BEGIN; SELECT FROM rlock.rlock_keys WHERE key = 'job-b' FOR UPDATE");
    for result in apply_all(&fixture.url(), release, ample()) {
        expect!(result, Some(Err(error)) if error.is_transient() && error.text.contains("lock timeout"));
    }
    holder.release("job-a", 2);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_batch_has_no_answer_without_the_synchronous_standby_or_with_incomplete_tables() {
    let fixture = used("");
    let mut holder = holder(&fixture);
    let server = &fixture.store;
    let fails = |op: fn(u128) -> Op, deadline| {
        apply_all(&fixture.url(), op, deadline).iter().all(|it| matches!(it, Some(Err(_))))
    };
    server.sql("ALTER TABLE rlock.rlock_epoch DROP CONSTRAINT rlock_epoch_pkey");
    assert!(fails(release, ample()));
    server.sql("ALTER TABLE rlock.rlock_epoch ADD PRIMARY KEY (id)");
    // The tables look restored, so each claim must go alone.
    assert_eq!(apply_all(&fixture.url(), release, ample()), [None, None, None]);
    holder.try_renew("job-c", 1).unwrap();

    server.set("synchronous_standby_names", "away");
    assert!(fails(renewal, after(2000)));
}
