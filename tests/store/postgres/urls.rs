//! URLs, variables and files mean what they mean to psql.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpListener;

use kit::{Certificates, Cmd, Fate, LOOPBACK_NAMES, PgServer, Proxy, postgres_program};

use super::{Fixture, doctor, init};

const ACCESS: &str = "hostnossl all onlytls all reject\nhostssl all notls all reject\nhostssl all client all cert\n\
    host all plain all password\nlocal all secure md5";

/// Whether it connects, the URL after its scheme, and variables. `$AT` is the server's address and port.
const CASES: &str = "\
    yes app@$AT/app
    yes app@$AT
    yes ? PGHOST=127.0.0.1 PGPORT=$PORT PGUSER=app PGDATABASE=postgres
    yes app@$AT/app?application_name=own PGHOST=/none PGPORT=$CLOSED PGUSER=none PGDATABASE=none
    yes none@127.0.0.1:$CLOSED/none?user=app&port=$PORT&dbname=postgres
    yes app@/app?host=$DIR&port=$PORT&sslmode=verify-full
    yes app@$ESCAPED:$PORT/app
    no  app@$ESCAPED:$PORT/app?requirepeer=nobody
    yes app@127.0.0.1:$CLOSED,$AT/app?target_session_attrs=read-write&connect_timeout=9&keepalives=1
    no  app@/app?host=127.0.0.1,127.0.0.1,127.0.0.1&port=$PORT,$PORT
    yes app@$AT/%61pp?application_name=a+b%20c&options=-c%20work_mem%3D8MB
    no  app@$AT/app PGOPTIONS=--nothing=1
    no  app@$AT/none
    no  app@$AT/app?nothing=1
    yes secure:secret@$AT/app PGPASSWORD=wrong
    no  secure:wrong@$AT/app PGPASSWORD=secret
    yes secure@$AT/app?password=secret
    yes odd:a#b?c:%40%2F%C3%BC@$AT/app
    yes plain:secret@$AT/app
    yes old:secret@$AT/app
    no  secure@$AT/app
    yes secure@$AT/app HOME=home
    yes secure@$ESCAPED:$PORT/postgres HOME=home
    no  secure@$AT/postgres HOME=home
    no  secure@$AT/app HOME=home PGPASSWORD=wrong
    yes odd@$AT/app?passfile=home/.pgpass
    no  secure@$AT/app PGPASSFILE=exposed
    yes ?service=locks HOME=home PGDATABASE=none
    yes /app PGSERVICE=locks PGSERVICEFILE=home/.pg_service.conf
    no  app@$AT/app?service=none HOME=home
    yes app@$AT/app?sslmode=disable PGSSLMODE=require
    yes app@$AT/app?sslmode=allow
    yes onlytls:secret@$AT/app?sslmode=allow
    no  onlytls:secret@$AT/app PGSSLMODE=disable
    yes notls:secret@$AT/app
    no  notls:secret@$AT/app?ssl=true
    yes app@$AT/app?sslmode=require&sslrootcert=missing&ssl_min_protocol_version=TLSv1.3
    no  app@$AT/app?sslmode=require&sslrootcert=$OTHER/ca.pem
    yes app@$AT/app?sslrootcert=$OTHER/ca.pem
    no  app@$AT/app?sslmode=verify-full
    no  app@$AT/app?sslmode=verify-ca&sslrootcert=missing
    yes app@$AT/app?sslmode=verify-full HOME=home
    yes app@db.invalid:$PORT/app?hostaddr=127.0.0.1&sslmode=verify-ca PGSSLROOTCERT=$OWN/ca.pem
    no  app@db.invalid:$PORT/app?hostaddr=127.0.0.1&sslmode=verify-full PGSSLROOTCERT=$OWN/ca.pem
    yes client@$AT/app?sslcert=$OWN/client.pem&sslkey=key
    no  client@$AT/app?sslmode=require
    yes secure:secret@$AT/app?sslmode=require&channel_binding=require
    no  secure:secret@$AT/app?sslmode=disable&channel_binding=require
    no  plain:secret@$AT/app?channel_binding=require
    no  app@$AT/app PGCHANNELBINDING=require
    no  app@$AT/app?channel_binding= PGCHANNELBINDING=require
    no  app@$AT/app?sslmode= PGSSLMODE=verify-full
    yes app@$AT/app?ssl_min_protocol_version=&replication=
    no  ?service=locks PGSYSCONFDIR=. PGSERVICEFILE=missing
    yes ?service=locks PGSYSCONFDIR=.
    no  app@$AT/app?sslmode=always";

