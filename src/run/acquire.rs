//! `rlock acquire`: a run that ends at the grant, prints its claims and leaves them held.
//!
//! Nobody can release the claims until they are printed. So with a ttl over a minute, the keys are first taken for
//! [`timing::PROVISIONAL_TTL`], and extended after printing. Whenever this process is killed, either its caller has the
//! claims or they expire soon. The caller can rely on the full lease only after exit code 0.

use std::os::fd::AsFd as _;
use std::time::Duration;

use anyhow::Context as _;

use super::context::RunContext;
use super::event_loop::sleep;
use super::events::Input;
use super::held_claims::HeldClaims;
use super::parent::Parent;
use super::reporter::Reporter;
use super::{claim_events, claim_output, holding, setup};
use crate::cli::Format;
use crate::clock::BootInstant;
use crate::exit::{Exit, ExitKind};
use crate::lock::handle::LockHandle;
use crate::lock::lease::Loss;
use crate::lock::message::ClaimCommand;
use crate::report::RunNotice;
use crate::settings::{RunSettings, Settings};
use crate::signal::{self, Signals};
use crate::sys::events::Timer;
use crate::{ci, timing};

/// The extra time per key that a failed `acquire` allows for its release: one round trip between continents. A key that
/// is not released stays blocked for its whole ttl.
const GIVE_UP_TIMEOUT_PER_KEY: Duration = Duration::from_millis(200);

/// Waits for the keys as `run` does, and prints the claims in `format`. On failure it releases what it has.
pub fn acquire(settings: &Settings, run: &RunSettings, format: Format) -> anyhow::Result<Exit> {
    Ok(match wait_and_print(settings, run, format, None)? {
        AcquireOutcome::Held(held) => {
            held.leave();
            ExitKind::Ok.exit()
        }
        AcquireOutcome::Failed(exit) => exit,
    })
}

/// The result of an `acquire`.
pub(super) enum AcquireOutcome {
    Held(Box<HeldClaims>),
    Failed(Exit),
}

/// Like [`acquire`], but returns the claims, which are still being renewed. Stops waiting if `has_job_ended` returns
/// true.
pub(super) fn wait_and_print(
    settings: &Settings,
    run: &RunSettings,
    format: Format,
    has_job_ended: Option<&dyn Fn() -> bool>,
) -> anyhow::Result<AcquireOutcome> {
    holding::await_releases(run);
    let mut context = RunContext::new(settings, run);
    let mut reporter = Reporter::new(&context);
    let result = obtain(&mut context, &mut reporter, format, has_job_ended);
    context.clean_up();
    if !matches!(result, Ok(AcquireOutcome::Held(_))) {
        reporter.trace_not_run(&context);
    }
    reporter.flush();
    result
}

fn obtain(
    context: &mut RunContext<'_>,
    reporter: &mut Reporter,
    format: Format,
    has_job_ended: Option<&dyn Fn() -> bool>,
) -> anyhow::Result<AcquireOutcome> {
    let signals = Signals::block_all()?;
    let parent = context.run.die_with_parent.then(Parent::watch).transpose()?;
    context.begin_provisionally();
    let store = &context.settings.store;

    let (stores, _) = setup::create_members(context, |cancel, requirements| setup::open(store, cancel, requirements))?;
    let timer = setup::timer()?;
    let lock = setup::start_workers(context, reporter, stores)?;

    let mut acquisition = Acquisition { lock, signals, timer, parent, has_job_ended };
    let result = acquisition.run(context, reporter, format);
    let mut lock = acquisition.lock;
    let failure = match result {
        Ok(WaitResult::Held) => {
            let held = HeldClaims::new(lock, &context.members).context("a granted lock has no lease")?;
            return Ok(AcquireOutcome::Held(Box::new(held)));
        }
        Ok(WaitResult::Failed(exit)) => Ok(AcquireOutcome::Failed(exit)),
        Err(error) => Err(error),
    };

    let is_closed = context.members.close_files();
    if is_closed {
        let keys = u32::try_from(context.run.keys.len()).unwrap_or(u32::MAX);
        lock.give_up(BootInstant::now() + timing::LONGEST_TRY + GIVE_UP_TIMEOUT_PER_KEY * keys);
    }
    if !lock.has_released_all() {
        reporter.left_held(context);
    }
    failure
}

enum WaitResult {
    /// Every key is held, with a fresh lease.
    Held,
    Failed(Exit),
}

/// The event that [`Acquisition::wait`] waits for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Goal {
    Grant,
    /// Every key's short initial lease has been extended to the full ttl. The field is when that was requested.
    FullLease(BootInstant),
}

/// An `acquire` in progress: the handle to its claims, and the event sources that can interrupt the wait.
struct Acquisition<'a> {
    lock: LockHandle,
    signals: Signals,
    timer: Timer,
    /// The parent process to watch, with `--die-with-parent`.
    parent: Option<Parent>,
    /// Checks whether the CI job has ended, with `--follow-job`.
    has_job_ended: Option<&'a dyn Fn() -> bool>,
}

