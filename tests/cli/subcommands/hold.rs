//! `rlock hold`: how long the lock lasts, and who is stopped when it is lost.

use std::collections::BTreeSet;

use kit::{Cmd, Random, Running, children, is_alive, send, until};
use nix::fcntl::{FcntlArg, fcntl};
use nix::sys::signal::Signal;

use super::Fixture;
use crate::cli::support::stall::stall_before_events;

/// Ignores TERM, and runs until the test is over.
const WORK: &str = "trap '' TERM; echo $$ > $1; while [ -e work ]; do sleep 0.05; done";
/// Leaves the pids of four processes that must die: with and without the descriptor, an orphan, and the shell.
const FAMILY: &str =
    "sh work with & sh work without 9>&- & (setsid sh work orphan &); echo $$ > shell; wait; : > went-on";

/// The script finds `rlock hold -k job` as `hold`.
fn in_shell(fixture: &Fixture, shell: &str, script: &str) -> Cmd {
    if !fixture.path("work").exists() {
        fixture.write("work", WORK);
    }
    fixture.fifo("go");
    let script = format!("hold() {{ \"$R\" hold -q -k job \"$@\"; }}; {script}");
    fixture.through("env", &shell.split(' ').chain(["-c", &script]).collect::<Vec<_>>())
}

fn script(fixture: &Fixture, text: &str) -> Cmd {
    in_shell(fixture, "sh", text)
}

fn background_rlock(fixture: &Fixture) -> String {
    fixture.held("job").owner().pid.unwrap().to_string()
}

fn results(fixture: &Fixture) -> Vec<String> {
    let entries = fixture.rlock(["history", "--json", "job"]).done().json();
    entries.iter().filter_map(|entry| entry["result"].as_str().map(Into::into)).collect()
}

fn lasts_until_the_last_copy_is_closed(shell: &str) {
    let fixture = Fixture::new();
    let text = "exec 9> file; flock 9 && hold --ttl 6s 9 || exit; sh work child & wait";
    let shell = in_shell(&fixture, shell, text).start();
    let child = fixture.written("child");
    shell.signal(Signal::SIGKILL);
    shell.ended();
    let first = fixture.held("job").until_ms;
    until("a renewal", || fixture.held("job").until_ms > first + 1000);
    assert!(is_alive(&child));
    send(&child, Signal::SIGKILL);
    fixture.freed("job");
    assert_eq!(results(&fixture), ["released"]);
    assert_eq!(fixture.path("file").metadata().unwrap().len(), 0);
}

#[test]
fn the_lock_lasts_until_the_last_copy_is_closed() {
    lasts_until_the_last_copy_is_closed("sh");
}

fn runs_again_at_once(shell: &str) {
    let fixture = Fixture::new();
    for file in ["> file", "< work", "< .", "<> file$i", "< /dev/null"] {
        let text = format!("for i in 1 2 3; do (rm -f file; hold -n 9 || exit; echo $i) 9{file}; done");
        in_shell(&fixture, shell, &text).done().is(0, "1\n2\n3\n");
    }
    fixture.freed("job");
}

#[test]
fn a_script_that_is_run_again_at_once_gets_the_lock() {
    runs_again_at_once("sh");
}

/// Ends the lock by `fault`, while another script waits on the same file. Returns what the stopped script has printed.
fn is_stopped_by(shell: &str, options: &str, fault: impl FnOnce(&Fixture, &str)) -> (Fixture, String) {
    is_stopped_on(Fixture::new(), shell, options, fault)
}

