//! An abort and a cleaned workspace on Jenkins.

use std::{fs, thread};

use kit::{PATIENCE, Running, children, is_alive, send, until, within};
use nix::sys::signal::Signal;

use super::Fixture;
use crate::cli::support::manual;
use crate::cli::support::overlap::{next_run, with_work};
use crate::cli::support::pipeline::Pipeline;
use crate::cli::support::runner::Runner;

const ONE_ATTEMPT: &str = "--once v1 --attempts 1";

fn start(fixture: &Fixture, script: &str) -> Running {
    Runner::Jenkins.start(fixture, manual::shell(fixture, "sh", script), script)
}

/// The child of the rlock below `shell` that has this `name`. It may take that name only after rlock has queued.
fn helper(shell: &Running, name: &str) -> String {
    let helpers = || children(&shell.pid().to_string()).into_iter().flat_map(|rlock| children(&rlock));
    let has_name = |pid: &String| fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|it| it.starts_with(name));
    within(PATIENCE, || helpers().find(has_name)).expect(name)
}

/// Jenkins signals one helper of rlock, and rlock itself only 5 s later. The key is freed in between.
#[test]
fn an_aborted_wait_starts_nothing() {
    for (options, first) in [("", "lease-keeper"), ("--keep-stderr", "stderr-relay")] {
        let fixture = Fixture::new();
        let holder = fixture.holder_until_go(&[]);
        let step = start(&fixture, &format!("rlock run -k job {options} {ONE_ATTEMPT} touch deployed 2>&1 | cat"));
        fixture.waiting("job", 1);

        send(&helper(&step, first), Signal::SIGTERM);
        if first == "lease-keeper" {
            until("the wait ends", || fixture.inspect("job").queue.is_empty());
        }
        fixture.go();
        holder.ended();
        step.ended();
        assert!(!fixture.path("deployed").exists() && !fixture.is_held("job"), "{options}");
        start(&fixture, &format!("rlock run -k job {ONE_ATTEMPT} echo retried")).done().is(0, "retried\n");
    }
}

/// The key is freed while Jenkins would still be waiting for a relay or a witness that did not exit.
#[test]
fn an_abort_reaches_a_nested_wait_at_once() {
    let fixture = Fixture::new();
    let holder = fixture.holder_until_go(&[]);
    let step = start(&fixture, "rlock run -k outer --keep-stderr -- rlock run -k job touch deployed 2>&1 | cat");
    fixture.waiting("job", 1);
    let relay = helper(&step, "stderr-relay");
    let outer_keeper = helper(&step, "lease-keeper");
    let mut witness = children(&outer_keeper);
    let inner_keeper = children(&witness.pop().unwrap()).remove(0);

    for pid in [relay].into_iter().chain(witness) {
        send(&pid, Signal::SIGTERM);
        until("the helper has vanished", || !fs::exists(format!("/proc/{pid}")).unwrap());
    }
    send(&inner_keeper, Signal::SIGTERM);
    until("the wait ends", || fixture.inspect("job").queue.is_empty());
    fixture.go();
    holder.ended();
    step.ended();
    assert!(!fixture.path("deployed").exists());
}

#[test]
fn the_witness_of_a_fence_does_not_delay_an_abort() {
    let fixture = Fixture::new();
    let step = start(&fixture, "rlock fence --state f --token 1 -c 'echo > began; exec sleep 600' | cat");
    fixture.written("began");
    let witness = children(&helper(&step, "lease-keeper")).remove(0);
    send(&witness, Signal::SIGTERM);
    until("it has vanished", || !fs::exists(format!("/proc/{witness}")).unwrap());
}

