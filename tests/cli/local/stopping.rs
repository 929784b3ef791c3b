//! Every shape of a job, against every way of stopping it, under `run`, `hold` and `fence`.

use std::os::unix::fs::PermissionsExt as _;
use std::sync::{Mutex, PoisonError};
use std::{fs, thread};

use kit::{Cmd, Running, children, is_alive, send, until};
use nix::sys::signal::Signal;

use super::Fixture;
use crate::cli::support::sandbox::in_sandbox;
use crate::cli::support::suspend::stop_between_operations;

/// Notes TERM, but works on until the test is over.
const WORK: &str = "trap 'echo > term' TERM; echo $$ > pid; while [ -e work ]; do sleep 0.2 & wait; done";
/// Prints the worker's state and pending signals if it is alive.
const NEXT: &str = "grep -sE '^(State|ShdPnd):' /proc/$(cat pid)/status | grep -A1 '^State:.[RSDT]'; echo next";

/// How a job's shell starts the worker. It has the file of a `hold` open as 9.
const SHAPES: [&str; 11] = [
    "sh work",
    "sh work & wait",
    "sh work 9>&-",
    "(sh work &)",
    "(setsid sh work &)",
    "(bash -c 'exec 300>&9 9>&-; . ./work' &)",
    "(sh -c 'sh work & exec 9>&-; wait' &)",
    "bash --norc -ic 'sh work; :'",
    "bash --norc -ic '. ./work'",
    "./ssh -c 'exec 9>&-; . ./work'",
    "exec >> log 2>&1; sh work",
];
/// Those that need root, which then lacks `CAP_SYS_PTRACE` as in Docker.
const AS_ANOTHER_USER: [&str; 2] =
    ["exec setpriv --reuid 65534 sh work", "setpriv --reuid 65534 sh -c 'sh work & sleep 2'; : > orphaned"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Subcommand {
    Run,
    Hold,
    Fence,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Way {
    /// `force-release`, or `fence --evict`.
    Revoke,
    MaxRuntime,
    Term,
    KillRlock,
    KillKeeper,
    /// The same as `Revoke`, while rlock is stopped.
    StopRlock,
}

#[derive(Clone, Copy, Debug)]
struct Case {
    subcommand: Subcommand,
    way: Way,
    shape: &'static str,
}

impl Case {
    fn job(self, fixture: &Fixture) -> Cmd {
        let options = match self.way {
            Way::MaxRuntime => "--kill-after 4s --max-runtime 8s",
            _ => "--kill-after 4s",
        };
        fixture.write("job", format!("{}; read x < go", self.shape));
        let line = match self.subcommand {
            Subcommand::Run => format!("exec \"$R\" run -k job {options} -- sh job"),
            Subcommand::Hold => format!("\"$R\" hold -k job {options} 9 || exit; . ./job"),
            Subcommand::Fence => "exec \"$R\" fence --state state --token 1 -- sh job".into(),
        };
        let job = fixture.through("sh", &["-c", &format!("exec 9> file 2> said; {line}")]);
        if self.shape.contains("setpriv") { job.under(&["setpriv", "--bounding-set=-sys_ptrace"]) } else { job }
    }

    /// Starts the next holder, which for `fence` may be the way of stopping.
    fn next(self, fixture: &Fixture) -> Running {
        if self.subcommand != Subcommand::Fence {
            return fixture.waiter("job", 1, &["-q", "-c", NEXT]);
        }
        let evict = if matches!(self.way, Way::Revoke | Way::StopRlock) { "--evict" } else { "-q" };
        fixture.rlock(["fence", "--state=state", "--token=2", evict, "-c", NEXT]).start()
    }

    fn stop(self, fixture: &Fixture, rlock: &str) {
        match self.way {
            Way::Revoke | Way::StopRlock if self.subcommand != Subcommand::Fence => {
                fixture.rlock(["force-release", "--yes", "job"]).done().code(0);
            }
            Way::Term => send(rlock, Signal::SIGTERM),
            Way::KillRlock => send(rlock, Signal::SIGKILL),
            Way::KillKeeper => send(&children(rlock)[0], Signal::SIGKILL),
            Way::Revoke | Way::MaxRuntime | Way::StopRlock => {}
        }
    }

    /// Part of the line that says why, and whether TERM comes before KILL.
    fn expectation(self) -> (&'static str, bool) {
        match (self.way, self.subcommand) {
            (Way::Revoke, Subcommand::Fence) => ("the command was stopped (--evict)", true),
            (Way::Revoke, _) => (" ran force-release", true),
            (Way::MaxRuntime, _) => ("(--max-runtime)", true),
            (Way::Term, _) => ("KILL ends the processes", true),
            (Way::KillRlock, _) => (") was killed; the command is killed", false),
            (Way::KillKeeper, _) => ("the process that guards the command", false),
            (Way::StopRlock, Subcommand::Fence) => ("sent KILL", false),
            (Way::StopRlock, _) => ("is stopped and somebody ran force-release", true),
        }
    }

    fn check(self) {
        let fixture = Fixture::new();
        fs::set_permissions(fixture.path(""), fs::Permissions::from_mode(0o777)).unwrap();
        fixture.write("work", WORK);
        fixture.fifo("go");
        kit::copied("/bin/bash", &fixture.path("ssh"));
        let mut bystander = fixture.through("sh", &["-c", "exec sleep 600 9> file"]).start();
        let job = self.job(&fixture).start();
        fixture.written("pid");
        until("the worker is an orphan", || !self.shape.contains("orphaned") || fixture.path("orphaned").exists());
        let rlock = match self.subcommand {
            Subcommand::Hold => fixture.held("job").owner().pid.unwrap().to_string(),
            _ => job.pid().to_string(),
        };
        if self.way == Way::StopRlock {
            stop_between_operations(&rlock);
        }
        let next = self.next(&fixture);
        self.stop(&fixture, &rlock);
        let next = next.done().code(0);
        // A lease expires whether or not the kernel has given a killed process the time to exit. All else waits for that.
        let has_expired = self.way == Way::StopRlock && self.subcommand != Subcommand::Fence;
        assert!(next.stdout == "next\n" || has_expired && has_kill_pending(&next.stdout), "{self:?}: {next:?}");
        assert!(!bystander.is_over(), "{self:?}");
        let (words, has_term) = self.expectation();
        assert_eq!(fixture.path("term").exists(), has_term, "{self:?}");
        let is_redirected = self.subcommand == Subcommand::Hold && self.shape.contains(">> log");
        // The script's file is out of reach once its shell has died of TERM.
        let (file, words) = match (is_redirected, self.way) {
            (true, Way::Term) => ("log", "TERM to rlock stops the script"),
            (true, _) => ("log", words),
            (false, _) => ("said", words),
        };
        let has_words = || next.stderr.contains(words) || fixture.lines(file).concat().contains(words);
        until(&format!("{self:?} says `{words}`"), has_words);
        if self.way == Way::KillRlock && self.subcommand != Subcommand::Fence {
            let history = fixture.rlock(["history", "job"]).done().stdout;
            assert!(history.contains("its rlock was killed"), "{self:?}: {history}");
        }
        if self.way == Way::StopRlock && is_alive(&rlock) {
            send(&rlock, Signal::SIGKILL);
        }
    }
}

/// Whether the output of [`NEXT`] shows a worker that has been sent KILL, and so runs none of its code again.
fn has_kill_pending(output: &str) -> bool {
    let pending = output.lines().find_map(|line| line.strip_prefix("ShdPnd:"));
    pending.is_some_and(|mask| u64::from_str_radix(mask.trim(), 16).unwrap() & 1 << (libc::SIGKILL - 1) != 0)
}

fn check(way: Way, shapes: &[&'static str]) {
    // All tables at once would starve each other, and the other tests.
    static TURN: Mutex<()> = Mutex::new(());
    for subcommand in [Subcommand::Run, Subcommand::Hold, Subcommand::Fence] {
        // `fence` has no such option.
        if (subcommand, way) == (Subcommand::Fence, Way::MaxRuntime) {
            continue;
        }
        let _turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
        thread::scope(|scope| {
            for shape in shapes {
                scope.spawn(move || Case { subcommand, way, shape }.check());
            }
        });
    }
}

#[test]
#[ignore = "slow: takes 15 s"]
fn by_force_release_or_eviction() {
    check(Way::Revoke, &SHAPES);
}

#[test]
#[ignore = "slow: takes 20 s"]
fn by_max_runtime() {
    check(Way::MaxRuntime, &SHAPES);
}

#[test]
#[ignore = "slow: takes 15 s"]
fn by_term() {
    check(Way::Term, &SHAPES);
}

#[test]
#[ignore = "slow: takes 6 s"]
fn by_the_death_of_rlock_or_its_keeper() {
    check(Way::KillRlock, &SHAPES);
    check(Way::KillKeeper, &SHAPES);
}

#[test]
#[ignore = "slow: takes 30 s"]
fn by_a_stop_of_rlock() {
    check(Way::StopRlock, &SHAPES);
}

#[test]
#[ignore = "needs root"]
fn as_another_user_whose_descriptors_are_hidden() {
    for way in [Way::Revoke, Way::MaxRuntime, Way::KillRlock, Way::KillKeeper, Way::StopRlock] {
        check(way, &AS_ANOTHER_USER);
    }
}

#[test]
fn a_descriptor_among_many_is_found_at_last() {
    let fixture = Fixture::new();
    fixture.write("work", WORK);
    let hides = "for i in {1..100}; do exec {fd}< work; done; exec 300>&9 9>&-; . ./work";
    let line = format!("exec 9> file; \"$R\" hold -k job --kill-after 1s 9 || exit; (bash -c '{hides}' &)");
    let _script = fixture.through("sh", &["-c", &line]).start();
    let pid = fixture.written("pid");
    fixture.rlock(["force-release", "--yes", "job"]).done().code(0);
    assert!(!is_alive(&pid));
}

#[test]
#[ignore = "needs root"]
fn the_descriptors_of_other_processes_do_not_delay_the_keeper() {
    let crowd = r#"perl -e 'open $f[$_], "<", "/dev/null" for 1..1000; fork or sleep for 1..199; print "\n"; close STDOUT; sleep'"#;
    let script = format!(
        "export RLOCK_URL=local:$PWD/locks; {crowd} > crowd & until [ -s crowd ]; do sleep 0.1; done
        (./rlock hold -k job --ttl 6s --format json 9 > claim && (sh work &)) 9> file 2> /dev/null
        until [ -s pid ]; do sleep 0.05; done; kill -STOP $(pgrep -x rlock)
        ./rlock force-release -qy job &
        ./rlock run -q -k job -c \"$1\"; ls term"
    );
    let (_, out, err) = in_sandbox(&format!(
        "cat > work <<'END'\n{WORK}\nEND\ncat > script <<'END'\n{script}\nEND
        unshare --pid --fork --mount-proc sh script \"$(cat <<'END'\n{NEXT}\nEND\n)\""
    ));
    assert_eq!(out, "next\nterm\n", "{err}");
}

#[test]
#[ignore = "needs root"]
fn an_eviction_leaves_another_file_at_the_same_path_alone() {
    let fixture = Fixture::new();
    fixture.write("work", WORK);
    let left_behind = "sleep 100 > /dev/null 2>&1 & echo $! > left";
    fixture.rlock(["fence", "--state=state", "--token=1", "-c", left_behind]).done().code(0);
    let line = "cp state other; mount --bind other state && exec \"$R\" fence --state state --token 1 -- sh work";
    let _bystander = fixture.through("unshare", &["--mount", "sh", "-c", line]).start();
    let pid = fixture.written("pid");
    fixture.rlock(["fence", "-q", "--state=state", "--token=2", "--evict", "true"]).done().code(0);
    assert!(is_alive(&pid) && !is_alive(&fixture.written("left")));
}

#[test]
#[ignore = "slow: takes 20 s"]
fn while_the_lease_is_sound_a_job_has_as_long_to_stop_as_it_asks() {
    let slow = "trap 'sleep 7; echo > done; exit' TERM; sleep 100 & wait";
    let options = "-k job --ttl 6s --kill-after 2m --max-runtime 3s";
    for line in [format!("\"$R\" run {options} sh slow"), format!("(\"$R\" hold {options} 9 && sh slow) 9> file")] {
        let fixture = Fixture::new();
        fixture.write("slow", slow);
        let done = fixture.through("sh", &["-c", &line]).done();
        assert!(done.stderr.contains("KILL in 2m") && fixture.path("done").exists(), "{done:?}");
    }
}

#[test]
fn the_first_signal_spares_the_commands_of_the_trap_that_it_starts() {
    let fixture = Fixture::new();
    fixture.write("clean-up", "sleep 0.5 && echo > cleaned");
    // Signalling the workers gives the trap time to start its command.
    let line = r#"exec 9> file; "$R" hold -k job --kill-after 1m 9 || exit; trap 'sh clean-up; exit' TERM
        for i in $(seq 300); do sleep 100 & done; echo > ready; wait"#;
    let script = fixture.through("sh", &["-c", line]).start();
    fixture.written("ready");
    send(&fixture.held("job").owner().pid.unwrap().to_string(), Signal::SIGTERM);
    let done = script.done();
    assert!(fixture.path("cleaned").exists(), "{done:?}");
}

#[test]
fn a_script_with_the_name_of_the_copier_is_stopped_like_any_other() {
    let fixture = Fixture::new();
    fixture.write("work", r#"use POSIX; fork or do { setsid; system "echo $$ > pid" }; sleep 1 while -e "work""#);
    kit::copied("/usr/bin/perl", &fixture.path("rlock-copy"));
    let run = fixture.run("job", &["./rlock-copy", "work"]).start();
    let daemon = fixture.written("pid");
    run.signal(Signal::SIGTERM);
    run.ended();
    assert!(!is_alive(&daemon));
}
