//! Signals that follow each other faster than rlock forwards them all arrive, once each and in order.
//!
//! The kernel merges and sorts the signals of any process that stalls, so only the long forms demand that a whole burst
//! arrives as it was sent.

use std::thread::sleep;
use std::time::Duration;

use kit::{Running, mostly, when_quiet, within};
use libc::{SIGCONT, SIGHUP, SIGINT, SIGTERM, SIGTSTP, SIGUSR1, SIGUSR2, SIGWINCH};
use nix::unistd::{Pid, getpgid};
use rlock::clock::BootInstant;

use super::Fixture;
use super::once_each::{family, started};
use crate::cli::program;

kit::long_forms!(
    one_kind_arrives_as_often_as_it_was_sent,
    mixed_kinds_arrive_in_order,
    real_time_signals_arrive_in_order,
    a_burst_to_the_group_or_to_every_process_is_not_forwarded,
);

const GAP: Duration = Duration::from_millis(20);
/// The signal that ends the recorder. It has the highest number, so it cannot overtake another.
const LAST: i32 = 60;
/// Writes the number of each signal to `got`. Perl's usual handlers are deferred, and would merge signals.
const RECORDER: &str = r#"
    use POSIX;
    open my $got, ">", "got";
    my $all = POSIX::SigSet->new; $all->fillset;
    sigprocmask SIG_BLOCK, $all;
    for my $number (@ARGV) {
        my $note = sub { $number == 60 ? _exit 0 : syswrite $got, "$number\n" };
        sigaction $number, POSIX::SigAction->new($note, $all);
    }
    `echo $$ > pid`;
    my $none = POSIX::SigSet->new;
    sigsuspend $none while 1;"#;

/// Sends a signal to some of a run's processes.
type Sender = fn(&Targets, i32);

/// The processes of a run, listed beforehand so that the burst keeps its pace.
struct Targets {
    rlock: Pid,
    all: Vec<Pid>,
}

fn kill(pid: Pid, signal: i32) {
    rlock::sys::kill(pid, signal).unwrap();
}

fn to_rlock(targets: &Targets, signal: i32) {
    kill(targets.rlock, signal);
}

/// No safe call sends a real-time signal to a group, so this goes through its members.
fn to_group(targets: &Targets, signal: i32) {
    let group = targets.all.iter().filter(|pid| getpgid(Some(**pid)) == Ok(targets.rlock));
    group.for_each(|pid| kill(*pid, signal));
}

fn to_all(targets: &Targets, signal: i32) {
    targets.all.iter().for_each(|pid| kill(*pid, signal));
}

/// The arguments of rlock that come before the command: for a run, a nested run and `fence`.
fn wrappers() -> [Vec<&'static str>; 3] {
    let run = ["run", "-k", "job"];
    [run.to_vec(), [&run[..], &[program()], &run].concat(), vec!["fence", "--state=state", "--token=1"]]
}

fn start_recorder(fixture: &Fixture, wrapper: &[&str], signals: &[i32]) -> Running {
    fixture.write("recorder", RECORDER);
    let numbers: Vec<_> = signals.iter().chain([&LAST]).map(i32::to_string).collect();
    let numbers = numbers.iter().map(String::as_str);
    started(fixture, fixture.rlock(wrapper.iter().copied().chain(["perl", "recorder"]).chain(numbers)))
}

fn recorded(fixture: &Fixture, run: Running) -> Vec<i32> {
    kill(run.pid(), LAST);
    run.done().code(0);
    fixture.lines("got").iter().map(|line| line.parse().unwrap()).collect()
}

/// Sends the `signals`, with the `senders` in turn, and returns those that the command has got.
fn burst(wrapper: &[&str], signals: &[i32], senders: &[Sender]) -> Vec<i32> {
    let fixture = Fixture::new();
    let run = start_recorder(&fixture, wrapper, signals);
    let all = family(&run.pid().to_string()).iter().map(|pid| Pid::from_raw(pid.parse().unwrap())).collect();
    let targets = Targets { rlock: run.pid(), all };
    for (signal, send) in signals.iter().zip(senders.iter().cycle()) {
        send(&targets, *signal);
        sleep(GAP);
    }
    let got = recorded(&fixture, run);
    println!("{wrapper:?}: sent {signals:?}, got {got:?}");
    got
}

