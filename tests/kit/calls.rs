//! A store's operations as methods, each returning its own reply type.

use std::time::Duration;

use rlock::claim::{Answer, Ask, ClaimId, Condemnation, Dropped, Op, Renew, Renewal, Said};
use rlock::clock::{Boot, ms};
use rlock::key::Key;
use rlock::store::{Find, Listed, Reply, Store};

macro_rules! answer {
    ($said:expr, $kind:ident) => {
        match $said? {
            Said::$kind(answer) => Ok(answer),
            other => panic!("another operation's answer: {other:?}"),
        }
    };
}

fn obey(store: &mut (impl Store + ?Sized), key: &Key, op: &Op, by: Boot) -> Reply<Said> {
    crate::group::in_turn(&store.name(), || store.obey(key, op, by))
}

pub trait Calls {
    fn ask(&mut self, key: &Key, ask: &Ask, by: Boot) -> Reply<Answer>;
    fn renew(&mut self, key: &Key, renew: &Renew, by: Boot) -> Reply<Renewal>;
    fn drop_claim(&mut self, key: &Key, id: ClaimId, ttl: Duration, by: Boot) -> Reply<Dropped>;
    fn finish(&mut self, key: &Key, id: ClaimId, left: Duration, ttl: Duration, by: Boot) -> Reply<Renewal>;
    fn condemn(&mut self, key: &Key, id: ClaimId, ttl: Duration, by: Boot) -> Reply<Condemnation>;
    /// Whether something may have changed for the claim.
    fn hears(&mut self, key: &Key, id: ClaimId, until: Boot) -> Reply<bool>;
    fn list(&mut self, pattern: Option<&str>, step: Duration, each: &mut dyn FnMut(Listed) -> bool) -> Reply<()>;
    fn is_up(&self) -> bool;
}

impl<S: Store + ?Sized> Calls for S {
    fn ask(&mut self, key: &Key, ask: &Ask, by: Boot) -> Reply<Answer> {
        answer!(obey(self, key, &Op::Ask(ask.clone()), by), Ask)
    }

    fn renew(&mut self, key: &Key, renew: &Renew, by: Boot) -> Reply<Renewal> {
        answer!(obey(self, key, &Op::Renew(renew.clone()), by), Renew)
    }

    fn drop_claim(&mut self, key: &Key, id: ClaimId, ttl: Duration, by: Boot) -> Reply<Dropped> {
        answer!(obey(self, key, &Op::Drop { id, ttl_ms: ms(ttl) }, by), Drop)
    }

    fn finish(&mut self, key: &Key, id: ClaimId, left: Duration, ttl: Duration, by: Boot) -> Reply<Renewal> {
        answer!(obey(self, key, &Op::Finish { id, left_ms: ms(left), ttl_ms: ms(ttl) }, by), Renew)
    }

    fn condemn(&mut self, key: &Key, id: ClaimId, ttl: Duration, by: Boot) -> Reply<Condemnation> {
        answer!(obey(self, key, &Op::Condemn { id, ttl_ms: ms(ttl) }, by), Condemn)
    }

    fn hears(&mut self, key: &Key, id: ClaimId, until: Boot) -> Reply<bool> {
        Ok(self.wait(&[(key, id)], until)?.is_some_and(|called| called == id))
    }

    fn list(&mut self, pattern: Option<&str>, step: Duration, each: &mut dyn FnMut(Listed) -> bool) -> Reply<()> {
        self.search(pattern, step, &mut |find| match find {
            Find::Key(listed) => each(*listed),
            Find::Searched(..) => true,
        })
    }

    fn is_up(&self) -> bool {
        self.line().is_up
    }
}
