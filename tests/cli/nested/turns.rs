//! The runs that adopt one claim take turns.

use std::fs;

use kit::{Done, Running, binary, dies, send, until};
use nix::sys::signal::Signal;

use super::Fixture;
use crate::cli::support::overlap::{BEGUN, PROBE, with_work};

kit::core_tests!(siblings_take_turns, no_run_waits_for_its_ancestors, a_killed_siblings_turn_lasts_until_it_is_dead);

/// A recipe that notes an overlap, and that it has run.
const RECIPE: &str = "flock -n busy sleep 0.05 || echo overlap; echo x >> ran";

/// Starts `script` under an outer run with these `options`.
fn inside(fixture: &Fixture, options: &[&str], script: &str) -> Running {
    fixture.run("job", &[options, &["-c", script]].concat()).env("R", binary()).start()
}

fn sh(fixture: &Fixture, script: &str) -> Done {
    fixture.through("sh", &["-c", script]).done()
}

/// An option for a lock that is not exclusive.
fn weaker(fixture: &Fixture) -> &'static str {
    if fixture.takes("-s") { "-s" } else { "--permits=8" }
}

fn eight(line: &str) -> String {
    format!("for i in 1 2 3 4 5 6 7 8; do {line} & done; wait")
}

#[test]
fn siblings_take_turns() {
    let run = format!("\"$R\" run -qk job -c '{RECIPE}'");
    let hold = format!("(\"$R\" hold -qk job 9 || exit; {RECIPE}) 9< /dev/null");
    let deeper = format!("\"$R\" run -qk job -- {run}");
    for line in [&run, &hold, &deeper] {
        let fixture = Fixture::new();
        inside(&fixture, &[], &eight(line)).done().is(0, "");
        assert_eq!(fixture.lines("ran").len(), 8, "{line}");
        assert_eq!(fixture.keys(), [""; 0]);
    }
}

#[test]
fn the_steps_of_an_acquire_and_of_a_hold_take_turns() {
    let steps = eight(&format!("\"$R\" run -qk job -c '{RECIPE}'"));
    let hold = format!("exec 9< /dev/null; eval \"$(\"$R\" hold -k job --format sh 9)\"; {steps}");
    let acquire =
        format!("export RLOCK_CLAIM=\"$(\"$R\" acquire -k job --ttl 1m)\"; {steps}; \"$R\" release \"$RLOCK_CLAIM\"");
    let scripts = if Fixture::new().features().detached { vec![hold, acquire] } else { vec![hold] };
    for script in scripts {
        let fixture = Fixture::new();
        sh(&fixture, &script).is(0, "");
        assert_eq!(fixture.lines("ran").len(), 8, "{script}");
    }
}

#[test]
fn runs_whose_store_lacks_the_claim_need_no_turn() {
    let fixture = with_work();
    let other = kit::Fixture::<kit::Directory>::new();
    let claim = other.rlock(["acquire", "-k", "job", "--ttl", "1m"]).done().code(0).stdout;
    let step = |args: &[&str]| fixture.run("job", args).env("RLOCK_CLAIM", claim.trim()).start();

    let first = step(&["perl", "work"]);
    fixture.written("pid");
    let second = step(&["-q", "-c", PROBE]);
    fixture.waiting("job", 1);
    other.rlock(["release", claim.trim()]).done().code(0);

    fixture.write("end", "");
    first.done().is(0, "");
    second.done().is(0, "alone\n");
}

#[test]
fn a_sibling_waits_fails_or_skips_as_it_asks_and_names_the_other() {
    let fixture = with_work();
    let weaker = weaker(&fixture);
    let script = format!(
        r#""$R" run -k job --label first -- perl work & {BEGUN}
        for option in -n '-w 0.2' --skip '{weaker} -n'; do "$R" run -k job $option -- echo ran; echo $?; done 2> busy.log
        "$R" run -k job --wait-log 1s -c '{PROBE}' 2> wait.log &
        until [ -s wait.log ]; do sleep 0.02; done; touch end; wait"#
    );
    inside(&fixture, &[], &script).done().is(0, "75\n75\n0\n75\nalone\n");
    let busy = fixture.lines("busy.log");
    assert_eq!(busy.iter().filter(|line| line.contains("take turns")).count(), 3, "{busy:?}");
    for line in [&busy[0], &fixture.lines("wait.log")[0]] {
        assert!(line.contains("`job` is held by") && line.contains("(perl, first, rlock pid "), "{line}");
    }
}

#[test]
#[ignore = "needs make"]
fn the_recipes_of_a_parallel_make_take_turns() {
    let fixture = Fixture::new();
    fixture
        .write("Makefile", format!("all: $(shell seq 24)\n$(shell seq 24):\n\t@\"$$R\" run -qk job -c '{RECIPE}'\n"));
    inside(&fixture, &[], "make -j8").done().is(0, "");
    assert_eq!(fixture.lines("ran").len(), 24);
}

