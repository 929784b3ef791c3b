//! Renews or releases several claims in one round trip.

use redis::Value;

use super::envelope_of;
use crate::claim::Op;
use crate::clock::BootInstant;
use crate::store::redis::Redis;
use crate::store::redis::acl::rights::Purpose;
use crate::store::redis::claims::is_leased;
use crate::store::{OpRequest, Outcome, StoreResult};

impl Redis {
    /// Runs `batch` in one round trip, for [`Batches::apply_all`](crate::store::Batches::apply_all). An operation that
    /// gets an error reply is left to [`Redis::operate`], which can load the script, follow a redirect and name a
    /// missing permission.
    pub(in crate::store::redis) fn operate_together(
        &mut self,
        batch: &[OpRequest<'_>],
        deadline: BootInstant,
    ) -> StoreResult<Vec<Option<Outcome>>> {
        let sent = BootInstant::now();
        let calls: Vec<_> = batch.iter().map(|one| self.prepare(*one, sent)).collect();
        let values = self.client.request((Purpose::Change, None), deadline, |connection| {
            let commands: Vec<_> = calls.iter().map(|call| call.over(connection).by_name()).collect();
            connection.pipeline(&commands)
        });
        let values = values.inspect_err(|error| {
            for (OpRequest { key, op, .. }, call) in batch.iter().zip(&calls) {
                self.conclude(key, op, call, sent, Err(error.clone()));
            }
        })?;

        let mut results = Vec::new();
        let mut swept_for = None;
        for ((OpRequest { key, op, .. }, call), value) in batch.iter().zip(&calls).zip(values) {
            if matches!(value, Value::ServerError(_)) {
                results.push(None);
                continue;
            }
            let value = self.unwrap_reply(key, call, value);
            let reply = self.decode(op, &value);
            let envelope = envelope_of(&reply);
            let outcome = self.conclude(key, op, call, sent, reply);
            results.push(Some(Outcome { warning: self.warning.take(), ..outcome }));
            self.wake_missed(key, &envelope, deadline);
            if envelope.has_pins && matches!(op, Op::Release { .. }) {
                swept_for = Some(op.id());
            }
        }

        self.replicate_leases(batch, &mut results, deadline);
        if let Some(id) = swept_for {
            self.sweep_sometimes(id, deadline);
        }
        Ok(results)
    }

    /// Waits for replicas with one WAIT for the whole batch. If the WAIT fails, so do the renewals among `results`.
    fn replicate_leases(&mut self, batch: &[OpRequest<'_>], results: &mut [Option<Outcome>], deadline: BootInstant) {
        let mut outcome = None;
        for (one, result) in batch.iter().zip(results) {
            if let Some(Outcome { result, .. }) = result
                && is_leased(one.op, result)
                && let Err(error) = outcome.get_or_insert_with(|| self.client.replicate(one.key, deadline))
            {
                *result = Err(error.clone());
            }
        }
    }
}
