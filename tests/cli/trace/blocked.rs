use std::io::{Read as _, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::Stdio;
use std::thread;
use std::time::Duration;

use kit::{Cmd, Killed, full_pipe, is_alive, send, until};
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::sys::signal::Signal;

use super::{Local, assert_steps, steps};

const SLEEPS: &str = "echo $$ > pid; exec sleep 600";

fn start(mut command: Cmd, stderr: impl Into<Stdio>) -> Killed {
    Killed(command.0.stdout(Stdio::null()).stderr(stderr).spawn().unwrap())
}

/// Lets rlock start only one thread, which talks to the store.
fn without_logger(command: Cmd) -> Cmd {
    command.under(&["strace", "-qqq", "-o", "/dev/null", "-e", "inject=clone3:error=EAGAIN:when=2+"])
}

/// Runs the holder that `wrap` returns for three ttls with a full stderr, and then makes it lose its lease.
fn keeps_and_loses_its_lease(wrap: fn(Cmd) -> Cmd) {
    let fixture = kit::Fixture::single();
    let (_reader, writer) = full_pipe();
    let _holder = start(wrap(fixture.run("job", &["--trace", "--ttl=6s", "-c", SLEEPS])), writer);
    let command = fixture.written("pid");
    let claim = fixture.held("job").id;

    thread::sleep(Duration::from_secs(18));
    assert!(is_alive(&command) && fixture.held("job").id == claim);

    // Without writes, the holder's lease ends while the server's clock runs on.
    fixture.redis::<()>(&["CONFIG", "SET", "min-replicas-to-write", "1"]);
    until("the lease has ended", || fixture.redis::<i64>(&["PTTL", "job"]) < 0);
    assert!(!is_alive(&command));
}

#[test]
#[ignore = "slow: needs Redis, and takes 25 s"]
fn a_full_stderr_delays_neither_a_renewal_nor_a_stop() {
    keeps_and_loses_its_lease(|command| command);
}

#[test]
#[ignore = "slow: needs Redis and strace, and takes 25 s"]
fn nor_does_it_without_a_thread_for_the_trace() {
    keeps_and_loses_its_lease(without_logger);
}

#[test]
#[ignore = "needs strace"]
fn without_a_thread_the_trace_comes_at_the_end() {
    let fixture = Local::new();
    let run = fixture.run("job", &["--trace", "-c", "sleep 0.5; echo first >&2"]);
    let stderr = without_logger(run).done().code(0).stderr;
    assert!(stderr.starts_with("first\n"), "{stderr}");
    assert_steps(&stderr, &["store local:", "job: acquired", "sh exited with 0", "job: released"]);
}

#[test]
fn dropped_lines_are_counted_and_messages_keep_their_room() {
    let fixture = Local::new();
    let (mut reader, writer) = full_pipe();
    let line = "$SIG{RTMIN} = sub { open my $file, '>', 'got'; print $file ++$count, qq(\\n) };
        open my $file, '>', 'got'; print $file qq(0\\n); close $file; sleep 1 while 1";
    let mut run = start(fixture.run("job", &["--trace", "--on-lost=warn", "perl", "-e", line]), writer);
    // Each signal adds two lines.
    for count in 0..600 {
        until("the signal is forwarded", || fixture.lines("got") == [count.to_string()]);
        rlock::sys::kill(nix::unistd::Pid::from_raw(run.0.id().cast_signed()), libc::SIGRTMIN()).unwrap();
    }
    fixture.rlock(["force-release", "--yes", "--now", "job"]).done().code(0);

    let mut all = Vec::new();
    while !String::from_utf8_lossy(&all).contains("the lease is lost") {
        let mut block = [0; 4096];
        let length = reader.read(&mut block).unwrap();
        assert!(length > 0, "{}", String::from_utf8_lossy(&all));
        all.extend(&block[..length]);
    }
    send(&run.0.id().to_string(), Signal::SIGTERM);
    reader.read_to_end(&mut all).unwrap();
    run.0.wait().unwrap();

    let steps = steps(&String::from_utf8_lossy(&all));
    let dropped = |step: &String| step.strip_prefix("dropped ")?.split(' ').next()?.parse::<usize>().ok();
    let dropped: usize = steps.iter().filter_map(dropped).sum();
    assert!(dropped > 100 && (1200..1230).contains(&(steps.len() + dropped)), "{} and {dropped}", steps.len());
}

#[test]
fn a_full_non_blocking_stderr_loses_neither_the_trace_nor_a_message() {
    let fixture = Local::new();
    let (mut reader, writer) = full_pipe();
    fcntl(&writer, FcntlArg::F_SETFL(OFlag::O_NONBLOCK)).unwrap();
    let line = "trap 'echo > stopped' TERM; echo > ready; until [ -e go ]; do sleep 0.05 & wait; done";
    let mut run = start(fixture.run("job", &["--trace", "--max-runtime=3s", "--kill-after=9s", "-c", line]), writer);
    until("the command is stopped", || fixture.path("stopped").exists());

    reader.read_exact(&mut [0; 4096]).unwrap();
    fixture.write("go", "");
    let mut all = String::new();
    reader.read_to_string(&mut all).unwrap();
    assert_eq!(run.0.wait().unwrap().code(), Some(124));
    let all = all.trim_start_matches('x');
    assert_steps(all, &["store local:", "job: acquired", "started sh", "job: released"]);
    assert!(all.lines().any(|line| steps(line).is_empty() && line.contains("--max-runtime")), "{all}");
}

/// Asserts that the end of the trace is there for a reader that comes after the run that `wrap` returns has exited.
fn keeps_its_end_in_a_pipe(wrap: fn(Cmd) -> Cmd) {
    let fixture = Local::new();
    let (mut reader, writer) = full_pipe();
    let mut run = start(wrap(fixture.run("job", &["--trace", "true"])), writer);
    assert!(until("rlock exits", || run.0.try_wait().unwrap()).success());
    let mut all = String::new();
    reader.read_to_string(&mut all).unwrap();
    assert_steps(all.trim_start_matches('x'), &["store local:", "job: acquired", "true exited", "job: released"]);
}

#[test]
fn a_late_reader_gets_the_end_of_the_trace() {
    keeps_its_end_in_a_pipe(|command| command);
}

#[test]
#[ignore = "needs strace"]
fn also_without_a_thread_for_the_trace() {
    keeps_its_end_in_a_pipe(without_logger);
}

#[test]
#[ignore = "needs strace"]
fn the_end_is_counted_if_stderr_cannot_grow() {
    let fixture = Local::new();
    let (mut reader, mut writer) = UnixStream::pair().unwrap();
    writer.set_nonblocking(true).unwrap();
    while writer.write(&[b'x'; 4096]).is_ok() {}
    writer.set_nonblocking(false).unwrap();
    // The reader comes when rlock has dropped the lines, which is before its second attempt to enlarge stderr.
    let tracer = ["strace", "-qq", "-o", "calls", "-e", "trace=fcntl"];
    let mut run = start(fixture.run("job", &["--trace", "true"]).under(&tracer), OwnedFd::from(writer));
    let attempts = || fixture.lines("calls").iter().filter(|call| call.contains("(2, F_GETPIPE_SZ")).count();
    until("rlock has given up", || attempts() == 2 || run.0.try_wait().unwrap().is_some());
    let mut all = String::new();
    reader.read_to_string(&mut all).unwrap();
    assert_steps(all.trim_start_matches('x'), &[", pid ", "dropped ", "job: released"]);
}
