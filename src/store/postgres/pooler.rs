//! Lets leases and the grace outlast the time in which a pooler refuses its clients.
//!
//! Once PgBouncer has found the server down, it refuses a pool's clients for `server_login_retry`, which users of a
//! hosted pooler cannot change. Other pools and direct clients may get through earlier. So a flag in the database shows
//! every run that a holder may be behind a pooler.

use std::time::Duration;

use super::layout::{Schema, Snapshot};
use super::{Postgres, recovery};
use crate::claim::{AcquireResult, Op, OpResult, RenewResult};
use crate::clock::{BootInstant, ms};
use crate::store::StoreResult;
use crate::timing;

/// PgBouncer's default `server_login_retry`.
const REFUSES_FOR: Duration = Duration::from_secs(15);
const LEAST_GRACE: Duration = REFUSES_FOR.saturating_add(timing::RECOVERY_GRACE);
/// Behind a pooler, a lease is renewed when this much is left: the time for which the pooler refuses clients, 5 s to
/// notice its beginning and its end, and the 6 s that stopping the command takes at the default ttl.
const RESERVE: Duration = REFUSES_FOR.saturating_add(Duration::from_secs(11));
/// The lifetime of the flag that says a pooler is in use, long enough for a monthly job.
/// The flag is a row of `rlock_keys` with the empty key, and is rewritten once a day.
const FLAG_KEPT_FOR: Duration = Duration::from_secs(45 * 86_400);
const FLAG_RENEWED_AFTER: Duration = Duration::from_secs(86_400);

/// Returns the ttl of `op` if it was granted or renewed a lease.
pub(super) fn leased_ttl(op: &Op, result: &OpResult) -> Option<Duration> {
    match (op, result) {
        (Op::Acquire(request), OpResult::Acquire(AcquireResult::Granted { .. })) => Some(request.ttl_ms),
        (Op::Renew(request), OpResult::Renew(RenewResult::Renewed { .. })) => Some(request.ttl_ms),
        _ => None,
    }
    .map(Duration::from_millis)
}

/// Returns how soon to renew a lease so that it outlasts a pooler's refusal, or `None` if `ttl` is too short for that.
pub(super) fn renew_after(ttl: Duration) -> Option<Duration> {
    ttl.checked_sub(RESERVE).map(|spare| spare.max(timing::REFRESH))
}

fn read_flag(schema: &Schema, until_ms: u64) -> String {
    format!("SELECT 1 FROM {schema}.rlock_keys WHERE key = '' AND kept_until_ms > {until_ms}")
}

/// Returns SQL that sets the flag which tells all runs that a holder may be behind a pooler.
/// It locks the flag's row only if the flag is due for renewal.
pub(super) fn write_flag(schema: &Schema, now_ms: u64) -> String {
    let until_ms = now_ms + ms(FLAG_KEPT_FOR);
    let fresh = read_flag(schema, until_ms - ms(FLAG_RENEWED_AFTER));
    format!(
        "INSERT INTO {schema}.rlock_keys SELECT '', 0, {until_ms}, '{{}}' WHERE NOT EXISTS ({fresh}) \
         ON CONFLICT (key) DO UPDATE SET kept_until_ms = excluded.kept_until_ms"
    )
}

impl Postgres {
    /// Returns the recovery grace, lengthened if a holder may be behind a pooler. A grace of zero stays zero.
    pub(super) fn grace_with_pooler(&mut self, snapshot: &Snapshot, deadline: BootInstant) -> StoreResult<Duration> {
        if self.grace.is_zero() || self.grace >= LEAST_GRACE || recovery::grace_left(snapshot, LEAST_GRACE).is_zero() {
            return Ok(self.grace);
        }
        let statement = read_flag(self.schema(), snapshot.now_ms());
        let is_pooled = self.client.is_pooled() || !self.client.read(&statement, deadline)?.is_empty();
        Ok(if is_pooled { LEAST_GRACE } else { self.grace })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_default_lease_outlasts_the_refusal() {
        let ttl = Duration::from_secs(30);
        let stopping = timing::default_kill_delay(ttl) + timing::slack(ttl, 0) + timing::margin(ttl);
        assert!(renew_after(ttl).unwrap() + REFUSES_FOR + timing::REFRESH * 5 + stopping <= ttl);
        assert!(renew_after(ttl * 2) > Some(timing::renew_every(ttl * 2)));
        assert_eq!(renew_after(ttl / 2), None);
    }
}
