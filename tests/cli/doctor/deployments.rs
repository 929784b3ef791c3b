//! `doctor` and its ACL rules over TLS, under Sentinel, in a cluster and on a quorum.

use kit::{Cluster, Proxy, Quorum, Sentinel, Server, TestStore as _, Tls, until};
use serde_json::{Value, json};

use super::acl::each_rule_suffices;
use super::{DURABLE, as_app, at, doctor, finds, paste};

/// The initial of each node's role, or `-` if it did not answer.
fn roles(report: &Value) -> String {
    report["nodes"].as_array().unwrap().iter().map(|node| &node["facts"]["role"].as_str().unwrap_or("-")[..1]).collect()
}

/// Waits until `replica` has its master's data on its disk.
fn synced(replica: &Server) {
    until("the replica is in sync", || {
        let info: String = replica.query(&["INFO"]);
        info.contains("master_link_status:up") && info.contains("aof_enabled:1")
    });
}

/// Waits until `replica` has its master's data.
pub(super) fn linked(replica: &Server) {
    until("the replica is linked", || replica.query::<String>(&["INFO"]).contains("master_link_status:up"));
}

#[test]
#[ignore = "needs openssl"]
fn over_tls() {
    let place = Tls::with(&[DURABLE[0]]);
    assert_eq!(finds(&place.url(), "", 1, "fsync")["nodes"][0]["facts"]["tls"], true);
    doctor(&format!("redis://127.0.0.1:{}", place.port()), "").assert_only_message(78, "TLS");
    each_rule_suffices(&place.url(), place.servers());
}

#[test]
#[ignore = "needs Redis"]
fn under_sentinel() {
    let mut place = Sentinel::with(&DURABLE, &[]);
    let url = place.url();
    place.servers()[1..].iter().for_each(synced);
    assert_eq!(roles(&finds(&url, "--wait-replicas 2", 0, "(replication) (redundancy) (failover_time)")), "mrrsss");
    let options = "--wait-replicas 2 --ttl 24h";
    finds(
        &format!("redis+sentinel://127.0.0.1:{}/locks", place.sentinels()[0].port()),
        options,
        1,
        "sentinels (replication) (redundancy)",
    );
    doctor(&place.sentinels()[0].url(), "").assert_only_message(78, "write redis+sentinel://");
    each_rule_suffices(&url, place.servers());

    place.servers().iter().for_each(|server| paste(server, "ACL SETUSER app +wait"));
    // Users are not replicated, which would show only after a failover.
    paste(&place.servers()[2], "ACL SETUSER app -role -zadd");
    place.sentinels_mut()[1].stop();
    let report = finds(
        &as_app(&url),
        &format!("{options} -k job:a"),
        1,
        "permissions reachability (fsync) (replication) (redundancy)",
    );
    assert_eq!(report["findings"][0]["fix"], "ACL SETUSER app +role +zadd");
    assert_eq!(
        (&report["findings"][0]["nodes"], roles(&report)),
        (&json!([place.servers()[2].url()]), "mrrs-s".into())
    );
    place.servers_mut()[0].stop();
    doctor(&url, "--store-timeout 0.5").assert_only_message(69, "");
}

#[test]
#[ignore = "needs Redis"]
fn in_a_cluster() {
    let mut place = Cluster::with(&DURABLE);
    let url = place.url();
    place.servers()[3..].iter().for_each(synced);
    let options = "--wait-replicas 1 --ttl 24h";
    assert_eq!(roles(&finds(&url, options, 0, "(replication) (redundancy)")), "mmmrrr");
    finds(&url, "", 0, "(replication) (redundancy) (failover_time)");
    finds(&url, "--wait-replicas 0", 1, "replication min_replicas (redundancy) (failover_time)");
    assert_eq!(roles(&finds(&place.servers()[0].url(), options, 0, "(replication) (redundancy)")), "mmmrrr");
    each_rule_suffices(&url, place.servers());

    paste(&place.servers()[5], "CONFIG SET appendfsync no");
    place.servers_mut()[1].stop();
    let text = doctor(&url, options).code(1).stdout;
    assert!(text.contains(&format!("problem: {} cannot be reached", place.servers()[1].url())), "{text}");
    assert!(text.contains(&format!("appendfsync is no\n  on   {}\n", place.servers()[5].url())), "{text}");
}

#[test]
#[ignore = "needs Redis"]
fn on_a_quorum() {
    let mut place = Quorum::<3>::start();
    // Either the servers keep their data, or they sit out after a restart.
    finds(&place.url(), "", 1, "persistence fsync independence");
    finds(&place.bare_url(), "--ttl 6m", 1, "restart independence settings");
    let url = place.bare_url() + "?quorum-max-ttl=2s";
    each_rule_suffices(&place.url(), place.servers());
    let rule = doctor(&as_app(&url), "--acl job:* --for run").stdout.replace(" app ", " app -@all ");
    place.servers().iter().for_each(|server| paste(server, &rule));
    at(&as_app(&url), "run -k job:c --ttl 2s true").done().code(0);
    until("no server sits out", || !doctor(&url, "--json").stdout.contains("\"restart\""));

    place.servers()[2].freeze();
    assert_eq!(roles(&finds(&place.url(), "", 1, "persistence fsync reachability independence")), "mm-");
    place.servers_mut()[1].stop();
    doctor(&url, "--store-timeout 0.3").assert_only_message(69, "no majority");
}

#[test]
#[ignore = "needs Redis"]
fn a_quorum_of_one_server_under_two_names_and_its_replica_is_exposed() {
    let master = Server::with(&["repl-diskless-sync no"]);
    let replica = Server::with(&[DURABLE[0], &format!("replicaof 127.0.0.1 {}", master.port())]);
    let proxy = Proxy::before(master.port());
    synced(&replica);
    let text = doctor(&[master.url(), proxy.url(), replica.url()].join(" "), "").code(1).stdout;
    for part in
        ["2 servers of the quorum share one process", "3 servers of the quorum share their data", "has replicas"]
    {
        assert!(text.contains(part), "{part}: {text}");
    }
}
