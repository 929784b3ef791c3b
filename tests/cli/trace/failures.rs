use kit::{Fixture, PgServer, Quorum, Sentinel, free_port, postgres_url};

use super::{Local, Traced, assert_steps, steps};

#[test]
fn each_failed_request_has_its_error() {
    // The C library resolves this short form of 127.0.0.1 like a name, but without /etc/hosts.
    let url = format!("redis://127.1:{}", free_port());
    // A waiter's polls appear only when their answer changes.
    for (line, is_repeated) in [("run -k job true", false), ("inspect job", true)] {
        let args = format!("--trace -qq --store-timeout=3s --url={url} {line}");
        let stderr = Local::new().rlock(args.split(' ')).done().code(69).stderr;
        let failed = format!(" failed: {url} cannot be reached: Connection refused");
        assert_steps(&stderr, &["from --url", "looked up 127.1 in ", &failed]);
        let count = stderr.lines().filter(|line| line.contains(&failed) && !line.contains("releasing")).count();
        assert_eq!(count > 1, is_repeated, "{stderr}");
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_grace_takes_one_line() {
    let fixture = Fixture::single();
    let stderr = fixture.run("job", &["--trace", "-q", "--recovery-grace=8s", "true"]).done().code(0).stderr;
    assert_eq!(stderr.matches("has just started").count(), 1, "{stderr}");
}

#[test]
#[ignore = "needs Redis"]
fn a_holder_shows_an_outage_and_its_end() {
    let mut fixture = Fixture::single();
    let holder = Traced::holder(&fixture, &["--ttl=15s"]);
    fixture.stop();
    holder.shows("job: renewing failed: ");
    fixture.restart();
    holder.shows("job: restored for 15s");
    fixture.go();
    assert_steps(&holder.done(Some(0)), &["renewing failed", "connected to ", "restored", "released"]);
}

#[test]
#[ignore = "needs Redis"]
fn a_quorum_names_a_failing_server_once() {
    let mut fixture = Fixture::<Quorum<3>>::new();
    let url = fixture.store.servers()[1].url();
    fixture.store.servers_mut()[1].stop();
    let holder = Traced::holder(&fixture, &["--ttl=6s"]);
    holder.shows("job: renewed");
    fixture.go();
    let output = holder.done(Some(0));
    let is_failure =
        |step: &&String| step.starts_with(&format!("a request to {url} failed")) && step.contains("refused");
    assert_eq!(steps(&output).iter().filter(is_failure).count(), 1, "{output}");
}

#[test]
#[ignore = "slow: needs Redis, and waits for a failover"]
fn a_new_master_is_named() {
    let fixture = Fixture::at(Sentinel::with_failover());
    let master = |index: usize| format!("the master is 127.0.0.1:{}", fixture.store.servers()[index].port());
    let holder = Traced::holder(&fixture, &[]);
    fixture.store.fail_over();
    let successor =
        kit::until("a replica is promoted", || Some(fixture.store.master_of(0)).filter(|index| *index != 0));
    holder.shows(&master(successor));
    assert_steps(&holder.output(), &[&master(0), "job: acquired", &master(successor)]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_primary_among_several_hosts_is_named() {
    let fixture = Fixture::<PgServer>::new();
    let standby = fixture.store.standby();
    let url = postgres_url(&[standby.port, fixture.store.port]);
    let stderr = fixture.run("job", &["--trace", "true"]).env("RLOCK_URL", url).done().code(0).stderr;
    assert_steps(&stderr, &[&format!("the primary is postgres://127.0.0.1:{}/", fixture.store.port), "acquired"]);
}
