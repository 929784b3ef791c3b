//! System call errors, injected by strace(1) at random points. `RLOCK_ERRORS=1000` runs more cases, `RLOCK_SEED=7`
//! repeats them.

use kit::{PATIENCE, Random, Running, children, is_alive, tagged, until};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rlock::clock::BootInstant;

use super::Fixture;

/// Enough cases for a few seconds.
const FEW: usize = 60;
/// Cases that run in parallel: a run mostly waits.
const LANES: usize = 6;

/// Each call with its one-off errors and its persistent errors. A second name is the call that musl makes instead.
const ERRORS: &[(&str, &[&str], &[&str])] = &[
    ("poll", &["EINTR", "ENOMEM"], &["ENOMEM"]),
    ("ppoll", &["EINTR", "ENOMEM"], &["ENOMEM"]),
    ("waitid", &["EINTR", "ECHILD", "EINVAL"], &["EINVAL"]),
    ("recvfrom", &["EINTR", "ECONNRESET", "ENOMEM"], &[]),
    ("sendto", &["EINTR", "EPIPE", "ENOBUFS"], &[]),
    ("read", &["EINTR", "EIO"], &[]),
    ("openat,open", &["EMFILE", "EACCES", "EIO"], &["ENFILE", "EACCES"]),
    ("statx", &["EACCES", "ENOMEM"], &["EACCES"]),
    ("newfstatat,stat", &["EACCES", "EIO"], &["EIO"]),
    ("fcntl", &["EINVAL"], &[]),
    ("socket", &["EMFILE", "ENOBUFS"], &["EMFILE"]),
    ("socketpair", &["EMFILE"], &[]),
    ("connect", &["EINTR", "ECONNREFUSED", "EACCES", "EAGAIN"], &["ECONNREFUSED"]),
    ("timerfd_create", &["EMFILE"], &[]),
    ("timerfd_settime", &["EINVAL"], &["EINVAL"]),
    ("timer_create", &["EAGAIN"], &[]),
    ("timer_settime", &["EINVAL"], &["EINVAL"]),
    ("prctl", &["EPERM", "EINVAL"], &["EINVAL"]),
    ("getrandom", &["ENOSYS"], &["ENOSYS"]),
    ("getdents64", &["EIO"], &["EIO"]),
    ("clone,fork", &["EAGAIN", "ENOMEM"], &["EAGAIN"]),
    ("clone3", &["EAGAIN", "ENOMEM"], &["EAGAIN"]),
    ("kill", &["EPERM", "ESRCH"], &[]),
    ("pipe2", &["EMFILE"], &[]),
    ("signalfd4", &["EMFILE"], &[]),
    ("eventfd2", &["EMFILE"], &[]),
    ("setsid", &["EPERM"], &[]),
    ("close_range", &["ENOSYS"], &[]),
    ("uname", &["EFAULT"], &[]),
    ("readlink", &["EACCES"], &[]),
    ("pread64", &["EIO"], &["EIO"]),
    ("pwrite64", &["ENOSPC", "EIO", "EDQUOT"], &["ENOSPC", "EIO"]),
    ("fallocate", &["ENOSPC", "EOPNOTSUPP"], &["ENOSPC"]),
    ("mkdirat", &["ENOSPC", "EACCES"], &["ENOSPC"]),
    ("mknodat", &["ENOSPC", "EPERM"], &["EPERM"]),
    ("unlinkat", &["EACCES", "EIO"], &["EACCES"]),
    ("fstat", &["EIO"], &[]),
    ("fchmod", &["EPERM"], &["EPERM"]),
];

/// One run with one kind of error in it.
#[derive(Debug)]
struct Case {
    tag: String,
    inject: String,
    /// The command, which exits by itself or runs until signalled.
    line: &'static str,
}

const ENDS: &str = "echo ran > ran; sleep 0.1; exit 3";
const LOOPS: &str = "echo ran > ran; while :; do sleep 0.02; done";

impl Case {
    fn new(random: &mut Random, tag: String) -> Self {
        let (call, once, always) = random.pick(ERRORS);
        let from_then_on = !always.is_empty() && random.below(3) == 0;
        let error = random.pick(if from_then_on { always } else { once });
        let end = random.pick(&[4, 12, 40]);
        let from = 1 + random.below(end);
        let inject = format!("{call}:error={error}:when={from}{}", if from_then_on { "+" } else { "" });
        Self { tag, inject, line: random.pick(&[ENDS, ENDS, LOOPS]) }
    }

