//! The stored state of a key, and its reconciliation with the processes that are actually alive.

use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize};

use super::backlog::Backlog;
use super::bystanders::Bystanders;
use super::extras::Extras;
use crate::claim::{
    AcquireRequest, Applied, ClaimId, ClaimOptions, Entry, EventKind, Memory, Op, Owner, RenewRequest, State,
};
use crate::clock::{ms, us, wall};
use crate::store::local::client::host::Host;
use crate::store::local::lasting;
use crate::store::local::wait::fifo::Fifos;
use crate::timing;

/// The greatest number in a state file. Up to here, every JSON parser represents integers exactly.
pub(super) const GREATEST: u64 = (1 << 53) - 1;
/// Describes a state file with a number above [`GREATEST`].
pub(super) const OUT_OF_RANGE: &str = "has numbers that are out of range";

/// The content of a key's state file.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::store::local) struct Saved {
    /// The boot id that the times refer to.
    pub(in crate::store::local) boot: String,
    pub(in crate::store::local) key: String,
    /// The wall-clock time at which the host booted, in microseconds, as computed when the state file was created.
    pub(super) origin_us: u64,
    /// The key's token, holders, recently ended claims and first waiters. Further waiters are in the queue file.
    pub(in crate::store::local) state: State,
    /// The order of the waiters in the queue file. In layout 1, which has no such file, it is absent or null.
    #[serde(default, deserialize_with = "null_as_empty")]
    pub(super) backlog: Backlog,
    #[serde(skip)]
    pub(super) extras: Extras,
    /// The holders that `state` lacks. Only [`Self::parse_for`] leaves any out.
    #[serde(skip)]
    pub(in crate::store::local) bystanders: Bystanders,
    /// The time until which the state file must be kept, because a paused claim may resume. That claim needs the last
    /// token to detect whether another claim has held the key meanwhile.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::store::local) keep_until_us: Option<u64>,
    #[serde(default, skip_serializing_if = "Memory::is_empty")]
    pub(in crate::store::local) memory: Memory,
}

impl Saved {
    pub(in crate::store::local) fn new(host: &Host, key: &str, token: u64) -> Self {
        let origin_us = us(wall()).saturating_sub(host.uptime_us());
        let state = State { last_token: token, ..State::default() };
        Self {
            boot: host.boot.to_owned(),
            key: key.to_owned(),
            origin_us,
            keep_until_us: None,
            state,
            backlog: Backlog::default(),
            extras: Extras::default(),
            bystanders: Bystanders::default(),
            memory: Memory::default(),
        }
    }

    /// What remains of a state file from an earlier boot: the last token and the highest build.
    pub(super) fn after_reboot(self, host: &Host) -> Self {
        let memory = Memory { highest: self.memory.highest, ..Memory::default() };
        Self { memory, ..Self::new(host, &self.key, self.state.last_token) }
    }

    pub(in crate::store::local) fn parse(text: &[u8]) -> serde_json::Result<Self> {
        let mut extras = Extras::default();
        let saved: Self = extras.parse(text)?;
        Ok(Self { extras, ..saved })
    }

    /// Like [`Self::parse`], but leaves out the bystanders of an operation on claim `id`.
    pub(super) fn parse_for(text: &Arc<Vec<u8>>, id: ClaimId, host: &Host) -> serde_json::Result<Self> {
        // An unknown member may contain anything, even text that looks like holders.
        if let Some((bystanders, rest)) = Bystanders::split(text, id, host)
            && let Ok(saved) = Self::parse(rest.as_bytes())
            && saved.extras.is_empty()
        {
            return Ok(Self { bystanders, ..saved });
        }
        Self::parse(text)
    }

    pub(in crate::store::local) fn encode(&self) -> Vec<u8> {
        if self.bystanders.count() == 0 {
            return self.extras.encode(self);
        }
        let mut rest = self.clone();
        let parsed = std::mem::take(&mut rest.state.holders);
        self.bystanders.encode(&parsed, &self.extras, &self.extras.encode(&rest))
    }

    /// Returns the state without waiters and ended claims, to rebuild a damaged file, if claim `id` holds exclusively.
    /// No other claim can change that part of the state.
    pub(in crate::store::local) fn into_backup(mut self, id: ClaimId) -> Option<Self> {
        self.state.queue = Vec::new();
        self.state.tombstones = Vec::new();
        self.backlog = Backlog::default();
        matches!(&self.state.holders[..], [held] if held.id == id && held.limit.is_exclusive()).then_some(self)
    }

