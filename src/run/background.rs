//! What the background processes of `hold` and `acquire` share.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::exit::{Error, Exit, ExitKind};
use crate::report::{self, Logger, Notice};
use crate::settings::Settings;
use crate::{signal, sys, timing, trace};

/// Runs `work` in a forked child, and exits with its result. Nothing that the child has inherited is dropped.
pub(super) fn exit_after(settings: &Settings, work: impl FnOnce() -> anyhow::Result<Exit>) -> ! {
    trace::continue_in_child();
    let result = catch_unwind(AssertUnwindSafe(work));
    // The panic hook has already printed a panic, so print only ordinary errors.
    let exit = result.unwrap_or(Ok(ExitKind::Software.exit())).unwrap_or_else(|error| {
        let logger = Logger::new(settings.output);
        logger.log(&Notice::Error(&error));
        logger.finish(timing::LONGEST_TRY);
        ExitKind::of(&error).exit()
    });
    report::end_trace();
    if let Exit::Signal(number) = exit {
        signal::die_of(number);
    }
    sys::exit_now(exit.shown().into())
}

pub(super) fn cannot_start(error: &io::Error) -> Error {
    ExitKind::Os.error(format!("cannot start the process that renews the lock: {error} (see ulimit -u and -n)"))
}

/// The context for a system call that has failed to do `action` to the background process.
pub(super) fn cannot(action: &str) -> Error {
    ExitKind::Os.error(format!("cannot {action} the process that renews the lock"))
}
