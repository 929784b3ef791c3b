//! The public paths of earlier releases, as re-exports of the present items. `tests/compat.rs` uses them all.
//!
//! Each `in_x` holds the old names of module `x`, which re-exports them with one hidden line. No other code uses them.
//! The files below have the released `Store` trait, and the adapters between it and the stores.

#![allow(missing_docs, reason = "each item is documented under its present name")]

mod from_store;
mod functions;
mod store;
mod store_url;
mod to_store;

#[cfg(test)]
pub(crate) use self::from_store::FromStore;

pub(crate) mod in_root {
    pub use crate::{history as log, registry as stores, subcommand as command};

    pub mod error {
        pub use crate::exit::Error;
    }

    pub mod hold {
        pub use crate::lock::{claim_file as gate, claimant, lease, lock_set as party, message as words};
    }

    pub mod lease {
        pub use crate::keeper::Deadlines as Instants;
        pub use crate::lock::lease::{Lease, LeaseAction as Act, LeaseConfig as Plan, Loss, OnLost};
    }

    pub mod nest {
        pub use crate::lock::inherited::{CLAIM, ClaimList as Nest, enclosing_runs};
    }
}

pub(crate) mod in_child {
    pub use crate::child::{
        BlockReason as Hindrance, ChildStatus as Ending, FreezeStatus as Sighting, Freezer as Halt,
        PauseBlocker as Holdout, SurvivalReason as Why, Survivor as Left,
    };
}

pub(crate) mod in_claim {
    pub use crate::claim::{
        AcquireRequest as Ask, AcquireResult as Answer, EventKind as What, OpResult as Said, ReleaseResult as Dropped,
        RenewRequest as Renew, RenewResult as Renewal, RevokeResult as Condemnation, Tombstone as Trace,
        Transaction as Step,
    };
}

pub(crate) mod in_cli {
    pub use crate::cli::{OnLostArg as OnLost, ParseExit as Stop};
}

pub(crate) mod in_clock {
    pub use crate::clock::BootInstant as Boot;
}

pub(crate) mod in_exit {
    pub use crate::exit::ExitKind as Code;
}

pub(crate) mod in_keeper {
    pub use crate::keeper::{Deadlines as Instants, KeeperEvent as Event, reap_exited as bury};
}

pub(crate) mod in_claim_file {
    pub use crate::lock::claim_file::{ClaimFile as Gate, ClaimInfo as Charter};
}

pub(crate) mod in_claimant {
    pub use crate::lock::claimant::{ClaimAction as Due, ClaimConfig as Terms, Response as Heard};
}

pub(crate) mod in_lease {
    pub use crate::lock::lease::{LeaseAction as Act, LeaseConfig as Plan};
}

pub(crate) mod in_lock_set {
    pub use crate::lock::lock_set::{LockSet as Party, LockSetAction as Wants};
}

pub(crate) mod in_message {
    pub use crate::lock::message::{AcquireFailure as End, ClaimCommand as Order, ClaimEvent as News};
}

pub(crate) mod in_report {
    pub use crate::report::{
        ClaimNotice as Detached, DoctorView as CheckupView, ForceReleaseNotice as Eviction, Logger as Voice,
        Owner as Who, RunNotice as Incident,
    };
}

pub(crate) mod in_registry {
    pub use crate::compat::functions::{check, check_detached, first_level, refusal_of_run};
}

pub(crate) mod in_run {
    pub use crate::compat::functions::run_on;

    pub mod hold {
        pub use crate::lock::message::Release;
    }

    pub mod next {
        pub use crate::run::events::Policy as Manner;
        pub use crate::run::supervisor::Supervisor as Run;
    }

    pub mod worker {
        pub use crate::lock::message::ClaimCommand as Order;
    }
}

pub(crate) mod in_events {
    pub use crate::run::events::Action as Do;
}

pub(crate) mod in_store {
    pub use crate::compat::store::{BatchResult, Listed, Operation, SearchEvent, SearchEvent as Find, Store};
    pub use crate::compat::store_url::{StoreUrl, StoreUrl as Site};
    pub use crate::store::{
        Capabilities as Can, ClaimOutcome as Aftermath, ConnectionState as Line, KeyStatus as Look,
        Requirement as Wanted, StoreResult as Reply,
    };

