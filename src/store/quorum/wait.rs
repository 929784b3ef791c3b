//! Waits for a wake-up from any server, or pauses between the tries of a waiter.

use super::worker::JobKind;
use super::{Quorum, tally};
use crate::claim::ClaimId;
use crate::clock::BootInstant;
use crate::key::Key;
use crate::net::extended_wait;
use crate::store::{Backend, StoreResult};
use crate::timing;

impl Quorum {
    /// Blocks until one of these claims is woken, and returns its id. Returns `None` at `until`.
    pub(super) fn await_wake_up(
        &mut self,
        claims: &[(&Key, ClaimId)],
        until: BootInstant,
    ) -> StoreResult<Option<ClaimId>> {
        let pool = self.pool()?;
        if claims.iter().any(|(_, id)| self.waiting.contains(id)) {
            return pool.sleep(until).map(|()| self.holder_due_to_renew(claims));
        }
        let claims: Vec<_> = claims.iter().map(|(key, id)| ((*key).clone(), *id)).collect();
        let listen = move |store: &mut dyn Backend, until| {
            store.wait(&claims.iter().map(|(key, id)| (key, *id)).collect::<Vec<_>>(), until)
        };
        let mut round = extended_wait::without(|| pool.send(JobKind::Listen, until, |_| true, listen));
        let woken = |replies: &tally::Replies<Option<ClaimId>>| tally::successes(replies).find_map(|woken| *woken);
        round.gather(until, |replies| woken(replies).is_some() || tally::has_majority_failed(replies))?;
        self.woken.extend(woken(&round.replies));
        match woken(&round.replies) {
            None if tally::has_majority_failed(&round.replies) => Err(tally::failure(&pool.names, &round.replies)),
            woken => Ok(woken),
        }
    }

    /// Returns a holder that should renew now. While another claim of the run waits, the pauses between its tries are
    /// too short to listen for revocations, so the holders renew every second instead.
    fn holder_due_to_renew(&mut self, claims: &[(&Key, ClaimId)]) -> Option<ClaimId> {
        let now = BootInstant::now();
        for (_, id) in claims.iter().filter(|(_, id)| !self.waiting.contains(id)) {
            let since = *self.renewal_due_from.entry(*id).or_insert(now);
            if now.since(since) >= timing::REFRESH {
                self.renewal_due_from.remove(id);
                return Some(*id);
            }
        }
        None
    }
}
