//! Renews or releases several claims in one round trip.

use redis::Value;

use super::envelope_of;
use crate::claim::{Op, OpResult};
use crate::clock::BootInstant;
use crate::key::Key;
use crate::store::redis::Redis;
use crate::store::redis::acl::rights::Purpose;
use crate::store::redis::claims::is_leased;
use crate::store::redis::script::Call;
use crate::store::{Ballot, OpRequest, Outcome, StoreResult};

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

    /// Runs `votes` in one round trip, as one server of a quorum. A vote that gets an error reply is repeated alone.
    pub(in crate::store::redis) fn vote_together(
        &mut self,
        votes: &[(Key, Op, Ballot)],
        deadline: BootInstant,
    ) -> StoreResult<Vec<StoreResult<OpResult>>> {
        let calls: Vec<_> = votes.iter().map(|(key, op, ballot)| self.prepare_vote(key, op, ballot)).collect();
        let values = self.client.request((Purpose::Change, None), deadline, |connection| {
            // The first call loads the script, since a quorum does not wait long for a server that lacks it.
            let command = |(at, call): (usize, &Call)| match call.over(connection) {
                call if at == 0 => call.by_text(),
                call => call.by_name(),
            };
            let commands: Vec<_> = calls.iter().enumerate().map(command).collect();
            connection.pipeline(&commands)
        })?;

        let mut results = Vec::new();
        for (((key, op, ballot), call), value) in votes.iter().zip(&calls).zip(values) {
            results.push(if matches!(value, Value::ServerError(_)) {
                self.operate_in_quorum(key, op, ballot, deadline).result
            } else {
                let value = self.unwrap_reply(key, call, value);
                self.conclude_vote(key, op, call, Ok(value))
            });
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