fn is_stopped_on(
    fixture: Fixture,
    shell: &str,
    options: &str,
    fault: impl FnOnce(&Fixture, &str),
) -> (Fixture, String) {
    let text = format!("exec 9> file; hold --kill-after 1s {options} 9 || exit; {FAMILY}");
    let holder = in_shell(&fixture, shell, &text).start();
    let pids = ["with", "without", "orphan", "shell"].map(|name| fixture.written(name)).join(" ");
    let rlock = background_rlock(&fixture);
    let living = format!("for pid in {pids}; do grep -s '^State:.[RSDT]' /proc/$pid/status; done");
    let next = in_shell(&fixture, shell, &format!("exec 9> file; hold 9 || exit; {living}; echo next")).start();
    fixture.waiting("job", 1);
    fault(&fixture, &rlock);
    next.done().is(0, "next\n");
    assert!(!fixture.path("went-on").exists());
    let stderr = holder.done().stderr;
    (fixture, stderr)
}

fn force_release(fixture: &Fixture, _: &str) {
    fixture.rlock(["force-release", "--yes", "job"]).done().code(0);
}

#[test]
fn force_release_stops_the_script_and_nobody_else() {
    let (fixture, stderr) = is_stopped_by("sh", "--ttl 10s", force_release);
    assert!(stderr.contains(" ran force-release"), "{stderr}");
    assert_eq!(results(&fixture)[0], "force_released");
}

#[test]
fn the_script_dies_with_either_of_its_guards() {
    let (fixture, _) = is_stopped_by("sh", "--ttl 1h", |_, rlock| send(rlock, Signal::SIGKILL));
    assert_eq!(results(&fixture)[0], "lost");
    let (_, stderr) = is_stopped_by("sh", "--ttl 1h", |_, rlock| send(&children(rlock)[0], Signal::SIGKILL));
    assert!(stderr.contains("the keeper"), "{stderr}");
}

#[test]
fn the_keeper_knows_the_orphans_that_the_first_signal_has_made() {
    let (_, stderr) = is_stopped_by("sh", "--ttl 1h --kill-after 10m", |fixture, rlock| {
        send(rlock, Signal::SIGTERM);
        kit::dies(&fixture.written("shell"));
        send(rlock, Signal::SIGKILL);
    });
    assert!(!stderr.contains("cannot stop"), "{stderr}");
}

#[test]
#[ignore = "needs Redis"]
fn the_script_of_a_stopped_rlock_is_dead_before_the_lease_ends() {
    let mut stopped = String::new();
    is_stopped_on(Fixture::on_server(), "sh", "--ttl 6s", |_, rlock| {
        send(rlock, Signal::SIGSTOP);
        rlock.clone_into(&mut stopped);
    });
    send(&stopped, Signal::SIGKILL);
}

#[test]
#[ignore = "slow: takes 7 s"]
fn a_script_that_has_died_of_term_was_not_killed_late() {
    let fixture = Fixture::on_server();
    let text = "exec 9> file 2> said; hold --ttl 6s --kill-after 2s 9 || exit; echo > began; exec sleep 100";
    let script = in_shell(&fixture, "sh", text).start();
    fixture.written("began");
    let rlock = fixture.held("job").owner().pid.unwrap().to_string();
    crate::cli::support::suspend::stop_between_operations(&rlock);
    script.ended();
    fixture.freed("job");
    send(&rlock, Signal::SIGCONT);
    kit::dies(&rlock);
    let said = fixture.lines("said").concat();
    assert!(said.contains("cannot renew") && !said.contains("last KILL"), "{said}");
}

#[test]
#[ignore = "needs dash, zsh and busybox"]
fn it_works_in_every_shell() {
    for shell in ["dash", "bash", "zsh -f", "busybox sh"] {
        lasts_until_the_last_copy_is_closed(shell);
        runs_again_at_once(shell);
        is_stopped_by(shell, "--ttl 10s", force_release);
        stops_only_the_subshell(shell);
    }
}

fn stops_only_the_subshell(shell: &str) {
    let text = "(hold --max-runtime 1s 9 || exit; sleep 100; echo inner) 9> file; echo $?";
    let done = in_shell(&Fixture::new(), shell, text).done().code(0);
    assert_eq!(done.stdout, "143\n", "{shell}: {done:?}");
}

