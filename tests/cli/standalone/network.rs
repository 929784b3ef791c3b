//! What stands between rlock and its server: proxies that lack BLPOP or cut connections, and name servers.

use std::net::{TcpStream, UdpSocket};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use kit::{Fate, Killed, Proxy, Running, Server, Way, free_port, promptly, until};

type Fixture = kit::Fixture<kit::Redis>;

const NO_BLPOP: &str = "rename-command BLPOP \"\"";
/// No proxy that lacks BLPOP lets a client track keys.
const NO_TRACKING: &str = "rename-command CLIENT \"\"";

/// Waits until a holder has opened the connection on which it listens.
fn await_listener(fixture: &Fixture) {
    until("it listens", || fixture.redis::<String>(&["CLIENT", "LIST"]).contains(" flags=t"));
}

/// Waits until the holder of `job` has renewed `count` times.
fn renewals(fixture: &Fixture, count: usize) {
    for _ in 0..count {
        let before = fixture.held("job").until_ms;
        until("it is renewed", || fixture.held("job").until_ms > before);
    }
}

/// At `url`, waiters keep their order, and a holder hears of a `force-release` long before its renewal is due.
fn the_key_passes(fixture: &Fixture, url: &str, meanwhile: impl Fn()) {
    let holder = fixture.holder("job", &["--url", url, "--ttl", "1h", "--", "sleep", "100"]);
    let waiters = [1, 2].map(|at| fixture.waiter("job", at, &["--url", url, "-q", "-c", &format!("echo {at} >> ran")]));
    meanwhile();
    fixture.rlock(["force-release", "-q", "--yes", "-w", "10s", "job"]).done().code(0);
    holder.done().assert_own_message(79, &["force-release"]);
    for waiter in waiters {
        waiter.done().is(0, "");
    }
    assert_eq!(fixture.lines("ran"), ["1", "2"]);
}

#[test]
#[ignore = "needs Redis"]
fn without_blpop_everybody_polls() {
    let fixture = Fixture::on(Server::with(&[NO_BLPOP, NO_TRACKING]));
    the_key_passes(&fixture, &fixture.url(), || renewals(&fixture, 1));
}

#[test]
#[ignore = "needs Redis"]
fn without_blpop_a_holder_polls_for_each_of_its_keys() {
    let fixture = Fixture::on(Server::with(&[NO_BLPOP, NO_TRACKING]));
    let _holder = fixture.holder("job", &["-ka", "-kb", "--ttl", "1h", "--", "sleep", "100"]);
    for key in ["a", "b", "job"] {
        let before = fixture.held(key).until_ms;
        promptly("it is renewed", || fixture.held(key).until_ms > before + 1000);
    }
}

/// Envoy replies with an error; twemproxy hangs up.
#[test]
#[ignore = "slow: takes 10 s"]
fn a_proxy_that_rejects_blpop_is_not_asked_again_and_again() {
    for (reply, tries) in [(Some("-unsupported command 'blpop'\r\n"), 1), (None, 3)] {
        let fixture = Fixture::on(Server::with(&[NO_TRACKING]));
        let pops = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&pops);
        let proxy = Proxy::on_requests(fixture.server().port(), move |_, request| {
            if !request.windows(7).any(|word| word == b"\nBLPOP\r") {
                return Fate::Pass;
            }
            counter.fetch_add(1, Ordering::SeqCst);
            reply.map_or(Fate::Close, Fate::Reply)
        });
        the_key_passes(&fixture, &proxy.url(), || renewals(&fixture, tries + 1));
        assert!(pops.load(Ordering::SeqCst) <= 3 * tries, "{pops:?} from three runs");
    }
}

/// The timeouts are shorter than any BLPOP and any pause between two requests.
#[test]
#[ignore = "needs haproxy"]
fn a_haproxy_may_cut_idle_connections_and_long_requests() {
    let fixture = Fixture::on(Server::start());
    let port = free_port();
    let timeouts = "timeout connect 5s\ntimeout client 300ms\ntimeout server 300ms";
    let route = format!("bind 127.0.0.1:{port}\nserver one 127.0.0.1:{}", fixture.server().port());
    fixture.write("haproxy.cfg", format!("global\nmaxconn 100\nlisten redis\n{timeouts}\n{route}\n"));
    let proxy = Command::new("haproxy").arg("-f").arg(fixture.path("haproxy.cfg")).stderr(Stdio::null()).spawn();
    let _proxy = Killed(proxy.expect("haproxy must be installed; scripts/test.sh --install does that"));
    until("it listens", || TcpStream::connect(("127.0.0.1", port)).is_ok());
    the_key_passes(&fixture, &format!("redis://127.0.0.1:{port}"), || renewals(&fixture, 4));
}

