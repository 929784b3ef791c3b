//! The Redis user that docs/stores/redis.md advises can lock the examples' keys, on every kind of deployment.

use std::collections::BTreeSet;

use kit::{Cluster, Cmd, Sentinel, Server, TestStore as _, pasted, rlock, until};

use crate::docs::{files_in, pages, read};

/// Placeholders, and Consul's paths.
const NOT_REDIS_KEYS: [&str; 2] = ["KEY", "job/sync"];

/// The words of the page's `ACL SETUSER` command, with a password.
fn advised_command() -> Vec<String> {
    let page = read("docs/stores/redis.md").replace("\\\n", "");
    let (_, command) = page.lines().find_map(|line| line.split_once("redis-cli -h db1 -x ")).unwrap();
    pasted(&format!("{command} '>pw'"))
}

/// Every key that a page or an example file gives to `-k` or `--key` of rlock.
fn example_keys() -> BTreeSet<String> {
    let mut keys = BTreeSet::new();
    for path in pages().into_iter().chain(files_in("examples")) {
        for line in read(&path).lines().filter(|line| line.contains("rlock ")) {
            let words: Vec<&str> = line.split_whitespace().collect();
            let options = words.windows(2).filter(|pair| matches!(pair[0], "-k" | "--key"));
            keys.extend(options.map(|pair| pair[1].split('`').next().unwrap().to_owned()));
        }
    }
    keys.retain(|key| !NOT_REDIS_KEYS.contains(&key.as_str()));
    keys
}

fn assert_the_user_suffices(url: &str, servers: &[Server]) {
    for server in servers {
        redis::Cmd::new().arg(advised_command()).exec(&mut server.connect()).unwrap();
    }
    let url = url.replace("://", "://app:pw@");
    let app = |line: &str| -> Cmd { rlock(line.split_whitespace()).env("RLOCK_URL", &url) };
    let keys = example_keys();
    assert!(keys.contains("job:deploy"), "{keys:?}");
    for key in keys {
        app(&format!("run -k {key} -- echo ran")).done().is(0, "ran\n");
    }
    app("run -k other -- true").done().code(77);

    let claim = app("acquire -k job:a --ttl 10m").done().code(0).stdout;
    let waiter = app("run -q -k job:a -- echo ran").start();
    until("the run waits", || app("inspect --json job:a").done().code(0).json()[0]["queue"][0].is_object());
    for line in ["list", "ttl job:a", "stats", "metrics", &format!("renew {claim}"), &format!("release {claim}")] {
        app(line).done().code(0);
    }
    waiter.done().is(0, "ran\n");
    app("acquire -k job:a --ttl 10m").done().code(0);
    for line in ["force-release --yes job:a", "history job:a", "check job:a --max-age 1h"] {
        app(line).done().code(0);
    }
    // A denied optional command, such as CLIENT TRACKING, shows only here.
    let findings = app("doctor --json -k job:a").done().json()[0]["findings"].to_string();
    assert!(!findings.contains("ACL SETUSER"), "{findings}");
}

#[test]
#[ignore = "needs Redis"]
fn the_advised_user_works_on_one_server() {
    let server = Server::start();
    assert_the_user_suffices(&server.url(), &[server]);
}

#[test]
#[ignore = "needs Redis"]
fn the_advised_user_works_on_sentinel() {
    let sentinel = Sentinel::start();
    assert_the_user_suffices(&sentinel.url(), sentinel.servers());
}

#[test]
#[ignore = "needs Redis"]
fn the_advised_user_works_on_a_cluster() {
    let cluster = Cluster::start();
    assert_the_user_suffices(&cluster.url(), cluster.servers());
}
