//! `--on-lost pause` while the server is out of reach.

use std::thread::sleep;
use std::time::Duration;

use kit::{Proxy, Running, Server, Way, dies, env_number, is_alive, send, state, until};
use nix::sys::signal::Signal::{SIGCONT, SIGKILL, SIGSTOP, SIGTERM};
use rlock::clock::{BootInstant, wall_ms};

use super::Fixture;
use super::setuid::{BECOME_ROOT, install_setuid, privileged};
use crate::cli::support::paused::{Beating, OPTIONS, beater, ends, pausing};
use crate::cli::support::suspend::suspend;
use crate::cli::support::tmux::Terminal;

type CutOff<'a> = (Running, Beating<'a, kit::Redis>, Proxy);

fn cut_off<'a>(fixture: &'a Fixture, args: &[&str]) -> CutOff<'a> {
    cut_off_under(fixture, &["env"], args)
}

fn cut_off_under<'a>(fixture: &'a Fixture, wrapper: &[&str], args: &[&str]) -> CutOff<'a> {
    let proxy = Proxy::before(fixture.server().port());
    let (run, tree) = Beating::start(fixture, pausing(fixture, args).under(wrapper).env("RLOCK_URL", proxy.url()));
    proxy.set(Way::Lost, Way::Lost);
    (run, tree, proxy)
}

/// Under a seccomp filter that allows everything, so that the keeper does not pin.
fn cut_off_unpinned(fixture: &Fixture) -> CutOff<'_> {
    let line = "my ($call, $allow) = (shift() + 0, pack 'SCCL', 6, 0, 0, 0x7fff0000); syscall $call, 38, 1, 0, 0, 0; \
                syscall($call, 22, 2, my $filter = pack 'S x![P] P', 1, $allow) == 0 or die $!; exec @ARGV";
    cut_off_under(fixture, &["perl", "-e", line, &libc::SYS_prctl.to_string()], &[])
}

/// The long form: `RLOCK_OUTAGE=90 cargo test --test integration jobs_outlive -- --ignored --nocapture`.
fn outage(has_waiters: bool) {
    let (seconds, ttl, jobs) = env_number("RLOCK_OUTAGE").map_or((7, 6, 4), |seconds| (seconds, 9, 20));
    let mut fixture = Fixture::on(Server::with(&["appendonly yes", "appendfsync always"]));
    fixture.write("beater", beater());
    let starter = fixture.starter();
    let lease = format!("--ttl={ttl}");
    let start = |key: usize, name: &str| {
        let options = ["--on-lost=pause", &lease, "--store-timeout=1h", &format!("--report=report{name}")];
        starter.run(&key.to_string(), &[&options[..], &["perl", "beater", name]].concat()).start()
    };
    let mut runs: Vec<_> = (0..jobs).map(|key| start(key, &key.to_string())).collect();
    for key in 0..jobs {
        fixture.written(&format!("beats{key}"));
    }
    let contended = if has_waiters { jobs / 4 } else { 0 };
    let waiters: Vec<_> = (0..contended).map(|key| start(key, &format!("w{key}"))).collect();
    (0..waiters.len()).for_each(|key| fixture.waiting(&key.to_string(), 1));
    // A renewal after this read would excuse later beats, so the read is the last thing that the server does.
    let mut read = redis::pipe();
    read.atomic().cmd("MGET").arg((0..jobs).collect::<Vec<_>>()).cmd("CLIENT").arg("PAUSE").arg(60_000).ignore();
    let (values,): (Vec<String>,) = read.query(&mut fixture.server().connect()).unwrap();
    fixture.server_mut().stop();
    sleep(Duration::from_secs(seconds));
    // Every other waiter is made to win; the rest race with their holders.
    let losers = runs.iter().enumerate().take(waiters.len()).step_by(2);
    losers.clone().for_each(|(_, run)| run.signal(SIGSTOP));
    fixture.restart();
    for (key, run) in losers {
        fixture.written(&format!("beatsw{key}"));
        run.signal(SIGCONT);
    }
    let beats = |name: String| fixture.lines(&name).into_iter().map(|at| at.parse::<u64>().unwrap());
    let back_ms = wall_ms();
    let mut lost = Vec::new();
    for (key, run) in runs.iter_mut().enumerate() {
        until("it resumes or ends", || run.is_over() || beats(format!("beats{key}")).any(|at| at > back_ms));
        let from = serde_json::from_str::<serde_json::Value>(&values[key]).unwrap()["until_ms"].as_u64().unwrap();
        let to = if run.is_over() { u64::MAX } else { fixture.held(&key.to_string()).since_ms };
        assert_eq!(beats(format!("beats{key}")).find(|at| (from..to).contains(at)), None, "{from}..{to}");
        assert!(if run.is_over() { key < waiters.len() } else { beats(format!("beatsw{key}")).count() == 0 });
        lost.push(run.is_over());
    }
    fixture.write("stop", "");
    for (key, run) in runs.into_iter().enumerate() {
        run.done().code(if lost[key] { 79 } else { 0 });
        assert_eq!(fixture.reports(&format!("report{key}"))[0]["pauses"], 1);
    }
    println!("{jobs} jobs, {} waiters, {seconds} s: {} lost", waiters.len(), lost.iter().filter(|it| **it).count());
    for waiter in waiters {
        waiter.done().code(0);
    }
}

