use kit::{Calls as _, Cluster, Done, Fixture, SERVICE, Sentinel, Server, TestStore};
use kit::{acquire_request, after, ample, hosts, id, key, until};
use rlock::claim::AcquireResult;
use rlock::net::cancel::Cancel;
use rlock::registry::Url;
use rlock::store::StoreErrorKind::NotReplicated;
use rlock::store::{Options, StoreError};

use crate::faults::in_parallel;

/// What the rules that 0.2.0 advised for a cluster lack.
const OLD_RULE: &str = "-wait -cluster +cluster|slots";

/// Adds a user with these `rules`, and returns `url` with its login.
fn with_login(servers: &[Server], url: &str, rules: &str) -> String {
    let user = format!("ACL SETUSER old on >secret ~* +@all {rules}");
    for server in servers {
        server.query::<()>(&user.split(' ').collect::<Vec<_>>());
    }
    url.replace("://", "://old:secret@")
}

/// A cluster in which every master lists the replica of `job`, which it does once that has data.
fn settled(lines: &[&str]) -> Fixture<Cluster> {
    let fixture = Fixture::at(Cluster::with(lines));
    let servers = fixture.store.servers();
    servers[0].await_replicas(1);
    servers[0].query::<()>(&["SET", "b", "data"]);
    servers[0].query::<()>(&["DEL", "b"]);
    for (at, master) in servers[..3].iter().enumerate() {
        let replica = format!("int({})", servers[3].port());
        until(&format!("master {at} lists it"), || {
            format!("{:?}", master.query::<redis::Value>(&["CLUSTER", "SLOTS"])).contains(&replica)
        });
    }
    fixture
}

fn job<P: TestStore>(fixture: &Fixture<P>, url: &str, id: &str) -> Done {
    // Far less than a wait for the cluster to notice a failure.
    fixture.run("job", &["--store-timeout=10s", "--once", id, "true"]).env("RLOCK_URL", url).done()
}

#[test]
#[ignore = "needs Redis"]
fn the_sentinels_that_the_url_leaves_out_vouch_too() {
    let mut fixture = Fixture::at(Sentinel::start());
    let url = format!("redis+sentinel://{}/{SERVICE}", hosts(&fixture.store.sentinels()[..2]));
    let holder = fixture.holder("b", &["--url", &url, "--ttl=6s", "-c", "echo > began; sleep 7"]);
    fixture.written("began");
    fixture.store.sentinels_mut()[1].stop();
    fixture.store.servers_mut()[2].stop();
    job(&fixture, &url, "id").is(0, "");
    holder.done().is(0, "");
}

#[test]
#[ignore = "needs Redis"]
fn a_sentinel_that_has_replaced_one_in_the_url_vouches_too() {
    let mut fixture = Fixture::at(Sentinel::start());
    let retired = kit::free_port();
    let url = format!("redis+sentinel://{},127.0.0.1:{retired}/{SERVICE}", hosts(&fixture.store.sentinels()[..2]));
    fixture.store.sentinels_mut()[0].stop();
    fixture.store.servers_mut()[2].stop();
    job(&fixture, &url, "id").code(0);
}

#[test]
#[ignore = "needs Redis"]
fn a_sentinel_has_one_vote_under_two_names_and_none_alone() {
    let mut fixture = Fixture::at(Sentinel::start());
    let [first, second] = [0, 1].map(|at| fixture.store.sentinels()[at].port());
    let run = |fixture: &Fixture<Sentinel>, key, hosts: &str| {
        let url = format!("redis+sentinel://{hosts}/{SERVICE}");
        fixture.run(key, &["--store-timeout=3s", "--url", &url, "true"]).done()
    };
    fixture.store.servers_mut()[2].stop();
    // The client may not use the others, though the first is in touch with them.
    for sentinel in &fixture.store.sentinels()[1..] {
        sentinel.query::<()>(&["ACL", "SETUSER", "default", "-sentinel"]);
    }
    let refused = run(&fixture, "twice", &format!("127.0.0.1:{first},localhost:{first}")).code(69).stderr;
    assert!(refused.contains("the URL names 2 of 3 sentinels"), "{refused}");
    run(&fixture, "once", &format!("127.0.0.1:{first}")).is(0, "");
    run(&fixture, "other", &format!("127.0.0.1:{first},127.0.0.1:{second}")).code(69);

    fixture.store.sentinels_mut()[1..].iter_mut().for_each(Server::stop);
    let alone = run(&fixture, "alone", &format!("127.0.0.1:{first}")).code(69).stderr;
    assert!(alone.contains("is out of touch with most sentinels"), "{alone}");
}

#[test]
#[ignore = "needs Redis"]
fn a_dead_replica_delays_no_run_that_may_not_read_cluster_nodes() {
    let mut fixture = settled(&[]);
    let url = with_login(fixture.store.servers(), &fixture.url(), OLD_RULE);
    fixture.store.servers_mut()[3].stop();
    job(&fixture, &url, "id").is(0, "");
}

