//! Keys that have data or other locks below them.

use kit::{Etcd, Fate, Proxy, TestStore as _, etcd_url, open};

use super::Fixture;
use crate::store::support::StoreExt as _;

/// Puts an `x` at each name that this format makes of a number up to `count`.
fn fill(etcd: &Etcd, format: &str, count: u32) {
    for from in (1..count).step_by(100) {
        let script = format!("(echo; seq -f 'put {format} x' {from} {}; echo; echo) | \"$@\"", from + 99);
        etcd.client(&["txn"]).under(&["sh", "-c", &script, "sh"]).done().code(0);
    }
}

#[test]
#[ignore = "needs etcd"]
fn data_and_longer_keys_under_a_key_do_not_hold_it() {
    let etcd = Etcd::start();
    let mut store = open(&etcd.url()).0;
    etcd.etcdctl("put job/config x");
    fill(&etcd, "data/%g", 1200);
    store.acquire("job/daily", 1);
    store.acquire("job", 2);
    store.acquire("data", 3);
    assert_eq!(store.names(None), ["data", "job", "job/daily"]);
}

#[test]
#[ignore = "needs etcd"]
fn a_key_is_free_although_data_arrives_between_any_two_requests() {
    let fixture = Fixture::new();
    fill(&fixture.store, "queue/%g", 100);
    let put = std::sync::Mutex::new((fixture.store.client(&[]), 0));
    let proxy = Proxy::on_requests(fixture.store.port, move |_, request| {
        if request.starts_with(b"POST /v3/kv/txn") {
            let (client, count) = &mut *put.lock().unwrap();
            *count += 1;
            let mut command = client.sibling("etcdctl");
            command.0.args(client.0.get_args()).args(["put", &format!("queue/new{count}"), "x"]);
            command.done().code(0);
        }
        Fate::Pass
    });
    fixture.run("queue", &["-qn", "--url", &etcd_url(&[proxy.port()]), "echo", "ran"]).done().is(0, "ran\n");
}

#[test]
#[ignore = "needs etcd"]
fn a_key_above_more_data_than_a_reply_holds_is_locked_and_inspected() {
    let fixture = Fixture::new();
    fill(&fixture.store, "big/small%g", 100);
    fixture.write("value", "x".repeat(1 << 20));
    for at in 0..26 {
        let value = std::fs::File::open(fixture.path("value")).unwrap();
        fixture.store.client(&["put", &format!("big/17351200000{at:02}")]).stdin(value).done().code(0);
    }
    let _holder = fixture.holder("big", &["-qn", "--label=first", "sleep", "600"]);
    fixture.run("big", &["-qn", "true"]).done().assert_message(75, &["(sleep, first)"]);
}

#[test]
#[ignore = "needs etcd"]
fn a_key_that_is_named_after_its_lease_and_has_data_holds_but_is_not_removed() {
    let fixture = Fixture::new();
    let lease = fixture.store.etcdctl("lease grant 600").split(' ').nth(1).unwrap().trim_start_matches('0').to_owned();
    fixture.store.etcdctl(&format!("put --lease={lease} job/{lease} leader"));
    fixture.run("job", &["-n", "true"]).done().code(75);
    fixture.rlock(["force-release", "-y", "--now", "job"]).done().assert_message(1, &["does not remove"]);
    assert!(fixture.store.etcdctl("get --prefix job/").contains("leader"));
}

#[test]
#[ignore = "needs etcd"]
fn an_empty_key_that_may_be_the_copy_of_a_lock_holds_but_is_not_removed() {
    let fixture = Fixture::new();
    let name = "job/694d7a1b2c3d4e5f";
    fixture.store.client(&["put", name, ""]).done().code(0);
    fixture.run("job", &["-n", "true"]).done().code(75);
    fixture.rlock(["force-release", "-y", "--now", "job"]).done().assert_message(1, &[name, "does not remove"]);
    assert!(fixture.store.etcdctl("get --prefix job/").contains(name));
}

#[test]
#[ignore = "needs etcd"]
fn nothing_that_a_longer_key_leaves_blocks_etcdctl_on_its_parent() {
    let fixture = Fixture::new();
    let acquire = || fixture.rlock(["acquire", "-k", "deploy/web", "--ttl=30m"]).done().code(0).stdout;
    fixture.rlock(["release", acquire().trim()]).done().is(0, "");
    acquire();
    let waiter = fixture.waiter("deploy/web", 1, &["-q", "true"]);
    let claim = fixture.inspect("deploy/web").queue[0].id.to_string();
    fixture.rlock(["force-release", "-y", "--claim", &claim, "deploy/web"]).done().code(0);
    waiter.done().assert_message(75, &["removed this run from the queue"]);
    fixture.rlock(["force-release", "-y", "deploy/web"]).done().code(0);
    fixture.run("deploy/web", &["--once=a", "true"]).done().is(0, "");
    fixture.rlock(["doctor", "-k", "deploy"]).done().code(0);
    assert_eq!(fixture.store.etcdctl("get --prefix deploy"), "");
    fixture.store.etcdctl("lock deploy true");
}
