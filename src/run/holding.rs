//! `rlock hold`: a run in the background, which guards the shell script that has called it instead of a command.
//!
//! The script passes a file descriptor, as to flock. The foreground process tags it with a byte lock, forks the run,
//! and exits once the run has the lock. The run waits for the script as `--hold-tree` waits for a command's processes.

mod descriptor;
mod earlier;

use std::io::Read as _;
use std::os::fd::{AsFd as _, RawFd};
use std::os::unix::net::UnixStream;
use std::thread;
use std::time::Duration;

use anyhow::Context as _;
use nix::sys::wait::WaitPidFlag;
use nix::unistd::Pid;

use self::descriptor::MarkedDescriptor;
use self::earlier::EarlierHold;
use super::background::{self, cannot, cannot_start};
use super::context::RunContext;
use super::enclosing::Enclosing;
use super::event_loop::sleep;
use super::register::Register;
use super::script_link::{HELD, ScriptLink, Start};
use super::work::RunWork;
use super::{claim_output, setup, supervise};
use crate::child::Process;
use crate::child::mark::{self, Mark};
use crate::claim::Limit;
use crate::cli::Format;
use crate::clock::BootInstant;
use crate::exit::{Error, Exit, ExitKind};
use crate::key::Key;
use crate::lock::inherited::ClaimList;
use crate::settings::{Command, RunSettings, Settings};
use crate::signal::{self, Signals};
use crate::sys::descriptors::Descriptor;
use crate::sys::{self, Change};
use crate::{timing, trace};

/// How often a waiting `hold` checks that its script is still there.
const CHECK_SCRIPT_EVERY: Duration = Duration::from_millis(200);
/// How often to poll while waiting for a background `hold` process to finish.
const POLL_EVERY: Duration = Duration::from_millis(2);
/// How long `--unlock` waits by default: longer than a release is retried by default.
const UNLOCK_WAIT: Duration = Duration::from_secs(60);

/// The result of a `hold` request.
enum HoldResult {
    Granted,
    /// An earlier or concurrent `rlock hold` on the same file descriptor already has the lock.
    Kept,
    NotGranted(Exit),
}

/// One call of `rlock hold`, in the foreground process that the calling shell script waits for.
struct HoldRequest<'a> {
    settings: &'a Settings,
    run: RunSettings,
    format: Option<Format>,
    descriptor: MarkedDescriptor,
}

/// Runs `rlock hold`. Returns once the lock is held or the request has failed.
pub(crate) fn hold(settings: &Settings, run: &RunSettings, format: Option<Format>) -> anyhow::Result<Exit> {
    let Some(Command::Descriptor(fd)) = run.command else { anyhow::bail!("hold needs a descriptor") };
    let mut request = HoldRequest { settings, run: run.clone(), format, descriptor: MarkedDescriptor::new(fd)? };
    let upgraded: Vec<_> = request.earlier_holds().iter().flat_map(|hold| hold.keys_upgraded_by(run)).collect();
    request.run.keys.extend(upgraded);
    request.run.keys.sort();
    request.run.keys.dedup();
    let answer = request.obtain();
    if !matches!(answer, Ok(HoldResult::Granted)) {
        let descriptor = &request.descriptor;
        descriptor.unmark();
        // After a failed `hold`, wait for its background process to exit, since the shell script may retry at once.
        wait_until(timing::BRIEF_RELEASE, || !descriptor.mark.is_served(descriptor));
    }
    Ok(match answer? {
        HoldResult::Granted => ExitKind::Ok.exit(),
        HoldResult::Kept => {
            trace::step(|| format!("descriptor {fd} has the lock already"));
            ExitKind::Ok.exit()
        }
        HoldResult::NotGranted(exit) => exit,
    })
}

