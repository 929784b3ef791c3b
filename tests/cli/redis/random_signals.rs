//! Signals at random instants, mostly during start-up, which the chaos tests rarely hit.
//! `RLOCK_KILLS=1000` runs more cases, `RLOCK_SEED=7` repeats them.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::process::CommandExt;
use std::time::Duration;

use kit::{PATIENCE, Random, Running, children, is_alive, tagged, until, within};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rlock::clock::BootInstant;

use super::Fixture;

/// Enough cases for a few seconds.
const FEW: usize = 24;
/// Cases that run in parallel: a run mostly waits.
const LANES: usize = 6;
/// How long after the last signal all survivors are resumed and terminated: longer than the lease.
const OVER: Duration = Duration::from_secs(3);

const BEAT: &str = "while :; do sleep 0.02; done";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Target {
    Rlock,
    Keeper,
    Both,
    Tree,
    Group,
}

/// One signal sent to a run.
#[derive(Debug)]
struct Fault {
    after: Duration,
    target: Target,
    signal: Signal,
}

/// A run and its faults.
#[derive(Debug)]
struct Case {
    tag: String,
    line: String,
    args: Vec<&'static str>,
    /// In order of time.
    faults: Vec<Fault>,
}

impl Case {
    fn new(random: &mut Random, tag: String) -> Self {
        let family = format!("sh -c '{BEAT}' & setsid sh -c '{BEAT}' & {BEAT}");
        let ignoring = format!("trap '' TERM INT HUP QUIT; {family}");
        let alone = "exec sleep 100".to_owned();
        let lines = [family, ignoring, alone.clone(), "sleep 0.3 & sleep 0.2; wait; exit 3".to_owned()];
        let line = random.pick(&lines);
        let end = random.pick(&[10, 50, 2500]);
        let first = Fault {
            after: random.ms(0, end),
            target: random.pick(&[Target::Rlock, Target::Keeper, Target::Both, Target::Tree, Target::Group]),
            signal: random.pick(&[Signal::SIGKILL, Signal::SIGSTOP, Signal::SIGSTOP, Signal::SIGTERM]),
        };
        let second = Fault {
            after: first.after + random.ms(0, 2500),
            target: random.pick(&[Target::Rlock, Target::Keeper, Target::Group]),
            signal: random.pick(&[Signal::SIGCONT, Signal::SIGKILL, Signal::SIGTERM]),
        };
        let mut faults = vec![first, second];
        // If rlock and its keeper are both killed, only the first process is guaranteed to die.
        if line != alone {
            let mut has_killed = false;
            for fault in faults.iter_mut().filter(|fault| fault.signal == Signal::SIGKILL) {
                if has_killed || !matches!(fault.target, Target::Rlock | Target::Keeper) {
                    fault.signal = Signal::SIGSTOP;
                }
                has_killed = true;
            }
            // Likewise if rlock is stopped and its keeper is killed: one of them must be able to run.
            let [first, second] = &mut faults[..] else { unreachable!() };
            let is_rlock_stopped =
                first.signal == Signal::SIGSTOP && first.target != Target::Keeper && first.target != Target::Tree;
            if is_rlock_stopped && (second.target, second.signal) == (Target::Keeper, Signal::SIGKILL) {
                second.signal = Signal::SIGTERM;
            }
        }
        Self { tag, line, args: random.pick(&[vec![], vec!["--on-lost", "kill"], vec!["--keep-stderr"]]), faults }
    }

    fn tree(&self) -> BTreeMap<String, String> {
        tagged(&self.tag)
    }

    /// Call only before rlock is reaped: its pid and group id may be reused afterwards.
    fn inject(&self, run: &Running, keeper: &[String], fault: &Fault) {
        let rlock = run.pid();
        let keepers = || keeper.iter().filter(|pid| is_keeper(pid)).map(|pid| Pid::from_raw(pid.parse().unwrap()));
        let target: Vec<Pid> = match fault.target {
            Target::Rlock => vec![rlock],
            Target::Keeper => keepers().collect(),
            Target::Both => [rlock].into_iter().chain(keepers()).collect(),
            Target::Group => vec![Pid::from_raw(-rlock.as_raw())],
            Target::Tree => {
                let tree = self.tree().into_keys().map(|pid| Pid::from_raw(pid.parse().unwrap()));
                [rlock].into_iter().chain(keepers()).chain(tree).collect()
            }
        };
        kit::note_claim_files(rlock);
        for pid in target {
            // The process may have exited already.
            let _ = kill(pid, fault.signal);
        }
    }