/// Like a firewall that forgets connections without telling either end.
#[test]
#[ignore = "needs Redis"]
fn a_release_gets_past_connections_that_died_silently() {
    let fixture = Fixture::on(Server::start());
    let forgotten = Arc::new(AtomicUsize::new(0));
    let last = Arc::clone(&forgotten);
    let proxy = Proxy::on_requests(fixture.server().port(), move |connection, _| {
        if connection <= last.load(Ordering::SeqCst) { Fate::Drop } else { Fate::Pass }
    });
    let holder = fixture.holder_until_go(&["--url", &proxy.url()]);
    await_listener(&fixture);
    forgotten.store(proxy.made(), Ordering::SeqCst);
    fixture.go();
    holder.done().is(0, "");
    assert!(!fixture.is_held("job"));
}

/// A holder at `store:port` that looks names up in the fixture's file `hosts`, then at the name server 127.0.53.53.
fn holder_by_name(fixture: &Fixture, port: u16) -> Running {
    fixture.write("hosts", "127.0.0.1 store\n");
    fixture.write("nsswitch.conf", "hosts: files dns\npasswd: files\n");
    fixture.write("resolv.conf", "nameserver 127.0.53.53\noptions timeout:30\n");
    fixture.fifo("go");
    let mount = "for f in hosts nsswitch.conf resolv.conf; do mount --bind $f /etc/$f || exit; done; exec \"$@\"";
    let run = fixture.run("job", &["--url", &format!("redis://store:{port}"), "--ttl", "6s", "-c", "read x < go"]);
    let run = run
        .env("RESOLV_MULTI", "on")
        .under(&["unshare", "--mount", "--propagation", "private", "sh", "-c", mount, "sh"])
        .start();
    await_listener(fixture);
    fixture.held("job");
    run
}

#[test]
#[ignore = "needs root"]
fn a_silent_name_server_costs_a_holder_nothing() {
    let fixture = Fixture::on(Server::start());
    let dns = UdpSocket::bind("127.0.53.53:53").expect("this test needs root");
    let holder = holder_by_name(&fixture, fixture.server().port());
    fixture.write("hosts", "");
    for _ in 0..2 {
        fixture.redis::<i64>(&["CLIENT", "KILL", "TYPE", "normal"]);
        renewals(&fixture, 1);
    }
    dns.set_nonblocking(true).unwrap();
    assert!(dns.recv(&mut [0]).is_ok(), "the name server was not asked");
    fixture.go();
    holder.done().is(0, "");
    assert!(!fixture.is_held("job"));
}

/// The old address still accepts connections, but has nothing behind it.
#[test]
#[ignore = "needs root"]
fn a_holder_follows_a_name_to_its_new_address() {
    for hosts in ["127.0.0.2 store\n", "127.0.0.1 store\n127.0.0.2 store\n"] {
        let fixture = Fixture::on(Server::start());
        let old = Proxy::before(fixture.server().port());
        let holder = holder_by_name(&fixture, old.port());
        fixture.redis::<()>(&["CONFIG", "SET", "bind", "127.0.0.2"]);
        fixture.redis::<()>(&["CONFIG", "SET", "port", &old.port().to_string()]);
        fixture.write("hosts", hosts);
        old.set(Way::Held, Way::Held);
        renewals(&fixture, 2);
        fixture.go();
        holder.done().code(0);
        assert!(!fixture.is_held("job"));
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_hold_keeps_the_lock_whose_grant_is_on_its_way_to_another_hold_of_the_descriptor() {
    let fixture = Fixture::single();
    let granted = fixture.path("granted");
    let said = fixture.path("said");
    let proxy = Proxy::on_replies(fixture.server().port(), move |reply| {
        if String::from_utf8_lossy(reply).contains("granted") {
            std::fs::write(&granted, "").unwrap();
            until("the second hold finds the key busy", || said.metadata().is_ok_and(|file| file.len() > 0));
            std::thread::sleep(std::time::Duration::from_millis(200));
        }
        Fate::Pass
    });
    let script = r#"exec 9> file; "$R" hold -k job -n 9 &
        until [ -e granted ]; do sleep 0.02; done
        "$R" hold -k job -n 9 2> said; echo $?; wait"#;
    assert_eq!(fixture.through("sh", &["-c", script]).env("RLOCK_URL", proxy.url()).done().stdout, "0\n");
}
