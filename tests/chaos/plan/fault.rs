//! The kinds of fault, and what each may do to a run.

use std::time::Duration;

/// One fault.
#[derive(Clone, Debug)]
pub(crate) struct Fault {
    pub(crate) at: Duration,
    pub(crate) lasts: Duration,
    pub(crate) what: FaultKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FaultKind {
    Network {
        host: usize,
        how: NetworkFault,
    },
    Server(ServerFault),
    /// A signal for one run, which `pick` selects.
    Process {
        pick: u64,
        target: Target,
        how: Sig,
    },
    /// The local store's file system is full.
    FullDisk,
    /// Observed, never planned: the machine stalled this process.
    Busy,
    /// Observed, never planned: a cluster did not answer even the observer, whose connections have no faults.
    Stalled,
}

/// A fault between a host and the server. The first word applies to requests, the second to replies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NetworkFault {
    LostLost,
    LostOpen,
    OpenLost,
    HeldHeld,
    HeldOpen,
    OpenHeld,
    /// Delays both directions by this many milliseconds.
    Slow(u64),
    /// Delays replies by this many milliseconds, within a try's timeout.
    Late(u64),
    /// Delivers replies a byte at a time.
    Drip,
    /// Closes every connection.
    Cut,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ServerFault {
    Freeze,
    /// Killed, then restarted with its data.
    Restart,
    /// Killed, then restarted without data.
    RestartEmpty,
    /// Killed, then restarted without the writes of this many of the last scripts.
    Rollback(usize),
    /// Every key with a TTL is evicted before each command.
    Eviction,
    ClientKill,
    ClientPause,
    ScriptFlush,
    SlowScript,
    FlushAll,
    OutOfMemory,
    RightsTaken,
    Demoted,
    LeaderKilled,
    LeaderCutOff,
    FollowerKilled,
    /// In milliseconds.
    ClockBack(u64),
    ClockForward(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    Rlock,
    Keeper,
    /// rlock and its keeper.
    Both,
    /// The command's whole tree.
    Command,
    /// rlock's process group, as a terminal or a supervisor would signal it.
    Group,
    /// The rlock that the command started.
    Nested,
    All,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sig {
    /// SIGSTOP, then SIGCONT when the fault ends.
    Stop,
    Cont,
    Kill,
    Term,
}

impl FaultKind {
    /// The fault's name in the summary, without its parameters.
    pub(crate) fn kind(&self) -> String {
        let name = match self {
            Self::Network { how, .. } => format!("network {how:?}"),
            Self::Server(how) => format!("server {how:?}"),
            Self::Process { target, how, .. } => format!("{how:?} {target:?}"),
            Self::FullDisk => "full disk".into(),
            Self::Busy => "busy machine".into(),
            Self::Stalled => "stalled cluster".into(),
        };
        name.split('(').next().unwrap().into()
    }

    /// Whether the fault ends at once, whatever time the schedule reserves for it.
    pub(crate) fn is_instant(&self) -> bool {
        use ServerFault::{ClientKill, ClockBack, ClockForward, FlushAll, ScriptFlush};
        match self {
            Self::Network { how, .. } => *how == NetworkFault::Cut,
            Self::Server(how) => {
                matches!(how, ClientKill | ScriptFlush | FlushAll | ClockBack(_) | ClockForward(_))
            }
            Self::Process { how, .. } => *how != Sig::Stop,
            Self::FullDisk | Self::Busy | Self::Stalled => false,
        }
    }

    /// Whether the fault may lose messages for good, including a waiter's release.
    pub(crate) fn loses(&self) -> bool {
        match self {
            Self::Network { how, .. } => matches!(
                how,
                NetworkFault::LostLost | NetworkFault::LostOpen | NetworkFault::OpenLost | NetworkFault::Cut
            ),
            // A paused server discards the requests of clients that disconnect meanwhile.
            Self::Server(how) => !matches!(how, ServerFault::Freeze | ServerFault::ScriptFlush),
            Self::Process { .. } | Self::FullDisk | Self::Busy | Self::Stalled => true,
        }
    }

    /// Whether the server forgets claims that it has acknowledged.
    pub(crate) fn loses_claims(&self) -> bool {
        matches!(self, Self::Server(ServerFault::FlushAll | ServerFault::RestartEmpty | ServerFault::Rollback(_)))
    }

    /// Whether it forgets anything, such as a queue or a key's token.
    pub(crate) fn loses_data(&self) -> bool {
        self.loses_claims() || *self == Self::Server(ServerFault::Eviction)
    }

    pub(crate) fn restarts(&self) -> bool {
        matches!(self, Self::Server(ServerFault::Restart | ServerFault::RestartEmpty | ServerFault::Rollback(_)))
    }

    /// Whether the fault ends with a server that has just started or been promoted.
    pub(crate) fn begins_grace(&self) -> bool {
        self.restarts() || *self == Self::Server(ServerFault::Demoted)
    }

    /// Whether the fault can fail a request however soon it ends. Others must outlast the request's timeout.
    pub(crate) fn fails_requests(&self) -> bool {
        use ServerFault::{ClientPause, ClockBack, ClockForward, FlushAll, Freeze, ScriptFlush};
        match self {
            // The proxy finishes a delay that it has begun.
            Self::Network { how, .. } => {
                self.loses() || matches!(how, NetworkFault::Drip | NetworkFault::Slow(1_000..))
            }
            Self::Server(how) => {
                !matches!(how, Freeze | ClientPause | ScriptFlush | FlushAll | ClockBack(_) | ClockForward(_))
            }
            Self::FullDisk => true,
            Self::Process { .. } | Self::Busy | Self::Stalled => false,
        }
    }

    /// Whether the fault keeps a holder from renewing.
    pub(crate) fn keeps_from_renewing(&self) -> bool {
        match self {
            // Even a new connection's round trips fit into one try.
            Self::Network { how: NetworkFault::Slow(..=5), .. } => false,
            Self::Network { .. } | Self::FullDisk | Self::Busy | Self::Stalled => true,
            // Renewals work on a full or flushed server, and a clock that steps back only lengthens leases.
            Self::Server(how) => {
                use ServerFault::{ClockBack, ClockForward, Eviction, FlushAll, OutOfMemory};
                !matches!(how, OutOfMemory | Eviction | FlushAll | ClockBack(_) | ClockForward(_))
            }
            Self::Process { target, how, .. } => *how == Sig::Stop && *target != Target::Keeper,
        }
    }
}
