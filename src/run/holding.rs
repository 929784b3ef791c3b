//! `rlock hold`: a run in the background, which guards the script that has called it instead of a command.
//!
//! The process that the script waits for marks the descriptor, forks that run, and exits once the run has the lock.
//! To the supervisor, the script is a tree that `--hold-tree` waits for.

mod descriptor;

use std::io::Read as _;
use std::os::fd::{AsFd as _, RawFd};
use std::os::unix::net::UnixStream;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;
use std::{io, thread};

use nix::sys::wait::WaitPidFlag;
use nix::unistd::Pid;

use self::descriptor::MarkedDescriptor;
use super::context::RunContext;
use super::event_loop::sleep;
use super::script_link::{HELD, ScriptLink, Start};
use super::{claim_output, setup, supervise};
use crate::child::mark::{self, Mark};
use crate::cli::Format;
use crate::clock::BootInstant;
use crate::exit::{Error, Exit, ExitKind};
use crate::report::{Logger, Notice};
use crate::settings::{Command, RunSettings, Settings};
use crate::signal::{self, Signals};
use crate::sys::descriptors::Descriptor;
use crate::sys::{self, Change, proc};
use crate::timing;

/// How often a waiting `hold` checks that its script is still there.
const CHECK_SCRIPT_EVERY: Duration = Duration::from_millis(200);
/// How often the end of a background process is checked for.
const POLL_EVERY: Duration = Duration::from_millis(2);
/// How long `--unlock` waits by default: longer than a release is retried by default.
const UNLOCK_WAIT: Duration = Duration::from_secs(60);

/// Returns once the lock is held, or will not be.
pub(crate) fn hold(settings: &Settings, run: &RunSettings, format: Option<Format>) -> anyhow::Result<Exit> {
    let Some(Command::Descriptor(fd)) = run.command else { anyhow::bail!("hold needs a descriptor") };
    let descriptor = MarkedDescriptor::new(fd)?;
    let result = obtain(settings, run, &descriptor, format);
    if !matches!(result, Ok(Exit::Code(0))) {
        descriptor.unmark();
        // The script may try again at once.
        wait_until(timing::BRIEF_RELEASE, || !descriptor.mark.is_served(&descriptor));
    }
    result
}

fn obtain(
    settings: &Settings,
    run: &RunSettings,
    descriptor: &MarkedDescriptor,
    format: Option<Format>,
) -> anyhow::Result<Exit> {
    let callers = descriptor.checked_callers()?;
    if run.wait.is_some() || run.max_queue.is_some() {
        await_releases();
    }
    let file = descriptor.reopen_to_serve()?;
    let (ours, theirs) = UnixStream::pair().map_err(|error| cannot_start(&error))?;
    let signals = Signals::block_all()?;
    let Some(pid) = sys::fork().map_err(|error| cannot_start(&error))? else {
        run_in_background(settings, run, Start { mark: descriptor.mark, file, callers, to_caller: theirs, format })
    };
    drop((file, theirs));
    await_grant(pid, &ours, &signals, descriptor)
}

/// Runs in the forked child. Never returns, so nothing that it has inherited is dropped.
fn run_in_background(settings: &Settings, run: &RunSettings, start: Start) -> ! {
    let result = catch_unwind(AssertUnwindSafe(|| {
        let holding = ScriptLink::new(start).map_err(|error| cannot_start(&error))?;
        let context = RunContext { holding: Some(holding), ..RunContext::new(settings, run) };
        supervise(context, |cancel, requirements| setup::open(&settings.store, cancel, requirements))
    }));
    // The hook has reported any panic.
    let exit = result.unwrap_or(Ok(ExitKind::Software.exit())).unwrap_or_else(|error| {
        let logger = Logger::new(settings.output);
        logger.log(&Notice::Error(&error));
        logger.finish(timing::LONGEST_TRY);
        ExitKind::of(&error).exit()
    });
    if let Exit::Signal(number) = exit {
        signal::die_of(number);
    }
    sys::exit_now(exit.shown().into())
}

