//! The stages of a run, and the reasons for stopping its command.

use crate::clock::BootInstant;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// Waiting for the key.
    Acquiring,
    /// The key is ours, and it is being decided whether the command is to run.
    Deferred,
    /// The key is ours, but too little of the lease remains: a renewal must arrive by `until`.
    Late { until: BootInstant },
    /// The keeper was told to start the command.
    Starting,
    /// The command runs.
    Running,
    /// The first process ended; the remaining processes are being counted.
    Counting,
    /// The remaining processes were signalled, or `--hold-tree` waits for them; they are counted again at `count_at`.
    Draining { count_at: BootInstant },
    /// The tree is being killed.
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

/// Why the whole tree must end. A later case overrides an earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StopCause {
    /// This stop signal arrived, or the first process died of a signal (then TERM).
    Signal(i32),
    /// `--max-runtime` expired.
    Overrun,
    /// The lease is lost.
    Lost,
}

/// The progress of stopping the whole tree, which must end before the key is released.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stopping {
    pub(super) cause: StopCause,
    /// The whole tree has had its first signal.
    pub(super) signalled: bool,
    /// When KILL is due. After a loss the lease may demand it sooner.
    pub(super) kill_at: Option<BootInstant>,
}