    /// Starts rlock under strace, which does not follow into the command.
    fn start(&self, fixture: &Fixture) -> Running {
        let tag = format!("RLOCK_TEST_TAG={}", self.tag);
        let args = ["--ttl", "2s", "--store-timeout", "2s", "--", "env", &tag, "sh", "-c", self.line];
        let strace =
            ["strace", "-f", "-qqq", "-b", "execve", "-o", "/dev/null", "-e", &format!("inject={}", self.inject)];
        fixture.run(&self.tag, &args).under(&strace).start()
    }

    fn play(&self, fixture: &Fixture) {
        let key = self.tag.as_str();
        let ran = fixture.path("ran");
        let _ = std::fs::remove_file(&ran);
        let began = BootInstant::now();
        let mut run = self.start(fixture);
        until("everything has ended", || {
            for (pid, claim) in tagged(key) {
                let status = fixture.inspect(key);
                let is_held = status.holders.iter().any(|held| held.id.to_string() == claim);
                assert!(is_held || !is_alive(&pid), "{pid} runs under {claim} without its key, {status:?}: {self:?}");
                if self.line == LOOPS && ran.exists() {
                    // rlock is strace's child. Repeat the signal in case it came too early.
                    for rlock in children(&run.pid().to_string()) {
                        let _ = kill(Pid::from_raw(rlock.parse().unwrap()), Signal::SIGTERM);
                    }
                }
            }
            assert!(BootInstant::now().since(began) < PATIENCE, "it does not end: {self:?}");
            run.is_over() && tagged(key).is_empty()
        });
        let done = run.done();
        self.check_outcome(&done.stderr, done.status.code(), ran.exists());
        fixture.freed(key);
    }

    /// Asserts that the reported outcome matches what happened.
    fn check_outcome(&self, stderr: &str, code: Option<i32>, has_run: bool) {
        let lines: Vec<_> = stderr.lines().filter(|line| line.starts_with("rlock: ")).collect();
        assert!(!stderr.contains("internal error") && !stderr.contains("panicked"), "{stderr}: {self:?}");
        assert!(!(has_run && stderr.contains("not run")), "it ran: {stderr}: {self:?}");
        // 3 is the command's own code; `None` means that it died of TERM.
        match code {
            Some(3) | None => assert!(has_run, "{code:?} {stderr}: {self:?}"),
            // The dynamic loader failed before rlock started.
            Some(127) if lines.is_empty() => assert!(!has_run, "{stderr}: {self:?}"),
            Some(64..=79 | 124..=127) => assert!(!lines.is_empty(), "{code:?} without a message: {stderr}: {self:?}"),
            code => panic!("{code:?} {stderr}: {self:?}"),
        }
    }
}

#[test]
#[ignore = "needs strace"]
fn after_any_syscall_error_the_tree_dies_before_the_key_passes_and_the_outcome_is_true() {
    let seed = kit::seed();
    let count = kit::env_number("RLOCK_ERRORS").map_or(FEW, |count| usize::try_from(count).unwrap());
    println!("RLOCK_SEED={seed} RLOCK_ERRORS={count}");
    std::thread::scope(|scope| {
        for lane in 0..LANES {
            scope.spawn(move || {
                let fixture = Fixture::new();
                for at in (lane..count).step_by(LANES) {
                    let mut random = Random::of(&[seed, at as u64]);
                    let store = fixture.url().split_once(':').unwrap().0.to_owned();
                    Case::new(&mut random, format!("errors:{store}:{seed}:{at}")).play(&fixture);
                }
            });
        }
    });
}

/// The worker waits in `ppoll`. If that keeps failing, it must still get the command to release.
#[test]
#[ignore = "needs strace"]
fn a_run_ends_although_its_worker_can_no_longer_wait() {
    let fixture = Fixture::new();
    let tag = format!("errors:{}", fixture.dir.path().display());
    Case { tag, inject: "ppoll:error=ENOMEM:when=3+".into(), line: ENDS }.play(&fixture);
}

/// Older container runtimes answer EPERM to every call that they do not know.
#[test]
#[ignore = "needs strace"]
fn a_command_runs_although_the_newer_calls_are_refused() {
    let fixture = Fixture::new();
    fixture.write("echo", "not executable, so the search goes on");
    let inject = "inject=faccessat2,close_range,statx,openat2,pidfd_open,pidfd_send_signal,epoll_pwait2:error=EPERM";
    let strace = ["strace", "-f", "-qqq", "-o", "/dev/null", "-e", inject];
    fixture.run("job", &["echo"]).env("PATH", ".:/usr/bin:/bin").under(&strace).done().is(0, "\n");
    fixture.run("job", &["./echo"]).under(&strace).done().assert_only_message(126, "not executable");
}