#[test]
fn the_shell_around_a_subshell_is_not_touched() {
    stops_only_the_subshell("sh");
}

#[test]
fn unlock_returns_once_every_lock_of_the_descriptor_is_free() {
    let fixture = Fixture::new();
    let text = r#"set -e; exec 8> file 9> file; "$R" hold -k kept 8; hold 9; "$R" hold -k other 9
        "$R" hold -u 9; "$R" run -n -k job -k other echo free; "$R" hold -u 9; "$R" ttl kept > /dev/null
        hold -n 9; exec 8>&-; "$R" run -q -k kept echo closed"#;
    script(&fixture, text).done().is(0, "free\nclosed\n");
}

#[test]
fn unlock_with_a_key_leaves_the_other_locks_of_the_descriptor() {
    let fixture = Fixture::new();
    let text = r#"exec 9> file; hold 9; "$R" hold -k other 9; hold -u 9; "$R" run -n -k job echo free
        hold -u 9 2>&1 | grep -o 'no lock on that key'; "$R" ttl other > /dev/null; echo $?"#;
    script(&fixture, text).done().is(0, "free\nno lock on that key\n0\n");
}

#[test]
fn the_script_gets_its_claim_and_never_waits_for_itself() {
    let fixture = Fixture::new();
    let text = r#"exec 9> file; variables=$(hold --format sh 9 2>&1) || exit
        "$R" run -k job true; echo $?; "$R" run --skip -k job true; echo $?; (hold -q -n 9) 9> other; echo $?
        [ "$(hold --format sh 9)" = "$variables" ] || echo differs
        eval "$variables"; [ "$("$R" run -k job printenv RLOCK_TOKEN)" = "$RLOCK_TOKEN" ] && echo "$RLOCK_KEY""#;
    let done = script(&fixture, text).done().code(0);
    assert_eq!(done.stdout, "64\n64\n75\njob\n");
    assert_eq!(done.stderr.matches("this script's own `rlock hold`").count(), 2, "{done:?}");
}

#[test]
fn a_last_command_that_closes_the_descriptor_as_ssh_does_keeps_the_lock() {
    let fixture = Fixture::new();
    kit::copied("/bin/bash", &fixture.path("ssh"));
    let text = "(hold --ttl 6s --on-lost kill 9 || exit; exec ./ssh -c 'exec 9>&-; . ./work' ssh pid) 9> file";
    let _script = script(&fixture, text).start();
    let pid = fixture.written("pid");
    script(&fixture, "exec 9> file; hold -q -w 0.3 9; echo $?").done().is(0, "75\n");
    force_release(&fixture, "");
    assert!(!is_alive(&pid));
}

#[test]
fn the_ssh_of_a_killed_script_keeps_the_lock_but_a_tunnel_does_not() {
    let fixture = Fixture::new();
    kit::copied("/bin/bash", &fixture.path("ssh"));
    let text = "exec 9> file 2> said; hold 9 || exit; ssh() { exec ./ssh -c 'exec 9>&-; . ./work' ssh $1; }
        ssh tunnel & ssh pid & wait; echo done";
    let shell = script(&fixture, text).start();
    let [tunnel, pid] = ["tunnel", "pid"].map(|name| fixture.written(name));
    // Long enough for the keeper to have seen both.
    std::thread::sleep(kit::with_room(std::time::Duration::from_millis(1200)));
    shell.signal(Signal::SIGKILL);
    assert!(fixture.written("said").contains(&format!("ssh (pid {pid}) has outlived")));
    script(&fixture, "exec 9> file; hold -q -w 0.3 9; echo $?").done().is(0, "75\n");
    send(&pid, Signal::SIGKILL);
    fixture.freed("job");
    assert!(is_alive(&tunnel));
}

