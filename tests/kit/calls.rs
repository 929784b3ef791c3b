//! A store's operations as methods, each returning its own reply type.

use std::time::Duration;

use rlock::claim::{
    AcquireRequest, AcquireResult, ClaimId, Op, OpResult, ReleaseResult, RenewRequest, RenewResult, RevokeResult,
};
use rlock::clock::{BootInstant, ms};
use rlock::key::Key;
use rlock::store::StoreErrorKind::Config;
use rlock::store::{Backend, Found, KeyStatus, OpRequest, Scope, SearchQuery, StoreResult};

macro_rules! unwrap_result {
    ($result:expr, $kind:ident) => {
        match $result? {
            OpResult::$kind(inner) => Ok(inner),
            other => panic!("another operation's result: {other:?}"),
        }
    };
}

fn send(store: &mut (impl Backend + ?Sized), key: &Key, op: &Op, deadline: BootInstant) -> StoreResult<OpResult> {
    crate::group::in_turn(&store.name(), || store.apply(OpRequest::new(key, op), deadline).result)
}

pub trait Calls {
    fn send_acquire(
        &mut self,
        key: &Key,
        request: &AcquireRequest,
        deadline: BootInstant,
    ) -> StoreResult<AcquireResult>;
    fn send_renew(&mut self, key: &Key, request: &RenewRequest, deadline: BootInstant) -> StoreResult<RenewResult>;
    fn send_release(
        &mut self,
        key: &Key,
        id: ClaimId,
        ttl: Duration,
        deadline: BootInstant,
    ) -> StoreResult<ReleaseResult>;
    fn send_finish(
        &mut self,
        key: &Key,
        id: ClaimId,
        left: Duration,
        ttl: Duration,
        deadline: BootInstant,
    ) -> StoreResult<RenewResult>;
    fn send_revoke(
        &mut self,
        key: &Key,
        id: ClaimId,
        ttl: Duration,
        deadline: BootInstant,
    ) -> StoreResult<RevokeResult>;
    /// Whether something may have changed for the claim.
    fn wait_for(&mut self, key: &Key, id: ClaimId, until: BootInstant) -> StoreResult<bool>;
    /// Calls `each` with the keys in use, until it returns false. A damaged key is an error.
    fn list(
        &mut self,
        pattern: Option<&str>,
        step: Duration,
        each: &mut dyn FnMut(Key, KeyStatus) -> bool,
    ) -> StoreResult<()>;
    /// Keeps the claim alive for as long as this store is open, if the store can tell. Returns whether it can.
    fn register(&mut self, id: ClaimId) -> bool;
    /// Does nothing on a store that loses no locks.
    fn set_grace(&mut self, grace: Duration);
    fn is_up(&self) -> bool;
}

impl<S: Backend + ?Sized> Calls for S {
    fn send_acquire(
        &mut self,
        key: &Key,
        request: &AcquireRequest,
        deadline: BootInstant,
    ) -> StoreResult<AcquireResult> {
        unwrap_result!(send(self, key, &Op::Acquire(request.clone()), deadline), Acquire)
    }

    fn send_renew(&mut self, key: &Key, request: &RenewRequest, deadline: BootInstant) -> StoreResult<RenewResult> {
        unwrap_result!(send(self, key, &Op::Renew(request.clone()), deadline), Renew)
    }

    fn send_release(
        &mut self,
        key: &Key,
        id: ClaimId,
        ttl: Duration,
        deadline: BootInstant,
    ) -> StoreResult<ReleaseResult> {
        unwrap_result!(send(self, key, &Op::Release { id, ttl_ms: ms(ttl) }, deadline), Release)
    }

    fn send_finish(
        &mut self,
        key: &Key,
        id: ClaimId,
        left: Duration,
        ttl: Duration,
        deadline: BootInstant,
    ) -> StoreResult<RenewResult> {
        unwrap_result!(send(self, key, &Op::Finish { id, left_ms: ms(left), ttl_ms: ms(ttl) }, deadline), Renew)
    }

    fn send_revoke(
        &mut self,
        key: &Key,
        id: ClaimId,
        ttl: Duration,
        deadline: BootInstant,
    ) -> StoreResult<RevokeResult> {
        unwrap_result!(send(self, key, &Op::Revoke { id, ttl_ms: ms(ttl) }, deadline), Revoke)
    }

    fn wait_for(&mut self, key: &Key, id: ClaimId, until: BootInstant) -> StoreResult<bool> {
        Ok(self.wait(&[(key, id)], until)?.is_some_and(|called| called == id))
    }

    fn list(
        &mut self,
        pattern: Option<&str>,
        step: Duration,
        each: &mut dyn FnMut(Key, KeyStatus) -> bool,
    ) -> StoreResult<()> {
        let mut result = Ok(());
        self.search(SearchQuery { scope: Scope::InUse, pattern, request_timeout: step }, &mut |found| match found {
            Found::Key(key, status) => each(key, status),
            Found::Damaged(_, why) => {
                result = Err(Config.error(why));
                true
            }
            Found::Other(_) | Found::Progress(..) => true,
        })?;
        result
    }

    fn register(&mut self, id: ClaimId) -> bool {
        self.liveness().and_then(|store| store.register(id)).is_some()
    }

    fn set_grace(&mut self, grace: Duration) {
        if let Some(store) = self.recovers() {
            store.set_grace(grace);
        }
    }

    fn is_up(&self) -> bool {
        self.connection().is_up
    }
}
