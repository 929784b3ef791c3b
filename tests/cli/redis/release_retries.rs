//! The release while the server is out of reach.

use std::time::Duration;

use kit::{Running, Server, dies, promptly, until};
use nix::sys::signal::Signal;
use rlock::clock::BootInstant;

use super::Fixture;

/// A run whose command has just exited with 3, while its server, which keeps its data, is down.
fn ended_in_an_outage(options: &[&str]) -> (Fixture, Running) {
    let mut fixture = Fixture::on(Server::with(&["appendonly yes", "appendfsync always"]));
    fixture.fifo("go");
    let run = fixture.run("job", &[options, &["-c", "echo $$ > pid; read x < go; exit 3"]].concat()).start();
    let pid = fixture.written("pid");
    fixture.stop();
    fixture.go();
    dies(&pid);
    (fixture, run)
}

#[test]
#[ignore = "needs Redis"]
fn the_release_outlasts_an_outage_within_the_lease() {
    for (options, is_kept) in [(&["--ttl=1m"][..], false), (&["--ttl=1m", "--hold-at-least=1h"], true)] {
        let (mut fixture, run) = ended_in_an_outage(options);
        let outage_ends = BootInstant::now() + Duration::from_secs(4);
        until("the outage is over", || BootInstant::now() >= outage_ends);
        fixture.restart();
        run.done().is(3, "");
        assert_eq!(fixture.is_held("job"), is_kept);
        assert!(!is_kept || fixture.left("job") > Duration::from_secs(3000));
        let log = fixture.rlock(["history", "job", "--json"]).done().code(0).stdout;
        assert!(log.contains(r#""outcome":"ran""#) && !log.contains("lost"), "{log}");
    }
}

#[test]
#[ignore = "needs Redis"]
fn store_timeout_ends_the_retries_and_the_message_covers_the_lease() {
    let (mut fixture, run) = ended_in_an_outage(&["--ttl=10m", "--store-timeout=1s"]);
    let done = run.done();
    done.assert_message(3, &["not released", "the lease expires within "]);
    let bound = humantime::parse_duration(done.stderr.trim_end().rsplit("within ").next().unwrap()).unwrap();
    fixture.restart();
    assert!(fixture.left("job") <= bound, "{done:?}");
}

#[test]
#[ignore = "needs Redis"]
fn a_stop_signal_cuts_the_retries_short() {
    let (_fixture, mut run) = ended_in_an_outage(&["--ttl=10m", "--store-timeout=10m"]);
    until("the keeper is dismissed", || !kit::is_alive(&run.keeper()));
    run.signal(Signal::SIGTERM);
    promptly("it ends", || run.is_over());
    run.done().assert_message(3, &["not released"]);
}

#[test]
#[ignore = "needs Consul"]
fn where_an_outage_restarts_the_lease_the_message_says_so() {
    let fixture = kit::Fixture::at(kit::ConsulPrefix::alone());
    // Twice the ttl: the URL of the tests asks for no lock delay.
    let run = fixture.holder_until_go(&["--ttl=30s", "--store-timeout=3s"]);
    let server = kit::TestStore::own_server(&fixture.store).unwrap().to_string();
    until("the command runs", || run.command().is_some());
    kit::freeze_server(&server);
    fixture.go();
    let done = run.done();
    kit::send(&server, Signal::SIGCONT);
    done.assert_message(0, &["not released", "blocked for up to 1m after the store recovers"]);
}

#[test]
#[ignore = "needs Redis"]
fn no_reader_waits_for_the_release_of_a_hold() {
    let server = kit::Server::start();
    let proxy = kit::Proxy::before(server.port());
    let fixture = Fixture::new();
    fixture.fifo("go");
    let text = r#"("$R" hold -k job --ttl 5m --store-timeout 2m 9; echo > held; read x < go) 9> file 2>&1 | cat"#;
    let script = fixture.through("sh", &["-c", text]).env("RLOCK_URL", proxy.url()).start();
    fixture.written("held");
    let holder = fixture.rlock(["inspect", "--json", "job"]).env("RLOCK_URL", proxy.url()).done().json();
    let rlock = holder[0]["holders"][0]["pid"].to_string();
    proxy.refuse();
    proxy.cut();
    fixture.go();
    script.done().is(0, "");
    assert!(kit::is_alive(&rlock));
    kit::send(&rlock, nix::sys::signal::Signal::SIGKILL);
}
