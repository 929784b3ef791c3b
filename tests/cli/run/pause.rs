//! `--on-lost pause` while rlock is stopped.

use kit::{Running, dies, is_alive, send, state, until};
use nix::sys::signal::Signal::{SIGCONT, SIGKILL, SIGSTOP};
use nix::sys::signal::killpg;

use super::Fixture;
use crate::cli::program;
use crate::cli::support::paused::{Beating, OPTIONS, beater, ends, pausing};
use crate::cli::support::suspend::suspend;
use crate::cli::support::tmux::Terminal;

fn stopped<'a, P: kit::TestStore>(fixture: &'a kit::Fixture<P>, args: &[&str]) -> (Running, Beating<'a, P>) {
    let (run, tree) = Beating::start(fixture, pausing(fixture, args));
    run.signal(SIGSTOP);
    (run, tree)
}

#[test]
#[ignore = "needs Redis"]
fn the_keeper_pauses_and_a_reader_in_between_does_no_harm() {
    let fixture = Fixture::on_server();
    kit::needs!(fixture.features().remembers);
    let (run, tree) = stopped(&fixture, &["-k", "other"]);
    send(&run.keeper(), SIGSTOP);
    let beats = tree.outlives_lease();
    let shown = fixture.rlock(["inspect", "job"]).done().code(1).stdout;
    assert!(shown.contains("\n  paused  ") && shown.contains("of at most 1h\n"), "{shown}");
    tree.pids.iter().for_each(|pid| send(pid, SIGCONT));
    fixture.run("job", &["-ns", "true"]).done().code(0);
    assert_eq!(tree.beats(), beats);
    run.signal(SIGCONT);
    tree.completes(run);
    assert!(!fixture.rlock(["inspect", "job"]).done().stdout.contains("paused"));
}

#[test]
#[ignore = "needs Redis"]
fn one_overtaken_key_kills_the_command_while_it_is_stopped() {
    let fixture = Fixture::on_server();
    let (run, tree) = stopped(&fixture, &["-k", "other"]);
    let beats = tree.outlives_lease();
    fixture.run("other", &["true"]).done().code(0);
    killpg(run.pid(), SIGCONT).unwrap();
    tree.dies_after(beats);
    let overtaken = "`other`: the lease is lost: another run held the key during the pause";
    ends(run, 79, if fixture.features().remembers { overtaken } else { "the lease is lost" });
}

#[test]
#[ignore = "needs Redis"]
fn force_release_keeps_a_paused_command_from_resuming() {
    let fixture = Fixture::on_server();
    let (run, tree) = stopped(&fixture, &[]);
    let beats = tree.outlives_lease();
    fixture.rlock(["force-release", "--yes", "job"]).done().assert_message(0, &["was held by"]);
    run.signal(SIGCONT);
    tree.dies_after(beats);
    ends(run, 79, if fixture.features().remembers { " ran force-release" } else { "the lease is lost" });
}

#[test]
#[ignore = "slow: takes 14 s"]
fn the_keeper_ends_a_pause_that_lasts_too_long() {
    let fixture = Fixture::on_server();
    // Longer than the ttl, since Consul frees the key only after twice that.
    let (run, tree) = stopped(&fixture, &["--pause-at-most=9s"]);
    tree.dies_after(tree.outlives_lease());
    run.signal(SIGCONT);
    ends(run, 79, "--pause-at-most 9s");
}

#[test]
#[ignore = "needs root"]
fn a_paused_tree_dies_even_if_rlock_and_its_keeper_are_killed_together() {
    let fixture = Fixture::on_server();
    let (run, tree) = stopped(&fixture, &[]);
    let beats = tree.outlives_lease();
    let keeper = run.keeper();
    let _suspended = suspend([&keeper]);
    run.signal(SIGKILL);
    send(&keeper, SIGKILL);
    tree.dies_after(beats);
}

#[test]
#[ignore = "needs Redis"]
fn a_process_that_was_stopped_before_stays_stopped() {
    let fixture = Fixture::on_server();
    kit::needs!(fixture.features().remembers);
    let (run, tree) = stopped(&fixture, &[]);
    send(&tree.pids[1], SIGSTOP);
    let beats = tree.outlives_lease();
    run.signal(SIGCONT);
    until("the other runs", || tree.beats() > beats + 5);
    assert_eq!(state(&tree.pids[1]), Some('T'));
    send(&tree.pids[1], SIGCONT);
    tree.completes(run);
}