#[test]
#[ignore = "needs Redis"]
fn jobs_outlive_an_outage() {
    outage(false);
}

#[test]
#[ignore = "needs Redis"]
fn jobs_outlive_an_outage_unless_a_waiter_comes_first() {
    outage(true);
}

#[test]
#[ignore = "needs root"]
fn a_pause_outlasts_a_suspend_and_a_loss_of_data_and_shows_without_the_store() {
    let fixture = Fixture::single();
    let (run, tree, proxy) = cut_off(&fixture, &[]);
    let beats = tree.outlives_lease();
    let suspended = suspend([&run.pid().to_string(), &run.keeper()]);
    let inspect = fixture.rlock(["inspect", "job", "--store-timeout=0.5", "--url", &proxy.url()]);
    ends(inspect.start(), 69, "`job`: paused on this host: ");
    fixture.redis::<()>(&["FLUSHALL"]);
    assert_eq!(tree.beats(), beats);
    proxy.set(Way::Open, Way::Open);
    drop(suspended);
    tree.completes(run);
}

#[test]
#[ignore = "needs root"]
fn after_a_suspend_beyond_the_lease_the_tree_is_paused() {
    let fixture = Fixture::single();
    let (run, tree, proxy) = cut_off(&fixture, &[]);
    let suspended = suspend(tree.pids.iter().chain([&run.pid().to_string(), &run.keeper()]));
    fixture.freed("job");
    drop(suspended);
    let pinned = format!("TracerPid:\t{}\n", run.keeper());
    let is_pinned = |pid| std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap().contains(&pinned);
    until("it is paused", || tree.pids.iter().all(is_pinned));
    proxy.set(Way::Open, Way::Open);
    tree.completes(run);
}

#[test]
#[ignore = "needs Redis"]
fn hold_tree_pauses_what_the_command_left() {
    let fixture = Fixture::single();
    let (run, tree, proxy) = cut_off(&fixture, &["--hold-tree", "setsid", "--fork"]);
    tree.outlives_lease();
    proxy.set(Way::Open, Way::Open);
    tree.completes(run);
}

fn ends_in_a_pause(args: &[&str], act: impl FnOnce(&Fixture, &Running, &Proxy), code: i32, printed: &str) {
    let fixture = Fixture::single();
    let (run, tree, proxy) = cut_off(&fixture, args);
    let beats = tree.outlives_lease();
    act(&fixture, &run, &proxy);
    tree.dies_after(beats);
    ends(run, code, printed);
}

#[test]
#[ignore = "needs Redis"]
fn term_kills_a_paused_command() {
    ends_in_a_pause(&[], |_, run, _| run.signal(SIGTERM), 79, "SIGTERM ends the run");
}

#[test]
#[ignore = "needs Redis"]
fn the_death_of_the_parent_kills_a_paused_command() {
    let fixture = Fixture::single();
    // In a session of its own, rlock gets no HUP from the kernel.
    let parent = ["sh", "-c", "setsid \"$@\" 2> log; exit", "sh"];
    let (shell, tree, _proxy) = cut_off_under(&fixture, &parent, &["--die-with-parent"]);
    let beats = tree.outlives_lease();
    shell.signal(SIGKILL);
    tree.dies_after(beats);
    until("it says why", || fixture.lines("log").concat().contains("(--die-with-parent); the command gets SIGKILL"));
}

#[test]
#[ignore = "needs Redis"]
fn max_runtime_kills_a_paused_command() {
    ends_in_a_pause(&["--max-runtime=9s"], |_, _, _| {}, 124, "during a pause");
}

#[test]
#[ignore = "needs Redis"]
fn pause_at_most_kills_a_paused_command() {
    ends_in_a_pause(&["--pause-at-most=2s"], |_, _, _| {}, 79, "--pause-at-most 2s");
}

#[test]
#[ignore = "needs Redis"]
fn the_death_of_the_keeper_kills_a_paused_command() {
    ends_in_a_pause(&[], |_, run, _| send(&run.keeper(), SIGKILL), 70, "the keeper");
}

/// The kernel sends HUP and CONT to the process group that this orphans.
#[test]
#[ignore = "needs Redis"]
fn the_death_of_rlock_kills_a_paused_command() {
    let fixture = Fixture::single();
    let (run, tree, _proxy) = cut_off(&fixture, &[]);
    let beats = tree.outlives_lease();
    let keeper = run.keeper();
    run.signal(SIGKILL);
    tree.dies_after(beats);
    dies(&keeper);
}

