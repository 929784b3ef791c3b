//! An application with a real lock library is killed, and its next instance hangs. An operator who knows one word of
//! the lock's name gets it running.

use std::process::Command;

use kit::{Cluster, Done, Fixture, Quorum, Server, TestStore, pasted, until};
use nix::sys::signal::Signal;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

/// `line` starts the application. `is_waiting` tells when its second instance has gone to sleep.
fn recovers(fixture: &Fixture<impl TestStore>, line: &str, library: &str, is_waiting: impl FnMut() -> bool) {
    let installed = Done::from(Command::new(format!("{ROOT}/scripts/libraries.sh")).output().unwrap()).code(0).stdout;
    let start = |proof: &str| {
        let application = fixture.through("sh", &["-c", &format!("exec env {line} {proof}")]);
        application.env("LIB", installed.trim()).env("APP", format!("{ROOT}/tests/cli/redis/applications")).start()
    };
    let first = start("first");
    fixture.written("first");
    first.signal(Signal::SIGKILL);
    first.ended();
    let _second = start("second");
    until("the second instance waits", is_waiting);

    let table = fixture.rlock(["list", "--all", "*invoices*"]).done().code(0).stdout;
    let [_, row] = table.lines().collect::<Vec<_>>()[..] else { panic!("{table}") };
    assert!(row.contains(library), "{row}");
    let key = row.split(' ').next().unwrap();
    let explained = fixture.rlock(["inspect", key]).done().code(0).stdout;
    let advice = explained.lines().find_map(|line| line.strip_prefix("  clear   rlock ")).unwrap();
    assert!(!fixture.path("second").exists());
    let said = fixture.rlock(pasted(&format!("{advice} --yes"))).done().code(0).stderr;
    assert!(said.lines().any(|line| line.starts_with("rlock: removed ") && line.contains(library)), "{said}");

    fixture.written("second");
    assert!(fixture.rlock(["history", key]).done().code(0).stdout.contains("another program's key, by "));
}

#[test]
#[ignore = "needs Redis and pip"]
fn python_redis_lock_from_pypi() {
    let fixture = Fixture::on(Server::start());
    let line = format!(r#"PYTHONPATH="$LIB/python" python3 "$APP/invoices.py" {}"#, fixture.server().port());
    recovers(&fixture, &line, "python-redis-lock", || fixture.server().listeners() == 1);
}

#[test]
#[ignore = "needs Redis and npm"]
fn redlock_from_npm_on_a_quorum() {
    let fixture = Fixture::<Quorum<3>>::new();
    let servers = fixture.store.servers();
    let ports: Vec<_> = servers.iter().map(|server| server.port().to_string()).collect();
    let line = format!(r#"NODE_PATH="$LIB/node_modules" node "$APP/invoices.js" {}"#, ports.join(","));
    // Nothing but the shape of its value marks such a lock.
    recovers(&fixture, &line, "another program's string", || servers[0].calls("exists") > 2);
}

/// Redisson tries once more after it has subscribed, and then sleeps.
fn is_redisson_asleep(server: &Server) -> bool {
    server.calls("subscribe") + server.calls("ssubscribe") > 0 && server.calls("pttl") >= 2
}

#[test]
#[ignore = "needs Redis, Java and Maven"]
fn redisson_from_maven_central() {
    let line = |kind: &str, server: &Server| {
        format!(r#"java -cp "$LIB/jars/*" "$APP/Invoices.java" {kind} {}"#, server.port())
    };
    for kind in ["plain", "fair", "write"] {
        let fixture = Fixture::on(Server::start());
        recovers(&fixture, &line(kind, fixture.server()), "a Redisson", || is_redisson_asleep(fixture.server()));
    }
    let fixture = Fixture::<Cluster>::new();
    let master = &fixture.store.servers()[fixture.store.shard_of("app:invoices-3f9a")];
    recovers(&fixture, &line("cluster", master), "a Redisson", || is_redisson_asleep(master));
}