/// script reads a signalfd and stops itself along with its child; each perl fails if waitpid tells it of a stop.
#[test]
#[ignore = "needs Redis"]
fn parents_do_not_notice_that_their_children_were_paused() {
    let fixture = Fixture::on_server();
    kit::needs!(fixture.features().remembers);
    fixture.write("beater", beater());
    fixture.write("parents", "for (1..8) { fork or next; waitpid -1, 2; exit !!${^CHILD_ERROR_NATIVE} } exec @ARGV");
    let options = ["--on-lost=pause", "--ttl=6s", "--kill-after=2s", "--report=report"];
    let script = ["script", "-qec", "perl parents perl beater", "/dev/null"];
    let (run, tree) = Beating::start(&fixture, fixture.run("job", &[options, script].concat()));
    run.signal(SIGSTOP);
    let beats = tree.outlives_lease();
    run.signal(SIGCONT);
    until("it runs", || tree.beats() > beats + 20);
    tree.completes(run);
}

#[test]
#[ignore = "needs Redis"]
fn a_command_with_a_nested_run_is_killed_in_time() {
    let fixture = Fixture::on_server();
    let (run, tree) = stopped(&fixture, &[program(), "run", "-k", "inner"]);
    fixture.freed("job");
    assert!(!tree.pids.iter().any(|pid| is_alive(pid)));
    run.signal(SIGCONT);
    ends(run, 79, "a nested rlock");
}

#[test]
#[ignore = "needs tmux"]
fn ctrl_z_may_outlast_the_lease_and_fg_waits_for_the_store() {
    let fixture = Fixture::on_server();
    kit::needs!(fixture.features().remembers);
    let terminal = Terminal::open(&fixture);
    fixture.write("beater", beater());
    terminal.line(&format!(r#""$R" run -k job {} perl beater"#, OPTIONS.join(" ")));
    let tree = Beating::of(&fixture);
    terminal.key("C-z");
    let beats = tree.outlives_lease();
    terminal.line("fg");
    terminal.shows("resumed after");
    until("it runs", || tree.beats() > beats);
    terminal.key("C-z");
    let beats = tree.outlives_lease();
    fixture.run("job", &["true"]).done().code(0);
    terminal.line("fg; echo rc=$?");
    terminal.shows("rc=79");
    tree.dies_after(beats);
    println!("{}", terminal.screen().trim_end());
}

/// One thread waits in vfork for a child that is stopped before its exec, while another beats.
#[test]
#[ignore = "needs root"]
fn threads_and_a_parent_in_vfork_are_paused_resumed_and_killed() {
    const SOURCE: &str = r#"
        #include <pthread.h>
        #include <stdio.h>
        #include <unistd.h>
        void *beat(void *file) { for (;; usleep(10000)) dprintf(fileno(file), "%d\n", getpid()); }
        int main(void) {
            pthread_t thread;
            pthread_create(&thread, 0, beat, fopen("beats", "a"));
            if (!vfork()) { while (access("go", F_OK)) usleep(10000); _exit(0); }
            dprintf(fileno(fopen("returned", "a")), "\n");
            pause();
        }"#;
    let fixture = Fixture::on_server();
    kit::needs!(fixture.features().remembers);
    fixture.write("forker.c", SOURCE);
    fixture.through("cc", &["-pthread", "-o", "forker", "forker.c"]).done().code(0);
    let run = fixture.run("job", &[&OPTIONS[..], &["./forker"]].concat()).start();
    let pid = until("it runs", || fixture.lines("beats").pop());
    run.signal(SIGSTOP);
    fixture.freed("job");
    fixture.go();
    run.signal(SIGCONT);
    fixture.written("returned");
    run.signal(SIGSTOP);
    fixture.run("job", &["true"]).done().code(0);
    let beats = fixture.lines("beats");
    run.signal(SIGCONT);
    dies(&pid);
    ends(run, 79, "resumed after");
    assert_eq!((fixture.lines("beats"), &fixture.report()["unkilled"]), (beats, &serde_json::json!([])));
}

#[test]
fn a_limit_needs_a_pause_and_a_sane_length() {
    let fixture = Fixture::new();
    fixture.run("job", &["--pause-at-most=1m", "true"]).done().assert_message(64, &["add --on-lost pause"]);
    pausing(&fixture, &["--pause-at-most=25h"]).done().assert_message(64, &["--pause-at-most"]);
}
