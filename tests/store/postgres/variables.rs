//! The `PG*` variables, which are often set for the job's command.

use std::os::unix::fs::symlink;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kit::{Certificates, Done, Fate, Proxy};

use super::{Fixture, has};

/// Runs `echo ran` on the key `job`. `line` is the URL after its scheme, and variables.
fn run(fixture: &Fixture, port: u16, line: &str) -> Done {
    let line = line.replace("$AT", "127.0.0.1:$PORT").replace("$PORT", &port.to_string());
    let mut words = line.split(' ');
    let url = format!("postgres://{}", words.next().unwrap());
    let mut run = fixture.run("job", &["-n", "--store-timeout=5s", "echo", "ran"]).env("RLOCK_URL", url);
    run.0.env("HOME", fixture.dir.path()).envs(words.map(|variable| variable.split_once('=').unwrap()));
    run.done()
}

fn with_services(fixture: &Fixture, port: u16) {
    let own = format!("[locks]\nhost=127.0.0.1\nport={port}\n");
    fixture.write(".pg_service.conf", own + "[shop]\nhost=/none\nport=1\ndbname=shop\npassword=hush\n");
}

/// A proxy before the server, and whether the password `hush` has passed it in the clear.
fn watching_for_the_password(fixture: &Fixture) -> (Proxy, Arc<AtomicBool>) {
    let was_sent = Arc::new(AtomicBool::new(false));
    let sees = was_sent.clone();
    let proxy = Proxy::on_requests(fixture.store.port, move |_, request: &[u8]| {
        sees.fetch_or(has(request, "hush"), Ordering::SeqCst);
        Fate::Pass
    });
    (proxy, was_sent)
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_password_goes_only_to_its_own_server() {
    let fixture = Fixture::new();
    fixture.store.sql("CREATE USER plain IN ROLE app PASSWORD 'hush'");
    fixture.store.encrypt(&Certificates::new(), "server", "host all plain all password");
    let (proxy, was_sent) = watching_for_the_password(&fixture);
    with_services(&fixture, proxy.port());
    let with = |variables: &str| run(&fixture, proxy.port(), &format!("plain@$AT/app?sslmode=disable {variables}"));
    for (variables, left_out) in [
        ("PGHOST=shop.invalid PGPORT=$PORT PGPASSWORD=hush", "PGPASSWORD"),
        ("PGHOST=127.0.0.1 PGPASSWORD=hush", "PGPASSWORD"),
        ("PGPORT=1 PGPASSWORD=hush", "PGPASSWORD"),
        ("PGSERVICE=shop", "PGSERVICE"),
    ] {
        with(variables).assert_message(77, &["wants a password", "left out", left_out]);
        assert!(!was_sent.load(Ordering::SeqCst), "{variables}");
    }
    run(&fixture, proxy.port(), "nobody:x@$AT/app PGHOST=shop.invalid").assert_message(77, &["left out"]);
    for variables in ["", "PGPORT=$PORT ", "PGHOST=localhost PGPORT=$PORT ", "PGSERVICE=locks "] {
        with(&format!("{variables}PGPASSWORD=hush")).is(0, "ran\n");
        assert!(was_sent.swap(false, Ordering::SeqCst));
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_variables_of_another_server_reach_only_the_command() {
    let fixture = Fixture::new();
    fixture.store.sql("CREATE USER jobs IN ROLE app PASSWORD 'own'");
    fixture.secret(".pgpass", "127.0.0.1:*:*:jobs:own\n");
    let url = fixture.url().replace("app@", "jobs@");
    for variable in ["PGPASSWORD=shop", "PGSSLCERTMODE=require", "PGOPTIONS=--nothing=1", "PGPASSFILE=shop"] {
        let (name, value) = variable.split_once('=').unwrap();
        let run = fixture.run("job", &["printenv", name]).env("RLOCK_URL", &url).env("HOME", fixture.dir.path());
        run.env("PGHOST", "shop.invalid").env(name, value).done().is(0, &format!("{value}\n"));
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_demands_of_another_servers_variables_keep_a_password_from_going_out_in_the_clear() {
    let fixture = Fixture::new();
    fixture.store.sql("CREATE USER plain IN ROLE app PASSWORD 'hush'");
    fixture.store.encrypt(&Certificates::new(), "server", "host all plain all password");
    fixture.store.set("ssl", "off");
    let (proxy, was_sent) = watching_for_the_password(&fixture);
    fixture.write(".pg_service.conf", "[shop]\nhost=shop.invalid\nsslmode=require\n");
    let with = |rest: &str| run(&fixture, proxy.port(), &format!("plain:hush@$AT/app{rest} PGHOST=localhost"));
    for (rest, source) in [
        (" PGSSLMODE=verify-full", "sslmode from PGSSLMODE"),
        (" PGSSLMODE=require", "sslmode from PGSSLMODE"),
        (" PGSSLMODE=verify_full", "from PGSSLMODE"),
        (" PGREQUIRESSL=1", "from PGREQUIRESSL"),
        (" PGSSLROOTCERT=system", "from PGSSLROOTCERT"),
        (" PGSERVICE=shop", "sslmode from the service file"),
        (" PGCHANNELBINDING=require", "from PGCHANNELBINDING"),
        (" PGGSSENCMODE=require", "from PGGSSENCMODE"),
        ("?sslmode=disable PGREQUIREAUTH=scram-sha-256", "from PGREQUIREAUTH"),
    ] {
        with(rest).assert_message(78, &[source]);
        assert!(!was_sent.load(Ordering::SeqCst), "{rest}");
    }
    for rest in [
        "",
        " PGSSLMODE=prefer PGSSLROOTCERT=none PGGSSENCMODE=disable PGREQUIREPEER=nobody",
        "?sslmode=prefer PGSSLMODE=verify-full PGSSLROOTCERT=system PGGSSENCMODE=require",
        "?sslmode=disable PGSSLMODE=require PGCHANNELBINDING=require",
        "?require_auth=password PGREQUIREAUTH=scram-sha-256",
    ] {
        with(rest).is(0, "ran\n");
        assert!(was_sent.swap(false, Ordering::SeqCst), "{rest}");
    }

    let socket = format!("app@/app?host={}&port=$PORT PGHOST=shop.invalid", fixture.store.dir.path().display());
    let on_socket = |variables| run(&fixture, fixture.store.port, &format!("{socket} {variables}"));
    on_socket("PGSSLMODE=verify-full PGCHANNELBINDING=require PGREQUIREAUTH=md5").is(0, "ran\n");
    on_socket("PGREQUIREPEER=nobody").assert_message(78, &["from PGREQUIREPEER"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn another_servers_variables_verify_the_server_and_never_weaken_tls() {
    let fixture = Fixture::new();
    let [own, other] = [(); 2].map(|()| Certificates::new());
    // Only a first try with TLS is let in.
    fixture.store.encrypt(&own, "server", "hostnossl all app all scram-sha-256");
    fixture.store.set("ssl_max_protocol_version", "TLSv1.2");
    let with = |line: &str| {
        let line = line.replace("$OWN", &own.path("ca.pem")).replace("$OTHER", &other.path("ca.pem"));
        run(&fixture, fixture.store.port, &format!("app@{line} PGHOST=shop.invalid"))
    };
    for (line, code) in [
        ("$AT/app PGSSLMODE=verify-full PGSSLROOTCERT=$OWN", 0),
        ("$AT/app PGSSLMODE=verify-full PGSSLROOTCERT=$OTHER", 78),
        ("$AT/app PGSSLMODE=verify-full", 78),
        ("$AT/app PGSSLMODE=require PGSSLROOTCERT=$OTHER", 78),
        ("$AT/app PGSSLMODE=require PGSSLROOTCERT=$OWN PGSSLCRL=$OWN", 78),
        ("$AT/app?sslmode=require PGSSLMINPROTOCOLVERSION=TLSv1.3", 78),
        ("$AT/app?sslrootcert=$OWN PGSSLMODE=verify-full PGSSLROOTCERT=$OTHER", 0),
        ("$AT/app?sslmode=require PGSSLMODE=verify-full PGSSLROOTCERT=$OTHER", 0),
        ("$AT/app PGSSLMODE=disable", 0),
        ("$AT/app PGSSLMODE=allow", 0),
        ("$AT/app PGSSLROOTCERT=$OTHER PGSSLMINPROTOCOLVERSION=TLSv1.3", 0),
        ("db.invalid:$PORT/app?hostaddr=127.0.0.1 PGSSLMODE=verify-ca PGSSLROOTCERT=$OWN", 0),
    ] {
        let done = with(line);
        assert_eq!(done.status.code(), Some(code), "{line}: {done:?}");
    }
    // `--tls-ca` still checks the name.
    let url = format!("postgres://app@db.invalid:{}/app?hostaddr=127.0.0.1", fixture.store.port);
    let run = fixture.run("job", &["--url", &url, "--tls-ca", &own.path("ca.pem"), "true"]);
    run.env("PGHOST", "shop.invalid").env("PGSSLMODE", "verify-ca").done().assert_message(78, &["db.invalid"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_socket_in_another_directory_is_another_server() {
    let fixture = Fixture::new();
    fixture.store.sql("CREATE USER jobs IN ROLE app PASSWORD 'hush'");
    fixture.store.encrypt(&Certificates::new(), "server", "local all jobs md5");
    let own = fixture.store.dir.path().to_str().unwrap();
    symlink(own, fixture.path("link")).unwrap();
    let alias = fixture.path("link").display().to_string();
    let with = |host: &str, named: &str| {
        let line = format!("jobs@/app?host={host}&port=$PORT PGHOST={named} PGPORT=$PORT PGPASSWORD=hush");
        run(&fixture, fixture.store.port, &line)
    };
    for (host, named) in [
        (own, "/cloudsql/shop"),
        (own, &own.to_uppercase()),
        (own, "@shop"),
        (own, "localhost"),
        ("127.0.0.1", "/cloudsql/shop"),
        ("127.0.0.1", "127.0.0.2"),
    ] {
        with(host, named).assert_message(77, &["wants a password", "left out", "PGPASSWORD"]);
    }
    for (host, named) in [(own, own), (own, &format!("{own}/")), (own, &alias), ("127.0.0.1", "/var/run/postgresql")] {
        with(host, named).is(0, "ran\n");
    }
    let line = format!("app@/app?host={own}&port=$PORT PGHOST=/cloudsql/shop PGPORT=$PORT PGOPTIONS=--nothing=1");
    run(&fixture, fixture.store.port, &line).is(0, "ran\n");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn one_url_is_one_store() {
    let fixture = Fixture::new();
    let port = fixture.store.port;
    with_services(&fixture, port);
    fixture.rlock(["acquire", "-k", "job", "--ttl=1h"]).done().code(0);
    for (line, cause) in [
        ("app@$AT PGDATABASE=postgres", "database from PGDATABASE"),
        ("app@$AT PGDATABASE=postgres PGHOST=shop.invalid", "database from PGDATABASE"),
        ("app@?service=locks PGDATABASE=postgres", "database from PGDATABASE"),
        ("app@$AT PGSERVICE=shop", "database from the service file"),
        ("$AT PGUSER=app", "database from PGUSER"),
        ("app@127.0.0.1/app PGPORT=$PORT", "port from PGPORT"),
        ("app@db.invalid:$PORT/app PGHOSTADDR=127.0.0.1", "hostaddr from PGHOSTADDR"),
    ] {
        run(&fixture, port, line).assert_message(78, &[cause, "into the URL"]);
    }
    for line in [
        "app@$AT/app PGDATABASE=postgres",
        "app@$AT/app PGSERVICE=shop",
        "app@$AT/app PGHOSTADDR=127.0.0.1",
        "app@$AT/app?hostaddr= PGHOSTADDR=127.0.0.2",
        "app@$AT PGDATABASE=app",
        "$AT/app PGUSER=app",
        "app@/app PGSERVICE=locks",
        " PGHOST=127.0.0.1 PGPORT=$PORT PGUSER=app PGDATABASE=app",
    ] {
        assert_eq!(run(&fixture, port, line).status.code(), Some(75), "{line}");
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn advice_is_refused_where_the_variables_name_another_database() {
    let fixture = Fixture::new();
    let port = fixture.store.port.to_string();
    let shell = |database: &str, line: &str| {
        let shell = fixture.through("sh", &["-c", &line.replacen("rlock", r#""$R""#, 1)]);
        let shell = shell.env("RLOCK_URL", "postgres://").env("PGHOST", "127.0.0.1").env("PGPORT", &port);
        shell.env("PGUSER", "app").env("PGDATABASE", database).done()
    };
    shell("app", "rlock run -k job --once v1 -- false").code(1);
    let job = shell("app", "rlock status --json").json().remove(0);
    let retry = job["advice"][0]["command"].as_str().unwrap().replace("COMMAND", "echo ran");
    shell("postgres", &retry).assert_message(78, &["***"]);
    shell("app", &retry).is(0, "ran\n");
}