#[test]
fn a_tunnel_keeps_no_lock_however_the_script_was_started() {
    let fixture = Fixture::new();
    kit::copied("/bin/bash", &fixture.path("ssh"));
    let text =
        "trap '' INT; exec 9> file; hold 9 || exit; ./ssh -c '. ./work' ssh tunnel 9>&- > /dev/null 2>&1 & sleep 1.3";
    script(&fixture, text).done().is(0, "");
    fixture.freed("job");
    assert!(is_alive(&fixture.written("tunnel")));
}

#[test]
fn a_stricter_lock_on_one_key_converts_all_keys_of_its_hold() {
    let fixture = Fixture::new();
    kit::needs!(fixture.grants(rlock::claim::Limit::SHARED));
    let text = r#"exec 9> file; hold -s -k other 9 && hold -n 9 || exit
        for key in job other; do "$R" run -qq -n -s -k $key true; echo $?; done"#;
    script(&fixture, text).done().is(0, "75\n75\n");
}

#[test]
fn a_release_does_not_wait_for_its_own_script() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let text = r#"export RLOCK_CLAIM="$("$R" acquire --ttl=30s -k job)"; exec 9> file; hold 9
        "$R" release -w 1 "$RLOCK_CLAIM"; echo $?; "$R" hold -u 9; "$R" release "$RLOCK_CLAIM""#;
    assert_eq!(script(&fixture, text).done().code(0).stdout, "64\n");
}

#[test]
fn unlock_tells_a_script_that_has_run_on_of_the_loss() {
    let text = r#"exec 9> file; hold --ttl 6s --on-lost warn 9 2> said; "$R" force-release --yes --now job
        until grep -q lost said; do sleep 0.05; done; "$R" hold -u 9; echo $?"#;
    assert_eq!(script(&Fixture::new(), text).done().stdout, "79\n");
}

#[test]
fn no_reader_waits_for_the_background_process() {
    let fixture = Fixture::new();
    let text = "( (hold 9 || exit; sh work daemon > /dev/null 2>&1 3>&- &) 9> file ) 2>&1 3>&1 | cat; echo read";
    script(&fixture, text).done().is(0, "read\n");
    assert!(fixture.is_held("job"));
    send(&fixture.written("daemon"), Signal::SIGKILL);
    fixture.freed("job");
}

#[test]
fn a_wait_ends_with_its_time_its_process_or_its_script() {
    let fixture = Fixture::new();
    let _holder = fixture.holder_until_go(&[]);
    fixture.write("config", "conflict-exit-code = 0");
    let text = r#"exec 9> file; hold -q -n --config config 9; echo $?; hold -q -w 0.1 -E 3 9; echo $?; "$R" hold -u 9"#;
    script(&fixture, text).done().is(0, "75\n3\n");
    for (is_script, signal) in [(false, Signal::SIGTERM), (false, Signal::SIGKILL), (true, Signal::SIGKILL)] {
        let shell = script(&fixture, "exec 9> file; hold 9; echo $?").start();
        fixture.waiting("job", 1);
        let pid = shell.pid().to_string();
        send(&if is_script { pid } else { children(&pid).remove(0) }, signal);
        fixture.waiting("job", 0);
        assert_eq!(shell.done().stdout, if is_script { String::new() } else { format!("{}\n", 128 + signal as i32) });
    }
}

#[test]
#[ignore = "needs root"]
fn a_cancel_counts_if_the_grant_follows_during_a_stall() {
    let fixture = Fixture::new();
    let holder = fixture.holder_until_go(&[]);
    let shell = script(&fixture, "exec 9> file; hold --report report 9; echo $? > code; sh work pid").start();
    fixture.waiting("job", 1);
    let foreground = children(&shell.pid().to_string()).remove(0);
    let stall = stall_before_events(&fixture, &children(&foreground).remove(0));

    send(&foreground, Signal::SIGKILL);
    assert_eq!(fixture.written("code"), "137");
    fixture.go();
    holder.done().code(0);
    fixture.held("job");
    drop(stall);

    fixture.written("report");
    assert_eq!(fixture.report()["outcome"], "interrupted");
    assert!(!fixture.is_held("job"));
}

