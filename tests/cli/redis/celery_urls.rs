//! Celery's URLs lead to the same locks as rlock's own.

use kit::{Directory, Fixture, Server, TestStore as _, Tls};

#[test]
#[ignore = "needs Redis"]
fn a_socket_with_a_virtual_host_and_a_login() {
    let server = Server::start();
    let fixture = Fixture::<Directory>::new();
    let socket = server.socket().display().to_string();
    let on = |url: &str, line: &str| fixture.rlock(line.split(' ')).env("RLOCK_URL", url.replace("$S", &socket)).done();
    on("unix://$S?db=2", "acquire -k job --ttl=1h").code(0);
    redis::cmd("ACL").arg(&["SETUSER", "bob", "on", ">p@w", "~*", "+@all"]).exec(&mut server.connect()).unwrap();
    for (url, code) in [
        ("redis+socket://$S?virtual_host=2", 75),
        ("socket://$S?virtual_host=/2&socket_timeout=5&visibility_timeout=3600", 75),
        ("redis+socket://bob:p%40w@$S?virtual_host=2", 75),
        ("redis+socket://bob:wrong@$S?virtual_host=2", 77),
        ("redis+socket://$S", 0),
        ("redis+socket://$S?virtual_host=2&db=3", 78),
        ("redis+socket://$S?virtual_host=shop", 78),
        ("redis+socket://$S?global_keyprefix=shop", 78),
    ] {
        assert_eq!(on(url, "run -n -k job true").status.code(), Some(code), "{url}");
    }
}

#[test]
#[ignore = "needs Redis"]
fn the_files_for_tls() {
    let fixture = Fixture::at(Tls::start());
    fixture.rlock(["acquire", "-k", "job", "--ttl=1h"]).done().code(0);
    let names = [("tls-ca", "ssl_ca_certs"), ("tls-cert", "ssl_certfile"), ("tls-key", "ssl_keyfile")];
    let url = names.iter().fold(fixture.url(), |url, (own, celerys)| url.replace(own, celerys));
    assert!(url.contains("ssl_ca_certs"), "{url}");
    fixture.run("job", &["-n", "true"]).env("RLOCK_URL", url + "&ssl_cert_reqs=required").done().code(75);
}
