//! Public functions of earlier releases that take or return a [`Store`] or its results.

use std::time::Duration;

use super::from_store::FromStore;
use super::store::Store;
use super::to_store::ToStore;
use crate::child::Tree;
use crate::claim::Limit;
use crate::clock::BootInstant;
use crate::exit::{Error, Exit};
use crate::net::cancel::Cancel;
use crate::registry::{self, Url};
use crate::report::KeyView;
use crate::run::run_in;
use crate::settings::{RunSettings, Settings, StoreSettings};
use crate::store::{Certainty, Inspection, KeyStatus, Requirement};

impl Tree {
    /// Counts processes and threads quickly, up to `limit`. Returns `limit` if a large tree is not fully counted by the
    /// `deadline`.
    pub fn tasks(&self, limit: usize, deadline: BootInstant) -> usize {
        self.sum(limit, deadline, |stat| stat.threads as usize)
    }
}

impl StoreSettings {
    /// Opens the store. It connects on the first request.
    pub fn open(&self, cancel: &Cancel) -> Box<dyn Store> {
        ToStore::boxed(self.open_backend(cancel))
    }
}

impl KeyView {
    /// Describes `key`, with the holders and waiters in `status`, for output.
    pub fn new(key: &str, store: &str, status: &KeyStatus) -> Self {
        // Some stores count waiters without listing them. `KeyStatus` has that count only among its free-form `facts`.
        let count = status.facts.iter().find(|(name, _)| name == "waiters");
        let unlisted_waiters = count.and_then(|(_, count)| count.parse().ok());
        // Nor does it say how sure the store was of another program's lock.
        Self::of(key, store, &Inspection { status: status.clone(), unlisted_waiters, certainty: Certainty::MayBeData })
    }
}

/// Like [`run`](crate::run::run), on the store that `open` returns.
pub fn run_on(
    settings: &Settings,
    run: &RunSettings,
    open: impl FnOnce(&Cancel) -> Box<dyn Store>,
) -> anyhow::Result<Exit> {
    run_in(settings, run, |cancel, requirements| {
        let store = open(cancel);
        requirements.iter().try_for_each(|requirement| check(store.as_ref(), *requirement))?;
        Ok(Box::new(FromStore(store)))
    })
}

/// Fails if the store cannot meet `requirement`. Sends no request.
pub fn check(store: &dyn Store, requirement: Requirement) -> Result<(), Error> {
    registry::refuse(&store.name(), store.refusal(requirement))
}

/// Fails if the store does not support the detached claims of `acquire`, which `renew` and `release` act on.
pub fn check_detached(store: &dyn Store) -> Result<(), Error> {
    let claim = Requirement::Claim { limit: Limit::EXCLUSIVE, ttl: store.can().least_ttl, detached: true, replicas: 0 };
    if store.can().detached { Ok(()) } else { check(store, claim) }
}

/// Why the store would refuse an exclusive run with this lease and `--wait-replicas`, and what to do instead.
pub fn refusal_of_run(store: &dyn Store, ttl: Duration, replicas: u32) -> Option<String> {
    store.refusal(Requirement::Claim { limit: Limit::EXCLUSIVE, ttl, detached: false, replicas })
}

/// Returns the local store that `--local-first` locks before `store`; `None` if `store` is itself local.
pub fn first_level(store: &dyn Store) -> Option<Url> {
    store.can().other_hosts.then(|| Url::local().0)
}