/// The most signals that stand in the same order in both lists.
fn in_order(sent: &[i32], got: &[i32]) -> usize {
    match (sent, got) {
        ([first, sent @ ..], [other, got @ ..]) if first == other => 1 + in_order(sent, got),
        ([_, later_sent @ ..], [_, later_got @ ..]) => in_order(later_sent, got).max(in_order(sent, later_got)),
        _ => 0,
    }
}

/// Asserts that the command gets the `signals` as they were sent. A busy machine may merge or swap two, but adds none.
#[track_caller]
fn assert_arrive(wrapper: &[&str], signals: &[i32], sender: Sender) {
    mostly("nearly all arrive in order, and none twice", || {
        let got = burst(wrapper, signals, &[sender]);
        got.len() <= signals.len() && in_order(signals, &got) + 2 >= signals.len()
    });
    when_quiet("all arrive in order", || burst(wrapper, signals, &[sender]) == signals);
}

#[test]
fn one_kind_arrives_as_often_as_it_was_sent() {
    for wrapper in wrappers() {
        assert_arrive(&wrapper, &[SIGUSR1; 10], to_rlock);
    }
}

/// The numbers fall, since the kernel delivers the lowest pending signal first.
#[test]
fn mixed_kinds_arrive_in_order() {
    let signals = [41, 40, SIGWINCH, SIGWINCH, SIGTERM, SIGUSR2, SIGUSR1, SIGUSR1, SIGINT, SIGHUP];
    for wrapper in wrappers() {
        assert_arrive(&wrapper, &signals, to_rlock);
    }
}

#[test]
fn real_time_signals_arrive_in_order() {
    assert_arrive(&wrappers()[0], &[49, 48, 47, 46, 45, 44, 43, 42, 41, 40], to_rlock);
}

#[test]
fn a_burst_to_the_group_or_to_every_process_is_not_forwarded() {
    let signals = [SIGUSR1, SIGUSR1, SIGUSR1, 40, 40, 40, SIGTERM, SIGUSR2, SIGHUP, SIGTERM];
    for wrapper in wrappers() {
        for sender in [to_group, to_all] {
            assert_arrive(&wrapper, &signals, sender);
        }
    }
}

/// The kernel merges no real-time signals, so the count is exact even if a forwarded one meets a direct one.
#[test]
fn only_the_part_of_a_burst_that_has_missed_the_command_is_forwarded() {
    for senders in [&[to_rlock, to_group][..], &[to_all, to_rlock, to_rlock]] {
        mostly("each arrives once", || burst(&wrappers()[0], &[40; 10], senders) == [40; 10]);
    }
}

/// The stream lasts longer than the lease.
#[test]
#[ignore = "slow: takes 7 s"]
fn an_endless_burst_is_forwarded_and_costs_no_lease() {
    let fixture = Fixture::new();
    let run = start_recorder(&fixture, &["run", "-k", "job", "--ttl=6s"], &[40]);
    let end = BootInstant::now() + Duration::from_secs(7);
    let mut sent = 0;
    while !end.left().is_zero() {
        kill(run.pid(), 40);
        sent += 1;
        sleep(GAP / 4);
    }
    assert!(!fixture.lines("got").is_empty());
    assert_eq!(recorded(&fixture, run).len(), sent);
}

/// CONT comes while TSTP is queued, or just after it was forwarded. The kernel discards a CONT that comes at the
/// instant at which rlock suspends itself.
#[test]
fn a_suspension_within_a_burst_ends_with_its_cont() {
    for between in [0, 2] {
        mostly("the run goes on", || {
            let fixture = Fixture::new();
            let mut run = start_recorder(&fixture, &wrappers()[0], &[40]);
            for signal in [&[40, SIGTSTP][..], &vec![40; between], &[SIGCONT, LAST]].concat() {
                kill(run.pid(), signal);
                sleep(GAP);
            }
            let has_ended = within(kit::with_room(Duration::from_secs(2)), || run.is_over()).is_some();
            has_ended && fixture.lines("got").len() == between + 1
        });
    }
}
