//! Lets holders notice at once that the server has lost their claims, or has gone away.
//!
//! With `CLIENT TRACKING` the server reports a deletion, an eviction and a flush, as well as a wake-up. Either way the
//! keys are read every second, which also reveals a server that has fallen silent.

use std::time::Duration;

use redis::{Cmd, Value, cmd};

use super::{LEAST_WAIT, sleep};
use crate::claim::{ClaimId, Entry};
use crate::clock::BootInstant;
use crate::key::Key;
use crate::net::extended_wait;
use crate::net::stream::Abort;
use crate::store::redis::Redis;
use crate::store::redis::acl::rights::Purpose;
use crate::store::redis::client::errors::needs_reconnect;
use crate::store::redis::client::reply::text;
use crate::store::redis::layout::{MARKER, side_key, wake_key};
use crate::store::redis::script::entry;
use crate::store::{StoreError, StoreResult};
use crate::timing::HOLDER_CHECK;

/// The pause after two notifications within this time that left the claims intact. Limits the load from shared holders,
/// which are notified of each other's renewals.
const AFTER_OTHERS_CHANGES: Duration = Duration::from_millis(500);

/// The idle time after which a holder reads its key on the main connection instead of the `CLIENT TRACKING` connection,
/// so that the server keeps it open. That is every other read.
const LONGEST_IDLE: Duration = Duration::from_millis(1500);

/// A read that shows whether a claim is still stored.
struct PresenceRead {
    id: ClaimId,
    /// The expected end of the lease. An earlier stored end means that a waiter or a rollback restored an old lease.
    until_ms: u64,
    command: Cmd,
    /// Whether the read expects the placeholder that a key with shared holders contains, instead of the claim's entry.
    is_of_marker: bool,
}

impl PresenceRead {
    /// Whether `reply` shows that the server has lost the claim. An error other than WRONGTYPE says nothing about the
    /// claim.
    fn shows_loss(&self, reply: &Value) -> bool {
        match reply {
            Value::ServerError(err) => err.code() == "WRONGTYPE",
            reply if self.is_of_marker => text(reply).as_deref() != Some(MARKER),
            reply => entry(reply).is_none_or(|stored| stored.id != self.id || stored.until_ms < self.until_ms),
        }
    }
}

impl Redis {
    /// Whether [`Redis::track_holders`] can wait for these claims. Opens the tracking connection if need be.
    pub(super) fn can_track(&mut self, claims: &[(&Key, ClaimId)], until: BootInstant) -> StoreResult<bool> {
        let all_hold = claims.iter().all(|(_, id)| self.claims.holds(*id));
        if claims.is_empty() || !all_hold || self.fallback.is_on(BootInstant::now()) {
            return Ok(false);
        }
        if self.client.may_open_tracker() && self.has_time(until) {
            let deadline = until.min(self.check_ends());
            extended_wait::without(|| self.client.open_tracker(deadline))?;
        }
        Ok(self.client.tracker().is_some())
    }

    /// Waits until one of these holders is woken or is not stored any more, and returns it, or until `until`.
    pub(super) fn track_holders(
        &mut self,
        claims: &[(&Key, ClaimId)],
        until: BootInstant,
    ) -> StoreResult<Option<ClaimId>> {
        let mut was_notified = false;
        let mut is_tracked = false;
        let mut rests_until = BootInstant::now();
        while self.has_time(until) {
            if let Some(id) = self.check_holders(claims, is_tracked, until)?.or_else(|| urgent_renewal(claims)) {
                return Ok(Some(id));
            }
            if was_notified {
                let is_repeated = BootInstant::now() < rests_until;
                rests_until = BootInstant::now() + AFTER_OTHERS_CHANGES;
                if is_repeated {
                    sleep(&self.cancel, until.min(rests_until))?;
                }
            }
            let Some(connection) = self.client.tracker() else { return Ok(None) };
            was_notified = match connection.await_push(until.min(BootInstant::now() + HOLDER_CHECK)) {
                Ok(()) => true,
                Err(Abort::Late) => false,
                Err(Abort::Cancelled) => return Err(StoreError::cancelled()),
            };
            is_tracked = !was_notified;
        }
        sleep(&self.cancel, until).map(|()| None)
    }

    /// Returns a holder that was woken or is missing. While the server tracks the keys, one read is enough, and the
    /// main and the `CLIENT TRACKING` connection take turns.
    fn check_holders(
        &mut self,
        claims: &[(&Key, ClaimId)],
        is_tracked: bool,
        until: BootInstant,
    ) -> StoreResult<Option<ClaimId>> {
        let is_first_idle =
            self.client.used_at().is_none_or(|used_at| BootInstant::now().since(used_at) > LONGEST_IDLE);
        let found = if is_tracked && is_first_idle { None } else { self.read_tracked(claims, !is_tracked, until)? };
        if found.is_none() && is_first_idle { self.missing_holder(claims, until) } else { Ok(found) }
    }