impl HoldRequest<'_> {
    fn obtain(&self) -> anyhow::Result<HoldResult> {
        if self.is_kept() {
            return Ok(HoldResult::Kept);
        }
        let adopted = self.convert_or_adopt();
        await_releases(&self.run);
        let origin = self.descriptor.origin();
        // If no ancestor has the file descriptor given to `hold`, it was opened for this call alone. Then watch the
        // parent process to learn whether the lock is still wanted.
        let script = if origin.callers.is_empty() { origin.ancestors.last().copied() } else { None };
        let callers = origin.callers.clone();
        let is_wanted =
            || script.and_then(Process::stat).is_some() || callers.iter().any(|it| self.descriptor.is_in(*it));
        let file = self.descriptor.reopen_to_serve()?;
        let (ours, theirs) = UnixStream::pair().map_err(|error| cannot_start(&error))?;
        let signals = Signals::block_all()?;
        let Some(pid) = sys::fork().map_err(|error| cannot_start(&error))? else {
            let start = Start { origin, file, to_caller: theirs, format: self.format };
            run_in_background(self.settings, &self.run, start, adopted)
        };
        trace::leave_to_child();
        drop((file, theirs));
        self.await_grant(pid, &ours, &signals, is_wanted)
    }

    fn earlier_holds(&self) -> Vec<EarlierHold> {
        EarlierHold::all(&self.descriptor.other_marks(), &self.run, &self.settings.store.url.name())
    }

    /// Whether earlier calls of `hold` on the same file descriptor already have the requested locks. Never with
    /// `--format`, since only a new background process can print the claims.
    fn is_kept(&self) -> bool {
        let earlier = self.earlier_holds();
        self.format.is_none() && self.run.keys.iter().all(|key| earlier.iter().any(|it| it.satisfies(&self.run, key)))
    }

    /// Releases the locks of earlier `hold` calls on this file descriptor that are now wanted in another mode, such as
    /// shared instead of exclusive. Returns the other calls' claims for adoption.
    fn convert_or_adopt(&self) -> ClaimList {
        let (converted, others): (Vec<_>, Vec<_>) =
            self.earlier_holds().into_iter().partition(|hold| hold.is_converted_by(&self.run));
        for hold in &converted {
            hold.mark.remove(&self.descriptor);
        }
        wait_until(timing::BRIEF_RELEASE, || !converted.iter().any(|hold| hold.mark.is_awaited(&self.descriptor)));
        ClaimList::default().with(others.iter().chain(&self.shared_holds_around()).flat_map(EarlierHold::references))
    }

    /// Returns the shared locks of earlier `hold` calls on inherited file descriptors, which a shared request can
    /// adopt. Queueing again could deadlock behind an exclusive waiter that waits for the calling shell script.
    fn shared_holds_around(&self) -> Vec<EarlierHold> {
        let marks = if self.run.limit == Limit::SHARED { Mark::all_inherited() } else { Vec::new() };
        let mut holds = EarlierHold::all(&marks, &self.run, &self.settings.store.url.name());
        holds.retain(|hold| self.run.keys.iter().any(|key| hold.satisfies(&self.run, key)));
        holds
    }

    /// Waits until the background process `pid` has the lock, or the wait fails. Closing `socket` makes that process
    /// give up.
    fn await_grant(
        &self,
        pid: Pid,
        mut socket: &UnixStream,
        signals: &Signals,
        is_wanted: impl Fn() -> bool,
    ) -> anyhow::Result<HoldResult> {
        let timer = setup::timer()?;
        socket.set_nonblocking(true).with_context(|| cannot("wait for"))?;
        let mut message = Vec::new();

        loop {
            while let Some(received) = signals.read() {
                if signal::is_deadly(received.signal) {
                    return Ok(HoldResult::NotGranted(Exit::Signal(received.signal)));
                } else if received.signal == libc::SIGTSTP {
                    signal::stop_self(received.signal);
                }
            }

            let ended = sys::wait_child(Some(pid), WaitPidFlag::WEXITED).with_context(|| cannot("wait for"))?;
            let is_closed = socket.read_to_end(&mut message).is_ok();
            if let Some(text) = message.strip_suffix(&[HELD])
                && ended.is_none()
            {
                self.descriptor.mark.end_acquiring(&self.descriptor);
                claim_output::print(text.to_vec())?;
                return Ok(HoldResult::Granted);
            }

            // Before failing, wait briefly for any concurrent `hold` on this descriptor, which may have just won the
            // lock.
            if ended.is_some() {
                wait_until(timing::BRIEF_RELEASE, || {
                    !earlier::is_any_asking(&self.descriptor.other_marks(), &self.run)
                });
            }
            if self.is_kept() {
                return Ok(HoldResult::Kept);
            }
            if let Some((_, change)) = ended {
                return exit_after(change).map(HoldResult::NotGranted);
            }

            if !is_wanted() {
                return Ok(HoldResult::NotGranted(Exit::Signal(libc::SIGTERM)));
            }
            let fds = [Some(signals.as_fd()), (!is_closed).then(|| socket.as_fd())];
            sleep(&timer, Some(BootInstant::now() + CHECK_SCRIPT_EVERY), &fds).with_context(|| cannot("wait for"))?;
        }
    }
}

