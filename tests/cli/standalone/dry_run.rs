//! `run --dry-run` with a login that may only read, and on stores that would refuse the run.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use kit::{
    CONSUL_ROOT, Clocks, ConsulAgent, Directory, Done, Etcd, Fixture, PgServer, Quorum, Redis, TestStore, ZooKeeper,
    until,
};
use rlock::clock::wall_ms;
use serde_json::json;

use super::unwritable::monitor;

/// Runs `rlock run -k good` on `url`, with the words of `line`.
fn run_at<P: TestStore>(fixture: &Fixture<P>, url: &str, line: &str) -> Done {
    fixture.run("good", &line.split(' ').collect::<Vec<_>>()).env("RLOCK_URL", url).done()
}

/// Asserts that the login of `reader` may not run, and gets the verdicts that the `writer` gets.
#[track_caller]
fn assert_reader_can_rehearse<P: TestStore>(fixture: &Fixture<P>, writer: &str, reader: &str) {
    run_at(fixture, writer, "--once=done -q true").is(0, "");
    run_at(fixture, writer, "--once=failed false").is(1, "");

    let late = format!("--once-per={} {} * * *", wall_ms() / 60_000 % 60, (wall_ms() / 3_600_000 + 12) % 24);
    for (options, verdict) in [
        (&["-n"][..], "would start: the key is free"),
        (&["--once=done"], "would skip: ID `done` was done on "),
        (&["--once=failed"], "would start: the key is free, and this is attempt 2 at ID `failed`"),
        (&["--once=failed", "--attempts=1"], "would give up (exit code 75): ID `failed` has used up its only attempt"),
        (&[&late], "would skip: the schedule is new"),
    ] {
        let dry = |url| fixture.run("good", &[options, &["--dry-run", "true"]].concat()).env("RLOCK_URL", url).done();
        let [of_reader, of_writer] = [reader, writer].map(dry);
        assert!(of_reader.stdout.starts_with(verdict), "{of_reader:?}");
        of_reader.is(of_writer.status.code().unwrap(), &of_writer.stdout);
    }
    // etcd 3.4 lets a reader create the key, and refuses only the release.
    assert_ne!(run_at(fixture, reader, "true").stderr, "", "the reader may write");
}

