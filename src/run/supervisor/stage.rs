//! The stages of a run, and the reasons for stopping its command.

use crate::clock::BootInstant;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// Waiting for the key.
    Acquiring,
    /// The key is held, but the command's start waits for the check of `--once` or `--supersede=N`, or for a short
    /// initial lease to be extended.
    Deferred,
    /// The key is ours, but too little of the lease remains: a renewal must arrive by `until`.
    Late { until: BootInstant },
    /// The keeper was told to start the command.
    Starting,
    /// The command runs.
    Running,
    /// The command's first process ended; the remaining processes are being counted.
    Counting,
    /// The remaining processes were signalled, or the run waits for them; they are counted again at `count_at`.
    Draining { count_at: BootInstant },
    /// The command's processes are being killed.
    Killing,
    /// Some processes survived KILL. The key stays held until they end; the next try is at `kill_at`.
    Outlived { kill_at: BootInstant },
    /// The command is over, but adopters still run; the release is tried again at `retry_at`.
    Lingering { retry_at: BootInstant },
    /// The claim is being released. This also covers a grant that arrives after rlock has given up waiting.
    Releasing,
    /// The run has ended.
    Over,
}

impl Stage {
    /// Whether there may be a command that a lost lease must end.
    pub(super) fn has_command(self) -> bool {
        !matches!(
            self,
            Self::Acquiring | Self::Deferred | Self::Late { .. } | Self::Killing | Self::Releasing | Self::Over
        )
    }
}

/// Why the command's processes must end. A later variant overrides an earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StopCause {
    /// The first process has exited, and the run does not wait for the background work that it has left.
    Leftovers,
    /// This stop signal arrived. It is TERM if the cause is that the command's first process died of a signal.
    Signal(i32),
    /// `--max-runtime` expired.
    Overrun,
    /// The lease is lost.
    Lost,
}

/// The progress of stopping the command's processes, which must end before the key is released.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stopping {
    pub(super) cause: StopCause,
    /// Whether all of the command's processes have had the signal that precedes KILL.
    pub(super) signalled: bool,
    /// When KILL is due. After a loss the lease may demand it sooner.
    pub(super) kill_at: Option<BootInstant>,
}