    /// Merges in a copy of the state file that 0.1.0's first build could not read: its last token, and the holders
    /// for which `is_kept` is true.
    pub(super) fn merge(&mut self, ignored: Self, is_kept: impl Fn(ClaimId) -> bool) {
        self.state.last_token = self.state.last_token.max(ignored.state.last_token);
        if ignored.boot != self.boot {
            return;
        }
        let on_our_clock = |ms: u64| (ms + self.origin_us / 1000).saturating_sub(ignored.origin_us / 1000);
        let holders = ignored.state.holders.into_iter().filter(|held| is_kept(held.id) && !self.has_holder(held.id));
        let holders: Vec<_> = holders
            .map(|held| Entry { since_ms: on_our_clock(held.since_ms), until_ms: on_our_clock(held.until_ms), ..held })
            .collect();
        self.state.holders.splice(..0, holders);
    }

    /// Whether claim `id` is listed as a holder. Its lease may have expired.
    pub(super) fn has_holder(&self, id: ClaimId) -> bool {
        self.state.holders.iter().any(|held| held.id == id)
    }

    /// Whether every number is in the range that rlock writes, so that adding two cannot overflow.
    pub(super) fn is_valid(&self) -> bool {
        let State { last_token: token, holders, queue, tombstones } = &self.state;
        let mut others = tombstones.iter().map(|tombstone| tombstone.until_ms).chain([*token, self.origin_us]);
        holders.iter().chain(queue).all(is_in_range) && others.all(|n| n <= GREATEST) && self.backlog.is_valid()
    }

    pub(in crate::store::local) fn now_us(&self, host: &Host) -> u64 {
        self.origin_us + host.uptime_us()
    }

    /// Returns a claim whose process is alive, which proves that there was no reboot even if the boot id differs. A
    /// missing FIFO proves nothing: a power cut may keep the removal of a FIFO, and lose the release before it.
    pub(super) fn live_claim(&self, fifos: &Fifos) -> Option<&Entry> {
        let State { holders, queue, .. } = &self.state;
        holders.iter().chain(queue).find(|entry| entry.process && fifos.is_alive(entry.id))
    }

    /// Applies `op` to the key's state, after expiring claims whose processes have died. Also returns those claims.
    /// An error describes the damage to a holder.
    pub(in crate::store::local) fn apply(
        &mut self,
        op: &Op,
        fifos: &Fifos,
        now_us: u64,
    ) -> Result<(Applied, Vec<ClaimId>), String> {
        if let Op::Acquire(AcquireRequest { metadata, .. }) | Op::Renew(RenewRequest { metadata, .. }) = op
            && Owner::from_members(metadata).pause_at_most_ms.is_some()
        {
            self.keep_until_us = Some(now_us + us(timing::GREATEST_TTL + timing::LONGEST_PAUSE));
        }
        let may_queue = matches!(op, Op::Acquire(_)) && !self.has_holder(op.id());
        let requester = may_queue.then_some(op.id());
        let mut expired = self.prepare(op, fifos, requester, now_us)?;
        if may_queue && is_superseding(op) {
            // Remove dead superseding waiters from the whole queue, so that no build is refused in favour of a dead
            // build.
            let is_dead_rival =
                |waiter: &mut Entry| ClaimOptions::of(&waiter.metadata).supersede && fifos.is_dead(waiter.id);
            expired.extend(self.state.queue.extract_if(.., is_dead_rival).map(|waiter| waiter.id));
        }
        let mut applied = self.memory.apply(&mut self.state, op, now_us);
        // The operation may have granted the key to a dead process: repeat until the new holder is alive.
        while applied.events.last().is_some_and(|event| event.what == EventKind::Served) {
            let dead = self.prepare(op, fifos, None, now_us)?;
            if dead.is_empty() {
                break;
            }
            expired.extend(dead);
            let mut transaction = self.state.at(now_us);
            transaction.serve();
            applied.events.extend(transaction.events);
        }
        Ok((applied, expired))
    }

    /// Calls [`Self::expire_dead`]. If the bystanders could then change the outcome of `op`, includes them too.
    fn prepare(
        &mut self,
        op: &Op,
        fifos: &Fifos,
        requester: Option<ClaimId>,
        now_us: u64,
    ) -> Result<Vec<ClaimId>, String> {
        let mut expired = self.expire_dead(fifos, requester, now_us);
        let could_matter = || is_superseding(op) || self.bystanders.could_matter(&self.state, op, now_us / 1000);
        if self.bystanders.count() == 0 || !could_matter() {
            return Ok(expired);
        }
        let holders = self.bystanders.parse(&self.state.holders, &mut self.extras).map_err(|it| unreadable(&it))?;
        if !holders.iter().all(is_in_range) {
            return Err(OUT_OF_RANGE.into());
        }
        self.state.holders = holders;
        self.bystanders = Bystanders::default();
        expired.extend(self.expire_dead(fifos, requester, now_us));
        Ok(expired)
    }