/// Returns the exit status of `hold` when its background process has ended without handing over the lock.
fn exit_after(change: Change) -> anyhow::Result<Exit> {
    match change {
        Change::Killed(number) => Ok(Exit::Signal(number)),
        Change::Exited(code) if code != 0 => Ok(Exit::Code(code.try_into()?)),
        _ => Err(ExitKind::Lost.error("the lock ended before the script had it; try again").into()),
    }
}

/// Acquires the lock and guards the shell script that called `hold`. It runs in the forked child.
fn run_in_background(settings: &Settings, run: &RunSettings, start: Start, adopted: ClaimList) -> ! {
    background::exit_after(settings, || {
        let work = RunWork::Script(ScriptLink::new(start).map_err(|error| cannot_start(&error))?);
        let _entry = Register::Holds.enter(&run.keys);
        let enclosing = Enclosing::of_hold(adopted);
        let context = RunContext::of_hold(settings, run, enclosing, work);
        supervise(context, |cancel, requirements| setup::open(&settings.store, cancel, requirements))
    })
}

/// Waits briefly for releases in progress by this host's `hold` processes, if `run` may give up on a busy key. The lock
/// of a script that has just ended must not count as busy.
pub(super) fn await_releases(run: &RunSettings) {
    if run.wait.is_none() && run.max_queue.is_none() {
        return;
    }
    let is_releasing = |pid: &Pid| {
        let stdin = Descriptor { pid: *pid, number: libc::STDIN_FILENO };
        let Some(mark) = Mark::served_by(*pid) else { return false };
        stdin.reopen().is_ok_and(|file| !mark.exists(&file)) && !mark::is_following(stdin)
    };
    let mut releasing = Register::Holds.of(&run.keys);
    wait_until(timing::BRIEF_RELEASE, || {
        releasing.retain(is_releasing);
        releasing.is_empty()
    });
}

/// Polls `is_done`, and returns whether it became true within `limit`.
fn wait_until(limit: Duration, mut is_done: impl FnMut() -> bool) -> bool {
    let began = BootInstant::now();
    while !is_done() {
        if BootInstant::now().since(began) >= limit {
            return false;
        }
        thread::sleep(POLL_EVERY);
    }
    true
}

/// Runs `hold --unlock`: ends the locks tied to `fd` on `keys`, or all of them, and waits for the releases. As under
/// flock, a `hold` that is still waiting waits on.
pub(crate) fn unlock(fd: RawFd, keys: &[Key], wait: Option<Duration>) -> Result<Exit, Error> {
    let descriptor = descriptor::take(fd)?;
    let granted = Mark::granted_on(Descriptor::own(fd));
    let named: Vec<_> = Register::Holds.of(keys).into_iter().filter_map(Mark::served_by).collect();
    let (marks, others): (Vec<_>, Vec<_>) =
        granted.into_iter().partition(|mark| keys.is_empty() || named.contains(mark) || !mark.is_served(&descriptor));
    if marks.is_empty() && !others.is_empty() {
        let text = format!("descriptor {fd} has no lock on that key; to release its other locks, omit -k");
        return Err(ExitKind::Usage.error(text));
    }

    // A lock counts as lost only if its background process has let go while `fd` still has its mark, the byte lock that
    // `hold` set. A concurrent `hold -u` removes the mark before the lock ends.
    let was_held = marks.iter().all(|mark| mark.is_served(&descriptor) || !mark.is_at(Descriptor::own(fd)));
    for mark in &marks {
        mark.remove(&descriptor);
    }
    let is_released =
        wait_until(wait.unwrap_or(UNLOCK_WAIT), || !marks.iter().any(|mark| mark.is_awaited(&descriptor)));

    if !was_held {
        return Err(ExitKind::Lost.error(format!("the lock on descriptor {fd} had already been lost or ended")));
    }
    if !is_released {
        let then = "that follows once its nested runs have ended and the store has answered";
        return Err(ExitKind::Busy.error(format!("the lock on descriptor {fd} is not released yet; {then}")));
    }
    trace::step(|| format!("descriptor {fd}: {}", if marks.is_empty() { "nothing to release" } else { "released" }));
    Ok(ExitKind::Ok.exit())
}
