//! A peer that replies but is not Redis gives 78 at once, whatever the store timeout. A peer that is silent or closes
//! may still recover, and gives 69. Denied access gives 77.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::thread::spawn;

use kit::{Done, Killed, free_port, rlock, until};

use super::Fixture;

/// Runs against this port with a store timeout of a day.
fn run(port: u16, database: &str) -> Done {
    let url = format!("redis://127.0.0.1:{port}{database}");
    rlock(["run", "--store-timeout", "24h", "-k", "job", "--url", &url, "--", "touch", "/nonexistent/ran"]).done()
}

/// A server that calls `serve` for each connection; returns its port.
fn server(serve: impl Fn(TcpStream) + Send + 'static) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    spawn(move || listener.incoming().flatten().for_each(serve));
    port
}

#[test]
#[ignore = "needs python3"]
fn an_http_server_is_78_at_once() {
    let mut http = Command::new("python3");
    http.args(["-u", "-m", "http.server", "--bind", "127.0.0.1", "0"]).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut http = Killed(http.spawn().unwrap());
    let _watchdog = kit::Watchdog::on(&http.0);
    let mut line = String::new();
    BufReader::new(http.0.stdout.take().unwrap()).read_line(&mut line).unwrap();
    let port = line.split_whitespace().find_map(|word| word.parse().ok()).unwrap();
    for database in ["", "/3"] {
        run(port, database).assert_message(78, &["does not speak the Redis protocol"]);
    }
}

/// Any OpenSSL server silently closes a connection that does not speak TLS.
#[test]
#[ignore = "needs openssl"]
fn a_tls_server_is_78_at_once() {
    let fixture = Fixture::new();
    let args = ["req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", "key", "-out", "cert", "-subj", "/CN=db1"];
    let made =
        Command::new("openssl").args(args).current_dir(fixture.dir.path()).stderr(Stdio::null()).status().unwrap();
    assert!(made.success());
    let port = free_port().to_string();
    let path = |name: &str| fixture.path(name).display().to_string();
    let cert = path("cert");
    let key = path("key");
    let args = ["--port", "0", "--tls-port", &port, "--tls-cert-file", &cert, "--tls-key-file", &key, "--save", ""];
    let redis = Command::new("redis-server")
        .args(args)
        .args(["--bind", "127.0.0.1", "--tls-ca-cert-file", &cert])
        .stdout(Stdio::null())
        .spawn();
    let _redis = Killed(redis.unwrap());
    until("it listens", || TcpStream::connect(("127.0.0.1", port.parse().unwrap())).ok());
    for database in ["", "/3"] {
        run(port.parse().unwrap(), database).assert_message(78, &["wants TLS", "write rediss://"]);
    }
}

#[test]
fn garbage_is_78_at_once_before_or_after_the_request() {
    for nonsense in [
        &b"SSH-2.0-OpenSSH_9.2\r\n"[..],
        b"220 mail.example ESMTP\r\n",
        b"\x15\x03\x01\x00\x02\x02\x46",
        b"\x4a\x00\x00\x00\x0a8.0.36\x00",
        b"\x00\x01\x02\xff\xfe",
        b"+OK POP3 server ready\r\n",
        b"*nonsense\r\n",
    ] {
        for waits in [false, true] {
            let port = server(move |mut client| {
                if waits {
                    let _ = client.read(&mut [0; 4096]);
                }
                let _ = client.write_all(nonsense);
                // Keep the connection open, like a server that expects more.
                spawn(move || while client.read(&mut [0; 4096]).is_ok_and(|count| count > 0) {});
            });
            run(port, "").assert_message(78, &[]);
        }
    }
}

#[test]
fn silence_and_closing_are_69() {
    let run = |port: u16| {
        let url = format!("redis://127.0.0.1:{port}");
        rlock(["run", "-q", "--store-timeout", "1500ms", "-k", "job", "--url", &url, "--", "true"]).done()
    };
    let stay_silent = |mut client: TcpStream| {
        spawn(move || while client.read(&mut [0; 4096]).is_ok_and(|count| count > 0) {});
    };
    let close_after_the_request = |mut client: TcpStream| {
        let _ = client.read(&mut [0; 4096]);
    };
    run(server(stay_silent)).assert_message(69, &["did not answer in time"]);
    run(server(drop)).assert_message(69, &["broke the connection"]);
    run(server(close_after_the_request)).assert_message(69, &["broke the connection"]);
}

/// A server without a password denies all clients outside the loopback network.
#[test]
#[ignore = "needs root"]
fn a_server_in_protected_mode_is_77() {
    let fixture = Fixture::new();
    let script = "ip link set lo up && ip address add 192.0.2.77/32 dev lo || exit 99; \
                  redis-server --port 6379 --bind 0.0.0.0 --protected-mode yes --save '' >log 2>&1 & \
                  until redis-cli ping >pong 2>&1; do sleep 0.02; done; \
                  \"$R\" run --store-timeout 24h -k job -- touch ran; code=$?; kill $!; wait; exit $code";
    let done = fixture.through("unshare", &["--net", "sh", "-c", script]).env("RLOCK_URL", "redis://192.0.2.77").done();
    done.assert_message(77, &["refuses connections", "protected mode"]);
    assert!(!fixture.path("ran").exists());
}
