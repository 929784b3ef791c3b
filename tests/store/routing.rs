//! How the Sentinel and Cluster stores find their masters and follow them. Failovers under running commands are in
//! `tests/faults`.

mod cluster;
mod sentinel;

use kit::Server;
use rlock::claim::RenewResult;
use rlock::store::Backend;

use crate::store::support::StoreExt as _;

#[track_caller]
fn still_holds(store: &mut dyn Backend, name: &str, claim: u128) {
    expect!(store.try_renew(name, claim), Ok(RenewResult::Renewed { restored: false, .. }));
}

/// The commands that the user `app` sends to these servers during `work`, from their slow logs.
fn requests(servers: &[Server], work: impl FnOnce()) -> Vec<String> {
    for server in servers {
        server.query::<()>(&["CONFIG", "SET", "slowlog-log-slower-than", "0"]);
        server.query::<()>(&["CONFIG", "SET", "slowlog-max-len", "10000"]);
        server.query::<()>(&["SLOWLOG", "RESET"]);
    }
    work();
    let of_app = |server: &Server| {
        let clients: String = server.query(&["CLIENT", "LIST"]);
        let log: Vec<Vec<redis::Value>> = server.query(&["SLOWLOG", "GET", "10000"]);
        log.into_iter().rev().filter_map(move |entry| {
            let args: Vec<Vec<u8>> = redis::from_redis_value_ref(&entry[3]).unwrap();
            let from = format!(" addr={} ", redis::from_redis_value_ref::<String>(&entry[4]).unwrap());
            let is_app = clients.lines().any(|client| client.contains(&from) && client.contains("user=app"));
            is_app.then(|| String::from_utf8_lossy(&args[0]).into_owned())
        })
    };
    servers.iter().flat_map(of_app).collect()
}

/// Asserts that a warm store needs one request each to acquire, renew and release. Newer servers also log the script's
/// own commands under its client, so only what a script cannot call is counted. A WAIT confirms each, which not
/// every server logs.
fn each_operation_is_one_request(url: &str, servers: &[Server]) {
    let mut store = kit::open(&url.replace("://", "://app:pw@")).0;
    store.acquire("job", 1);
    store.release("job", 1);
    let waits = || servers.iter().map(|server| server.calls("wait")).sum::<u64>();
    let before = waits();
    let mut sent = requests(servers, || {
        store.acquire("job", 2);
        still_holds(&mut *store, "job", 2);
        store.release("job", 2);
    });
    sent.retain(|name| !rlock::store::redis::script::SOURCE.contains(&format!("call('{name}'")));
    sent.retain(|name| name != "WAIT");
    assert_eq!(sent, ["EVALSHA"; 3]);
    assert_eq!(waits() - before, 3);
}

/// The user of [`each_operation_is_one_request`].
const APP: &str = "user app on >pw ~* +@all";