    pub mod exam {
        pub use crate::store::doctor::{
            DoctorReport as Checkup, DoctorRequest as Exam, Finding, Offset, ServerReport as Examined, Tie,
        };
    }

    pub mod members {
        pub use crate::store::endpoints::Endpoints as Members;
    }
}

pub(crate) mod in_consul {
    pub use crate::store::consul::ConsulUrl as Datacenter;
}

pub(crate) mod in_contender {
    pub use crate::store::quorum::contender::Broadcast as Motion;
}

pub(crate) mod in_zk {
    pub use crate::store::zk::ZkUrl as ZkSite;
}

pub(crate) mod in_sys {
    pub use crate::sys::{prepare_heap as share_heap, raise_priority as run_before_others};
}

pub(crate) mod in_timing {
    pub use crate::timing::{FINAL_RELEASE_TIMEOUT as LAST_WORD, poll_interval as between_looks};
}

/// The old names of renamed methods. A method cannot be re-exported, so each forwards to the current name.
mod methods {
    use std::time::Duration;

    use crate::claim::{
        AcquireRequest, AcquireResult, ClaimId, Op, OpResult, ReleaseResult, RevokeResult, Transaction,
    };
    use crate::clock::BootInstant;
    use crate::keeper::{Deadlines, Keeper};
    use crate::lock::claim_file::{ClaimFile, ClaimInfo};
    use crate::lock::claimant::{Claimant, Response};
    use crate::lock::lease::Lease;
    use crate::lock::lock_set::{LockSet, LockSetAction};
    use crate::lock::message::{ClaimCommand, ClaimEvent};
    use crate::report::{Logger, Notice};
    use crate::store::{ConnectionState, StoreResult};

    impl Transaction<'_> {
        #[deprecated(note = "use `apply`")]
        pub fn obey(&mut self, op: &Op) -> OpResult {
            self.apply(op)
        }

        #[deprecated(note = "use `acquire`")]
        pub fn ask(&mut self, request: &AcquireRequest) -> AcquireResult {
            self.acquire(request)
        }

        #[deprecated(note = "use `release`")]
        pub fn drop_claim(&mut self, id: ClaimId, ttl_ms: u64) -> ReleaseResult {
            self.release(id, ttl_ms)
        }

        #[deprecated(note = "use `revoke`")]
        pub fn condemn(&mut self, id: ClaimId, ttl_ms: u64) -> RevokeResult {
            self.revoke(id, ttl_ms)
        }
    }

    impl Claimant {
        #[deprecated(note = "use `take_events`")]
        pub fn news(&mut self) -> Vec<ClaimEvent> {
            self.take_events()
        }

        #[deprecated(note = "use `on_response`")]
        pub fn heard(
            &mut self,
            times: (BootInstant, BootInstant),
            connection: &ConnectionState,
            rest: impl Fn(usize, Option<Duration>) -> Duration,
            response: StoreResult<Response>,
        ) {
            self.on_response(times, connection, rest, response);
        }
    }

    impl ClaimFile {
        #[deprecated(note = "use `info`")]
        pub fn charter(&self) -> Option<ClaimInfo> {
            self.info()
        }
    }

    impl Lease {
        #[deprecated(note = "use `deadlines`")]
        pub fn instants(&self) -> Option<Deadlines> {
            self.deadlines()
        }
    }

    impl LockSet {
        #[deprecated(note = "use `tokens`")]
        pub fn numbers(&self) -> Vec<u64> {
            self.tokens()
        }

        #[deprecated(note = "use `on_event`")]
        pub fn heard(&mut self, index: usize, event: ClaimEvent, now: BootInstant) -> Vec<LockSetAction> {
            self.on_event(index, event, now)
        }

        #[deprecated(note = "use `on_command`")]
        pub fn order(&mut self, command: ClaimCommand) -> Vec<LockSetAction> {
            self.on_command(command)
        }
    }

    impl Keeper {
        #[deprecated(note = "use `set_deadlines`")]
        pub fn set_instants(&self, deadlines: Option<Deadlines>, ends_at: Option<BootInstant>) {
            self.set_deadlines(deadlines, ends_at);
        }
    }

    impl Logger {
        #[deprecated(note = "use `log`")]
        pub fn say(&self, notice: &Notice<'_>) {
            self.log(notice);
        }
    }
}
