//! Long queues: their cost, and kills and damage in the queue file.

use std::fs::{self, File};
use std::ops::RangeInclusive;
use std::os::unix::fs::FileExt as _;

use kit::{Calls as _, TTL, acquire_request, ample, id, key, record};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use rlock::claim::{AcquireRequest, Limit, ReleaseResult};
use rlock::store::Backend;

use super::{HOUR_MS, LocalDir};
use crate::store::support::{StoreExt as _, runs};

/// Claim 1 holds `job`, and the claims up to `last` wait. Those from 6 on are in the queue file.
pub(super) fn crowd(local: &LocalDir, last: u128) -> Box<dyn Backend> {
    let mut store = local.open();
    store.acquire("job", 1);
    join(store.as_mut(), 2..=last);
    store
}

fn join(store: &mut dyn Backend, claims: RangeInclusive<u128>) {
    for claim in claims {
        assert!(store.register(id(claim)));
        store.enqueue("job", claim);
    }
}

pub(super) fn hand_over(store: &mut dyn Backend, holder: u128) {
    store.release("job", holder);
    store.acquire("job", holder + 1);
}

/// The holders, then the waiters.
fn order(store: &mut dyn Backend) -> Vec<u128> {
    let status = store.status("job");
    status.holders.iter().chain(&status.queue).map(|entry| entry.id.bits()).collect()
}

/// The bytes that `work` reads and writes, and in how many system calls, as the kernel counts them.
pub(super) fn cost<T>(work: impl FnOnce() -> T) -> [u64; 4] {
    let counters = || {
        let mut text = [0; 512];
        let length = File::open("/proc/thread-self/io").unwrap().read_at(&mut text, 0).unwrap();
        let args = str::from_utf8(&text[..length]).unwrap().split_whitespace();
        args.filter_map(|word| word.parse().ok()).collect::<Vec<u64>>()
    };
    let before = counters();
    let _ = work();
    let after = counters();
    std::array::from_fn(|at| after[at] - before[at])
}

#[test]
#[ignore = "slow: takes 2 s"]
fn ten_waiters_and_a_thousand_cost_the_same() {
    let (_, most) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    setrlimit(Resource::RLIMIT_NOFILE, most, most).unwrap();
    let [few, many] = [10, 1000].map(|waiters| {
        let local = LocalDir::new();
        let mut store = crowd(&local, 1);
        let store = store.as_mut();
        // Take back the time that filling the queue takes, or on a slow machine the first heartbeats would expire.
        let began_us = local.now_us("job");
        let mut latest_us = began_us;
        for first in (2..=1 + waiters).step_by(100) {
            local.set_clock("job", began_us);
            join(store, first..=(first + 99).min(1 + waiters));
            latest_us = latest_us.max(local.now_us("job"));
        }
        local.set_clock("job", latest_us);
        // Reach the steady state, in which all waiters are in the queue file.
        for holder in 1..=4 {
            hand_over(store, holder);
            join(store, holder + waiters + 1..=holder + waiters + 1);
        }
        // Within the same millisecond, a refresh would change nothing.
        let later = kit::after(1);
        kit::promptly("the clock has moved", || later.left().is_zero());
        let middle = 6 + waiters / 2;
        let new = 6 + waiters;
        [
            ("refresh", cost(|| store.enqueue("job", middle))),
            ("grant", cost(|| hand_over(store, 5))),
            ("join", cost(|| join(store, new..=new))),
            (
                "leave",
                cost(|| {
                    expect!(store.send_release(&key("job"), id(middle), TTL, ample()), Ok(ReleaseResult::Waited(_)));
                }),
            ),
            (
                "busy",
                cost(|| {
                    (store.liveness().unwrap().register(id(9999)).is_some(), store.try_acquire("job", 9999).unwrap())
                }),
            ),
        ]
    });
    println!("{few:?}\n{many:?}");
    assert_eq!(many[0].1[3], 1, "a refresh is one write");
    for ((what, few), (_, many)) in few.into_iter().zip(many) {
        assert_eq!(few[2..], many[2..], "the system calls of a {what}");
        // Larger numbers have more digits.
        assert!(many[0] <= few[0] + 32 && many[1] <= few[1] + 32, "the bytes of a {what}: {few:?} {many:?}");
    }
}

#[test]
fn a_confirmation_reads_the_record_and_one_waiter() {
    let local = LocalDir::new();
    let mut store = crowd(&local, 20);
    (1..6).for_each(|holder| hand_over(store.as_mut(), holder));
    store.release("job", 6);
    let [.., reads, writes] = cost(|| store.acquire("job", 7));
    assert_eq!((reads - cost(|| ())[2], writes), (3, 2));
}

#[test]
fn a_holder_that_missed_its_window_watches_the_last_waiter() {
    let local = LocalDir::new();
    let mut store = crowd(&local, 20);
    let mut last = local.open();
    join(last.as_mut(), 21..=21);
    store.release("job", 1);
    local.advance("job", 3_000);
    assert_eq!(store.enqueue("job", 2), 19);
    assert_eq!(store.wait(&[(&key("job"), id(2))], ample()), Ok(Some(id(2))), "the wake-up that it missed");
    drop(last);
    store.wakes("job", 2);
}

