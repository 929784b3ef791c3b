//! How far a run has come on the way to its command.

/// The steps up to the command's start, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    SettingUp,
    /// The threads that talk to the store were started, so a request may have reached it.
    Asking,
    /// The keeper was told to start the command, which may run from then on.
    Spawned,
    /// The keeper has confirmed that the command started.
    Started,
}
