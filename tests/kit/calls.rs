//! A store's operations as methods, each returning its own reply type.

use std::time::Duration;

use rlock::claim::{
    AcquireRequest, AcquireResult, ClaimId, Op, OpResult, ReleaseResult, RenewRequest, RenewResult, RevokeResult,
};
use rlock::clock::{BootInstant, ms};
use rlock::key::Key;
use rlock::store::{Listed, SearchEvent, Store, StoreResult};

macro_rules! unwrap_result {
    ($result:expr, $kind:ident) => {
        match $result? {
            OpResult::$kind(inner) => Ok(inner),
            other => panic!("another operation's result: {other:?}"),
        }
    };
}

fn obey(store: &mut (impl Store + ?Sized), key: &Key, op: &Op, deadline: BootInstant) -> StoreResult<OpResult> {
    crate::group::in_turn(&store.name(), || store.obey(key, op, deadline))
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
    fn list(&mut self, pattern: Option<&str>, step: Duration, each: &mut dyn FnMut(Listed) -> bool) -> StoreResult<()>;
    fn is_up(&self) -> bool;
}

impl<S: Store + ?Sized> Calls for S {
    fn send_acquire(
        &mut self,
        key: &Key,
        request: &AcquireRequest,
        deadline: BootInstant,
    ) -> StoreResult<AcquireResult> {
        unwrap_result!(obey(self, key, &Op::Ask(request.clone()), deadline), Ask)
    }

    fn send_renew(&mut self, key: &Key, request: &RenewRequest, deadline: BootInstant) -> StoreResult<RenewResult> {
        unwrap_result!(obey(self, key, &Op::Renew(request.clone()), deadline), Renew)
    }

    fn send_release(
        &mut self,
        key: &Key,
        id: ClaimId,
        ttl: Duration,
        deadline: BootInstant,
    ) -> StoreResult<ReleaseResult> {
        unwrap_result!(obey(self, key, &Op::Drop { id, ttl_ms: ms(ttl) }, deadline), Drop)
    }

    fn send_finish(
        &mut self,
        key: &Key,
        id: ClaimId,
        left: Duration,
        ttl: Duration,
        deadline: BootInstant,
    ) -> StoreResult<RenewResult> {
        unwrap_result!(obey(self, key, &Op::Finish { id, left_ms: ms(left), ttl_ms: ms(ttl) }, deadline), Renew)
    }

    fn send_revoke(
        &mut self,
        key: &Key,
        id: ClaimId,
        ttl: Duration,
        deadline: BootInstant,
    ) -> StoreResult<RevokeResult> {
        unwrap_result!(obey(self, key, &Op::Condemn { id, ttl_ms: ms(ttl) }, deadline), Condemn)
    }

    fn wait_for(&mut self, key: &Key, id: ClaimId, until: BootInstant) -> StoreResult<bool> {
        Ok(self.wait(&[(key, id)], until)?.is_some_and(|called| called == id))
    }

    fn list(&mut self, pattern: Option<&str>, step: Duration, each: &mut dyn FnMut(Listed) -> bool) -> StoreResult<()> {
        self.search(pattern, step, &mut |find| match find {
            SearchEvent::Key(listed) => each(*listed),
            SearchEvent::Searched(..) => true,
        })
    }

    fn is_up(&self) -> bool {
        self.line().is_up
    }
}