#[test]
#[ignore = "needs strace"]
fn a_run_looks_nothing_up_twice() {
    let local = LocalDir::new();
    local.open().acquire("other", 1);
    let run = kit::rlock(["run", "-kjob", "--ttl=1h", "true"]).env("RLOCK_URL", local.url());
    // The search of Cargo's library path could fill the pipe.
    let calls = run.under(&["strace", "-fqq", "-ELD_LIBRARY_PATH", "-etrace=%file"]).done().code(0).stderr;
    for name in ["locks", "/proc/sys/kernel/random/boot_id"] {
        assert_eq!(calls.matches(&format!("\"{name}\"")).count(), 1, "{name}: {calls}");
    }
}

#[test]
#[ignore = "needs strace"]
fn a_kill_before_any_change_to_a_file_costs_no_other_claim_its_place() {
    let wait = ["run", "-kjob", "-w0.01", "true"];
    let release = ["force-release", "--now", "--yes", "job"];
    // Creates and deletes the file; appends to it; grants from it; grants its last waiter.
    for (args, holder, last) in [(wait, 1, 5), (wait, 1, 12), (release, 5, 12), (release, 5, 6)] {
        let mut kills = 0;
        for call in ["pwrite64", "fallocate", "unlinkat", "flock", "fchmod", "renameat2"] {
            for nth in 1.. {
                let local = LocalDir::new();
                let mut store = crowd(&local, last);
                (1..holder).for_each(|holder| hand_over(store.as_mut(), holder));
                let inject = format!("--inject={call}:signal=KILL:when={nth}");
                let victim = kit::rlock(args).env("RLOCK_URL", local.url());
                // strace counts for each thread. Under a memory limit, one thread does all operations.
                let done =
                    victim.under(&["prlimit", "--data=9999999999", "strace", "-fqqq", "-o/dev/null", &inject]).done();

                join(store.as_mut(), last + 1..=last + 1);
                let found = order(store.as_mut());
                let first = if args == release && found[0] != holder { holder + 1 } else { holder };
                assert_eq!(found, (first..=last + 1).collect::<Vec<_>>(), "{args:?} {inject}");
                (first..=last).for_each(|holder| hand_over(store.as_mut(), holder));
                if done.status.code().is_some() {
                    done.code(if args == wait { 75 } else { 0 });
                    break;
                }
                kills += 1;
            }
        }
        assert!(kills >= 8, "{args:?} was killed only {kills} times");
    }
}

#[test]
fn damage_to_the_queue_file_costs_places_but_never_frees_the_key() {
    let local = LocalDir::new();
    let mut store = crowd(&local, 12);
    let path = local.folder("job").join("queue");
    File::options().write(true).open(&path).unwrap().write_all_at(b"?", 3 * 4096 + 100).unwrap();
    assert_eq!(store.enqueue("job", 9), 11);
    assert_eq!(order(store.as_mut()), [1, 2, 3, 4, 5, 6, 7, 8, 10, 11, 12, 9]);
    fs::remove_file(&path).unwrap();
    assert_eq!([12, 6].map(|claim| store.enqueue("job", claim)), [5, 6]);
    assert_eq!(order(store.as_mut()), [1, 2, 3, 4, 5, 12, 6]);
    record::change(&local.folder("job"), |record| record["backlog"]["runs"][0][1] = u64::MAX.into());
    local.refuses(&["out of range"]);
}

#[test]
fn a_waiter_watches_the_nearest_live_one_however_many_have_died() {
    let local = LocalDir::new();
    let [mut last] = runs(&local.url());
    let mut living = local.open();
    let mut dying = local.open();
    local.open().acquire("job", 2);
    join(living.as_mut(), 3..=22);
    join(dying.as_mut(), 23..=62);
    assert_eq!(last.enqueue("job", 1), 61);
    for (store, claims, position) in [(dying, 23..=62, 21), (living, 3..=22, 1)] {
        last.stays_asleep("job", 1);
        drop(store);
        claims.for_each(|claim| local.await_death(id(claim)));
        last.wakes("job", 1);
        assert_eq!(last.enqueue("job", 1), position);
    }
}

#[test]
fn a_release_that_grants_the_whole_queue_needs_no_disk_space() {
    let local = LocalDir::new();
    let mut store = crowd(&local, 1);
    for claim in 2..=101 {
        store
            .send_acquire(
                &key("job"),
                &AcquireRequest { limit: Limit::SHARED, ..acquire_request(claim, true) },
                ample(),
            )
            .unwrap();
    }
    let sizes = || ["a", "b"].map(|name| fs::metadata(local.folder("job").join(name)).unwrap().len());
    let before = sizes();
    store.release("job", 1);
    assert_eq!((store.status("job").holders.len(), sizes()), (100, before));
    assert!(!local.folder("job").join("queue").exists());
}

#[test]
fn an_abandoned_queue_is_swept_with_all_its_files() {
    let local = LocalDir::new();
    let mut store = crowd(&local, 12);
    fs::write(local.folder("job").join("of a later version"), "").unwrap();
    local.advance("job", HOUR_MS);
    store.acquire("last", 0x100);
    store.release("last", 0x100);
    assert_eq!(fs::read_dir(local.root().join("keys")).unwrap().count(), 1);
}