#[test]
#[ignore = "needs Redis"]
fn a_run_that_a_frozen_replica_holds_up_names_the_permission_and_a_holder_goes_on() {
    in_parallel([OLD_RULE, "-cluster +cluster|slots"], |rules| {
        let fixture = settled(&[]);
        let url = with_login(fixture.store.servers(), &fixture.url(), rules);
        let mut holder =
            fixture.run("b", &["--ttl=12s", "-c", "sleep 24; echo > ended"]).env("RLOCK_URL", &url).start();
        let granted_until = fixture.held("b").until_ms;
        until("it has renewed twice", || fixture.held("b").until_ms > granted_until + 6000);
        fixture.store.servers()[3].freeze();
        let held_up = fixture.run("job", &["--store-timeout=5s", "true"]).env("RLOCK_URL", &url).done().code(69).stderr;
        assert!(held_up.contains("give this user") && held_up.contains("'+cluster|nodes'"), "{held_up}");
        // Its release waits too, so end the fault once the command has run to its end.
        until("the command has ended", || fixture.path("ended").exists() || holder.is_over());
        fixture.store.servers()[3].thaw();
        let said = holder.done().code(0).stderr;
        assert_eq!(said.matches("the lock is safe only if that replica is dead").count(), 1, "{said}");
    });
}

/// As on a hosted service, the master knows its replica by an address that no client can reach.
#[test]
#[ignore = "needs Redis"]
fn replicas_are_asked_at_the_addresses_that_a_cluster_announces() {
    let fixture = settled(&["replica-announce-port 1"]);
    let url = with_login(fixture.store.servers(), &fixture.url(), OLD_RULE);
    let asked = || fixture.store.servers()[3].calls("auth");
    job(&fixture, &url, "id").is(0, "");
    assert!(asked() > 0);
}

#[test]
#[ignore = "needs Redis"]
fn a_run_that_must_wait_for_the_reports_of_replicas_names_the_permission() {
    let fixture = settled(&[]);
    // The replicas refuse this login.
    let masters = &fixture.store.servers()[..3];
    let url = with_login(masters, &fixture.url(), OLD_RULE);
    job(&fixture, &url, "slow").assert_message(0, &["is slow to confirm the master", "give this user +wait"]);
    with_login(masters, &url, "+wait");
    job(&fixture, &url, "quick").is(0, "");
}

/// MemoryDB feeds its replicas from a log of its own. A master without replicas or a backlog is the nearest to that.
#[test]
#[ignore = "needs Redis"]
fn a_master_that_feeds_no_replica_waits_for_no_ping() {
    let fixture = settled(&["repl-backlog-ttl 1"]);
    let master = &fixture.store.servers()[0];
    master.cut_replicas();
    until("the backlog is gone", || master.query::<String>(&["INFO", "replication"]).contains("backlog_active:0"));
    job(&fixture, &with_login(fixture.store.servers(), &fixture.url(), OLD_RULE), "id").is(0, "");
}

/// Behind one address, only `--wait-replicas` confirms an answer. This server has no replica, so it confirms none.
#[test]
#[ignore = "needs Redis"]
fn an_answer_that_no_replica_has_puts_nobody_back() {
    let server = Server::start();
    let options = Options { replicas: 1, ..Options::default() };
    let mut store = Url::parse(&server.url()).unwrap().open(&options, &Cancel::new().unwrap());
    let mut ask = |name, claim| store.send_acquire(&key(name), &acquire_request(claim, true), after(300));
    let mut other = kit::open(&server.url()).0;
    other.send_acquire(&key("seen"), &acquire_request(1, false), ample()).unwrap();
    until("it waits", || matches!(ask("seen", 2), Ok(AcquireResult::Waiting { .. })));
    until("its grant is not replicated", || matches!(ask("own", 3), Err(StoreError { kind: NotReplicated, .. })));
    let token = other.inspect(&key("own"), ample()).unwrap().last_token;

    server.query::<()>(&["FLUSHALL"]);
    for (name, claim) in [("seen", 2), ("own", 3)] {
        kit::promptly("it is granted anew", || matches!(ask(name, claim), Err(StoreError { kind: NotReplicated, .. })));
        let holders = other.inspect(&key(name), ample()).unwrap().holders;
        assert!(matches!(&holders[..], [held] if held.id == id(claim) && held.token > token), "{holders:?}");
    }
}

/// Since Redis 7.2, WAIT returns at once on a connection that has written nothing.
#[test]
#[ignore = "needs Redis"]
fn a_master_that_is_cut_off_makes_no_run_skip() {
    let mut fixture = Fixture::at(Sentinel::start());
    fixture.run("done", &["--once=v1", "true"]).done().code(0);
    fixture.rlock(["acquire", "-k", "held", "--ttl=1h"]).done().code(0);
    let skip = |fixture: &Fixture<Sentinel>, key, option| {
        fixture.run(key, &[option, "--skip", "--log-entries=0", "--store-timeout=2s", "true"]).start()
    };
    fixture.store.sentinels_mut()[1..].iter_mut().for_each(Server::stop);
    fixture.store.servers()[1..].iter().for_each(Server::freeze);
    fixture.store.servers()[0].query::<()>(&["SET", "unreplicated", ""]);
    let runs = [skip(&fixture, "done", "--once=v1"), skip(&fixture, "held", "-x")];
    assert_eq!(runs.map(|run| run.done().status.code()), [Some(69); 2]);
}