fn encrypted() -> (Fixture, Certificates) {
    let fixture = Fixture::at(PgServer::with("log_connections = on"));
    let certificates = Certificates::new();
    fixture.store.encrypt(&certificates, "server", ACCESS);
    let roles = ["secure", "plain", "onlytls", "notls", "client"];
    fixture.store.sql(&roles.map(|role| format!("CREATE USER {role} IN ROLE app PASSWORD 'secret';")).concat());
    fixture
        .store
        .sql("CREATE USER odd PASSWORD 'a#b?c:@/ü'; SET password_encryption = md5; CREATE USER old PASSWORD 'secret'");
    (fixture, certificates)
}

fn list(fixture: &Fixture, url: &str) -> Cmd {
    fixture.rlock(["list"]).env("RLOCK_URL", url).env("HOME", fixture.dir.path())
}

fn write_home(fixture: &Fixture, certificates: &Certificates) {
    let port = fixture.store.port;
    let socket = fixture.store.dir.path().display();
    let passwords = format!("127.0.0.1:{port}:app:secure:secret\r\n{socket}:*:*:*:secret\n*:*:*:odd:a#b?c\\:@/ü\n");
    fs::create_dir_all(fixture.path("home/.postgresql")).unwrap();
    fs::copy(certificates.path("ca.pem"), fixture.path("home/.postgresql/root.crt")).unwrap();
    fixture.secret("home/.pgpass", &passwords);
    fixture.secret("key", &fs::read_to_string(certificates.path("client.key")).unwrap());
    fixture.write("exposed", &passwords);
    fixture.through("chmod", &["644", "exposed"]).done().code(0);
    let service = format!("[locks]\nhost=127.0.0.1\nport={port}\nuser=secure\npassword=secret\ndbname=postgres\n");
    fixture.write("home/.pg_service.conf", service);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_url_connects_as_it_does_in_psql() {
    let (fixture, own) = encrypted();
    let other = Certificates::new();
    write_home(&fixture, &own);
    // `list` needs tables that every role may read, in both databases.
    init(&fixture, &format!("postgres://postgres@127.0.0.1:{}/postgres", fixture.store.port)).code(0);
    fixture.store.sql("GRANT pg_read_all_data TO app, odd, old");
    fs::copy(fixture.path("home/.pg_service.conf"), fixture.path("pg_service.conf")).unwrap();
    let socket = fixture.store.dir.path().to_str().unwrap();
    let values = [
        ("$AT", "127.0.0.1:$PORT".into()),
        ("$PORT", fixture.store.port.to_string()),
        ("$CLOSED", kit::free_port().to_string()),
        ("$DIR", socket.into()),
        ("$ESCAPED", socket.replace('/', "%2F")),
        ("$OWN", own.path("")),
        ("$OTHER", other.path("")),
    ];
    for case in values.iter().fold(CASES.to_owned(), |text, (name, value)| text.replace(name, value)).lines() {
        let words: Vec<_> = case.split_whitespace().collect();
        let url = format!("postgresql://{}", words[1]);
        let psql = fixture.through(postgres_program("psql").to_str().unwrap(), &["-Xw", "-cSELECT", &url]);
        // The server's log has the user, the database, the application and whether there was TLS.
        let [theirs, ours] = [psql, list(&fixture, &url)].map(|mut command| {
            command.0.env("HOME", fixture.dir.path()).env("PGAPPNAME", "same");
            command.0.envs(words[2..].iter().map(|variable| variable.split_once('=').unwrap()));
            let done = command.done();
            let codes: &[_] = if words[0] == "yes" { &[0] } else { &[2, 77, 78] };
            assert!(codes.contains(&done.status.code().unwrap()), "{case}: {done:?}");
            let log = fixture.store.log();
            log.rsplit("connection authorized").next().unwrap().split(['(', '\n']).next().unwrap().to_owned()
        });
        assert!(words[0] == "no" || ours == theirs, "{case}: {ours} is not {theirs}");
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_parameters_of_providers_lead_to_the_same_locks() {
    let (fixture, certificates) = encrypted();
    let (_pooler, pooled) = fixture.store.pooler();
    let direct = fixture.store.port;
    fixture.rlock(["acquire", "-k", "job", "--ttl=1h"]).done().code(0);
    init(&fixture, &format!("{}?rlock-schema=other", fixture.url())).code(0);
    let ca = certificates.path("ca.pem");
    let cases = [
        (direct, "sslmode=require&channel_binding=require", 75),
        (direct, "sslmode=require&supa=base-pooler.x", 75),
        (direct, &format!("sslmode=verify-full&sslrootcert={ca}"), 75),
        (pooled, "schema=public&pgbouncer=true&connection_limit=1&pool_timeout=9", 75),
        (direct, "require_auth=scram-sha-256", 75),
        (direct, "require_auth=!scram-sha-256", 78),
        (direct, "sslaccept=strict", 78),
        (direct, &format!("sslrootcert={ca}&sslcrl={ca}"), 78),
        (direct, "target_session_attrs=standby", 78),
        (pooled, "sslmode=require", 78),
        (pooled, "channel_binding=require", 78),
        (pooled, "password=wrong", 77),
        (direct, "rlock-schema=other", 0),
        (direct, "rlock-schema=pg_temp", 78),
    ];
    for (port, query, code) in cases {
        let url = format!("postgres://secure:secret@127.0.0.1:{port}/app?{query}");
        let done = fixture.run("job", &["-n", "true"]).env("RLOCK_URL", url).done();
        assert!(done.status.code() == Some(code) && !done.stderr.contains("secret"), "{query}: {done:?}");
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_urls_of_frameworks_lead_to_the_same_locks() {
    let (fixture, certificates) = encrypted();
    fixture.rlock(["acquire", "-k", "job", "--ttl=1h"]).done().code(0);
    let ca = format!("sslrootcert={}", certificates.path("ca.pem"));
    // The role `onlytls` is refused without TLS, and `notls` with it.
    for (start, query, code) in [
        ("postgresql://secure", "serverVersion=16&charset=utf8", 75),
        ("pgsql://secure", "serverVersion=16.0.0", 75),
        ("pdo-pgsql://secure", "dbname_suffix=_test", 78),
        ("postgresql://secure", "serverVerison=16", 78),
        ("postgresql+psycopg2://secure", "", 75),
        ("postgresql+psycopg://secure", "options=-c+search_path%3Dapp", 75),
        ("postgresql://secure", "options=-c+search_path%3Dapp", 78),
        ("postgresql+asyncpg://onlytls", "ssl=require&prepared_statement_cache_size=0", 75),
        ("postgresql+asyncpg://notls", "ssl=require", 77),
        ("postgresql+asyncpg://secure", "ssl=verify-full", 78),
        ("postgresql+asyncpg://secure", &format!("ssl=verify-full&{ca}"), 75),
        ("postgresql+asyncpg://secure", "sslmode=verify-full&ssl=disable", 78),
        ("postgresql+asyncpg://secure", "ssl=always", 78),
        ("postgresql+asyncpg://secure", "direct_tls=true", 78),
        ("postgresql+psycopg://secure", "host=127.0.0.2&host=127.0.0.1", 78),
        ("postgresql+psycopg://secure", "host=127.0.0.1:1", 78),
        ("postgresql+pg8000://secure", "unix_sock=/none", 78),
        ("ecto://secure", "pool_size=10&timeout=15000", 75),
        ("ecto://secure", "ssl=true", 78),
        ("ecto://secure", &format!("ssl=true&{ca}"), 75),
        ("ecto://onlytls", "sslmode=require&ssl=true", 75),
        ("ecto://onlytls", "ssl=false", 77),
        ("ecto://secure", "socket_dir=/none", 78),
        ("postgres://secure", "sslmode=disable&search_path=shop,public&x-migrations-table=versions", 75),
        ("pgx5://secure", "x-multi-statement=true&x-statement-timeout=9", 75),
        ("postgres://secure", "x-tls-ca=ca.pem", 78),
        ("postgres://secure", "encoding=utf8&pool=5&timeout=5000", 75),
        ("postgresql://secure", "prepared_statements=false&advisory_locks=false&schema_search_path=shop", 75),
        ("postgresql://secure", "checkout_timeout=5&reaping_frequency=10&max_connections=5&min_messages=warning", 75),
        ("postgresql://secure", "database=shop", 78),
        ("postgis://secure", "", 75),
        ("postgis://secure", "conn_max_age=600&currentSchema=shop&options=-c+search_path%3Dshop", 75),
        ("psql://secure", "ATOMIC_REQUESTS=True", 75),
        ("postgis://secure", "assume_role=shop", 78),
        ("postgres://secure", "pool_max_conns=10&pool_max_conn_lifetime=1h30m&pool_health_check_period=1m", 75),
        ("postgres://secure", "default_query_exec_mode=simple_protocol&statement_cache_capacity=0", 75),
        ("postgres://secure", "statement_timeout=1&TimeZone=UTC", 75),
    ] {
        let url = format!("{start}:secret@127.0.0.1:{}/app?{query}", fixture.store.port);
        let done = fixture.run("job", &["-n", "true"]).env("RLOCK_URL", &url).env("HOME", fixture.dir.path()).done();
        assert!(done.status.code() == Some(code) && !done.stderr.contains("secret"), "{url}: {done:?}");
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn latin_1_never_becomes_another_password_or_database() {
    let (fixture, _) = encrypted();
    fixture.store.sql("ALTER USER secure PASSWORD 'p\u{fffd}ss'");
    let url = fixture.url().replace("app@", "secure@");
    fixture.secret(".pgpass", "");
    fixture.write(".pgpass", b"# B\xfcro\n*:*:*:plain:secret\n*:*:*:secure:p\xe4ss\n");
    list(&fixture, &url).done().assert_message(77, &[".pgpass is not in UTF-8"]);
    list(&fixture, &url.replace("secure@", "plain@")).done().code(0);

    let server = format!("postgres://app@127.0.0.1:{}", fixture.store.port);
    fixture.write(".pg_service.conf", b"# B\xfcro\n[locks]\napplication_name=B\xfcro\ndbname=b\xfcro\n");
    let refused = list(&fixture, &format!("{server}?service=locks")).done();
    refused.assert_message(78, &["not in UTF-8 in line 4 of", ".pg_service.conf"]);
    list(&fixture, &format!("{server}/app?service=locks")).done().code(0);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_options_of_rlock_log_in_and_verify() {
    let (fixture, own) = encrypted();
    let url = fixture.url().replace("app@", "secure@");
    let run = |options: &[&str]| {
        fixture.run("job", &[options, &["true"]].concat()).env("RLOCK_URL", &url).env("PGPASSWORD", "wrong").done()
    };
    fixture.secret("password", "secret\n");
    run(&[]).assert_message(77, &["PGPASSWORD"]);
    run(&["--password-command=echo secret"]).code(0);
    run(&["--password-file=password", "--tls-ca", &own.path("ca.pem")]).code(0);
    run(&["--password-file=password", "--tls-ca", &Certificates::new().path("ca.pem")]).assert_message(78, &["issuer"]);
    for (query, says) in [("require", true), (&format!("verify-full&sslrootcert={}", own.path("ca.pem")), false)] {
        let report = doctor(&fixture, &format!("{url}?password=secret&sslmode={query}")).code(0).stdout;
        assert_eq!(report.contains("not verified"), says, "{report}");
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn channel_binding_follows_the_hash_of_the_certificate() {
    let (fixture, certificates) = encrypted();
    let url = fixture.url().replace("app@", "secure:secret@") + "?channel_binding=require";
    for (name, key) in
        [("a", "rsa:2048 -sha512"), ("b", "ec -pkeyopt ec_paramgen_curve:P-384 -sha384"), ("c", "rsa:2048 -sha224")]
    {
        let subject = format!("-subj /CN=db -addext subjectAltName={LOOPBACK_NAMES}");
        certificates.openssl(&format!("req -x509 -nodes -newkey {key} -keyout {name}.key -out {name}.pem {subject}"));
        fixture.store.encrypt(&certificates, name, "");
        list(&fixture, &format!("{url}&sslrootcert={}", certificates.path(&format!("{name}.pem")))).done().code(0);
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_server_that_skips_its_proof_is_refused() {
    let (fixture, _certificates) = encrypted();
    let admit = |_, request: &[u8]| {
        if request[0] == b'p' { Fate::Reply("R\0\0\0\x08\0\0\0\0Z\0\0\0\x05I") } else { Fate::Pass }
    };
    let proxy = Proxy::on_requests(fixture.store.port, admit);
    let url = format!("postgres://secure:secret@127.0.0.1:{}/app?sslmode=disable", proxy.port());
    list(&fixture, &url).done().assert_message(78, &["not proven"]);
}

#[test]
fn database_url_does_not_choose_the_store() {
    let done = kit::rlock(["inspect", "unused"]).env("DATABASE_URL", kit::postgres_url(&[kit::free_port()])).done();
    assert!(done.stderr.contains(r#"to use your PostgreSQL, set RLOCK_URL="$DATABASE_URL""#), "{done:?}");
}

#[test]
fn sslsni_decides_whether_the_host_name_is_sent() {
    let sends_name = |parameter| {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let _run =
            kit::rlock(["list", "--url", &format!("postgres://app@private:{port}/app?hostaddr=127.0.0.1{parameter}")])
                .start();
        listener.set_nonblocking(true).unwrap();
        let (mut client, _) = kit::until("rlock connects", || listener.accept().ok());
        client.set_read_timeout(Some(kit::PATIENCE)).unwrap();
        client.read_exact(&mut [0; 8]).unwrap();
        client.write_all(b"S").unwrap();
        let mut header = [0; 5];
        client.read_exact(&mut header).unwrap();
        let mut hello = vec![0; u16::from_be_bytes([header[3], header[4]]).into()];
        client.read_exact(&mut hello).unwrap();
        String::from_utf8_lossy(&hello).contains("private")
    };
    assert_eq!(["", "&sslsni=1", "&sslsni=0"].map(sends_name), [true, true, false]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_certificate_that_only_psql_can_use_does_not_turn_encryption_off() {
    let (fixture, certificates) = encrypted();
    let trusting = |issuer: &Certificates| format!("{}?sslrootcert={}", fixture.url(), issuer.path("ca.pem"));
    let other = Certificates::new();
    list(&fixture, &(trusting(&other) + "&channel_binding=require")).done().assert_message(78, &["unknown issuer"]);
    for (name, key) in [("P-521", "ec -pkeyopt ec_paramgen_curve:P-521"), ("signature", "rsa:2048 -sha224")] {
        let issue = "req -x509 -nodes -subj /CN=db -CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE";
        certificates.openssl(&format!("{issue} -newkey {key} -keyout {name}.key -out {name}.pem"));
        fixture.store.encrypt(&certificates, name, "");
        list(&fixture, &trusting(&certificates)).done().assert_message(78, &[name]);
    }
}