/// Its beats come from a process that has no descriptor and ignores TERM.
fn random_job(fixture: &Fixture, random: &mut Random, number: usize) -> Running {
    let options = [
        random.pick(&["", "-k other", "--permits 1"]),
        random.pick(&["", "--on-lost kill", "--signal HUP"]),
        random.pick(&["", "--jitter 50ms", "--label x", "--report report"]),
        "--kill-after 100ms",
    ];
    let options = options.join(" ");
    let beats = format!("sh beats {number} 9>&-; :");
    let file = random.pick(&["> file", "< beats", "< ."]);
    let text = match random.below(6) {
        4 => format!("exec 9{file}; hold {options} 9 && hold {options} 9 || exit; {beats}"),
        5 => format!("exec 9{file}; hold {options} 9 || exit; (sh beats {number} &)"),
        0 => format!("exec \"$R\" run -q -k job {options} --shell bash -c '{beats}'"),
        1 => format!("(hold {options} 9 || exit; {beats}) 9{file}"),
        _ => format!("exec 9{file}; hold {options} 9 || exit; {beats}; \"$R\" hold -u 9"),
    };
    in_shell(fixture, random.pick(&["sh", "bash"]), &text).start()
}

#[test]
fn random_scripts_and_faults_never_overlap() {
    const JOBS: usize = 10;
    for round in 0..kit::env_number("RLOCK_ROUNDS").unwrap_or(1) {
        let mut random = Random::of(&[kit::seed(), round]);
        let fixture = Fixture::new();
        fixture.write("beats", "trap '' TERM HUP; while [ ! -e end$1 ] && echo $1 >> log; do sleep 0.01; done");
        let jobs: Vec<_> = (0..JOBS).map(|number| random_job(&fixture, &mut random, number)).collect();
        let mut seen = BTreeSet::new();
        while seen.len() < JOBS {
            let number = until("the next job", || fixture.lines("log").pop().filter(|last| !seen.contains(last)));
            let rlock = background_rlock(&fixture);
            match random.below(5) {
                0 => fixture.write(&format!("end{number}"), ""),
                1 => force_release(&fixture, &rlock),
                2 => send(&rlock, Signal::SIGTERM),
                3 => send(&rlock, Signal::SIGKILL),
                _ => send(&children(&rlock)[0], Signal::SIGKILL),
            }
            seen.insert(number);
        }
        jobs.into_iter().for_each(Running::ended);
        fixture.freed("job");
        let mut turns = fixture.lines("log");
        turns.dedup();
        assert_eq!(turns.len(), JOBS, "round {round}: {turns:?}");
    }
}

kit::core_tests![
    a_script_that_is_run_again_at_once_gets_the_lock,
    force_release_stops_the_script_and_nobody_else,
    the_lock_lasts_until_the_last_copy_is_closed
];

#[test]
fn the_scripts_own_fcntl_lock_is_named_and_stays_whole() {
    for kind in [libc::F_WRLCK, libc::F_RDLCK] {
        let fixture = Fixture::new();
        fixture.write("file", "");
        let mut options = std::fs::File::options();
        let file = options.read(true).write(kind == libc::F_WRLCK).open(fixture.path("file")).unwrap();
        let whole = libc::flock { l_type: kind.try_into().unwrap(), l_whence: 0, l_start: 0, l_len: 0, l_pid: 0 };
        fcntl(&file, FcntlArg::F_OFD_SETLK(&whole)).unwrap();
        let text = "exec 9<&0; hold 9; code=$?; grep lock: /proc/$$/fdinfo/9 > locks; exit $code";
        script(&fixture, text).stdin(file).done().assert_only_message(64, "locked with fcntl");
        assert!(matches!(&fixture.lines("locks")[..], [lock] if lock.ends_with(" 0 EOF")));
    }
}
