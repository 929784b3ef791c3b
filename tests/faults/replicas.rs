use kit::{Cluster, Fixture, Sentinel, Server, TestStore, until};

use crate::faults::in_parallel;

/// The permissions that the rules of earlier releases lack.
const LOGINS: [&str; 3] = ["+@all", "-wait -cluster +cluster|slots", "-wait -info -cluster +cluster|slots"];

/// Runs jobs as a user with these `rules`, while one replica of server 0 freezes, and then while both are dead.
fn works_without_replicas<P: TestStore>(
    store: P,
    servers: fn(&mut P) -> &mut [Server],
    replicas: [usize; 2],
    rules: &str,
) {
    let mut fixture = Fixture::at(store);
    let user = format!("ACL SETUSER old on >secret ~* +@all {rules}");
    for server in servers(&mut fixture.store) {
        server.query::<()>(&user.split(' ').collect::<Vec<_>>());
    }
    let url = fixture.url().replace("://", "://old:secret@");
    let starter = fixture.starter();
    let job = |id| {
        let mut done = starter.run("job", &["-q", "-w1", "--once", id, "echo", "ran"]).env("RLOCK_URL", &url).done();
        // A run that waits for lack of a permission names it.
        if id == "frozen" && rules != "+@all" && !done.stderr.is_empty() {
            done.assert_message(0, &["is slow to confirm the master", "give this user +wait"]);
            done.stderr.clear();
        }
        done.is(0, "ran\n");
    };
    job("healthy");
    let holder = starter.run("b", &["-q", "--ttl=12s", "-c", "echo > began; sleep 13"]).env("RLOCK_URL", &url).start();
    fixture.written("began");
    servers(&mut fixture.store)[replicas[0]].freeze();
    job("frozen");
    holder.done().code(0);
    for at in replicas {
        servers(&mut fixture.store)[at].stop();
    }
    job("dead");
}

#[test]
#[ignore = "slow: takes 15 s"]
fn jobs_go_on_under_sentinel_while_replicas_are_frozen_or_dead() {
    in_parallel(LOGINS, |rules| works_without_replicas(Sentinel::start(), Sentinel::servers_mut, [1, 2], rules));
}

#[test]
#[ignore = "slow: takes 30 s"]
fn jobs_go_on_in_a_cluster_while_replicas_are_frozen_or_dead() {
    in_parallel(LOGINS, |rules| works_without_replicas(Cluster::with_failover(), Cluster::servers_mut, [3, 6], rules));
}

#[test]
#[ignore = "needs Redis"]
fn one_replica_and_one_sentinel_confirm_no_master_unless_that_is_turned_off() {
    let fixture = Fixture::at(Sentinel::start());
    fixture.store.sentinels()[1..].iter().for_each(Server::freeze);
    fixture.run("job", &["-q", "true"]).done().is(0, "");
    fixture.store.servers()[2].freeze();
    let stderr = fixture.run("job", &["--store-timeout=4s", "touch", "ran"]).done().code(69).stderr;
    assert!(stderr.contains("cannot confirm the master"), "{stderr}");
    let two_of_three = format!("redis+sentinel://{}/{}", kit::hosts(&fixture.store.sentinels()[..2]), kit::SERVICE);
    fixture.run("two", &["--store-timeout=3s", "--url", &two_of_three, "touch", "ran"]).done().code(69);
    assert!(!fixture.path("ran").exists());
    fixture.run("other", &["-q", "--wait-replicas=0", "true"]).done().is(0, "");
}

#[test]
#[ignore = "needs Redis"]
fn a_run_waits_for_the_replicas_that_it_demands() {
    let fixture = Fixture::at(Sentinel::start());
    fixture.store.servers()[1].freeze();
    let run = fixture.run("job", &["--wait-replicas=2", "true"]).start();
    run.await_message();
    fixture.store.servers()[1].thaw();
    run.done().code(0);
}

#[test]
#[ignore = "needs Redis"]
fn doctor_approves_no_master_that_is_not_confirmed() {
    let fixture = Fixture::at(Sentinel::start());
    fixture.store.servers()[0].query::<()>(&["CONFIG", "SET", "min-replicas-to-write", "1"]);
    let doctor =
        |more: &[&str]| fixture.rlock([&["doctor", "--ttl=10s", "--recovery-grace=10s"], more].concat()).done();
    doctor(&[]).code(0);
    for option in ["--wait-replicas=0", &format!("--url={}", fixture.store.servers()[0].url())] {
        assert!(doctor(&[option]).code(1).stdout.contains("nothing confirms"));
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_url_that_names_one_node_of_a_cluster_confirms_it_too() {
    let fixture = Fixture::<Cluster>::new();
    let servers = fixture.store.servers();
    servers[0].await_replicas(1);
    let run =
        |line| fixture.run("job", &["-q", "--store-timeout=3s", "-c", line]).env("RLOCK_URL", servers[0].url()).done();
    run("true").is(0, "");
    servers[1..].iter().for_each(Server::freeze);
    run("touch ran").code(69);
    assert!(!fixture.path("ran").exists());
}

#[test]
#[ignore = "needs Redis"]
fn a_refusal_that_is_logged_stands_while_it_is_confirmed() {
    let fixture = Fixture::at(Sentinel::start());
    let master = &fixture.store.servers()[0];
    master.query::<()>(&["SET", "job", "foreign"]);
    fixture.store.sentinels()[1..].iter().for_each(Server::freeze);
    fixture.store.servers()[2].freeze();
    let run = fixture.run("job", &["-n", "true"]).start();
    run.await_message();
    master.query::<()>(&["DEL", "job"]);
    // Several tries pass, any of which would be granted.
    std::thread::sleep(std::time::Duration::from_secs(2));
    fixture.store.servers()[2].thaw();
    run.done().code(75);
}

#[test]
#[ignore = "needs Redis"]
fn a_skipped_run_stays_until_its_log_entry_is_confirmed() {
    let cases = [("--supersede=2", "--supersede=1", 75), ("--once=v1", "--once=v1", 0)];
    in_parallel(cases, |(first, skipped, code)| {
        let fixture = Fixture::at(Sentinel::start());
        let servers = fixture.store.servers();
        fixture.run("job", &["-q", first, "true"]).done().is(0, "");
        // From now on only rlock writes, so the replicas have all that the refusal rests on.
        servers[0].query::<()>(&["ACL", "SETUSER", "default", "-publish", "-wait"]);
        servers[0].query::<()>(&["CONFIG", "SET", "repl-ping-replica-period", "3600"]);
        until("both replicas have reported", || {
            let info: String = servers[0].query(&["INFO", "replication"]);
            let offset = info.lines().find_map(|line| line.strip_prefix("master_repl_offset:")).unwrap();
            info.matches(&format!(",offset={offset},")).count() == 2
        });
        fixture.store.sentinels()[1..].iter().for_each(Server::freeze);
        servers[2].freeze();
        let mut run = fixture.run("job", &[skipped, "true"]).start();
        std::thread::sleep(std::time::Duration::from_secs(3));
        assert!(!run.is_over(), "{:?}", run.done());
        servers[2].thaw();
        run.done().code(code);
        let history = fixture.rlock(["history", "--json", "job"]).done().json();
        assert_eq!(history.iter().filter(|entry| entry["event"] == "finished").count(), 2, "{history:?}");
    });
}