fn mark_outlasts_a_pause(fixture: &Fixture) {
    assert!(fixture.redis::<u64>(&["TTL", "job:rlock1:gone:{job}"]) > 3600);
}

/// The server has another name here, so only its log tells of the run, as on another host.
#[test]
#[ignore = "needs Redis"]
fn force_release_reaches_a_paused_run_on_another_host() {
    let force = |fixture: &Fixture, _: &Running, proxy: &Proxy| {
        assert!(
            fixture
                .rlock(["inspect", "job"])
                .done()
                .stdout
                .lines()
                .any(|line| line.contains("(perl, ") && line.contains("), or dead"))
        );
        fixture.rlock(["force-release", "--yes", "job"]).done().assert_message(0, &["was held by"]);
        mark_outlasts_a_pause(fixture);
        proxy.set(Way::Open, Way::Open);
    };
    ends_in_a_pause(&[], force, 79, " ran force-release");
}

#[test]
#[ignore = "needs Redis"]
fn the_mark_on_a_holder_outlasts_its_longest_pause() {
    let fixture = Fixture::single();
    let _cut_off = cut_off(&fixture, &[]);
    fixture.rlock(["force-release", "--yes", "-w0", "job"]).done().code(75);
    mark_outlasts_a_pause(&fixture);
}

#[test]
#[ignore = "needs root"]
fn rlock_kills_in_time_if_the_keeper_hangs() {
    let fixture = Fixture::single();
    let (run, tree, _proxy) = cut_off(&fixture, &[]);
    let _suspended = suspend([&run.keeper()]);
    fixture.freed("job");
    assert!(!tree.pids.iter().any(|pid| is_alive(pid)));
    ends(run, 79, "killing the command");
}

#[test]
#[ignore = "needs root"]
fn a_process_of_another_user_prevents_the_pause() {
    let fixture = Fixture::single();
    install_setuid(&fixture);
    let user = ["--reuid=64340", "--clear-groups", "./rlock", "run", "-kjob", "-c", BECOME_ROOT];
    let run = fixture.through("setpriv", &[&user[..], &OPTIONS].concat()).start();
    let privileged = privileged(&fixture);
    fixture.server().freeze();
    ends(run, 79, "(sleep) belongs to another user");
    send(&privileged, SIGKILL);
}

#[test]
#[ignore = "needs Redis"]
fn without_ptrace_a_pause_works_but_a_stray_sigcont_kills() {
    let fixture = Fixture::single();
    let (run, tree, proxy) = cut_off_unpinned(&fixture);
    let beats = tree.outlives_lease();
    assert_eq!(state(&tree.pids[0]), Some('T'));
    run.signal(SIGCONT);
    proxy.set(Way::Open, Way::Open);
    until("it runs", || tree.beats() > beats + 10);
    proxy.set(Way::Lost, Way::Lost);
    tree.outlives_lease();
    send(&tree.pids[1], SIGCONT);
    ends(run, 79, "or was continued");
    assert_eq!(fixture.report()["pauses"], 2);
}

#[test]
#[ignore = "needs Redis"]
fn a_sigcont_that_follows_a_renewal_is_not_reported_as_a_failed_pause() {
    let fixture = Fixture::single();
    let (run, tree, proxy) = cut_off_unpinned(&fixture);
    tree.outlives_lease();
    run.signal(SIGCONT);
    let keeper = run.keeper();
    proxy.set(Way::Open, Way::Open);
    // Each wake-up makes the keeper scan the tree, so the renewal is likely to come during a scan.
    let deadline = BootInstant::now() + Duration::from_secs(20);
    while state(&tree.pids[0]) == Some('T') && BootInstant::now() < deadline {
        send(&keeper, SIGCONT);
    }
    fixture.write("stop", "");
    let done = run.done().code(0);
    assert!(!done.stderr.contains("cannot be paused"), "{done:?}");
}

#[test]
#[ignore = "needs tmux"]
fn a_pause_is_not_ctrl_z_and_ignores_it() {
    let fixture = Fixture::single();
    let terminal = Terminal::open(&fixture);
    let proxy = Proxy::before(fixture.server().port());
    fixture.write("beater", beater());
    terminal.line(&format!(r#""$R" run --url {} -k job {} perl beater; echo rc=$?"#, proxy.url(), OPTIONS.join(" ")));
    Beating::of(&fixture);
    proxy.set(Way::Lost, Way::Lost);
    terminal.shows("`job`: paused: ");
    terminal.key("C-z");
    terminal.shows("Ctrl-Z is ignored");
    fixture.write("stop", "");
    proxy.set(Way::Open, Way::Open);
    terminal.shows("rc=0");
}
