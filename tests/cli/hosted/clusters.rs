//! A plain URL that names one node of a cluster.

use kit::{Cluster, Server};

use super::{rlock, serving, without};

#[test]
#[ignore = "needs Redis"]
fn it_leads_to_every_master_even_from_a_replica() {
    let cluster = Cluster::with(&[]);
    let [master, replica] = [0, 4].map(|at| cluster.servers()[at].url());
    let fixture = serving(master.clone(), cluster);
    for key in ["a", "b", "c"] {
        rlock(&fixture, &format!("acquire --ttl 1h --store-timeout 5 -k {key}")).done().code(0);
    }
    for url in [master, replica] {
        let at_url = |line: &str| rlock(&fixture, line).env("RLOCK_URL", &url).done();
        for line in ["list --json", "stats --json"] {
            let done = at_url(line).code(0);
            assert_eq!((done.json().len(), done.stderr.as_str()), (3, ""), "{line}");
        }
        at_url("run -n -k a true").assert_message(75, &["`a` is held"]);
        assert!(at_url("doctor --json").json()[0]["nodes"].as_array().unwrap().len() >= 3);
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_list_that_may_be_partial_says_so() {
    let cluster = Cluster::with(&["user app on >pw ~* +@all -cluster"]);
    let fixture = serving(cluster.servers()[0].url().replace("//", "//app:pw@"), cluster);
    for line in ["list --json", "stats --json", "metrics"] {
        rlock(&fixture, line).done().assert_message(0, &["keys may be missing", "+cluster|slots"]);
    }
    // A redirect needs no permission.
    rlock(&fixture, "run -k a true").done().is(0, "");
}

/// Behind a port mapping or a tunnel, the address that the node announces leads nowhere.
#[test]
#[ignore = "needs Redis"]
fn a_single_master_is_used_at_the_address_in_the_url() {
    let elsewhere = format!("cluster-announce-port {}", kit::free_port());
    let server = Server::sharded(&["cluster-announce-ip 127.0.0.1", &elsewhere, &without("CONFIG")]);
    let fixture = serving(server.url(), server);
    rlock(&fixture, "acquire --ttl=30s -k a -k b").done().code(0);
    assert_eq!(rlock(&fixture, "list --json").done().code(0).json().len(), 2);
}

#[test]
#[ignore = "needs Redis"]
fn a_database_is_for_the_cluster_to_accept_or_refuse() {
    let server = Server::sharded(&[]);
    let url = format!("redis+cluster://127.0.0.1:{}/1", server.port());
    kit::rlock(["run", "-k", "a", "--url", &url, "true"]).done().assert_message(78, &["database"]);
}
