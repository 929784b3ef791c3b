//! `rediss://`: where the files come from, and what each mistake says.

use std::fs;

use kit::{Certificates, Cmd, Fate, Proxy, Tls, until};

type Fixture = kit::Fixture<Tls>;

/// `rlock run` at `url`, in the directory of the certificates.
fn run_at(tls: &Tls, url: &str, options: &str) -> Cmd {
    let mut run = kit::rlock(["run", "-k", "job", "-c", "echo ran", "--url", url]);
    run.0.args(options.split_whitespace()).current_dir(tls.certificates.path(""));
    run
}

fn run(tls: &Tls, options: &str) -> Cmd {
    run_at(tls, &format!("rediss://localhost:{}", tls.port()), options)
}

const FILES: &str = "--tls-ca ca.pem --tls-cert client.pem --tls-key client.key";

/// Makes the server present this certificate with its own key.
fn present(tls: &Tls, file: &str) {
    let args = ["SET", "tls-cert-file", &tls.certificates.path(file)];
    redis::cmd("CONFIG").arg(&args).exec(&mut tls.servers()[0].connect()).unwrap();
}

/// Issues `NAME-YEAR.pem`, a copy of `NAME.pem` that is valid in January of that year only.
fn issue_for_year(certificates: &Certificates, name: &str, year: u32) {
    let config = "[ca]\ndatabase=index\nserial=serial\npolicy=any\ncopy_extensions=copy\n[any]\ncommonName=supplied\n";
    fs::write(certificates.path("ca.conf"), config).unwrap();
    fs::write(certificates.path("index"), "").unwrap();
    certificates
        .openssl(&format!("req -new -key {name}.key -subj /CN=x -addext subjectAltName=DNS:localhost -out csr"));
    certificates.openssl(&format!(
        "ca -batch -config ca.conf -name ca -cert ca.pem -keyfile ca.key -md sha256 -rand_serial -outdir . -in csr \
         -startdate {year}0101000000Z -enddate {year}0131000000Z -out {name}-{year}.pem"
    ));
}

#[test]
#[ignore = "needs openssl"]
fn the_files_come_from_options_the_url_or_the_config_file() {
    let tls = Tls::with(&[]);
    let path = |file| tls.certificates.path(file);
    run(&tls, FILES).done().is(0, "ran\n");
    fs::write(path("good"), "tls-ca = 'ca.pem'\ntls-cert = 'client.pem'\ntls-key = 'client.key'").unwrap();
    run(&tls, "--config good").done().is(0, "ran\n");
    fs::write(path("bad"), "tls-ca = 'none'\ntls-cert = 'none'\ntls-key = 'none'").unwrap();
    run(&tls, &format!("--config bad {FILES}")).done().is(0, "ran\n");
    for url in [tls.url_at(tls.port()), tls.servers()[0].url()] {
        run_at(&tls, &url, "--config bad").done().is(0, "ran\n");
        run_at(&tls, &url, "--tls-ca ca.pem").done().assert_message(64, &["--tls-ca would not be used"]);
    }
    // The usual recipe gives RSA and, before OpenSSL 3.2, a certificate of version 1. Here both are in one file.
    tls.certificates.openssl("req -new -newkey rsa:2048 -nodes -keyout rsa.key -subj /CN=rsa -out csr");
    tls.certificates.openssl("x509 -req -in csr -CA ca.pem -CAkey ca.key -out rsa.pem");
    fs::write(path("both"), ["rsa.key", "rsa.pem"].map(|file| fs::read(path(file)).unwrap()).concat()).unwrap();
    run(&tls, "--tls-ca ca.pem --tls-cert both").done().is(0, "ran\n");
}

#[test]
#[ignore = "needs openssl"]
fn an_unusable_file_is_78() {
    let tls = Tls::with(&[]);
    tls.certificates.openssl("pkey -in client.key -aes128 -passout pass:secret -out locked.key");
    for (options, why) in [
        ("--tls-ca none", "cannot read tls-ca none: No such file"),
        ("--tls-ca /dev/zero", "not a regular file"),
        ("--tls-ca ca.key", "tls-ca ca.key has no certificate in PEM"),
        ("--tls-key client.key", "add --tls-cert"),
        ("--tls-cert client.pem", "client.pem has no private key"),
        ("--tls-cert client.pem --tls-key locked.key", "without a passphrase"),
        ("--tls-cert client.pem --tls-key server.key", "server.key does not belong to tls-cert client.pem"),
    ] {
        run(&tls, &format!("--tls-ca ca.pem {options}")).done().assert_message(78, &[why]);
    }
}

