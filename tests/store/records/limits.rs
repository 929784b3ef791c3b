//! Folders that outgrow a reply, and servers that take only small transactions.

use kit::{Cmd, ConsulPrefix, Etcd, Fixture, ZkServer, ZooKeeper, ample, key, open, until};
use rlock::job::MOST_ENTRIES;
use rlock::store::transfer::Merge;

use super::growth::{log_failure, old_record, open_keeping};
use super::{records, tidy};
use crate::store::other_client::OtherClient;

/// Asserts the exit code and the message. A long reply may time out first, which adds a line.
#[track_caller]
fn assert_fails(command: Cmd, code: i32, parts: &[&str]) {
    let stderr = command.done().code(code).stderr;
    assert!(parts.iter().all(|part| stderr.contains(part)), "{stderr}");
}

fn large_zookeeper() -> Fixture<ZooKeeper> {
    Fixture::at(ZooKeeper::on(|dir| {
        std::fs::write(dir.join("jvm-options"), "-Xmx1g").unwrap();
        ZkServer::with(dir, "")
    }))
}

/// Creates `count` nodes with this `value` in `folder`. Each name takes 10,000 bytes.
fn fill(zk: &ZooKeeper, folder: &str, count: usize, value: &str) {
    zk.kazoo(&format!(
        "zk.ensure_path('/{folder}')
for start in range(0, {count}, 50):
    batch = zk.transaction()
    for at in range(start, start + 50): batch.create('/{folder}/%010000d' % at, b'{value}')
    assert all(isinstance(result, str) for result in batch.commit())"
    ));
}

#[test]
#[ignore = "needs ZooKeeper"]
fn zookeeper_lists_and_sweeps_a_folder_with_20_mb_of_names() {
    let fixture = large_zookeeper();
    let folder = format!("{}log", ZooKeeper::RECORDS);
    fill(&fixture.store, &folder, 2000, &old_record("[]", 1));
    fixture.run("job", &["true"]).done().is(0, "");
    assert!(fixture.rlock(["status"]).done().code(0).stdout.contains("job"));
    let limited = fixture.rlock(["status"]).under(&["prlimit", &format!("--as={}", 100 << 20)]);
    assert_fails(limited, 71, &["do not fit into memory"]);
    let mut turns = 1..;
    until("the folder is empty", || {
        tidy(&fixture, turns.next().unwrap());
        fixture.store.kazoo(&format!("print(zk.exists('/{folder}').numChildren)")) == "0\n"
    });
}

#[test]
#[ignore = "needs ZooKeeper"]
fn zookeeper_names_the_folder_that_exceeds_the_limit() {
    for (folder, advice) in [(":rlock1:records/log2", "delete some"), ("other", "a pattern")] {
        let fixture = large_zookeeper();
        fill(&fixture.store, folder, 6750, "");
        fixture.run("job", &["true"]).done().is(0, "");
        assert_fails(fixture.rlock(["status"]), 78, &[&format!("/t/{folder} "), "64 MiB", advice]);
        fixture.rlock(["list", "job*"]).done().code(0);
    }
}

#[test]
#[ignore = "needs Consul"]
fn consul_advises_a_pattern_at_once_if_other_names_fill_a_reply() {
    let fixture = Fixture::at(ConsulPrefix::alone());
    let items: Vec<_> = (0..6800).map(|at| (format!("other/{at:05000}"), String::new())).collect();
    fixture.store.create_many(&items);
    fixture.run("job", &["true"]).done().is(0, "");
    for line in ["status", "list", "metrics", "list other*"] {
        assert_fails(fixture.rlock(line.split(' ')), 78, &["32 MiB", "pattern", "prefix"]);
    }
    fixture.rlock(["status", "job*"]).done().code(0);
    assert_fails(fixture.run("other", &["--permits=2", "true"]), 78, &["test/other/", "another key"]);
}

fn etcd_with_most_ops(most: usize) -> Fixture<Etcd> {
    Fixture::at(Etcd::with(|_| vec![format!("--max-txn-ops={most}")]))
}

#[test]
#[ignore = "needs etcd"]
fn etcd_with_small_transactions_compacts_and_imports_a_log() {
    for most in [16, 6] {
        let fixture = etcd_with_most_ops(most);
        let store = &mut *open_keeping(&fixture.url(), 100);
        (1..=320).for_each(|claim| log_failure(store, claim));
        // The head, the parts for 100 entries, and too few items for another round.
        assert!(records(&fixture).len() <= 1 + 4 + 4, "{:?}", records(&fixture).keys());
        (321..=350).for_each(|claim| log_failure(store, claim));
        let log = store.history(&[key("job")], MOST_ENTRIES, ample()).unwrap().remove(0);
        let claims: Vec<_> = log.entries.iter().map(|entry| entry.id.unwrap().bits()).collect();
        assert_eq!((claims, log.totals.count()), ((251..=350).collect(), 350));
        store.merge(&[(key("job"), Merge::Totals(log.totals.into()))], ample()).unwrap();
    }
}

#[test]
#[ignore = "needs etcd"]
fn etcd_with_small_transactions_sweeps_and_reads_in_bulk() {
    let fixture = etcd_with_most_ops(16);
    let record = |name, value| (format!("{}{name}", Etcd::RECORDS), value);
    let item = r#"{"rlock":2,"note":{"at_ms":1,"result":"succeeded"}}"#;
    let logs = (0..64).map(|at| record(format!("log2/{at}/i0"), item.into()));
    let expired = (0..100).map(|at| record(format!("once/{at}.0"), old_record("[]", 1)));
    logs.chain(expired).collect::<Vec<_>>().chunks(16).for_each(|items| fixture.store.create_many(items));

    let requests = || fixture.store.metric("grpc_server_started_total").unwrap();
    let before = requests();
    let keys: Vec<_> = (0..64).map(|at| key(&at.to_string())).collect();
    open(&fixture.url()).0.history(&keys, 1, ample()).unwrap();
    assert!(requests() - before < 32, "{} requests", requests() - before);

    let mut turns = 1..;
    until("the expired records are gone", || {
        tidy(&fixture, turns.next().unwrap());
        records(&fixture).keys().all(|name| name.contains("/tidy/"))
    });
}

#[test]
#[ignore = "needs etcd"]
fn a_run_names_the_flag_if_no_lock_fits_into_a_transaction() {
    etcd_with_most_ops(2).run("job", &["true"]).done().assert_message(78, &["raise its --max-txn-ops"]);
}
