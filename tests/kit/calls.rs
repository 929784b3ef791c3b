//! A store's operations as methods, each returning its own reply type.

use std::time::Duration;

use rlock::claim::{
    AcquireRequest, AcquireResult, ClaimId, Op, OpResult, ReleaseResult, RenewRequest, RenewResult, RevokeResult,
};
use rlock::clock::{BootInstant, ms};
use rlock::key::Key;
use rlock::store::{Listed, SearchEvent, Store, StoreResult};

macro_rules! answer {
    ($said:expr, $kind:ident) => {
        match $said? {
            OpResult::$kind(answer) => Ok(answer),
            other => panic!("another operation's answer: {other:?}"),
        }
    };
}

fn obey(store: &mut (impl Store + ?Sized), key: &Key, op: &Op, by: BootInstant) -> StoreResult<OpResult> {
    crate::group::in_turn(&store.name(), || store.obey(key, op, by))
}

pub trait Calls {
    fn ask(&mut self, key: &Key, ask: &AcquireRequest, by: BootInstant) -> StoreResult<AcquireResult>;
    fn renew(&mut self, key: &Key, renew: &RenewRequest, by: BootInstant) -> StoreResult<RenewResult>;
    fn drop_claim(&mut self, key: &Key, id: ClaimId, ttl: Duration, by: BootInstant) -> StoreResult<ReleaseResult>;
    fn finish(
        &mut self,
        key: &Key,
        id: ClaimId,
        left: Duration,
        ttl: Duration,
        by: BootInstant,
    ) -> StoreResult<RenewResult>;
    fn condemn(&mut self, key: &Key, id: ClaimId, ttl: Duration, by: BootInstant) -> StoreResult<RevokeResult>;
    /// Whether something may have changed for the claim.
    fn hears(&mut self, key: &Key, id: ClaimId, until: BootInstant) -> StoreResult<bool>;
    fn list(&mut self, pattern: Option<&str>, step: Duration, each: &mut dyn FnMut(Listed) -> bool) -> StoreResult<()>;
    fn is_up(&self) -> bool;
}

impl<S: Store + ?Sized> Calls for S {
    fn ask(&mut self, key: &Key, ask: &AcquireRequest, by: BootInstant) -> StoreResult<AcquireResult> {
        answer!(obey(self, key, &Op::Ask(ask.clone()), by), Ask)
    }

    fn renew(&mut self, key: &Key, renew: &RenewRequest, by: BootInstant) -> StoreResult<RenewResult> {
        answer!(obey(self, key, &Op::Renew(renew.clone()), by), Renew)
    }

    fn drop_claim(&mut self, key: &Key, id: ClaimId, ttl: Duration, by: BootInstant) -> StoreResult<ReleaseResult> {
        answer!(obey(self, key, &Op::Drop { id, ttl_ms: ms(ttl) }, by), Drop)
    }

    fn finish(
        &mut self,
        key: &Key,
        id: ClaimId,
        left: Duration,
        ttl: Duration,
        by: BootInstant,
    ) -> StoreResult<RenewResult> {
        answer!(obey(self, key, &Op::Finish { id, left_ms: ms(left), ttl_ms: ms(ttl) }, by), Renew)
    }

    fn condemn(&mut self, key: &Key, id: ClaimId, ttl: Duration, by: BootInstant) -> StoreResult<RevokeResult> {
        answer!(obey(self, key, &Op::Condemn { id, ttl_ms: ms(ttl) }, by), Condemn)
    }

    fn hears(&mut self, key: &Key, id: ClaimId, until: BootInstant) -> StoreResult<bool> {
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