    /// Expires the leases of dead holders. Removes the dead waiters at the head of the queue and those directly ahead
    /// of `requester`, which then watches the nearest live one. Returns the claims expired.
    pub(in crate::store::local) fn expire_dead(
        &mut self,
        fifos: &Fifos,
        requester: Option<ClaimId>,
        now_us: u64,
    ) -> Vec<ClaimId> {
        let is_dead = |entry: &Entry| entry.process && fifos.is_dead(entry.id);
        let State { holders, queue, .. } = &mut self.state;
        let mut expired = Vec::new();
        lasting::expire_unseen(holders, fifos, now_us / 1000);
        for held in holders.iter_mut().filter(|held| is_dead(held)) {
            lasting::make_timed(held);
            held.until_ms = held.until_ms.min(now_us / 1000);
            expired.push(held.id);
        }
        while queue.first().is_some_and(is_dead) {
            expired.push(queue.remove(0).id);
        }
        let end = requester
            .map_or(0, |requester| queue.iter().position(|waiter| waiter.id == requester).unwrap_or(queue.len()));
        let start = queue[..end].iter().rposition(|waiter| !is_dead(waiter)).map_or(0, |live| live + 1);
        expired.extend(queue.drain(start..end).map(|waiter| waiter.id));
        expired
    }

    /// Removes the note that claim `id` has ended, which is needless once its last request was answered. Keeping it for
    /// a minute plus a ttl would grow a busy key's state file, which every operation reads and writes, to hundreds of
    /// KiB.
    pub(in crate::store::local) fn remove_tombstone(&mut self, id: ClaimId) {
        let holds = self.has_holder(id);
        self.state.tombstones.retain(|tombstone| tombstone.id != id || holds);
        self.memory.displaced.retain(|displaced| displaced.claim != id);
    }

    /// Limits the note that claim `id` has ended to a minute from `now_us`, unless the claim still holds the key.
    pub(in crate::store::local) fn shorten_tombstone(&mut self, id: ClaimId, now_us: u64) {
        let holds = self.has_holder(id);
        for tombstone in self.state.tombstones.iter_mut().filter(|tombstone| tombstone.id == id && !holds) {
            tombstone.until_ms = tombstone.until_ms.min(now_us / 1000 + ms(timing::TOMBSTONE));
        }
    }

    /// Forgets the ended claims whose leases would have expired by now. They are kept only to refuse late requests.
    pub(in crate::store::local) fn remove_spare_tombstones(&mut self, now_us: u64) {
        self.state.tombstones.retain(|tombstone| tombstone.until_ms > now_us / 1000 + ms(timing::TOMBSTONE));
    }

    /// Whether the state file contains only the last token, and no paused claim or later build needs it.
    pub(in crate::store::local) fn is_unused(&self, now_us: u64) -> bool {
        let State { holders, queue, tombstones, .. } = &self.state;
        let build_until_ms = self.memory.highest.as_ref().map(|it| it.at_ms.saturating_add(ms(timing::BUILD_KEPT_FOR)));
        let is_needed = self.keep_until_us >= Some(now_us) || build_until_ms >= Some(now_us / 1000);
        let may_return = self.memory.displaced.iter().any(|displaced| displaced.until_ms > now_us / 1000);
        holders.is_empty() && queue.is_empty() && tombstones.is_empty() && !is_needed && !may_return
    }
}

/// Describes a state file that cannot be parsed.
pub(super) fn unreadable(error: &serde_json::Error) -> String {
    format!("cannot be read: {error}")
}

fn null_as_empty<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Backlog, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

/// Whether `op` is for a run with `--supersede`, and so may remove other waiters from the queue.
pub(super) fn is_superseding(op: &Op) -> bool {
    matches!(op, Op::Acquire(request) if ClaimOptions::of(&request.metadata).supersede)
        || matches!(op, Op::Renew(request) if request.is_announcement())
}

/// Whether every number of a claim is in the range that rlock writes.
pub(super) fn is_in_range(entry: &Entry) -> bool {
    [entry.token, entry.since_ms, entry.until_ms, entry.ttl_ms].iter().all(|n| *n <= GREATEST)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::stored::assert_stored_as;

    #[test]
    fn a_state_keeps_its_stored_form() {
        assert_stored_as::<Saved>(
            r#"{"boot":"b","key":"k","origin_us":1,"state":$STATE,
                "backlog":{"runs":[[0,2]],"longest":3,"has_strays":true},"keep_until_us":4,"memory":$MEMORY}"#,
        );
    }
}