fn cannot_start(error: &io::Error) -> Error {
    ExitKind::Os.error(format!("cannot start the process that renews the lock: {error} (see ulimit -u and -n)"))
}

/// The background process `pid` gives up when `socket` is closed.
fn await_grant(
    pid: Pid,
    mut socket: &UnixStream,
    signals: &Signals,
    descriptor: &MarkedDescriptor,
) -> anyhow::Result<Exit> {
    let timer = setup::timer()?;
    socket.set_nonblocking(true)?;
    let mut message = Vec::new();
    loop {
        while let Some(received) = signals.read() {
            if signal::is_deadly(received.signal) {
                return Ok(Exit::Signal(received.signal));
            } else if received.signal == libc::SIGTSTP {
                signal::stop_self(received.signal);
            }
        }
        let ended = sys::wait_child(Some(pid), WaitPidFlag::WEXITED)?;
        match ended {
            Some((_, Change::Killed(number))) => return Ok(Exit::Signal(number)),
            Some((_, Change::Exited(code @ 1..))) => return Ok(Exit::Code(code.try_into()?)),
            Some(_) => return Err(ExitKind::Lost.error("the lock ended before the script had it; try again").into()),
            None => {}
        }
        let is_closed = socket.read_to_end(&mut message).is_ok();
        if let Some(text) = message.strip_suffix(&[HELD]) {
            claim_output::print(text.to_vec())?;
            return Ok(ExitKind::Ok.exit());
        }
        if descriptor.callers().is_empty() {
            return Ok(Exit::Signal(libc::SIGTERM));
        }
        let fds = [Some(signals.as_fd()), (!is_closed).then(|| socket.as_fd())];
        sleep(&timer, Some(BootInstant::now() + CHECK_SCRIPT_EVERY), &fds)?;
    }
}

/// Waits for the releases of this host's scripts that have just ended. Their locks must not count as busy.
fn await_releases() {
    let ended = |pid| {
        let mark = Mark::served_by(pid)?;
        let stdin = Descriptor { pid, number: libc::STDIN_FILENO };
        let file = stdin.reopen().ok()?;
        (!mark.exists(&file) && !mark::is_following(stdin)).then_some((mark, file))
    };
    let releasing: Vec<_> = proc::all_pids().filter_map(ended).collect();
    wait_until(timing::BRIEF_RELEASE, || !releasing.iter().any(|(mark, file)| mark.is_served(file)));
}

/// Returns whether it came true within `limit`.
fn wait_until(limit: Duration, is_done: impl Fn() -> bool) -> bool {
    let began = BootInstant::now();
    while !is_done() {
        if BootInstant::now().since(began) >= limit {
            return false;
        }
        thread::sleep(POLL_EVERY);
    }
    true
}

/// `hold --unlock`: ends every lock on the descriptor, and waits for the releases.
pub(crate) fn unlock(fd: RawFd, wait: Option<Duration>) -> Result<Exit, Error> {
    let descriptor = descriptor::take(fd)?;
    let marks = Mark::all_on(Descriptor::own(fd));
    let is_served = |mark: &Mark| mark.is_served(&descriptor);
    let was_held = marks.iter().all(is_served);
    for mark in &marks {
        mark.remove(&descriptor);
    }
    let is_released = wait_until(wait.unwrap_or(UNLOCK_WAIT), || !marks.iter().any(is_served));
    if !was_held {
        return Err(ExitKind::Lost.error(format!("the lock on descriptor {fd} had already been lost or ended")));
    }
    if !is_released {
        let then = "that follows once its nested runs have ended and the store has answered";
        return Err(ExitKind::Busy.error(format!("the lock on descriptor {fd} is not released yet; {then}")));
    }
    Ok(ExitKind::Ok.exit())
}
