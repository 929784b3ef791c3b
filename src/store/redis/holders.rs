//! Lets holders notice at once that the server has lost their claims, or has gone away.
//!
//! With `CLIENT TRACKING` the server reports a deletion, an eviction and a flush, as well as a wake-up. Either way the
//! keys are read every second, which also reveals a server that has fallen silent.

use std::time::Duration;

use redis::{Cmd, Value, cmd};

use super::recovery::WitnessKind;
use super::rights::Purpose;
use super::script::{entry, side_key, wake_key};
use super::wait::{LEAST_WAIT, sleep};
use super::watch::Watch;
use super::{ClaimState, Redis};
use crate::claim::ClaimId;
use crate::clock::Boot;
use crate::key::Key;
use crate::net::stream::Abort;
use crate::store::{Reply, StoreError};

/// How often a holder reads its keys: a third of the default grace.
pub(super) const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The rest after a reported change that left the claims in place: every shared holder hears of the others' renewals.
const AFTER_OTHERS_CHANGE: Duration = Duration::from_millis(500);

/// What a read of the holders' keys found.
enum Found {
    Nothing,
    /// This claim is not stored any more.
    Missing(ClaimId),
    /// The claim at this index has a wake-up.
    Woken(usize),
}

impl Redis {
    /// Waits for a wake-up or a loss on a tracking connection. Returns `None` if there is none to be had, or if one of
    /// the claims does not hold.
    pub(super) fn track_holders(&mut self, claims: &[(&Key, ClaimId)], until: Boot) -> Reply<Option<Option<ClaimId>>> {
        let reads = self.presence_reads(claims);
        if reads.len() < claims.len() || self.fallback.is_on(Boot::now()) || !self.has_time(until) {
            return Ok(None);
        }
        if matches!(self.tracker, Watch::Unset) {
            self.tracker = self.tracking(until.min(self.check_ends()))?;
        }
        if !matches!(self.tracker, Watch::Tracking(..)) {
            return Ok(None);
        }
        self.listener = None;
        let mut was_told = false;
        while self.has_time(until) {
            match self.read_tracked(claims, &reads, until)? {
                Found::Missing(id) => return Ok(Some(Some(id))),
                Found::Woken(at) => return self.take_wake_up(claims[at], until).map(|id| Some(Some(id))),
                Found::Nothing if was_told => sleep(&self.cancel, until.min(Boot::now() + AFTER_OTHERS_CHANGE))?,
                Found::Nothing => {}
            }
            let Watch::Tracking(wire, _) = &mut self.tracker else { break };
            was_told = match wire.await_push(until.min(Boot::now() + CHECK_EVERY)) {
                Ok(()) => true,
                Err(Abort::Late) => false,
                Err(Abort::Cancelled) => return Err(StoreError::Cancelled),
            };
        }
        sleep(&self.cancel, until).map(|()| Some(None))
    }

    /// The first of the holders among `claims` that is not stored any more.
    pub(super) fn missing_holder(&mut self, claims: &[(&Key, ClaimId)], until: Boot) -> Reply<Option<ClaimId>> {
        let reads = self.presence_reads(claims);
        if reads.is_empty() || !self.has_time(until) {
            return Ok(None);
        }
        let by = until.min(self.check_ends());
        let commands = reads.iter().map(|(_, read)| read);
        let replies = self.request((Purpose::Watch, Some(claims[0].0)), by, |wire| wire.pipeline(commands.clone()))?;
        Ok(first_missing(&reads, &replies))
    }

    /// For each claim that holds, the read of its entry.
    fn presence_reads(&self, claims: &[(&Key, ClaimId)]) -> Vec<(ClaimId, Cmd)> {
        let read = |&(key, id): &(&Key, ClaimId)| {
            let holds = self.standing.get(&id) == Some(&ClaimState::Holds);
            let witness = self.witnesses.of(id, Boot::now()).filter(|it| holds && it.kind == WitnessKind::Own)?;
            let read = if witness.holders[0].limit.is_exclusive() {
                cmd("GET").arg(key.as_str()).clone()
            } else {
                cmd("HGET").arg(side_key(key, "holders")).arg(id.to_string()).clone()
            };
            Some((id, read))
        };
        claims.iter().filter_map(read).collect()
    }

    /// Reads the entries and the wake lists, which makes the server report their next change.
    fn read_tracked(&mut self, claims: &[(&Key, ClaimId)], reads: &[(ClaimId, Cmd)], until: Boot) -> Reply<Found> {
        let by = until.min(self.check_ends());
        let Watch::Tracking(wire, _) = &mut self.tracker else { return Ok(Found::Nothing) };
        let wakes: Vec<_> = claims.iter().map(|(key, id)| cmd("PTTL").arg(wake_key(key, *id)).clone()).collect();
        let context = self.connector.context(Some(claims[0].0), Purpose::Watch);
        let replies = wire.until(by).pipeline(reads.iter().map(|(_, read)| read).chain(&wakes));
        let replies = replies.map_err(|err| context.explain(&err, wire.aborted()));
        let replies = replies.inspect_err(|_| self.tracker = Watch::Unset)?;
        let (entries, wakes) = replies.split_at(reads.len());
        // A missing key is -2.
        let woken = wakes.iter().position(|left| matches!(left, Value::Int(-1..)));
        if let Some(Value::ServerError(err)) = wakes.iter().find(|left| matches!(left, Value::ServerError(_))) {
            self.tracker = Watch::Unset;
            return Err(context.explain(&err.clone().into(), None));
        }
        Ok(woken.map(Found::Woken).or(first_missing(reads, entries).map(Found::Missing)).unwrap_or(Found::Nothing))
    }

    fn take_wake_up(&mut self, (key, id): (&Key, ClaimId), until: Boot) -> Reply<ClaimId> {
        let by = until.min(self.check_ends());
        self.request((Purpose::Watch, Some(key)), by, |wire| cmd("DEL").arg(wake_key(key, id)).exec(wire))?;
        Ok(id)
    }

    /// Whether a read would be answered before the next renewal is due.
    fn has_time(&self, until: Boot) -> bool {
        until.left() > LEAST_WAIT + self.spare()
    }

    /// When a read that is sent now times out.
    pub(super) fn check_ends(&self) -> Boot {
        Boot::now() + CHECK_EVERY + self.spare() * 3
    }
}

/// An error other than WRONGTYPE says nothing about the claim.
fn first_missing(reads: &[(ClaimId, Cmd)], replies: &[Value]) -> Option<ClaimId> {
    let is_missing = |id: ClaimId, reply: &Value| match reply {
        Value::ServerError(err) => err.code() == "WRONGTYPE",
        reply => entry(reply).is_none_or(|stored| stored.id != id),
    };
    reads.iter().zip(replies).find(|((id, _), reply)| is_missing(*id, reply)).map(|((id, _), _)| *id)
}
