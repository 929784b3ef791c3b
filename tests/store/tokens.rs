//! Tokens strictly grow, even if the store forgets the last one.

use kit::{Calls as _, Directory, Server, TestStore as _, open, until};

use crate::store::support::{StoreExt as _, run};

/// Each claim queues behind the holder and gets the key by its release. `RLOCK_HAND_OVERS` overrides `count`.
fn hand_over_many_times(url: &str, count: u64) {
    let enrolled = |claim| {
        let mut store = open(url).0;
        store.register(kit::id(claim));
        store
    };
    let mut holder = enrolled(1);
    let mut last = holder.acquire("job", 1);
    for claim in 2..=u128::from(kit::env_number("RLOCK_HAND_OVERS").unwrap_or(count)) + 1 {
        let mut next = enrolled(claim);
        assert_eq!(next.enqueue("job", claim), 1);
        holder.release("job", claim - 1);
        let token = next.acquire("job", claim);
        assert!(token > last, "claim {claim}: {token} after {last}");
        holder = next;
        last = token;
    }
}

#[test]
#[ignore = "needs Redis"]
fn they_grow_over_hand_overs_on_redis() {
    hand_over_many_times(&Server::start().unix_url(), 300);
}

#[test]
fn they_grow_over_hand_overs_in_a_directory() {
    hand_over_many_times(&Directory::start().url(), 300);
}

#[test]
#[ignore = "slow: takes 25 s"]
fn they_grow_over_hand_overs_on_redis_at_length() {
    hand_over_many_times(&Server::start().unix_url(), 10_000);
}

#[test]
#[ignore = "slow: takes 10 s"]
fn they_grow_over_hand_overs_in_a_directory_at_length() {
    hand_over_many_times(&Directory::start().url(), 10_000);
}

/// Calls `disturb` between grants; `remembers` is whether the store should still know the last token afterwards.
fn grow_despite(url: &str, remembers: bool, mut disturb: impl FnMut()) {
    let mut last = 0;
    for claim in 1..=10 {
        let mut store = open(url).0;
        assert_eq!(store.status("job").last_token, if remembers { last } else { 0 });
        let token = store.acquire("job", claim);
        assert!(token > last, "{token} after {last}");
        last = token;
        // Every other loss hits a held key.
        if remembers || claim % 2 == 0 {
            store.release("job", claim);
        }
        disturb();
    }
}

#[test]
#[ignore = "needs Redis"]
fn they_grow_over_flushall() {
    let server = Server::start();
    grow_despite(&server.url(), false, || run(&server, &["FLUSHALL"]));
}

#[test]
#[ignore = "needs Redis"]
fn they_grow_over_a_restart_without_persistence() {
    let mut server = Server::start();
    grow_despite(&server.url(), false, || server.restart());
}

#[test]
#[ignore = "needs Redis"]
fn they_grow_over_the_expiry_of_the_side_keys() {
    let server = Server::start();
    let keys = || redis::cmd("KEYS").arg("*").query::<Vec<String>>(&mut server.connect()).unwrap();
    // Shortening the TTLs is a harder test than moving the clock by a week.
    grow_despite(&server.url(), false, || {
        for key in keys() {
            run(&server, &["PEXPIRE", &key, "1"]);
        }
        until("every key has expired", || keys().is_empty());
    });
}

#[test]
#[ignore = "needs Redis"]
fn they_grow_while_the_servers_clock_goes_back() {
    let server = Server::with_own_clock(&[]);
    let mut ahead_ms = 0;
    grow_despite(&server.url(), true, || {
        ahead_ms -= 60_000;
        server.set_clock(ahead_ms);
    });
}

#[test]
fn they_grow_over_the_removal_of_the_directory() {
    let directory = Directory::start();
    grow_despite(&directory.url(), false, || std::fs::remove_dir_all(directory.path()).unwrap());
}