#[test]
#[ignore = "needs strace and openssl"]
fn the_systems_roots_are_read_only_without_a_ca() {
    let tls = Tls::with(&["tls-auth-clients no"]);
    let with_roots = |roots: &str, options| run(&tls, options).env("SSL_CERT_FILE", roots).env("SSL_CERT_DIR", "");
    with_roots("ca.pem", "").done().is(0, "ran\n");
    with_roots("client.pem", "").done().assert_message(78, &["unknown issuer, not in this host's root", "--tls-ca"]);
    with_roots("none", "").done().assert_message(78, &["no root certificates", "--tls-ca"]);
    with_roots("ca.pem", "--tls-ca client.pem").done().assert_message(78, &["unknown issuer, not in client.pem"]);
    // The search of Cargo's library path could fill the pipe.
    let strace = ["strace", "-f", "-ELD_LIBRARY_PATH", "-etrace=%file"];
    let traced = with_roots("/system-roots", "--tls-ca ca.pem").under(&strace);
    let opened = traced.done().code(0).stderr;
    assert!(opened.contains("\"ca.pem\", O_RDONLY") && !opened.contains("/system-roots"), "{opened}");
}

#[test]
#[ignore = "needs openssl"]
fn a_self_signed_certificate_can_be_its_own_ca() {
    let tls = Tls::with(&["tls-auth-clients no"]);
    let extensions = "-addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:localhost";
    tls.certificates.openssl(&format!("req -x509 -key server.key -subj /CN=self -out self.pem {extensions}"));
    present(&tls, "self.pem");
    run(&tls, "--tls-ca self.pem").done().is(0, "ran\n");
}

#[test]
#[ignore = "needs openssl"]
fn a_flawed_server_certificate_is_78_and_nothing_is_sent() {
    let tls = Tls::with(&[]);
    for (file, extensions) in [
        ("db1.pem", "basicConstraints=CA:FALSE -addext subjectAltName=DNS:db1,IP:10.0.0.1"),
        ("nameless.pem", "basicConstraints=CA:FALSE"),
        ("authority.pem", "basicConstraints=CA:TRUE -addext subjectAltName=DNS:localhost"),
    ] {
        let issue = "req -x509 -key server.key -subj /CN=localhost -CA ca.pem -CAkey ca.key";
        tls.certificates.openssl(&format!("{issue} -out {file} -addext {extensions}"));
    }
    issue_for_year(&tls.certificates, "server", 2020);
    issue_for_year(&tls.certificates, "server", 2200);
    for (file, why) in [
        ("db1.pem", "has a certificate for db1, 10.0.0.1, not for localhost; use its name"),
        ("nameless.pem", "without a subjectAltName; reissue it with one for localhost"),
        ("authority.pem", "CA:FALSE"),
        ("server-2020.pem", "expired at 2020-01-31T00:00:00Z; renew it"),
        ("server-2200.pem", "not valid before 2200-01-01T00:00:00Z; check this host's clock"),
    ] {
        present(&tls, file);
        run(&tls, FILES).done().assert_message(78, &["rediss://localhost:", why]);
    }
    assert_eq!(tls.servers()[0].calls("evalsha"), 0);
}

/// TLS 1.2 refuses a client in the handshake, TLS 1.3 after it.
#[test]
#[ignore = "needs openssl"]
fn a_missing_or_refused_client_certificate_is_77() {
    let other = Certificates::new();
    let stranger = format!("--tls-cert {} --tls-key {}", other.path("client.pem"), other.path("client.key"));
    for version in ["tls-protocols TLSv1.2", "tls-protocols TLSv1.3"] {
        let tls = Tls::with(&[version, "user app on nopass ~* +@all"]);
        issue_for_year(&tls.certificates, "client", 2020);
        for (user, database) in [("", ""), ("app@", ""), ("", "/3")] {
            let url = format!("rediss://{user}localhost:{}{database}", tls.port());
            let run = |options: &str| run_at(&tls, &url, &format!("--tls-ca ca.pem {options}")).done();
            run(FILES).is(0, "ran\n");
            run("").assert_message(77, &["wants a client certificate; pass --tls-cert and --tls-key"]);
            run(&stranger).assert_message(77, &["refuses the client certificate", "unknown issuer"]);
            run("--tls-cert client-2020.pem --tls-key client.key")
                .assert_message(77, &["client-2020.pem: it has expired"]);
        }
    }
}

