use std::collections::HashSet;
use std::thread;
use std::time::Duration;

use kit::{Fixture, TestStore};

use super::{Traced, assert_steps, steps};

macro_rules! on {
    ($name:ident, $place:ty $(, $ignore:meta)?) => {
        mod $name {
            #[test]
            $(#[$ignore])?
            fn a_run_tells_its_story_and_a_wait_is_brief() {
                super::run_and_wait(&kit::Fixture::<$place>::new());
            }

            #[test]
            $(#[$ignore])?
            fn the_other_subcommands_tell_theirs() {
                super::subcommands(&kit::Fixture::<$place>::new());
            }
        }
    };
}

on!(local, kit::Directory);
on!(redis, kit::Redis, ignore = "needs Redis");
on!(tls, kit::Tls, ignore = "needs Redis");
on!(sentinel, kit::Sentinel, ignore = "needs Redis");
on!(cluster, kit::Cluster, ignore = "needs Redis");
on!(quorum, kit::Quorum<3>, ignore = "needs Redis");
on!(postgres, kit::Postgres, ignore = "needs PostgreSQL");
on!(etcd, kit::Etcd, ignore = "needs etcd");
on!(zk, kit::ZooKeeper, ignore = "needs ZooKeeper");
on!(consul, kit::ConsulPrefix, ignore = "needs Consul");

/// How every trace on this store begins.
fn opening(fixture: &Fixture<impl TestStore>) -> Vec<String> {
    let mut parts = vec![format!("rlock {}, pid ", env!("CARGO_PKG_VERSION"))];
    parts.push(format!("store {}, from RLOCK_URL", fixture.name()));
    parts.extend((!fixture.url().starts_with("local:")).then(|| "connected to ".into()));
    parts.extend(fixture.url().starts_with("rediss:").then(|| "the TLS handshake with 127.0.0.1:".into()));
    parts
}

#[track_caller]
fn assert_story(fixture: &Fixture<impl TestStore>, output: &str, story: &[&str]) {
    let opening = opening(fixture);
    assert_steps(output, &opening.iter().map(String::as_str).chain(story.iter().copied()).collect::<Vec<_>>());
}

/// A run goes on once a majority has answered, so it may reach the other servers at any later time.
fn without_first_connections(mut steps: Vec<String>) -> Vec<String> {
    let mut servers = HashSet::new();
    steps.retain(|step| {
        let server = step.strip_prefix("connected to ").and_then(|rest| rest.split(' ').next());
        server.is_none_or(|server| !servers.insert(server.to_owned()))
    });
    steps
}

fn run_and_wait(fixture: &Fixture<impl TestStore>) {
    let holder = Traced::holder(fixture, &["-qq", "--ttl=9s"]);
    let held_by = format!("pid {}", holder.pid());
    let waiter = Traced::start(fixture.run("job", &["-qq", "true"]));
    waiter.shows("job: waiting");
    holder.shows("job: renewed for ");

    // Every store refreshes a waiter within this time. Only a stall, which fails a request, may add a line.
    let before = without_first_connections(steps(&waiter.output()));
    thread::sleep(Duration::from_secs(6));
    let after = without_first_connections(steps(&waiter.output()));
    assert!(after == before || after.iter().any(|step| step.contains(" failed: ")), "{after:#?}");

    let skipped = fixture.run("job", &["--skip", "--trace", "true"]).done().code(0).stderr;
    assert_story(fixture, &skipped, &["job: busy", "not run: `job` is held by "]);

    fixture.go();
    let story = ["job: acquired for ", "started sh, pid ", "job: renewed for ", "sh exited with 0", "job: released ("];
    assert_story(fixture, &holder.done(Some(0)), &story);
    let story = [&held_by, "job: acquired for ", "started true", "true exited with 0", "job: released ("];
    assert_story(fixture, &waiter.done(Some(0)), &story);
}

fn subcommands(fixture: &Fixture<impl TestStore>) {
    let traced = |args: &[&str]| fixture.rlock(args).env("RLOCK_TRACE", "true").done().code(0);
    if fixture.features().detached {
        let acquired = traced(&["acquire", "--ttl=30s", "-k", "job"]);
        assert_story(fixture, &acquired.stderr, &["job: acquired for "]);
        let claim = acquired.stdout.trim();
        assert_story(fixture, &traced(&["renew", claim]).stderr, &["job: held by ", "job: renewed for "]);
        assert_story(fixture, &traced(&["release", claim]).stderr, &["job: held by ", "job: released ("]);
    }

    let script = r#"exec 9> file; "$R" hold --trace -k job 9 && "$R" hold --trace -u 9"#;
    let held = fixture.through("sh", &["-c", script]).done().code(0).stderr;
    assert_story(fixture, &held, &["job: acquired for ", "job: held in the background", "descriptor 9: released"]);
    assert!(!held.contains("job: released") && held.matches(" store ").count() == 1, "{held}");

    let holder = Traced::holder(fixture, &[]);
    let forced = traced(&["force-release", "--yes", "job"]).stderr;
    assert_story(fixture, &forced, &["job: held by ", "job: told the holder to stop", "job: free"]);
    let story = ["job: not renewed, because", "sent SIGTERM", "sh was killed by SIGTERM, which rlock sent"];
    assert_story(fixture, &holder.done(Some(79)), &story);

    assert_story(fixture, &traced(&["history", "job"]).stderr, &[]);
}
