//! A busy key's tombstones take bounded memory, and still keep out whoever may come back.

use std::time::Duration;

use kit::{Calls as _, Directory, Server, TestStore as _, ample, id, key, record};
use rlock::claim::{AcquireRequest, AcquireResult, MANY_TOMBSTONES, Op, RenewRequest, RenewResult};
use rlock::store::{Backend, OpRequest};

use crate::store::support::StoreExt as _;

const DAY_MS: u64 = 86_400_000;

/// Runs `jobs` with a ttl of a day, evenly over the `minutes` that `skip` moves the store's clock by, ten seconds at a
/// time. Claim 0 is forced out when the key has many tombstones already.
fn churn(store: &mut dyn Backend, jobs: usize, minutes: usize, mut skip: impl FnMut()) {
    let job = key("job");
    let request = |claim| AcquireRequest { ttl_ms: DAY_MS, ..kit::acquire_request(claim, false) };
    for nth in 1..=jobs {
        let claim = if nth == MANY_TOMBSTONES + 2 { 0 } else { nth as u128 };
        expect!(store.send_acquire(&job, &request(claim), ample()), Ok(AcquireResult::Granted { .. }));
        if claim == 0 {
            store.send_release(&job, id(0), Duration::from_millis(DAY_MS), ample()).unwrap();
        }
        let id = id(claim);
        let ttl_ms = 0;
        let ending = if nth % 2 == 0 { Op::Release { id, ttl_ms } } else { Op::Finish { id, left_ms: 0, ttl_ms } };
        store.apply(OpRequest::new(&job, &ending), ample()).result.unwrap();
        if nth % (jobs / minutes / 6) == 0 {
            skip();
        }
    }
    let token = Some(store.status("job").last_token);
    for claim in [0, jobs as u128] {
        assert_eq!(store.send_acquire(&job, &request(claim), ample()), Ok(AcquireResult::Gone));
        assert_eq!(
            store.send_renew(&job, &RenewRequest { token, ..kit::renew_request(claim) }, ample()),
            Ok(RenewResult::Gone)
        );
    }
}

#[test]
#[ignore = "needs Redis"]
fn ten_jobs_a_second_on_redis() {
    let server = Server::with_own_clock(&[]);
    let mut ahead_ms = 0;
    churn(kit::open(&server.url()).0.as_mut(), 1800, 3, || {
        ahead_ms += 10_000;
        server.set_clock(ahead_ms);
    });
    let gone = "job:rlock1:gone:{job}";
    let [count, bytes]: [usize; 2] =
        [server.query(&["ZCARD", gone]), server.query(&["MEMORY", "USAGE", gone, "SAMPLES", "0"])];
    println!("{count} tombstones, {bytes} bytes");
    assert!(count <= MANY_TOMBSTONES + 1 + 600 && bytes < 128 << 10, "{count} tombstones, {bytes} bytes");
}

/// As with `acquire` and `release`: a run leaves no tombstone here at all.
#[test]
#[ignore = "slow: takes 2 s"]
fn a_job_a_second_on_the_local_store() {
    let directory = Directory::start();
    let folder = directory.path().join("keys/job");
    churn(kit::open(&directory.url()).0.as_mut(), 180, 3, || {
        record::change(&folder, |saved| {
            saved["origin_us"] = (saved["origin_us"].as_u64().unwrap() + 10_000_000).into();
        });
    });
    let count = record::state(&folder).tombstones.len();
    let bytes = record::read(&folder).unwrap().to_string().len();
    println!("{count} tombstones, {bytes} bytes");
    assert!(count <= MANY_TOMBSTONES + 1 + 60 && bytes < 16 << 10, "{count} tombstones, {bytes} bytes");
}