#[test]
#[ignore = "needs openssl"]
fn a_port_without_usable_tls_is_78() {
    let tls = Tls::with(&["tls-protocols TLSv1.2", "tls-ciphers ECDHE-ECDSA-AES128-SHA"]);
    run(&tls, FILES).done().assert_message(78, &["shares no TLS version or cipher"]);
    let plain = tls.servers()[0].port();
    let web = Proxy::on_requests(plain, |_, _| Fate::Reply("HTTP/1.1 400 Bad Request\r\n\r\n"));
    for port in [plain, web.port()] {
        let url = tls.url_at(port);
        run_at(&tls, &url, "-q").done().assert_message(78, &["does not speak TLS", "redis://"]);
        kit::rlock(["inspect", "-q", "job", "--url", &url]).done().assert_message(78, &["does not speak TLS"]);
    }
}

#[test]
#[ignore = "needs openssl"]
fn the_hosts_name_is_sent_in_the_hello() {
    let tls = Tls::with(&[]);
    let proxy = Proxy::on_requests(tls.port(), |_, chunk| {
        let is_nameless = chunk.starts_with(b"\x16\x03\x01") && !chunk.windows(9).any(|name| name == b"localhost");
        // The alert `unrecognized_name`.
        if is_nameless { Fate::Reply("\x15\x03\x03\x00\x02\x02\x70") } else { Fate::Pass }
    });
    run_at(&tls, &format!("rediss://localhost:{}", proxy.port()), FILES).done().is(0, "ran\n");
    run_at(&tls, &tls.url_at(proxy.port()), "").done().assert_message(78, &["SNI"]);
}

#[test]
#[ignore = "needs openssl"]
fn the_config_files_password_for_tls_is_never_sent_in_plain_text() {
    let tls = Tls::with(&["requirepass secret"]);
    let server = &tls.servers()[0];
    let config = format!("url = 'rediss://127.0.0.1:{}'\npassword-file = 'password'", server.port());
    fs::write(tls.certificates.path("config"), config).unwrap();
    fs::write(tls.certificates.path("password"), "secret").unwrap();
    run_at(&tls, &server.url(), "--config config")
        .done()
        .assert_message(77, &["applies only to the `url` in that file"]);
}

#[test]
#[ignore = "needs openssl"]
fn a_holder_outlives_the_replacement_of_every_certificate() {
    let fixture = Fixture::new();
    let new = Certificates::new();
    let old = &fixture.store.certificates;
    let server = &fixture.store.servers()[0];
    let holder = fixture.holder_until_go(&[]);
    let reconnects = || {
        redis::cmd("CLIENT").arg(&["KILL", "TYPE", "normal"]).exec(&mut server.connect()).unwrap();
        let before = server.calls("evalsha");
        until("it renews on a new connection", || server.calls("evalsha") > before);
    };
    // Halfway through the replacement, the key does not fit the certificate.
    fs::copy(new.path("client.key"), old.path("client.key")).unwrap();
    reconnects();
    for file in ["client.pem", "ca.pem", "server.key", "server.pem"] {
        fs::copy(new.path(file), old.path(file)).unwrap();
    }
    present(&fixture.store, "./server.pem");
    reconnects();
    fixture.go();
    holder.done().is(0, "");
    assert!(!fixture.is_held("job"));
}

#[test]
#[ignore = "needs openssl"]
fn the_suggested_redis_cli_command_works() {
    let fixture = Fixture::new();
    redis::cmd("RPUSH").arg(&["job", "x"]).exec(&mut fixture.store.servers()[0].connect()).unwrap();
    let printed = fixture.rlock(["force-release", "--yes", "--now", "job"]).done().stderr;
    let line = printed[printed.find("redis-cli -u").expect(&printed)..].trim_end_matches([')', '\n']);
    fixture.through("sh", &["-c", line]).done().is(0, "1\n");
}