    fn play(&self, fixture: &Fixture) {
        let key = self.tag.as_str();
        let tagged = format!("RLOCK_TEST_TAG={key}");
        let command = ["--ttl", "2s", "--", "env", &tagged, "sh", "-c", &self.line];
        let mut run = fixture.run(key, &[&self.args[..], &command].concat());
        run.0.process_group(0);
        let began = BootInstant::now();
        let mut run = run.start();
        let mut keeper = Vec::new();
        let mut faults = self.faults.iter().peekable();
        let mut is_swept = false;
        until(&format!("everything has ended: {self:?}"), || {
            let found = children(&run.pid().to_string()).into_iter().filter(|pid| is_keeper(pid));
            keeper.extend(found.take(usize::from(keeper.is_empty())));
            let before = self.tree();
            let value = holder(fixture, key);
            for (pid, claim) in &before {
                let is_held = value.as_ref().is_some_and(|value| value.contains(claim));
                if !is_held && is_alive(pid) {
                    let seen = BootInstant::now();
                    let dies = within(PATIENCE, || !is_alive(pid)).map(|()| BootInstant::now().since(seen));
                    panic!("{pid} runs under {claim} (and dies after {dies:?}), the key is {value:?}: {self:?}");
                }
            }
            let at = BootInstant::now().since(began);
            let is_over = run.is_over();
            if let Some(fault) = faults.next_if(|fault| is_over || at >= fault.after)
                && !is_over
            {
                self.inject(&run, &keeper, fault);
            }
            if !is_over && !is_swept && at >= OVER + self.faults[1].after {
                is_swept = true;
                for signal in [Signal::SIGCONT, Signal::SIGTERM] {
                    self.inject(&run, &keeper, &Fault { after: at, target: Target::Both, signal });
                }
            }
            // Again and again: a run that was stopped early may only now start a command that ignores TERM.
            if !is_over && is_swept {
                for pid in self.tree().keys() {
                    let _ = kill(Pid::from_raw(pid.parse().unwrap()), Signal::SIGKILL);
                }
            }
            is_over && before.is_empty() && faults.peek().is_none()
        });
        let rests = within(PATIENCE, || !keeper.iter().any(|pid| is_alive(pid) && is_keeper(pid)));
        assert!(rests.is_some(), "the keeper {keeper:?} is still there: {self:?}");
        let done = run.done();
        let code = done.status.code();
        // 3 is the command's own; 71 a keeper that was killed or stopped before it was ready.
        assert!(matches!(code, None | Some(3 | 70 | 71 | 79)), "{done:?}");
        let left = holder(fixture, key);
        assert!(left.is_none() || code != Some(3), "it ended by itself, and the key is {left:?}");
        assert!(!done.stderr.contains("internal error"), "{done:?}");
    }
}

/// Text that contains the holder's claim id.
fn holder(fixture: &Fixture, key: &str) -> Option<String> {
    if fixture.speaks_redis() {
        // Only one run uses each key. On a quorum it holds as soon and as long as a majority has its claim.
        let values: Vec<Option<String>> = fixture.redis_on_each(&["GET", key]);
        return values.iter().flatten().nth(values.len() / 2).cloned();
    }
    fixture.inspect(key).holders.first().map(|holder| holder.id.to_string())
}

fn is_keeper(pid: &str) -> bool {
    fs::read(format!("/proc/{pid}/comm")).is_ok_and(|comm| comm == b"lease-keeper\n")
}

#[test]
#[ignore = "needs Redis"]
fn after_any_signal_at_any_time_the_tree_is_dead_before_the_key_passes() {
    play_cases(kit::seed());
}

#[test]
#[ignore = "needs Redis"]
fn so_it_is_with_the_seed_that_once_failed() {
    play_cases(1_796_077_081_500);
}

fn play_cases(seed: u64) {
    let count = kit::env_number("RLOCK_KILLS").map_or(FEW, |count| usize::try_from(count).unwrap());
    println!("RLOCK_SEED={seed} RLOCK_KILLS={count}");
    std::thread::scope(|scope| {
        for lane in 0..LANES {
            scope.spawn(move || {
                let fixture = Fixture::new();
                for at in (lane..count).step_by(LANES) {
                    let mut random = Random::of(&[seed, at as u64]);
                    let case = Case::new(&mut random, format!("chance:{seed}:{at}"));
                    case.play(&fixture);
                }
            });
        }
    });
}

kit::core_tests![so_it_is_with_the_seed_that_once_failed];
