//! Each operation takes one round trip, on every kind of connection.

use kit::{Calls as _, Server, acquire_request, ample, cut, id, key, open};
use rlock::claim::{AcquireResult, RenewResult};

use crate::store::support::{StoreExt as _, is_misconfigured};

#[test]
#[ignore = "needs Redis"]
fn the_script_is_sent_once_and_again_when_it_was_lost() {
    let server = Server::start();
    let (mut store, _) = open(&server.url());
    assert!(!store.is_up() && store.connection().round_trip.is_none());
    store.acquire("k", 1);
    assert_eq!((server.calls("evalsha"), server.calls("eval")), (1, 1));
    assert!(store.is_up() && store.connection().round_trip.is_some());
    let mut other = open(&server.unix_url()).0;
    for _ in 0..3 {
        expect!(store.try_renew("k", 1), Ok(RenewResult::Renewed { restored: false, .. }));
    }
    expect!(other.try_acquire("k", 2), Ok(AcquireResult::Busy { count: 1, holders }) if holders[0].id == id(1));
    assert_eq!((server.calls("evalsha"), server.calls("eval")), (5, 1));
    redis::cmd("SCRIPT").arg("FLUSH").exec(&mut server.connect()).unwrap();
    expect!(store.try_renew("k", 1), Ok(RenewResult::Renewed { .. }));
    assert_eq!((server.calls("evalsha"), server.calls("eval")), (6, 2));
    redis::cmd("SCRIPT").arg("FLUSH").exec(&mut server.connect()).unwrap();
    store.release("k", 1);
    // Nothing else was sent.
    for command in ["hello", "auth", "select", "client|setinfo", "script|load"] {
        assert_eq!(server.calls(command), 0, "{command}");
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_database_is_selected_before_anything_is_sent() {
    let server = Server::start();
    let select = |db: u8| {
        let mut redis = server.connect();
        redis::cmd("SELECT").arg(db).exec(&mut redis).unwrap();
        redis::cmd("DBSIZE").query::<u64>(&mut redis).unwrap()
    };
    for (url, db) in [(format!("{}/3", server.url()), 3), (format!("{}?db=4", server.unix_url()), 4)] {
        let (mut store, _) = open(&url);
        store.try_acquire("k", 1).unwrap();
        cut(&server, store.as_ref());
        store.try_renew("k", 1).unwrap();
        assert!(select(db) > 0 && select(0) == 0, "{url}");
    }
    is_misconfigured(open(&format!("{}/99", server.url())).0.try_acquire("k", 1), "database");
}

#[test]
#[ignore = "needs Redis"]
fn a_record_that_is_not_utf8_keeps_the_key_busy() {
    let server = Server::start();
    let (mut store, _) = open(&server.url());
    let mut redis = server.connect();
    store.try_acquire("k", 1).unwrap();
    let mut value: Vec<u8> = redis::cmd("GET").arg("k").query(&mut redis).unwrap();
    let at = value.windows(3).position(|part| part == b"db1").unwrap();
    value[at] = 0xff;
    redis::cmd("SET").arg("k").arg(&value).arg("KEEPTTL").exec(&mut redis).unwrap();
    let status = store.status("k");
    assert!(status.foreign.is_none() && status.holders[0].id == id(1), "{status:?}");
    let result = store.try_acquire("k", 2);
    expect!(&result, Ok(AcquireResult::Busy { holders, .. }) if *holders == status.holders);
    expect!(
        store.send_acquire(&key("k"), &acquire_request(2, true), ample()),
        Ok(AcquireResult::Waiting { position: 1, .. })
    );
    store.release("k", 1);
}
