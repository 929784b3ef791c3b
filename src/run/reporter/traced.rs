//! The trace of what a run decides. The requests to the store are traced where they are sent.

use super::Reporter;
use crate::exit::{ExitKind, NOT_RUN};
use crate::job::once::job::StoredId;
use crate::lock::message::AcquireFailure;
use crate::run::context::RunContext;
use crate::text::short;
use crate::trace;

impl Reporter {
    /// Traces a step that concerns the key of the latest event.
    pub(in crate::run) fn trace(&self, context: &RunContext<'_>, text: impl FnOnce() -> String) {
        trace::step(|| format!("{}: {}", self.key(context), text()));
    }

    /// Traces what `--once` has found or done, as in `has no success yet`.
    pub(in crate::run) fn trace_once(&self, context: &RunContext<'_>, text: impl FnOnce() -> String) {
        if let Some(once) = &context.run.once {
            let id = StoredId { id: &once.work.id, name: context.run.once_name.as_deref(), keys: None };
            self.trace(context, || format!("--once `{}` {}", id.shown(), text()));
        }
    }

    pub(super) fn trace_adoptions(&self) {
        for claim in self.report.claims.iter().filter(|claim| claim.adopted) {
            trace::step(|| format!("{}: works under the enclosing run's lock", claim.key));
        }
    }

    /// Traces the option that has ended a wait.
    pub(super) fn trace_limit(&self, context: &RunContext<'_>, failure: &AcquireFailure) {
        match failure {
            AcquireFailure::Busy { waited: Some(waited), .. } => {
                self.trace(context, || format!("gave up waiting after {} (--wait)", short(*waited)));
            }
            AcquireFailure::QueueFull { waiting, .. } => {
                self.trace(context, || format!("{waiting} waiting is more than --max-queue"));
            }
            _ => {}
        }
    }

    /// Traces why the run ends without its command, if it does, even if `-q` or `--skip` has suppressed that message.
    pub(in crate::run) fn trace_not_run(&self, context: &RunContext<'_>) {
        match (context.state.outcome(), &self.report.why) {
            // These messages may quote PATH, or arguments that were mistaken for a part of the program's name.
            (ExitKind::NotFound | ExitKind::CannotRun, _) => {
                trace::step(|| "not run: the command was not found, or cannot be executed".into());
            }
            (_, Some(why)) if !context.state.is_spawned() => {
                trace::step(|| format!("{NOT_RUN}{}", trace::cause(why.trim_start_matches(NOT_RUN))));
            }
            _ => {}
        }
    }
}