    /// Returns the first holder among `claims` that is no longer stored, or that must renew now after a slow reply.
    pub(in crate::store::redis) fn missing_holder(
        &mut self,
        claims: &[(&Key, ClaimId)],
        until: BootInstant,
    ) -> StoreResult<Option<ClaimId>> {
        let reads = self.presence_reads(claims);
        if reads.is_empty() || !self.has_time(until) || extended_wait::was_needed() {
            return Ok(urgent_renewal(claims));
        }
        let deadline = until.min(self.check_ends());
        let commands = reads.iter().map(|read| &read.command);
        let replies = self.client.request((Purpose::Watch, Some(claims[0].0)), deadline, |connection| {
            let replies = connection.pipeline(commands.clone())?;
            // Propagate errors that need a reconnect, so that a refused connection is not reused.
            let mut errors = replies.iter().filter_map(|reply| reply.clone().extract_error().err());
            errors.find(needs_reconnect).map_or(Ok(replies), Err)
        })?;
        Ok(first_missing(&reads, &replies).or_else(|| urgent_renewal(claims)))
    }

    /// Builds the reads that check whether `claims` are still stored. Skips a claim whose renewal is failing, because
    /// reporting its loss would only cut its backoff short.
    fn presence_reads(&self, claims: &[(&Key, ClaimId)]) -> Vec<PresenceRead> {
        let mut reads = Vec::new();
        for &(key, id) in claims {
            let Some(&Entry { limit, until_ms, .. }) = self.claims.renewed(id) else { continue };
            let is_of_marker = !limit.is_exclusive();
            reads.push(PresenceRead { id, until_ms, command: cmd("GET").arg(key.as_str()).clone(), is_of_marker });
            if is_of_marker {
                let command = cmd("HGET").arg(side_key(key, "holders")).arg(id.to_string()).clone();
                reads.push(PresenceRead { id, until_ms, command, is_of_marker: false });
            }
        }
        reads
    }

    /// Reads the entries and perhaps the wake lists, which makes the server report their next change. Returns a claim
    /// that was woken or is missing.
    fn read_tracked(
        &mut self,
        claims: &[(&Key, ClaimId)],
        with_wakes: bool,
        until: BootInstant,
    ) -> StoreResult<Option<ClaimId>> {
        let deadline = until.min(self.check_ends());
        let reads = self.presence_reads(claims);
        let Some(connection) = self.client.tracker() else { return Ok(None) };
        // Read the wake lists if there is nothing else to read, to check that the server still replies.
        let woken = if with_wakes || reads.is_empty() { claims } else { &[] };
        let wakes: Vec<_> = woken.iter().map(|(key, id)| cmd("PTTL").arg(wake_key(key, *id)).clone()).collect();
        let replies = connection.until(deadline).pipeline(reads.iter().map(|read| &read.command).chain(&wakes));
        if replies.is_ok() && connection.has_skipped_push && !with_wakes {
            return self.read_tracked(claims, true, until);
        }
        let aborted = connection.aborted();
        let replies = replies.map_err(|err| self.client.tracker_failed(claims[0].0, &err, aborted))?;
        let (entries, wakes) = replies.split_at(reads.len());
        for (&(key, id), left) in claims.iter().zip(wakes) {
            match left {
                // A wake-up is pending: PTTL returns -2 only if the wake list does not exist.
                Value::Int(-1..) => {
                    self.client.request((Purpose::Watch, Some(key)), deadline, |connection| {
                        cmd("DEL").arg(wake_key(key, id)).exec(connection)
                    })?;
                    return Ok(Some(id));
                }
                Value::ServerError(err) => return Err(self.client.tracker_failed(key, &err.clone().into(), None)),
                _ => {}
            }
        }
        Ok(first_missing(&reads, entries))
    }

    /// Whether a read would be answered before the next renewal is due.
    fn has_time(&self, until: BootInstant) -> bool {
        until.left() > LEAST_WAIT + self.client.reply_margin()
    }

    /// When a read that is sent now times out.
    pub(super) fn check_ends(&self) -> BootInstant {
        BootInstant::now() + HOLDER_CHECK + self.client.reply_margin() * 3
    }
}

/// Returns the first claim if a reply was slow, so that it renews at once. Another read would delay the renewal.
fn urgent_renewal(claims: &[(&Key, ClaimId)]) -> Option<ClaimId> {
    claims.first().filter(|_| extended_wait::was_needed()).map(|(_, id)| *id)
}

fn first_missing(reads: &[PresenceRead], replies: &[Value]) -> Option<ClaimId> {
    reads.iter().zip(replies).find(|(read, reply)| read.shows_loss(reply)).map(|(read, _)| read.id)
}