impl Acquisition<'_> {
    fn run(
        &mut self,
        context: &mut RunContext<'_>,
        reporter: &mut Reporter,
        format: Format,
    ) -> anyhow::Result<WaitResult> {
        let is_provisional = context.ttl < context.run.ttl;
        let result = self.wait(context, reporter, Goal::Grant)?;
        if !matches!(result, WaitResult::Held) {
            return Ok(result);
        }
        reporter.flush();
        claim_output::print(claim_output::text(context, reporter.report(), format).into())?;
        // Check for an interruption again: the caller may have died without reading the printed claims.
        if let Some(exit) = self.interruption(context, reporter) {
            return Ok(WaitResult::Failed(exit));
        }
        if !is_provisional {
            return Ok(WaitResult::Held);
        }
        self.lock.extend(context.members.ids(), context.run.ttl);
        self.wait(context, reporter, Goal::FullLease(BootInstant::now()))
    }

    fn wait(
        &mut self,
        context: &mut RunContext<'_>,
        reporter: &mut Reporter,
        goal: Goal,
    ) -> anyhow::Result<WaitResult> {
        loop {
            if let Some(exit) = self.interruption(context, reporter) {
                return Ok(WaitResult::Failed(exit));
            }

            self.lock.clear();
            while let Some(input) = claim_events::next_input(context, reporter, &mut self.lock) {
                if let Some(result) = self.on_input(context, reporter, input, goal) {
                    return Ok(result);
                }
            }

            let since = if let Goal::FullLease(requested) = goal { Some(requested) } else { context.state.granted() };
            let deadline = since.map(|since| since + context.settings.store.timeout);
            if deadline.is_some_and(|deadline| BootInstant::now() >= deadline) {
                return Ok(lost(context, reporter, Loss::Late));
            }

            let check_job_at = self.has_job_ended.map(|_| BootInstant::now() + ci::CHECK_EVERY);
            let until = [deadline, check_job_at, reporter.next_progress_at()].into_iter().flatten().min();
            sleep(&self.timer, until, &[Some(self.signals.as_fd()), self.lock.fd()])
                .context(ExitKind::Os.error("cannot wait for events"))?;
            reporter.show_progress();
        }
    }

    /// Returns the exit status if a signal, the parent's death or the end of the CI job has interrupted the wait.
    fn interruption(&mut self, context: &RunContext<'_>, reporter: &Reporter) -> Option<Exit> {
        while let Some(received) = self.signals.read() {
            if received.signal == libc::SIGCHLD {
                self.parent.iter_mut().for_each(|parent| parent.on_sigchld(received));
            } else if received.signal == libc::SIGTSTP {
                reporter.wait_suspended(context);
                reporter.flush();
                signal::stop_self(received.signal);
            } else if signal::is_deadly(received.signal) && !received.is_own_size_limit() {
                return Some(Exit::Signal(received.signal));
            }
        }
        if self.parent.as_ref().is_some_and(Parent::is_dead) {
            reporter.log(context, RunNotice::ParentDied(None));
        } else if self.has_job_ended.is_some_and(|has_ended| has_ended()) {
            reporter.log(context, RunNotice::JobEnded(None));
        } else {
            return None;
        }
        Some(Exit::Signal(libc::SIGTERM))
    }

    /// Handles an event of the lock. Returns the wait's result, or `None` to keep waiting.
    fn on_input(
        &mut self,
        context: &mut RunContext<'_>,
        reporter: &mut Reporter,
        input: Input,
        goal: Goal,
    ) -> Option<WaitResult> {
        let is_set = context.members.len() > 1;
        match input {
            Input::Renewed { .. } if goal != Goal::Grant => self.lock.is_extended().then_some(WaitResult::Held),
            // With several keys, confirm them all with a renewal. An earlier key may have been removed during the wait,
            // and no later renewal would reveal that.
            Input::Granted { .. } if is_set => {
                self.lock.send_to(context.members.ids(), ClaimCommand::Renew);
                None
            }
            Input::Renewed { sent, .. } if is_set && Some(sent) < context.state.granted() => None,
            Input::Granted { sent, .. } | Input::Renewed { sent, .. } => {
                // Accept only a fresh lease. If this process was stopped after the reply, wait for the next renewal.
                (BootInstant::now().since(sent) < timing::renew_every(context.ttl)).then_some(WaitResult::Held)
            }
            Input::NotObtained(exit) => Some(WaitResult::Failed(exit)),
            Input::SelfDeadlock => Some(WaitResult::Failed(ExitKind::Usage.exit())),
            Input::Lost(loss) => Some(lost(context, reporter, loss)),
            _ => Some(WaitResult::Failed(ExitKind::Software.exit())),
        }
    }
}

fn lost(context: &mut RunContext<'_>, reporter: &mut Reporter, loss: Loss) -> WaitResult {
    context.state.on_lost();
    reporter.lost(context, loss);
    WaitResult::Failed(ExitKind::Lost.exit())
}