#[test]
#[ignore = "needs Redis"]
fn a_redis_login_needs_only_the_rights_of_inspect() {
    let fixture = Fixture::<Redis>::single();
    assert_reader_can_rehearse(&fixture, &fixture.url(), &monitor(fixture.server(), "reader", ""));

    // A login for runs alone may take a key that it may not inspect.
    let rule = kit::rlock(["doctor", "--acl=*", "--for=run", "--url=redis://db1"]).done().code(0).stdout;
    let words = [kit::pasted(rule.trim()), vec!["on".into(), ">pw".into()]].concat();
    fixture.server().query::<()>(&words.iter().map(String::as_str).collect::<Vec<_>>());
    let runner = fixture.url().replace("//", "//USER:pw@");
    run_at(&fixture, &runner, "true").is(0, "");
    let dry = run_at(&fixture, &runner, "--dry-run true").code(77);
    assert!(dry.stdout.starts_with("cannot tell: ") && dry.stderr.contains("+multi"), "{dry:?}");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_postgres_role_needs_only_to_read() {
    let fixture = Fixture::at(PgServer::with(""));
    let reader = fixture.url().replace("app@", "secure:secret@");
    fixture.store.sql("CREATE USER secure PASSWORD 'secret'");
    let grants = fixture.rlock(["doctor", "--acl=*", "--for=status,inspect"]).env("RLOCK_URL", &reader).done();
    fixture.store.sql(&grants.code(0).stdout);
    assert_reader_can_rehearse(&fixture, &fixture.url(), &reader);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn postgres_shows_its_grace_and_its_missing_tables() {
    let mut fixture = Fixture::at(PgServer::with(""));
    let url = fixture.url();
    run_at(&fixture, &url, "true").is(0, "");
    fixture.store.crash_and_restart();
    let dry = run_at(&fixture, &url, "--recovery-grace=1h --store-timeout=2s --dry-run true").code(1).stdout;
    assert!(dry.starts_with("would wait: the store is new or has just restarted"), "{dry}");
    assert!(dry.contains("\n  note   that is longer than --store-timeout 2s"), "{dry}");
    let real = run_at(&fixture, &url, "--recovery-grace=1h --store-timeout=2s true").code(69);
    assert!(real.stderr.contains("reclaim their locks"), "{real:?}");

    fixture.store.sql("DROP SCHEMA rlock CASCADE");
    for line in ["--store-timeout=2s --dry-run true", "--store-timeout=2s true"] {
        assert!(run_at(&fixture, &url, line).code(78).stderr.contains("rlock init"));
    }
}

#[test]
#[ignore = "needs etcd"]
fn an_etcd_role_needs_only_to_read() {
    let fixture = Fixture::at(Etcd::with(|_| vec!["--bcrypt-cost=4".into()]));
    let root = ["user add root:root", "role add root", "user grant-role root root"];
    let reader = ["user add reader:pw", "role add reader", "role grant-permission reader --from-key read \u{1}"];
    for line in root.into_iter().chain(reader).chain(["user grant-role reader reader", "auth enable"]) {
        fixture.store.etcdctl(line);
    }
    let [writer, reader] = ["//root:root@", "//reader:pw@"].map(|login| fixture.url().replace("//", login));
    assert_reader_can_rehearse(&fixture, &writer, &reader);
}

#[test]
#[ignore = "needs ZooKeeper"]
fn a_zookeeper_user_needs_only_to_read() {
    let fixture = Fixture::<ZooKeeper>::new();
    fixture.store.kazoo("zk.set_acls('/', [make_digest_acl('ann', 'pw', all=True)] + READ_ACL_UNSAFE)");
    assert_reader_can_rehearse(&fixture, &fixture.url().replace("://", "://ann:pw@"), &fixture.url());
}

#[test]
#[ignore = "needs Consul"]
fn a_consul_token_needs_only_to_read() {
    let acl = json!({"enabled": true, "default_policy": "deny", "tokens": {"master": CONSUL_ROOT}});
    let agent = ConsulAgent::with(&json!({"primary_datacenter": "dc1", "acl": acl}));
    let rules = r#"key_prefix "" { policy = "read" } session_prefix "" { policy = "read" }"#;
    let policy = json!({"Name": "reader", "Rules": rules}).to_string();
    until("ACLs are ready", || agent.try_call("PUT", "acl/policy", &policy, kit::PATIENCE));
    let token = agent.call("PUT", "acl/token", r#"{"Policies": [{"Name": "reader"}]}"#);

    let url = |token: &str| agent.url().replace("//", &format!("//:{token}@"));
    let fixture = Fixture::<Directory>::new();
    assert_reader_can_rehearse(&fixture, &url(CONSUL_ROOT), &url(token["SecretID"].as_str().unwrap()));
}

#[test]
#[ignore = "needs Redis"]
fn a_quorum_server_that_lacks_a_record_is_not_repaired() {
    let fixture = Fixture::<Quorum<3>>::new();
    run_at(&fixture, &fixture.url(), "--once=a true").is(0, "");
    let behind = &fixture.store.servers()[0];
    behind.query::<()>(&["FLUSHALL"]);
    assert!(run_at(&fixture, &fixture.url(), "--once=a --dry-run true").code(1).stdout.starts_with("would skip: "));
    assert_eq!(behind.query::<u64>(&["DBSIZE"]), 0);
}

#[test]
#[ignore = "needs Redis"]
fn a_damaged_record_and_a_wrong_clock_are_refused_as_in_a_run() {
    let fixture = Fixture::<Redis>::single();
    let url = fixture.url();
    run_at(&fixture, &url, "--once=a true").is(0, "");
    let records = fixture.server().query::<Vec<String>>(&["KEYS", "*:once*"]).remove(0);
    fixture.server().query::<()>(&["HSET", &records, "a", "{"]);
    let dry = run_at(&fixture, &url, "--once=a --dry-run true").code(78);
    assert_eq!(dry.stderr, run_at(&fixture, &url, "--once=a true").code(78).stderr);
    run_at(&fixture, &url, "--once=b --dry-run true").code(0);

    let ahead = Clocks::new();
    let dry = ahead.at(wall_ms() + 3 * 86_400_000, fixture.run("good", &["--once-per=day", "--dry-run", "true"]));
    assert!(dry.done().code(78).stderr.contains("but the store's says"));
}

#[test]
#[ignore = "needs Redis"]
fn a_replica_and_a_server_that_is_down_would_start_nothing() {
    let mut fixture = Fixture::<Redis>::single();
    let url = fixture.url();
    fixture.server().query::<()>(&["REPLICAOF", "127.0.0.1", &kit::free_port().to_string()]);
    let dry = run_at(&fixture, &url, "--dry-run true").code(69).stdout;
    assert!(dry.starts_with("would be refused (exit code 69): ") && dry.contains("is a replica"), "{dry}");
    run_at(&fixture, &url, "--store-timeout=1s true").code(69);

    fixture.stop();
    let dry = run_at(&fixture, &url, "--store-timeout=1s --dry-run true").code(69);
    assert!(dry.stdout.starts_with("would be refused (exit code 69): ") && dry.stderr.contains("not run"), "{dry:?}");
}

#[test]
#[ignore = "needs Redis"]
fn missing_replicas_and_a_wrong_password_are_refused_as_in_a_run() {
    let fixture = Fixture::<Redis>::single();
    let stranger = fixture.url().replace("//", "//nobody:wrong@");
    for (url, options, code) in [(fixture.url(), "--wait-replicas=1", 69), (stranger, "-n", 77)] {
        let dry = run_at(&fixture, &url, &format!("{options} --dry-run true")).code(code).stdout;
        assert!(dry.starts_with(&format!("would be refused (exit code {code}): ")), "{dry}");
        run_at(&fixture, &url, &format!("{options} --store-timeout=1s true")).code(code);
    }
}

#[test]
#[ignore = "needs Redis"]
fn the_queue_of_local_first_counts_too() {
    let fixture = Fixture::<Redis>::single();
    let key = format!("dry:{}", fixture.server().pid());
    // Its run on another database holds this host's queue, but not the key.
    let other =
        fixture.run(&key, &["--local-first", "-c", "echo > up; sleep 600"]).env("RLOCK_URL", fixture.url() + "/1");
    let holder = other.start();
    fixture.written("up");

    fixture.run(&key, &["--dry-run", "true"]).done().code(0);
    let dry = fixture.run(&key, &["--dry-run", "--local-first", "true"]).done().code(1).stdout;
    assert!(dry.starts_with("would wait: ") && dry.contains("for --local-first"), "{dry}");
    fixture.run(&key, &["--local-first", "-n", "true"]).done().code(75);
    holder.signal(nix::sys::signal::Signal::SIGTERM);
    holder.ended();
}

#[test]
fn a_missing_local_store_is_not_created_and_is_refused_if_it_cannot_be() {
    let fixture = Fixture::<Directory>::new();
    run_at(&fixture, &fixture.url(), "--once=a --dry-run true").code(0);
    assert!(!fixture.store.path().exists());

    fs::create_dir(fixture.path("closed")).unwrap();
    fixture.write("closed/data", "");
    fs::set_permissions(fixture.path("closed"), fs::Permissions::from_mode(0o555)).unwrap();
    // Root may write anywhere, unless it gives up that capability.
    let wrapper: &[&str] =
        if nix::unistd::geteuid().is_root() { &["setpriv", "--bounding-set=-dac_override"] } else { &["env"] };
    let url = format!("local:{}/locks", fixture.path("closed").display());
    let run = |args: &[&str]| fixture.run("good", args).env("RLOCK_URL", &url).under(wrapper).done().code(78).stderr;
    assert_eq!(run(&["--dry-run", "true"]), run(&["true"]));
    fs::set_permissions(fixture.path("closed"), fs::Permissions::from_mode(0o755)).unwrap();
}
