//! The requests of `--once` and `--supersede`, which decide whether a run has anything to do.

use crate::claim::{Detail, OpResult, RenewResult};
use crate::clock::{BootInstant, wall_ms};
use crate::job::once::OnceRecord;
use crate::job::once::attempt::{OnceRequest, Presence, WallClocks};
use crate::job::{History, Totals};
use crate::key::Key;
use crate::store::StoreErrorKind::{Cancelled, Config, Refused};
use crate::store::{Backend, StoreError, StoreResult};

#[derive(Clone, Debug)]
#[expect(clippy::large_enum_variant, reason = "a run has one at a time")]
pub(crate) enum Query {
    Once(OnceRequest),
    /// Tells the store that the `--supersede` build in this claim metadata is about to start.
    Announce(String),
    /// Reads this many of the newest entries of the key's log.
    Log(usize),
}

#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "a run has one at a time")]
pub(crate) enum Answer {
    Record(Option<OnceRecord>, WallClocks),
    /// `None` if the login may not list the records, which earlier releases did not need.
    Records(Option<Vec<OnceRecord>>),
    /// Empty if they cannot be read, as without the right to.
    Totals(Box<Totals>),
    Presence(Presence),
    Log(Box<History>),
    /// The metadata of a claim with a higher build number, if there is such a claim.
    Successor(Option<String>),
}

impl WallClocks {
    /// Reads this host's clock, and that of `store` as of its last reply.
    pub(crate) fn of(store: &dyn Backend) -> Self {
        Self { host_ms: wall_ms(), store_ms: store.connection().now_ms }
    }
}

impl Answer {
    /// Sends a request of `--once`.
    pub(crate) fn fetch(
        store: &mut dyn Backend,
        key: &Key,
        request: &OnceRequest,
        deadline: BootInstant,
    ) -> StoreResult<Self> {
        Ok(match request {
            OnceRequest::Read(id) => Self::Record(store.read_once(key, id, deadline)?, WallClocks::of(store)),
            OnceRequest::Offer(record) => {
                Self::Record(Some(store.offer_once(key, record, deadline)?), WallClocks::of(store))
            }
            OnceRequest::List => Self::of_list(store.list_once(key, deadline))?,
            OnceRequest::Totals => Self::Totals(match store.totals(key, deadline) {
                Err(error) if !error.is_transient() && error.kind != Cancelled => Box::default(),
                totals => Box::new(totals?),
            }),
            OnceRequest::Probe(record) => {
                let claim = record.adopted().unwrap_or(record.claim);
                Self::Presence(match store.inspect(key, deadline) {
                    Ok(status) if status.holders.iter().any(|held| held.id == claim && held.process) => {
                        Presence::Running
                    }
                    Ok(_) => Presence::Over,
                    Err(StoreError { kind: Refused | Config, .. }) => Presence::Unknown,
                    Err(error) => return Err(error),
                })
            }
        })
    }

    /// Answers [`OnceRequest::List`] with the store's reply.
    pub(crate) fn of_list(records: StoreResult<Vec<OnceRecord>>) -> StoreResult<Self> {
        Ok(Self::Records(match records {
            Err(StoreError { kind: Refused | Config, .. }) => None,
            records => Some(records?),
        }))
    }

    /// Answers [`Query::Log`].
    pub(crate) fn read_log(
        store: &mut dyn Backend,
        key: &Key,
        newest: usize,
        deadline: BootInstant,
    ) -> StoreResult<Self> {
        let log = store.history(std::slice::from_ref(key), newest, deadline)?.pop();
        Ok(Self::Log(Box::new(log.unwrap_or_default())))
    }

    /// Reads from the store's reply whether a build that is about to start is superseded; `None` if the claim does not
    /// hold.
    pub(crate) fn of_announcement(result: &OpResult, detail: Option<Detail>) -> Option<Self> {
        let successor = if let Some(Detail::Superseded(metadata)) = detail { Some(metadata) } else { None };
        matches!(result, OpResult::Renew(RenewResult::Renewed { .. })).then_some(Self::Successor(successor))
    }
}
