//! The interface of a store whose keys share one namespace with other programs' locks and data.

use std::time::Duration;

use super::{Foreign, StoreResult};
use crate::clock::BootInstant;
use crate::key::Key;

/// Finds the keys beside another program's lock, and the places that a search has left out.
pub trait SharesKeys {
    /// Returns the existing keys that are named after `key`, as far as this user may read them: those of rlock, and
    /// those of the library whose lock is `shown`.
    fn related_keys(
        &mut self,
        key: &Key,
        shown: Option<&Foreign>,
        deadline: BootInstant,
    ) -> StoreResult<Vec<RelatedKey>>;

    /// Removes what belongs to the lock `shown` from the related key `name`. Returns false if that key's content does
    /// not show that, or if `key` is in use.
    fn remove_related(&mut self, key: &Key, shown: &Foreign, name: &str, deadline: BootInstant) -> StoreResult<bool>;

    /// Returns where the last search or inspection has not looked.
    fn unsearched(&mut self, deadline: BootInstant) -> StoreResult<Unsearched>;
}

/// A key that is named after a lock.
#[derive(Clone, PartialEq, Eq)]
pub struct RelatedKey {
    pub(crate) name: String,
    pub(crate) relation: KeyRelation,
    /// Time until the key expires; `None` if it never does.
    pub(crate) left: Option<Duration>,
}

/// What a [`RelatedKey`] has to do with its lock.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum KeyRelation {
    /// Its content shows that it is a part of the lock.
    Part,
    /// It lists the lock among others.
    Index,
    /// It lists the jobs that wait for the lock. A dead job in it keeps new jobs out.
    Queue,
    /// It has a name that the lock's library would use.
    Namesake,
    /// rlock keeps it, as it keeps the lock's log.
    Own,
}

/// The places that a search has left out.
pub struct Unsearched {
    /// The server's other databases that have keys; `None` if the server does not say.
    pub(crate) databases: Option<Vec<u32>>,
    /// A matching key that was not listed because a library keeps it beside its locks.
    pub(crate) side_key: Option<String>,
}
