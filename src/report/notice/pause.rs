//! The notices of `--on-lost pause`.

use std::time::Duration;

use crate::child::{BlockReason, PauseBlocker};
use crate::report::paused::PausedView;
use crate::report::phrases::{STARVED, suspended};
use crate::signal;
use crate::text::{escape, short};

/// A message about a paused command. `error` is the store's last error.
#[derive(Clone, Copy)]
#[expect(missing_docs, reason = "each case is described by its text below")]
pub enum PauseNotice<'a> {
    Paused { at_most: Duration, error: Option<&'a str> },
    Resumed(Duration),
    Expired { at_most: Duration, error: Option<&'a str> },
    Failed(&'a PauseBlocker),
    Signal(i32),
    Suspended(Duration),
    Overran,
    Overtaken,
    Found(&'a PausedView),
}

impl PauseNotice<'_> {
    pub(super) fn text(self) -> String {
        match self {
            Self::Paused { at_most, error } => format!(
                "paused: not renewed in time ({}); the command waits up to {} for the lease",
                error.unwrap_or(STARVED),
                short(at_most)
            ),
            Self::Resumed(length) => format!("resumed after a pause of {}: the lease is renewed", short(length)),
            Self::Expired { at_most, error } => format!(
                "the lease is lost: not renewed within --pause-at-most {} ({}); killing the command",
                short(at_most),
                error.unwrap_or(STARVED)
            ),
            Self::Failed(PauseBlocker { pid, comm, why }) => {
                let why = match why {
                    BlockReason::NotPermitted => "belongs to another user",
                    BlockReason::Guards => "guards the command of a nested rlock",
                    BlockReason::StoppedByOther => "was stopped by somebody else, who could continue it",
                    BlockReason::Runs => "does not stop, or was continued",
                };
                let name = escape(comm);
                format!("the command cannot be paused: pid {pid} ({name}) {why} (see: man rlock-fencing, Pausing)")
            }
            Self::Signal(libc::SIGTSTP) => "Ctrl-Z is ignored while the command is paused; Ctrl-C ends the run".into(),
            Self::Signal(number) => {
                format!("{} ends the run; a paused command cannot clean up", signal::name(number))
            }
            Self::Suspended(left) => suspended(left, "another run may take it, and the command may be killed"),
            Self::Overran => "--max-runtime has expired during a pause; the command is killed".into(),
            Self::Overtaken => {
                "the lease is lost: another run held the key during the pause; killing the command".into()
            }
            Self::Found(run) => format!("paused on this host: {}", run.line()),
        }
    }
}
