//! Large trees die when their lease cannot be renewed. The long forms assert that they are dead before it ends. On a busy
//! machine nothing kills thousands of processes in time, so the others allow a delay. `RLOCK_TREES=20` repeats each case.

#![allow(clippy::print_stdout, reason = "what was measured")]

use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use kit::{PATIENCE, Redis, Running, Watchdog, until};
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{Signal, kill, killpg};
use nix::sys::stat::Mode;
use nix::unistd::Pid;
use rlock::clock::{BootInstant, wall_ms};

pub(crate) const TESTS: &[crate::Test] = named![
    large_trees_die_with_their_lease => "slow: takes 20 s",
    so_do_trees_that_grew_after_the_last_renewal => "slow: takes 10 s",
];

type Fixture = kit::Fixture<Redis>;

/// Processes, threads per process, and whether they are orphans.
const TREES: &[[&str; 3]] = &[["1000", "1", "0"], ["1000", "9", "0"], ["3000", "1", "1"]];

/// The read end of a FIFO whose write end the tree holds.
struct Watch(File);

impl Watch {
    fn new(path: &Path) -> Self {
        if !path.exists() {
            nix::unistd::mkfifo(path, Mode::S_IRWXU).unwrap();
        }
        Self(File::options().read(true).custom_flags(OFlag::O_NONBLOCK.bits()).open(path).unwrap())
    }

    /// Waits until the tree's last process is dead.
    fn await_end(mut self) {
        fcntl(&self.0, FcntlArg::F_SETFL(OFlag::empty())).unwrap();
        let mut fifo = [PollFd::new(std::os::fd::AsFd::as_fd(&self.0), PollFlags::POLLIN)];
        assert_eq!(poll(&mut fifo, PollTimeout::try_from(PATIENCE).unwrap()), Ok(1), "the tree is still alive");
        assert_eq!(self.0.read(&mut [0]).unwrap(), 0);
    }
}

fn await_ready(child: &mut Child) {
    let _watchdog = Watchdog::on(child);
    let mut line = String::new();
    BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
    assert_eq!(line, "ready\n");
}

/// How long the tree that `command` starts takes to die once `send` has sent KILL.
fn time_to_die(fixture: &Fixture, mut command: Command, send: fn(Pid, Signal) -> nix::Result<()>) -> Duration {
    let watch = Watch::new(&fixture.path("fifo"));
    let mut child = command.spawn().unwrap();
    await_ready(&mut child);
    let began = BootInstant::now();
    send(Pid::from_raw(i32::try_from(child.id()).unwrap()), Signal::SIGKILL).unwrap();
    watch.await_end();
    let took = BootInstant::now().since(began);
    child.wait().unwrap();
    until("the key is free", || (!fixture.is_held("job")).then_some(()));
    took
}

fn without_rlock(fixture: &Fixture, tree: &[&str; 3]) -> Command {
    let mut command = Command::new(fixture.path("tree"));
    command.args(tree).arg(fixture.path("fifo")).stdout(Stdio::piped()).process_group(0);
    command
}

fn run(fixture: &Fixture, tree: &[&str; 3]) -> Command {
    let mut args = vec!["--ttl", "3s", "--", "./tree"];
    args.extend(tree);
    args.push("fifo");
    let mut run = fixture.run("job", &args).0;
    run.stdout(Stdio::piped()).stderr(Stdio::piped());
    run
}

/// Freezes the server and returns how many milliseconds before the lease's expiry the tree is dead; negative if late.
fn before_the_end(fixture: &Fixture, tree: &[&str; 3]) -> i64 {
    let watch = Watch::new(&fixture.path("fifo"));
    let mut child = run(fixture, tree).spawn().unwrap();
    await_ready(&mut child);
    // Freeze just after a renewal, so that no other renewal moves the expiry that was read.
    let first = fixture.held("job").until_ms;
    let end = until("it is renewed", || Some(fixture.held("job").until_ms).filter(|end| *end != first));
    fixture.server().freeze();
    watch.await_end();
    let dead = wall_ms();
    fixture.server().thaw();
    let printed = Running::from(child).done().code(79).stderr;
    let spare = i64::try_from(end).unwrap() - i64::try_from(dead).unwrap();
    assert!(!kit::is_timed() || !printed.contains("manually"), "{spare} ms before the end: {printed}");
    until("the key is free", || (!fixture.is_held("job")).then_some(()));
    spare
}

/// A busy machine may delay the kill, and then the exits. `group`, the time that a plain `killpg` took on the same tree,
/// measures the latter; it counts twice because the load varies.
#[track_caller]
fn assert_in_time(tree: &[&str; 3], spare_ms: i64, group: Duration) {
    let late = Duration::from_millis(spare_ms.min(0).unsigned_abs());
    let most = if kit::is_timed() { Duration::ZERO } else { kit::with_room(2 * group) };
    assert!(late <= most, "{tree:?} was dead {late:?} after its lease had ended; at most {most:?} is allowed");
}

fn fixture_with_tree() -> Fixture {
    let fixture = Fixture::new();
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/keeper/tree.c");
    let built = Command::new("cc").args(["-O1", "-pthread", "-o"]).arg(fixture.path("tree")).arg(source).status();
    assert!(built.unwrap().success());
    fixture
}

fn large_trees_die_with_their_lease() {
    let runs = kit::env_number("RLOCK_TREES").unwrap_or(1);
    let fixture = fixture_with_tree();
    for tree in TREES {
        for _ in 0..runs {
            let group = time_to_die(&fixture, without_rlock(&fixture, tree), killpg);
            let keeper = time_to_die(&fixture, run(&fixture, tree), kill);
            let spare = before_the_end(&fixture, tree);
            println!("{tree:?}: killpg {group:?}, the keeper {keeper:?}, {spare} ms before the end of the lease");
            assert_in_time(tree, spare, group);
        }
    }
}

/// Freezes the server after a renewal that found one process, and only then lets the tree grow. Returns the same as
/// [`before_the_end`].
fn grown_in_an_outage(fixture: &Fixture, tree: &[&str; 3]) -> i64 {
    let watch = Watch::new(&fixture.path("fifo"));
    fixture.fifo("go");
    let line = format!("read x < go; exec ./tree {} fifo", tree.join(" "));
    let mut run = fixture.run("job", &["--ttl", "3s", "-c", &line]).0;
    let run = Running::from(run.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    let first = fixture.held("job").until_ms;
    let end = until("it is renewed", || Some(fixture.held("job").until_ms).filter(|end| *end != first));
    fixture.server().freeze();
    fixture.go();
    watch.await_end();
    let dead = wall_ms();
    fixture.server().thaw();
    run.done().code(79);
    fixture.freed("job");
    i64::try_from(end).unwrap() - i64::try_from(dead).unwrap()
}

fn so_do_trees_that_grew_after_the_last_renewal() {
    let fixture = fixture_with_tree();
    for tree in TREES {
        for _ in 0..kit::env_number("RLOCK_TREES").unwrap_or(1) {
            let group = time_to_die(&fixture, without_rlock(&fixture, tree), killpg);
            let spare = grown_in_an_outage(&fixture, tree);
            println!("{tree:?}: killpg {group:?}, {spare} ms before the end of the lease");
            assert_in_time(tree, spare, group);
        }
    }
}
