//! Every secret here but Consul's root token has the word `hush`. None may appear in any line of a trace.

use kit::{CONSUL_ROOT, Certificates, Cmd, ConsulAgent, Etcd, PgServer, Server, TestStore, Tls, ZooKeeper, until};
use serde_json::json;

use super::{Local, assert_steps, steps};

const USER: &str = "hush-user";
const PASSWORD: &str = "hush-password";

/// Runs `command` with the trace on, and asserts its exit `code`. Returns its stderr.
#[track_caller]
fn keeps_secrets(command: Cmd, code: i32) -> String {
    let stderr = command.env("RLOCK_TRACE", "1").env("TOKEN", "hush-variable").done().code(code).stderr;
    let steps = steps(&stderr);
    assert!(
        steps.len() > 2 && steps.iter().all(|step| !step.contains("hush") && !step.contains(CONSUL_ROOT)),
        "{stderr}"
    );
    stderr
}

/// Logs in to the store at `url` in every way, with the `right` password and with a wrong one. Each run has a secret in
/// its arguments too. `user` is empty for a store without users, and `refused` is the exit code for a wrong password.
fn with_each_login(url: &str, user: &str, right: &str, refused: i32) {
    let fixture = Local::new();
    let with = |login: &str| if login.is_empty() { url.into() } else { url.replace("://", &format!("://{login}@")) };
    for (password, code) in [(right, 0), ("hush-wrong", refused)] {
        fixture.secret("password", password);
        fixture.secret("config", &format!("url = '{}'", with(&format!("{user}:{password}"))));
        let command = format!("--password-command=echo hush-stderr >&2; echo {password}");
        for (url, option) in [
            (Some(with(&format!("{user}:{password}"))), "-v"),
            (Some(with(user)), "--password-file=password"),
            (Some(with(user)), &command),
            (None, "--config=config"),
        ] {
            for line in ["run -k job -- true hush-argument", "run -k job -c A=hush-line;true", "history job"] {
                let line = line.replace("job", &format!("job{}", password.len()));
                let mut rlock = fixture.rlock([option].into_iter().chain(line.split(' ')));
                match &url {
                    Some(url) => rlock.0.env("RLOCK_URL", url),
                    None => rlock.0.env_remove("RLOCK_URL"),
                };
                let stderr = keeps_secrets(rlock, code);
                if option == command {
                    assert_steps(&stderr, &["the password command took "]);
                }
                if code != 0 {
                    assert_steps(&stderr, &[" failed: "]);
                }
            }
        }
    }
}

#[test]
fn a_mistaken_command_line_stays_out() {
    let fixture = Local::new();
    keeps_secrets(fixture.run("job", &["mysql --password=hush"]), 127);
    keeps_secrets(fixture.run("job", &["no-such-program"]).env("PATH", "/hush"), 127);
    let url = format!("--url=redis://127.0.0.1:{}", kit::free_port());
    let stderr = keeps_secrets(fixture.run("job", &[&url, "--password-command=echo hush; exit 3", "true"]), 78);
    assert_steps(&stderr, &["the password command failed with exit code 3"]);
}

#[test]
#[ignore = "needs Redis"]
fn on_redis() {
    let server = Server::start();
    server.query::<()>(&["ACL", "SETUSER", USER, "on", &format!(">{PASSWORD}"), "~job*", "&*", "+@all"]);
    with_each_login(&server.url(), USER, PASSWORD, 77);

    // A suggested command repeats --url, and a missing right is explained with the user's name.
    let fixture = Local::new();
    fixture.secret("password", PASSWORD);
    let url = format!("--url={}", server.url().replace("://", &format!("://{USER}@")));
    let run = |key| fixture.run(key, &[&url, "--password-file=password", "--skip", "true"]);
    server.query::<()>(&["SET", "job", "foreign"]);
    assert_steps(&keeps_secrets(run("job"), 0), &["not run: `job` is held by"]);
    assert_steps(&keeps_secrets(run("other"), 77), &["denies permission to user USER"]);
}

#[test]
#[ignore = "needs Redis"]
fn with_a_private_key() {
    let fixture = kit::Fixture::<Tls>::new();
    let stderr = keeps_secrets(fixture.run("job", &["true"]), 0);
    let key = std::fs::read_to_string(fixture.store.certificates.path("client.key")).unwrap();
    assert!(key.lines().all(|line| !stderr.contains(line)), "{stderr}");

    let strangers = Certificates::new();
    let url = format!("rediss://localhost:{}?{}", fixture.store.port(), strangers.query(""));
    let stderr = fixture.run("job", &["--trace", "true"]).env("RLOCK_URL", url).done().stderr;
    assert_steps(&stderr, &["the TLS handshake with 127.0.0.1:", "not run: "]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn on_postgres() {
    let server = PgServer::start();
    server.sql(&format!("CREATE USER \"{USER}\" PASSWORD '{PASSWORD}' IN ROLE app"));
    let url = server.url().replace("app@", "");
    with_each_login(&url, USER, PASSWORD, 77);

    // The database is named after the user unless the URL has another. The server cuts a long name.
    let fixture = Local::new();
    let run = || fixture.run("job", &["true"]).env("PGPASSWORD", PASSWORD);
    let address = format!("127.0.0.1:{}", server.port);
    keeps_secrets(run().env("RLOCK_URL", format!("postgres://{USER}@{address}")), 78);
    keeps_secrets(run().env("RLOCK_URL", format!("postgres://{address}/app?user={}", "hush".repeat(30))), 77);
}

#[test]
#[ignore = "needs etcd"]
fn on_etcd() {
    let etcd = Etcd::with(|_| vec!["--bcrypt-cost=4".into()]);
    let user = [format!("user add {USER}:{PASSWORD}"), format!("user grant-role {USER} root")];
    let root = ["user add root:root", "role add root", "user grant-role root root"];
    for line in root.into_iter().chain(user.iter().map(String::as_str)).chain(["auth enable"]) {
        etcd.etcdctl(line);
    }
    with_each_login(&etcd.url(), USER, PASSWORD, 77);
}

#[test]
#[ignore = "needs ZooKeeper"]
fn on_zookeeper() {
    // Its digest login accepts any password, and each password has a key of its own here.
    with_each_login(&ZooKeeper::start().url(), USER, PASSWORD, 0);
}

#[test]
#[ignore = "needs Consul"]
fn on_consul() {
    let acl = json!({"enabled": true, "default_policy": "deny", "tokens": {"master": CONSUL_ROOT}});
    let agent = ConsulAgent::with(&json!({"primary_datacenter": "dc1", "acl": acl}));
    let fixture = Local::new();
    let run = |token| fixture.run("job", &["true"]).env("RLOCK_URL", agent.url()).env("CONSUL_HTTP_TOKEN", token);
    until("ACLs are ready", || run(CONSUL_ROOT).done().status.success());
    keeps_secrets(run(CONSUL_ROOT), 0);
    keeps_secrets(run("hush-wrong"), 77);
    with_each_login(&agent.url(), "", CONSUL_ROOT, 77);
}
