//! Renews or ends several claims together. Their ends are logged first, in as few transactions as the store allows.

use super::{Recorded, is_logged_ahead};
use crate::claim::Op;
use crate::clock::BootInstant;
use crate::store::records::time;
use crate::store::{Batches, OpRequest, Outcome, StoreResult};

impl Recorded {
    /// Logs the ends of the holders in `batch`. Returns false if that fails. Each entry then stays buffered, and its
    /// claim's next request writes it.
    fn log_ends(&mut self, batch: &[OpRequest<'_>], deadline: BootInstant) -> bool {
        let at_ms = time::now_ms(self.store.as_ref());
        let mut changes = Vec::new();
        let mut due = Vec::new();
        for request in batch.iter().filter(|request| !matches!(request.op, Op::Renew(_))) {
            let name = (request.key.clone(), request.op.id());
            let mut claim = self.take_claim(request.key, request.op.id());
            if is_logged_ahead(&claim, *request) {
                claim.end_ahead(*request, at_ms);
                if claim.writer.is_due() {
                    changes.push(claim.writer.change(self.store.as_ref()));
                    due.push(name.clone());
                }
            }
            self.claims.insert(name, claim);
        }
        if self.store.commit_in_batches(&changes, deadline) != Ok(true) {
            return false;
        }
        for (name, change) in due.into_iter().zip(changes) {
            self.claims.entry(name).and_modify(|claim| claim.writer.note_written(change.name));
        }
        true
    }

    fn log_outcome(&mut self, request: OpRequest<'_>, outcome: Outcome, deadline: BootInstant) -> Outcome {
        if let Op::Renew(renew) = request.op {
            return self.after_renewal(request.key, renew, outcome, deadline);
        }
        let claim = self.take_claim(request.key, request.op.id());
        self.after_end(claim, request, outcome, deadline)
    }
}

impl Batches for Recorded {
    fn apply_all(&mut self, batch: &[OpRequest<'_>], deadline: BootInstant) -> StoreResult<Vec<Option<Outcome>>> {
        let allowed = deadline.left();
        let keeps_log = self.retention.entries > 0;
        let may_send = !keeps_log || self.log_ends(batch, deadline);
        let Some(store) = self.store.batches().filter(|_| may_send) else { return Ok(vec![None; batch.len()]) };
        let outcomes = store.apply_all(batch, BootInstant::now() + allowed)?;
        if !keeps_log {
            return Ok(outcomes);
        }
        let log = |(request, outcome): (&OpRequest<'_>, Option<Outcome>)| {
            Some(self.log_outcome(*request, outcome?, BootInstant::now() + allowed))
        };
        let outcomes = batch.iter().zip(outcomes).map(log).collect();
        self.sweep_if_due();
        Ok(outcomes)
    }
}
