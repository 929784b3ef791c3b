//! `rlock fence --evict`.

use kit::{Cmd, Random, is_alive};
use nix::sys::signal::Signal;

use super::Fixture;

/// Prints something if the earlier command is alive.
const NEXT: &str = "grep -s '^State:.[RSDT]' /proc/$(cat pid)/status; echo next";

fn fence(fixture: &Fixture, options: &str, line: &str) -> Cmd {
    fixture.rlock(["fence", "-q", "--state=state"].into_iter().chain(options.split(' ')).chain(["-c", line]))
}

#[test]
fn only_a_higher_token_evicts_and_it_starts_when_the_tree_is_dead() {
    let fixture = Fixture::new();
    fixture.write("state", "rlock-fence 1 00000000000000000004 00000000000000000004\n");
    let slow = "trap 'sleep 0.3; exit' TERM; echo $$ > pid; while [ -e pid ]; do sleep 0.05; done";
    fixture.write("slow", slow);
    let earlier = fence(&fixture, "--token=5", "setsid sh slow 2> /dev/null & wait").start();
    let pid = fixture.written("pid");
    for (options, code) in [("--token=4 --evict", 76), ("--token=6 -w0.4", 75)] {
        fence(&fixture, options, "true").done().code(code);
    }
    assert!(is_alive(&pid));
    let waiter = fence(&fixture, "--token=6", "echo stale").start();
    fence(&fixture, "--token=7 --evict", NEXT).done().is(0, "next\n");
    earlier.done().assert_only_message(79, "token 7");
    waiter.done().assert_only_message(76, "token 6 is too old");
    assert_eq!(fixture.written("state"), "rlock-fence 1 00000000000000000007 00000000000000000007");
}

#[test]
#[ignore = "slow: takes 13 s"]
fn what_no_fence_stops_is_killed() {
    for is_left_behind in [true, false] {
        let fixture = Fixture::new();
        let line = format!("sleep 100 & echo $! > pid; {is_left_behind} || wait");
        let mut earlier = fence(&fixture, "--token=1", &line).start();
        fixture.written("pid");
        if is_left_behind {
            kit::until("it has exited", || earlier.is_over());
        } else {
            earlier.signal(Signal::SIGSTOP);
        }
        let done = fence(&fixture, "--token=2 --evict", NEXT).done();
        done.assert_message(0, &["sent KILL"]);
        assert_eq!(done.stdout, "next\n");
    }
}

#[test]
fn an_equal_token_never_kills() {
    let fixture = Fixture::new();
    let _earlier = fence(&fixture, "--token=1", "echo $$ > pid; exec sleep 100").start();
    let pid = fixture.written("pid");
    fence(&fixture, "--token=1 --evict -w7", "true").done().code(75);
    assert!(is_alive(&pid));
}

#[test]
fn what_cannot_evict_is_refused() {
    let fixture = Fixture::new();
    fence(&fixture, "--token=1 --evict -w6", "true").done().assert_only_message(64, "must wait");
    fence(&fixture, &format!("--token={} --evict", i64::MAX), "true").done().assert_only_message(64, "up to");
    assert!(!fixture.path("state").exists());
}

#[test]
fn of_random_fences_none_overlap_and_the_highest_runs_to_its_end() {
    for round in 0..kit::env_number("RLOCK_ROUNDS").unwrap_or(3) {
        let mut random = Random::of(&[kit::seed(), round]);
        let fixture = Fixture::new();
        let start = |number: u64| {
            std::thread::sleep(random.ms(0, 80));
            let token = number / 2 + random.below(4);
            let options = format!("--token={token} {}", random.pick(&["--evict", "--evict", "-q"]));
            let line = format!("for i in $(seq 20); do echo {token} {number} >> log; sleep 0.01; done");
            (token, fence(&fixture, &options, &line).start())
        };
        let fences: Vec<_> = (0..10).map(start).collect();
        let highest = fences.iter().map(|(token, _)| *token).max();
        for (token, fence) in fences {
            let done = fence.done();
            assert!(done.status.success() || Some(token) < highest && matches!(done.status.code(), Some(76 | 79)));
        }
        let mut turns = fixture.lines("log");
        turns.dedup();
        assert!(turns.is_sorted_by_key(|turn| turn.chars().next()), "round {round}: {turns:?}");
        assert!(turns.iter().enumerate().all(|(at, turn)| !turns[..at].contains(turn)), "round {round}: {turns:?}");
    }
}
