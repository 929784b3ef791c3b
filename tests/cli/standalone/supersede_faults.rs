//! `--supersede` when a waiter loses a reply, or its place.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use kit::{Cmd, Directory, Etcd, Fate, Fixture, Proxy, Redis, TestStore, ZooKeeper, until};
use nix::sys::signal::Signal;

fn deploy(fixture: &Fixture<impl TestStore>, name: &str, option: &str) -> Cmd {
    fixture.run("job", &["-q", "--ttl=6s", "--store-timeout=50s", "--label", name, option, "echo", name])
}

fn waits(fixture: &Fixture<impl TestStore>, name: &str) -> bool {
    fixture.inspect("job").queue.iter().any(|waiter| waiter.owner().label.unwrap() == name)
}

/// The older waiter gets only its first replies, until the newer one waits.
fn the_newer_wins_whichever_reply_is_lost<P: TestStore>() {
    let fixture = Fixture::<P>::new();
    let url = fixture.url();
    let port = url.rsplit(':').next().unwrap().split('/').next().unwrap();
    let mut rounds_in_queue = 0;
    for answered in 0.. {
        let holder = fixture.holder_until_go(&[]);
        let [replies, limit] = [0, answered].map(|count| Arc::new(AtomicUsize::new(count)));
        let shared = (Arc::clone(&replies), Arc::clone(&limit));
        let proxy = Proxy::on_replies(port.parse().unwrap(), move |_| {
            if shared.0.fetch_add(1, Ordering::SeqCst) < shared.1.load(Ordering::SeqCst) {
                Fate::Pass
            } else {
                Fate::Close
            }
        });
        let mut older = deploy(&fixture, "older", "--supersede")
            .env("RLOCK_URL", url.replace(port, &proxy.port().to_string()))
            .start();
        until("a reply is lost", || replies.load(Ordering::SeqCst) > answered);
        let has_arrived = waits(&fixture, "older");
        let mut newer = deploy(&fixture, "newer", "--supersede").start();
        until("the newer one waits", || waits(&fixture, "newer"));
        limit.store(usize::MAX, Ordering::SeqCst);
        until("one gives way", || older.is_over() || newer.is_over());
        fixture.go();
        holder.done().code(0);
        let ran = older.done().stdout + &newer.done().stdout;
        assert!(ran == "newer\n" || ran == "older\n" && !has_arrived, "{ran:?} ran after {answered} replies");
        rounds_in_queue += u32::from(has_arrived);
        if rounds_in_queue == 5 {
            return;
        }
    }
}

fn the_newer_wins_whichever_has_lost_its_place<P: TestStore>() {
    let fixture = Fixture::<P>::new();
    for (first, second, winner) in
        [("--supersede=5", "--supersede=4", "first\n"), ("--supersede", "--supersede", "second\n")]
    {
        let holder = fixture.holder_until_go(&[]);
        let mut first = deploy(&fixture, "first", first).start();
        until("it waits", || waits(&fixture, "first"));
        first.signal(Signal::SIGSTOP);
        until("its place has expired", || !waits(&fixture, "first"));
        let mut second = deploy(&fixture, "second", second).start();
        until("the other waits", || waits(&fixture, "second"));
        first.signal(Signal::SIGCONT);
        until("one gives way", || first.is_over() || second.is_over());
        fixture.go();
        holder.done().code(0);
        assert_eq!(first.done().stdout + &second.done().stdout, winner);
    }
}

#[test]
#[ignore = "slow: takes 40 s"]
fn a_lost_place_on_redis_and_the_local_store() {
    the_newer_wins_whichever_has_lost_its_place::<Redis>();
    the_newer_wins_whichever_has_lost_its_place::<Directory>();
}

#[test]
#[ignore = "needs etcd and ZooKeeper"]
fn a_lost_place_on_etcd_and_zookeeper() {
    the_newer_wins_whichever_has_lost_its_place::<Etcd>();
    the_newer_wins_whichever_has_lost_its_place::<ZooKeeper>();
}

#[test]
#[ignore = "needs etcd and ZooKeeper"]
fn a_lost_reply_on_etcd_and_zookeeper() {
    the_newer_wins_whichever_reply_is_lost::<Etcd>();
    the_newer_wins_whichever_reply_is_lost::<ZooKeeper>();
}
