//! The policy, inputs and outputs of the [`super::supervisor`].

use std::time::Duration;

use crate::child::ChildStatus;
use crate::clock::BootInstant;
use crate::exit::Exit;
use crate::keeper::Deadlines;
use crate::lock::lease::{LeaseConfig, Loss};
use crate::settings::Leftovers;

/// What the user asked for on loss, signals and limits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Policy {
    /// The lease's configuration.
    pub lease: LeaseConfig,
    /// The first signal when the lease is lost.
    pub signal: i32,
    /// Whether signals are forwarded to the command.
    pub forward: bool,
    /// How long the command may run.
    pub max_runtime: Option<Duration>,
    /// How long after the command's start the key is kept, if the command ends sooner.
    pub hold_at_least: Option<Duration>,
    /// What happens to the processes that outlive the command's first.
    pub leftovers: Leftovers,
}

/// An event for the `Supervisor`, the state machine that decides what a run does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Input {
    /// Time has passed; perhaps much, after a stop or a suspend.
    Tick,
    /// rlock received a signal.
    Signal {
        number: i32,
        /// Whether the terminal sent the signal to the whole process group.
        from_terminal: bool,
        /// Whether the command's first process sent the signal.
        from_command: bool,
    },
    /// rlock's parent has died (`--die-with-parent`) or its CI job has ended, and the command is to get this signal.
    ParentDied(i32),
    /// The ttl of the next grant or renewal. It differs from `--ttl` for an adopted claim or a short initial lease.
    Ttl(Duration),
    /// The key was granted. The request was sent at `sent`, and the reply gave `left` as the remaining lease.
    Granted { sent: BootInstant, left: Duration },
    /// The wait could never end: an enclosing rlock holds the key.
    SelfDeadlock,
    /// The wait ended without the key.
    NotObtained(Exit),
    /// The lease was renewed.
    Renewed { sent: BootInstant, left: Duration },
    /// A renewal has failed.
    NotRenewed,
    /// The number of processes and threads in the command's tree.
    TreeSize(usize),
    /// The store confirmed that the lease is lost.
    Lost(Loss),
    /// The release is over, whether or not it succeeded.
    Released,
    /// Nothing was released, because a run that has adopted the claim is still active.
    Adopted,
    /// The worker thread is gone, so nothing renews the lease.
    ThreadGone,
    /// The command runs.
    Started,
    /// The command could not be started; rlock ends with this code.
    NotStarted(u8),
    /// The command was stopped by this signal.
    Stopped(i32),
    /// The command's first process ended.
    Ended(ChildStatus),
    /// The keeper signalled or killed the command's processes for this loss, because rlock had not done so in time.
    KeeperActed(Loss),
    /// The keeper has not paused the command's processes in time for `--on-lost pause`.
    NotPaused,
    /// The keeper is gone.
    KeeperGone,
    /// This many of the command's processes remain.
    Survivors(usize),
    /// One of them may have ended.
    Reaped,
    /// The last [`Action::SignalTree`] has stopped work that had outlived the command's first process.
    WorkStopped,
    /// The command's processes were killed; `all` is false if some survived.
    Killed { all: bool },
}

/// An action for the event loop. Those on the command's processes leave its daemons out if the supervisor spares them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Leave the queue; [`Input::NotObtained`] or [`Input::Released`] follows.
    GiveUp,
    /// Have the keeper start the command; [`Input::Started`] or [`Input::NotStarted`] follows.
    Spawn,
    /// Set the deadlines at which the keeper signals and kills the command's processes if rlock does not.
    ArmKeeper(Option<Deadlines>),
    /// Find out whether the keeper has paused the command's processes; if not, [`Input::NotPaused`] follows.
    CheckPause,
    /// Log that a paused command cannot act on this signal.
    SaySignalInPause(i32),
    /// Send the signal to the command's first process.
    Forward(i32),
    /// Send the signal, then CONT, to the command and all its descendants.
    SignalTree(i32),
    /// Kill the command's processes until none is left or the deadline `by` has passed; [`Input::Killed`] follows.
    KillTree { by: BootInstant },
    /// Count the remaining processes; [`Input::Survivors`] follows.
    CountSurvivors,
    /// Find out whether any process remains that the run waits for; [`Input::Survivors`] follows, with 1 if a quick
    /// check has found one.
    CheckTree,
    /// Log that the run waits for this many processes.
    SayHoldingTree(usize),
    /// Name the background process that keeps the run open, on stderr and in the key's log.
    SayAwaited,
    /// Name the background process that is about to be stopped.
    SayLeftoversStopped,
    /// Log that the command's remaining processes get this signal, since the exit status will not show it.
    SayTreeStopped(i32),
    /// Log that the parent has died, and which signal the command gets if there is one.
    SayParentDied(Option<i32>),
    /// Warn that the lease has not been renewed `since`, and that the `--on-lost` action is due at `ends`.
    SayAtRisk { since: BootInstant, ends: BootInstant },
    /// Log that the lease is lost.
    SayLost(Loss),
    /// Log that `--max-runtime` expired.
    SayOverrun,
    /// Log that some processes survived KILL, and that the key stays held until they end.
    SayOutlived,
    /// Log that this signal ends the runs that adopted the claim, since the command's exit status will not show it.
    SayAdoptersStopped(i32),
    /// Log that the claim stays held for a run that has adopted it and is no descendant of the command.
    SayLeftToAdopter,
    /// Log when the lease ends, then suspend rlock with the signal that suspended the command, so the shell reports it.
    StopSelf(i32),
    /// Dismiss the keeper and release the key, or keep it until this instant; [`Input::Released`] or
    /// [`Input::Adopted`] follows.
    Release { keep_until: Option<BootInstant> },
    /// Dismiss the keeper without releasing the key.
    Abandon,
    /// Leave the surviving processes to the keeper, without releasing the key.
    LeaveToKeeper,
    /// The run is over.
    Finish(Exit),
}