/// Starts a script in which `perl work` has the turn, and the runs with these `options` queue in this order. Each
/// appends its number to `ran`, and has its pid in `waiter-NUMBER`.
fn queue_up(fixture: &Fixture, options: &[&str]) -> Running {
    let waiter = |(number, option)| {
        format!(
            r#""$R" run -k job {option} -c 'echo {number} >> ran' 2> {number}.log & waiter=$!
            until [ -s {number}.log ]; do sleep 0.02; done; echo $waiter > waiter-{number}"#
        )
    };
    let waiters: Vec<_> = (1..).zip(options).map(waiter).collect();
    let script = format!("\"$R\" run -k job -- perl work & {BEGUN}; {}; wait", waiters.join("; "));
    let run = inside(fixture, &[], &script);
    fixture.written(&format!("waiter-{}", options.len()));
    run
}

#[test]
fn siblings_queue_in_order_and_by_their_options() {
    let fixture = with_work();
    kit::needs!(fixture.features().next);
    let run = queue_up(&fixture, &["", "", "--next", "--max-queue=2"]);
    assert!(fixture.written("4.log").contains("3 waiting is more than --max-queue"));
    fixture.write("end", "");
    run.done().is(0, "");
    assert_eq!(fixture.lines("ran"), ["3", "1", "2"]);
}

#[test]
fn the_line_of_a_wait_and_inspect_say_that_a_run_waits_for_its_turn() {
    let fixture = with_work();
    let run = queue_up(&fixture, &["--label=second"]);
    let line = fixture.written("1.log");
    assert!(line.contains("for its turn: `job` is held by") && line.contains("pipeline"), "{line}");
    let text = fixture.rlock(["inspect", "job"]).done().code(0).stdout;
    assert!(
        ["(perl, rlock pid ", ") has had its turn for", "second, rlock pid ", ") has waited"]
            .iter()
            .all(|part| text.contains(part)),
        "{text}"
    );
    let turns = fixture.rlock(["inspect", "--json", "job"]).done().json()[0]["turns"].clone();
    assert!(turns[0]["waiting"] == false && turns[1]["waiting"] == true && turns[1]["label"] == "second", "{turns}");

    // The look-alike waits for the key itself.
    let outsider = fixture.run("job", &["-w", "1.5", "true"]).done().code(75);
    assert!(outsider.stderr.contains("waiting") && !outsider.stderr.contains("turn"), "{outsider:?}");
    fixture.write("end", "");
    run.done().is(0, "");
}

#[test]
#[ignore = "slow: takes 12 s"]
fn a_suspended_or_killed_waiter_is_passed() {
    let fixture = with_work();
    let run = queue_up(&fixture, &["", "", ""]);
    send(&fixture.written("waiter-1"), Signal::SIGSTOP);
    send(&fixture.written("waiter-2"), Signal::SIGKILL);
    fixture.write("end", "");
    assert_eq!(fixture.written("ran"), "3");
    send(&fixture.written("waiter-1"), Signal::SIGCONT);
    run.done().code(0);
    assert_eq!(fixture.lines("ran"), ["3", "1"]);
}

#[test]
fn a_shared_turn_lasts_while_a_run_inside_it_has_no_turn() {
    let fixture = with_work();
    let weaker = weaker(&fixture);
    let script = format!(
        r#""$R" run -k job {weaker} -c 'setsid "$R" run -k job {weaker} -- perl work & {BEGUN}' &
        {BEGUN}; "$R" run -qqk job -w 1 -- echo ran; touch end; "$R" run -qk job -c '{PROBE}'; wait"#
    );
    inside(&fixture, &[], &script).done().is(0, "alone\n");
}

#[test]
fn shared_siblings_run_together_and_permits_get_slots_of_their_own() {
    // Each command ends only once `count` have begun.
    let together = |count| {
        format!("echo \"${{RLOCK_SLOT-}}\" >> slots; until [ $(wc -l < slots) -ge {count} ]; do sleep 0.02; done")
    };
    let fixture = Fixture::new();
    let line = format!("\"$R\" run -qk job {} -c '{}'", weaker(&fixture), together(8));
    inside(&fixture, &[], &eight(&line)).done().is(0, "");

    let fixture = Fixture::new();
    kit::needs!(fixture.features().slots);
    let slot = "flock -n slot$RLOCK_SLOT sh together || echo overlap";
    fixture.write("together", together(3));
    let line = format!("\"$R\" run -qk job --permits 3 -- \"$R\" run -qk job --permits 3 -c '{slot}'");
    inside(&fixture, &[], &eight(&line)).done().is(0, "");
    let mut slots = fixture.lines("slots");
    slots.sort();
    slots.dedup();
    assert_eq!(slots, ["1", "2", "3"]);
}

