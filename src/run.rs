//! `rlock run`: acquire, spawn, supervise, release.
//!
//! `supervisor` decides what happens next, without I/O. `event_loop` carries that out on the main thread, which owns
//! the deadline. It leaves the store, name look-ups and pipes that could be full to other threads. `context` has the
//! run's claims and its `state`, `ending` decides its result, and `reporter` prints both. `admission` adds the steps of
//! `--once` and `--supersede=N`. `dry_run` plays the steps up to the start, without their effects.

mod acquire;
mod admission;
mod after_kill;
mod background;
mod by_hand;
mod claim_events;
mod claim_output;
pub(crate) mod command;
mod context;
mod dry_run;
mod emptied_stdout;
mod emptied_warning;
mod enclosing;
mod ending;
mod event_loop;
pub(crate) mod events;
pub(crate) mod held_claims;
pub(crate) mod holding;
mod kept;
mod kept_stderr;
mod late_log;
mod members;
mod own_job;
mod parent;
mod register;
pub(crate) mod renewer;
mod reporter;
mod script_link;
mod setup;
mod state;
mod stderr_relay;
pub(crate) mod supervisor;
mod turn;
mod work;

use crate::clock::BootInstant;
use crate::exit::{Error, Exit, ExitKind};
use crate::net::cancel::Cancel;
use crate::report::{self, ReportFile};
use crate::settings::{RunSettings, Settings};
use crate::store::{Backend, Requirement};
use crate::timing;

pub use acquire::acquire;
use context::RunContext;
pub(crate) use dry_run::dry_run;
use ending::Ending;
use event_loop::EventLoop;
use kept_stderr::KeptStderr;
use reporter::Reporter;
pub(crate) use setup::{find_program, new_claim_id};

/// Runs the command under the lock. An error means that rlock could not request the lock or supervise the command.
pub fn run(settings: &Settings, run: &RunSettings) -> anyhow::Result<Exit> {
    run_in(settings, run, |cancel, requirements| setup::open(&settings.store, cancel, requirements))
}

/// Like [`run`], but `open` supplies the store, and must fail if the store does not meet the given requirements. Tests
/// use it to put a faulty store under a run.
pub fn run_in(
    settings: &Settings,
    run: &RunSettings,
    open: impl FnOnce(&Cancel, &[Requirement]) -> Result<Box<dyn Backend>, Error>,
) -> anyhow::Result<Exit> {
    holding::await_releases(run);
    supervise(RunContext::new(settings, run), open)
}

fn supervise(
    mut context: RunContext<'_>,
    open: impl FnOnce(&Cancel, &[Requirement]) -> Result<Box<dyn Backend>, Error>,
) -> anyhow::Result<Exit> {
    let run = context.run;
    context.emptied_stdout = emptied_stdout::find(run);
    // Take over `--report fd:N` before rlock keeps a descriptor that could get that number.
    let file = run.report.as_ref().map(ReportFile::open).transpose();
    let mut reporter = Reporter::new(&context);

    let resources = match &file {
        Ok(_) => setup::start(&mut context, &mut reporter, open),
        Err(error) => Err(error.clone().into()),
    };
    let program = resources.as_ref().ok().map(|resources| resources.program.clone());
    let result = resources.and_then(|resources| EventLoop::new(&mut context, &mut reporter, resources).run());

    context.clean_up();
    let lagging = context.kept_stderr.take().and_then(KeptStderr::flush);
    context.on_end(&result);

    if let (Some(program), Ok(exit), ExitKind::Ok) = (program, &result, context.state.outcome())
        && let Some(hint) = report::failure_hint(program, *exit)
    {
        reporter.warning(&hint);
    }

    let ending = Ending::at_exit(&context, &result, reporter.report().why.is_some());
    let summary = reporter.conclude(&context, &ending);
    reporter.trace_not_run(&context);
    late_log::write(&context, &summary, &reporter);
    if summary.is_skip() {
        emptied_warning::warn(&context, &reporter);
    }
    reporter.finish(&context, &summary, file.unwrap_or_default());

    if context.state.outcome() == ExitKind::Lost {
        let deadline = BootInstant::now() + context.kill_delay() + timing::BRIEF_RELEASE;
        context.members.configured().filter_map(|it| it.outer.as_ref()).for_each(|outer| outer.await_renewer(deadline));
    }

    let was_stopped = context.state.outcome() != ExitKind::Ok || context.state.cause().is_some();
    if let Some(relay) = lagging
        && !was_stopped
    {
        relay.wait_for_reader(run.max_runtime);
    }
    run.refusal.as_ref().map_or(result, |refusal| Err(refusal.in_full().into()))
}

#[cfg(test)]
pub(crate) mod simulated;
#[cfg(test)]
mod simulator;