#[test]
fn the_relay_passes_on_what_the_command_prints_after_an_abort() {
    let fixture = Fixture::new();
    let line = "echo before >&2; echo > began; until [ -e go ]; do sleep 0.02; done; echo after >&2; exit 1";
    let step = start(&fixture, &format!("rlock run -k job --keep-stderr -c '{line}' 2>&1 | cat"));
    fixture.written("began");
    let relay = helper(&step, "stderr-relay");
    send(&relay, Signal::SIGTERM);
    kit::dies(&relay);
    fixture.write("go", "");
    step.done().is(0, "before\nafter\n");
    assert_eq!(fixture.rlock(["history", "--json", "job"]).done().json()[1]["stderr"], "before\nafter\n");
}

#[test]
fn a_term_to_the_keeper_cancels_nothing_else() {
    for prelude in ["trap '' TERM", "unset JENKINS_SERVER_COOKIE"] {
        let fixture = Fixture::new();
        let _holder = fixture.holder_until_go(&[]);
        let step = start(&fixture, &format!("{prelude}; rlock run -qk job -- echo rolled back"));
        fixture.waiting("job", 1);
        send(&helper(&step, "lease-keeper"), Signal::SIGTERM);
        fixture.go();
        step.done().is(0, "rolled back\n");
    }

    let fixture = Fixture::new();
    let step = start(&fixture, "rlock run -k job -c 'echo $$ > pid; until [ -e go ]; do sleep 0.02; done; echo done'");
    fixture.written("pid");
    send(&helper(&step, "lease-keeper"), Signal::SIGTERM);
    fixture.write("go", "");
    step.done().is(0, "done\n");
}

/// Jenkins signals children first, and may wait for seconds before it signals rlock.
#[test]
fn a_script_that_exits_before_rlock_hears_of_the_abort_leaves_no_worker() {
    let fixture = with_work();
    fixture.write("stubborn", "");
    fixture.write("script", "trap 'exit 143' TERM; echo $$ > script.pid; perl work & wait");
    let _step = start(&fixture, "rlock run -k job --kill-after 1s -- sh script");
    let pids = ["pid", "script.pid"].map(|name| fixture.written(name));
    let next = next_run(&fixture);
    fixture.waiting("job", 1);
    for pid in pids {
        send(&pid, Signal::SIGTERM);
    }
    next.done().is(0, "alone\n");
}

#[test]
#[ignore = "slow: takes 24 s"]
fn an_abort_keeps_the_lock_for_a_slow_worker() {
    for (options, trap) in [("", "trap 'exit 143' TERM"), ("", ""), ("--hold-tree", "trap 'exit 143' TERM")] {
        let fixture = Fixture::new();
        fixture.write(
            "worker",
            "$SIG{TERM} = sub { $end ||= time + 8 }; `echo $$ > pid`; sleep 1 until $end && time > $end",
        );
        fixture.write("script", format!("{trap}\nperl worker &\nwait"));
        let step = start(&fixture, &format!("rlock run -k job {options} -- sh script"));
        let worker = fixture.written("pid");

        thread::scope(|scope| {
            scope.spawn(|| Runner::Jenkins.cancel(step));
            until("the key is free", || !fixture.is_held("job"));
            assert!(!is_alive(&worker), "{options} {trap}");
        });
    }
}

#[test]
fn the_recipe_releases_although_the_workspace_is_cleaned() {
    kit::needs!(Fixture::new().features().detached);
    let fixture = Fixture::new();
    let pipeline = Pipeline::jenkins();
    let step = |script: &str| pipeline.shell(&fixture, &format!("mkdir -p workspace; cd workspace\n{script}"));
    let first = &pipeline.steps[0];

    let mut without_variable = step(&first.script);
    without_variable.0.env_remove("WORKSPACE_TMP");
    assert!(!without_variable.done().status.success() && !fixture.is_held("job:deploy"));

    step(&first.script).done().is(0, "");
    assert!(fixture.is_held("job:deploy"));
    fs::remove_dir_all(fixture.path("workspace")).unwrap();
    step(&first.clean_up).done().is(0, "");
    assert!(!fixture.is_held("job:deploy"));
}