#[test]
fn the_runs_under_one_permit_run_one_at_a_time() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().slots);
    let _first = fixture.holder("job", &["--permits=3", "sleep", "600"]);
    let line = format!("\"$R\" run -qk job --permits 3 -c '{RECIPE}; echo $RLOCK_SLOT >> slots'");
    inside(&fixture, &["--permits=3"], &eight(&line)).done().is(0, "");
    assert_eq!(fixture.lines("slots"), ["2"; 8]);
}

#[test]
fn a_writer_inside_a_nested_reader_is_refused() {
    let fixture = Fixture::new();
    let script = format!("\"$R\" run -k job {} -- \"$R\" run -k job -- echo ran", weaker(&fixture));
    inside(&fixture, &[], &script).done().assert_only_message(64, "upgrade");
}

#[test]
fn no_run_waits_for_its_ancestors() {
    let run = "\"$R\" run -nk job --";
    for script in [
        format!("{run} {run} {run} {run} echo deep"),
        format!("{run} env -u RLOCK_TURN {run} env -u RLOCK_TURN {run} echo deep"),
        format!("exec 9< /dev/null; \"$R\" hold -nk job 9 && {run} {run} echo deep"),
        format!("exec 9< /dev/null; \"$R\" hold -nk job 9 && {run} echo deep 9<&-"),
        format!("exec 8< /dev/null 9< /dev/null; \"$R\" hold -nk job 8 && \"$R\" hold -nk job 9 && {run} echo deep"),
        format!("{run} sh -c 'exec 9< /dev/null; \"$R\" hold -nk job 9 && {run} echo deep'"),
    ] {
        let done = inside(&Fixture::new(), &[], &script).done();
        assert_eq!((done.stdout.as_str(), done.stderr.as_str()), ("deep\n", ""), "{script}");
    }
}

#[test]
#[ignore = "needs root"]
fn no_run_waits_for_an_ancestor_outside_its_pid_namespace() {
    let run = "\"$R\" run -nk job --";
    inside(&Fixture::new(), &[], &format!("{run} unshare -pf --mount-proc {run} echo deep")).done().is(0, "deep\n");
}

#[test]
fn a_repeated_hold_waits_for_no_step() {
    let fixture = with_work();
    let script = format!(
        r#"exec 9< /dev/null; eval "$("$R" hold -k job --format sh 9)"; "$R" run -k job -- perl work & {BEGUN}
        "$R" hold -nk job --format word 9 > /dev/null; echo $?; touch end; wait"#
    );
    sh(&fixture, &script).is(0, "0\n");
}

#[test]
fn a_hold_that_becomes_exclusive_waits_for_shared_siblings() {
    let fixture = with_work();
    let weaker = weaker(&fixture);
    let script = format!(
        r#""$R" run -k job {weaker} -- perl work & {BEGUN}
        exec 9< /dev/null; "$R" hold -k job {weaker} 9; "$R" hold -k job -x -n -qq 9; echo $?; touch end; wait"#
    );
    inside(&fixture, &[], &script).done().is(0, "75\n");
}

#[test]
fn a_turn_lasts_while_a_daemon_of_its_run_uses_it() {
    let fixture = with_work();
    let script = format!(
        r#""$R" run -k job -c 'setsid "$R" run -k job -- perl work & {BEGUN}' &
        {BEGUN}; "$R" run -qqk job -w 0.5 -- echo ran; touch end; "$R" run -qk job -c '{PROBE}'; wait"#
    );
    inside(&fixture, &[], &script).done().is(0, "alone\n");
}

#[test]
fn a_killed_siblings_turn_lasts_until_it_is_dead() {
    let fixture = with_work();
    let script = format!(
        r#""$R" run -k job -- perl work 2> /dev/null & echo $! > sibling; {BEGUN}
        "$R" run -k job --wait-log 1s -c '{PROBE}' 2> wait.log; wait"#
    );
    let run = inside(&fixture, &[], &script);
    let sibling = fixture.written("sibling");
    fixture.written("wait.log");
    send(&sibling, Signal::SIGKILL);
    assert_eq!(run.done().code(0).stdout, "alone\n");
    dies(&fixture.written("pid"));
}

#[test]
fn the_turns_leave_no_file() {
    let fixture = Fixture::new();
    let done = inside(&fixture, &[], "\"$R\" run -k job -c 'echo \"${RLOCK_CLAIM%@*}\" \"$RLOCK_TURN\"'").done();
    let ids: Vec<_> = done.stdout.split_whitespace().collect();
    assert_eq!(ids.len(), 2, "{done:?}");
    until("the files are gone", || {
        let mut names = fs::read_dir("/dev/shm").unwrap().map(|entry| entry.unwrap().file_name());
        !names.any(|name| ids.iter().any(|id| name.to_string_lossy().contains(id)))
    });
}
