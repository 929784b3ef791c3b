//! How the addresses and the URLs of other clients are read.

use kit::{Fate, Proxy, Server};

#[test]
fn consuls_address_has_the_default_port_of_http() {
    for (url, address, ssl, name) in [
        ("consul:", "http://host", "", "consul://host:80 "),
        ("consul:", "host", "", "consul://host:80 "),
        ("consul:", "https://[::1]", "", "consuls://[::1]:443 "),
        ("consul:", "http://host", "true", "consuls://host:443 "),
        ("consuls:", "host", "", "consuls://host:443 "),
        ("consul:", "http://host:8500/", "", "consul://host:8500 "),
        ("consul:", "", "", "consul://127.0.0.1:8500 "),
    ] {
        // This names the store without connecting to it.
        let doctor = kit::rlock(["doctor", "--acl", "job", "--url", url]).env("CONSUL_HTTP_SSL", ssl);
        doctor.env("CONSUL_HTTP_ADDR", address).done().assert_message(78, &[name]);
    }
}

#[test]
#[ignore = "needs Redis"]
fn an_address_counts_in_any_spelling_but_not_if_it_cannot_be_read() {
    let behind = Server::start();
    let server = Proxy::on_requests(behind.port(), |_, request| {
        Fate::Reply(if String::from_utf8_lossy(request).contains("hunter2") {
            "HTTP/1.1 403 Forbidden\r\nContent-Length: 21\r\n\r\nauthentication failed"
        } else {
            "HTTP/1.1 403 Forbidden\r\nContent-Length: 18\r\n\r\nuser name is empty"
        })
    });
    let port = server.port().to_string();
    for (scheme, name, address, message) in [
        ("etcd", "ETCDCTL_ENDPOINTS", "", "refuses the login"),
        ("etcd", "ETCDCTL_ENDPOINTS", "LocalHost:PORT", "refuses the login"),
        ("etcd", "ETCDCTL_ENDPOINTS", "unix:///s, https://a, http://[0::1]:PORT/", "refuses the login"),
        (
            "etcd",
            "ETCDCTL_ENDPOINTS",
            "https://a",
            "left out ETCDCTL_USER, since ETCDCTL_ENDPOINTS names etcds://a:2379",
        ),
        ("etcd", "ETCDCTL_ENDPOINTS", "https://a,127.0.0.1:PORT", "write etcds:// in the URL"),
        ("etcd", "ETCDCTL_ENDPOINTS", "http://u:hunter2@a", "cannot read"),
        ("etcd", "ETCDCTL_DISCOVERY_SRV", "other.invalid", "since ETCDCTL_DISCOVERY_SRV"),
        ("consul", "CONSUL_HTTP_ADDR", "localhost:PORT", "authentication failed"),
        ("consul", "CONSUL_HTTP_ADDR", "127.0.0.1", "names consul://127.0.0.1:80"),
        ("consul", "CONSUL_HTTP_ADDR", "unix:///s", "left out CONSUL_HTTP_TOKEN"),
    ] {
        let run = kit::rlock(["run", "-q", "-k", "job", "--url", &format!("{scheme}://127.0.0.1:{port}"), "true"]);
        let run = run.env("ETCDCTL_USER", "app:hunter2").env("CONSUL_HTTP_TOKEN", "hunter2");
        let done = run.env(name, address.replace("PORT", &port)).done();
        done.assert_message(77, &[message]);
        assert!(!done.stderr.contains("hunter2"), "{done:?}");
    }
}

#[test]
#[ignore = "needs Redis"]
fn another_clients_tuning_is_ignored_and_any_other_parameter_is_refused() {
    let server = Server::start();
    for url in [server.url(), server.unix_url()] {
        let run =
            |query| kit::rlock(["run", "-k", "job", "echo", "ran"]).env("RLOCK_URL", format!("{url}?{query}")).done();
        for query in ["family=0", "socket_timeout=5", "health_check_interval=30", "connectTimeout=9&pool_size=2"] {
            run(query).is(0, "ran\n");
        }
        for (query, why) in [
            ("ssl=true", "write rediss://"),
            ("ssl_ca_path=ca.pem", "tls-ca="),
            ("username=app", "USER@HOST"),
            ("database=3", "db=NUMBER"),
            ("keyPrefix=app", "part of the key"),
            ("timeout=5;db=3", "put `&` between"),
            ("enableTLSForSentinelMode=true", "`?enableTLSForSentinelMode=`; correct or remove it"),
            ("password=hun&ter", "write `&` as `%26`"),
        ] {
            run(query).assert_only_message(78, why);
        }
    }
}
