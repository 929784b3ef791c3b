//! Wake-ups. A waiter watches the etcd entries that block it, and a holder its own entry; a claim without a watch
//! polls. A waiter is woken when a blocking entry is deleted, by a release or an expiry, or is replaced in a
//! [`hand_over`].
//!
//! A watch starts at the present, and a read then shows what happened before. A watch from a past revision could find
//! it compacted, and waits up to 100 ms for the server to catch up.

mod hand_over;

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use serde_json::Value;

use super::Etcd;
use super::client::api::{self, KeyValue, WatchResponse};
use super::layout::{self, Ticket, TicketState};
use crate::claim::ClaimId;
use crate::clock::BootInstant;
use crate::key::Key;
use crate::net::http::{self, Exchange};
use crate::store::StoreErrorKind::Indeterminate;
use crate::store::{StoreError, StoreResult};
use crate::timing;

/// A holder gets no watch once this many are open, since each takes a connection. A waiter is exempt: a run waits for
/// one key at a time.
const MOST_WATCHES: usize = 3;
/// How often a waiter checks that its watch has no unread event. An event read over two intervals after the last check
/// may be stale, as when rlock was stopped, and is only a hint. 2 × 250 ms is within an acquire's 600 ms timeout.
const QUIET_CHECK: Duration = Duration::from_millis(250);
/// How much each waiter ahead adds to the poll interval. The server sorts the whole list for each acquire request, so
/// this makes 200 waiters send 50 requests a second instead of 200.
const INTERVAL_PER_POSITION: Duration = Duration::from_millis(50);

/// The watch or polling state by which one claim learns of changes.
#[derive(Default)]
pub(super) struct Watcher {
    /// The etcd keys of the claims that block this claim, by creation revision. Empty for a holder.
    blockers: BTreeMap<i64, Vec<u8>>,
    watch: Option<Exchange>,
    /// When a claim without a watch next polls and tries to start a watch. `None` means at once.
    next_poll: Option<BootInstant>,
    was_woken: bool,
    /// The event that woke the claim, unless it may be stale.
    event: Option<KeyValue>,
}

impl Watcher {
    pub(super) fn wait_behind(&mut self, blockers: BTreeMap<i64, Vec<u8>>) {
        if blockers.len() > 1 && self.blockers.len() > 1 && self.watch.is_some() {
            // Keep the watch: it covers the whole queue, and no event has been consumed since the queue was read.
            self.blockers = blockers;
        } else if blockers != self.blockers {
            *self = Self { blockers, ..Self::default() };
        }
    }

    /// Whether the claim was woken since the last call, and had only one claim blocking it, so may now be first.
    pub(super) fn take_wake_up(&mut self) -> bool {
        mem::take(&mut self.was_woken) && self.blockers.len() == 1
    }

    pub(super) fn take_event(&mut self) -> Option<KeyValue> {
        self.event.take()
    }

    fn range(&self, key: &Key, id: ClaimId) -> Value {
        match self.blockers.values().collect::<Vec<_>>()[..] {
            [] => api::single(&layout::ticket_name(key, id)),
            [one] => api::single(one),
            _ => layout::tickets(key),
        }
    }

    /// Whether `kvs`, the content of the watched range, shows that a claim ahead of this waiter has left, or that this
    /// holder has lost its grant.
    fn is_woken_by_state(&self, kvs: &[KeyValue]) -> bool {
        if self.blockers.is_empty() {
            return !kvs.iter().any(is_granted);
        }
        !self.blockers.values().all(|name| kvs.iter().any(|kv| kv.key == *name && !layout::has_left(kv)))
    }

    fn is_woken_by_event(&self, kv: &KeyValue) -> bool {
        if self.blockers.is_empty() {
            !is_granted(kv)
        } else {
            layout::has_left(kv) && self.blockers.values().any(|name| *name == kv.key)
        }
    }
}

fn is_granted(kv: &KeyValue) -> bool {
    Ticket::parse(kv).is_some_and(|ticket| ticket.claim.state == TicketState::Granted)
}

impl Etcd {
    pub(super) fn await_wake_up(
        &mut self,
        claims: &[(&Key, ClaimId)],
        until: BootInstant,
    ) -> StoreResult<Option<ClaimId>> {
        match self.next_wake_up(claims, until) {
            Ok(Some((key, id))) => {
                self.claim_state(key, id).watcher.was_woken = true;
                Ok(Some(id))
            }
            Err(StoreError { kind: Indeterminate, .. }) if until.left().is_zero() => Ok(None),
            other => other.map(|_| None),
        }
    }

    /// Returns the time between a waiter's acquire requests, which renew its lease. The watch reports others' expiries.
    pub(super) fn poll_interval(&self, position: usize) -> Duration {
        let ahead = u32::try_from(position.saturating_sub(1)).unwrap_or(u32::MAX);
        // Poll a slow server less often: 200 waiters then have 1/4 + 1/8 + … + 1/800 = 1.5 requests in flight.
        (timing::REFRESH + INTERVAL_PER_POSITION.max(self.queued_after * 4) * ahead)
            .min(timing::renew_every(self.waiter_ttl))
    }

    /// Closes all watches after a failed request, since the member that serves them may be frozen.
    pub(super) fn close_watches(&mut self) {
        for Watcher { watch, next_poll, .. } in self.claims.values_mut().map(|state| &mut state.watcher) {
            *watch = None;
            *next_poll = None;
        }
    }

    fn next_wake_up<'a>(
        &mut self,
        claims: &[(&'a Key, ClaimId)],
        until: BootInstant,
    ) -> StoreResult<Option<(&'a Key, ClaimId)>> {
        let mut quiet_at = BootInstant::now();
        while !until.left().is_zero() {
            let deadline = self.request_deadline(until);
            let by_claim = claims
                .iter()
                .filter_map(|&(key, id)| Some(((key, id), &self.claims.get(&layout::ticket_name(key, id))?.watcher)));
            let (listeners, watches): (Vec<_>, Vec<_>) =
                by_claim.clone().filter_map(|(claim, watcher)| Some((claim, watcher.watch.as_ref()?))).unzip();
            let quiet_check = by_claim
                .clone()
                .any(|(_, watcher)| !watcher.blockers.is_empty())
                .then(|| BootInstant::now() + QUIET_CHECK);
            let polled =
                by_claim.filter(|(_, watcher)| watcher.watch.is_none()).min_by_key(|(_, watcher)| watcher.next_poll);
            let due = polled.map_or(until, |(_, watcher)| watcher.next_poll.unwrap_or_else(BootInstant::now));
            let woken = if let Some(((key, id), _)) = polled
                && due.left().is_zero()
            {
                self.poll(key, id, watches.len(), deadline).inspect_err(|_| self.close_watches())?.then_some((key, id))
            } else {
                let wake_at = due.min(until).min(quiet_check.unwrap_or(until));
                let ready = http::first_ready(&watches, &self.client.cancel, wake_at);
                let Some((key, id)) = ready.map_err(|_| StoreError::cancelled())?.map(|at| listeners[at]) else {
                    quiet_at = wake_at;
                    continue;
                };
                let is_woken = self.read_watch(key, id, until)?;
                if BootInstant::now() > quiet_at + QUIET_CHECK * 2 {
                    self.claim_state(key, id).watcher.event = None;
                }
                is_woken.then_some((key, id))
            };
            if woken.is_some() {
                return Ok(woken);
            }
        }
        Ok(None)
    }

    /// Tries to start a watch, then reads its range. `open` counts existing watches. Returns whether to wake the claim.
    fn poll(&mut self, key: &Key, id: ClaimId, open: usize, deadline: BootInstant) -> StoreResult<bool> {
        let watcher = &mut self.claim_state(key, id).watcher;
        watcher.next_poll = Some(BootInstant::now() + timing::REFRESH);
        let range = watcher.range(key, id);
        let waits = !watcher.blockers.is_empty();
        let first = watcher.blockers.keys().next().copied().unwrap_or(0);
        let last = watcher.blockers.keys().next_back().copied().unwrap_or(0);
        let request = api::with(
            range.clone(),
            [("filters", (watcher.blockers.len() > 1).then_some("NOPUT").into_iter().collect())],
        );
        let may_watch = waits || open < MOST_WATCHES;
        let watch = if may_watch { self.start_watch(&request, BootInstant::now() + deadline.left() / 2) } else { None };
        let found = self.client.range(&api::created_between(range, first, last), deadline)?;
        let watcher = &mut self.claim_state(key, id).watcher;
        watcher.watch = watch;
        Ok(watcher.is_woken_by_state(&found.kvs))
    }

    /// Starts a watch and waits for the server to confirm it. Returns `None` on any failure, and the claim then polls.
    fn start_watch(&mut self, request: &Value, deadline: BootInstant) -> Option<Exchange> {
        let mut watch = self.client.watch(request, deadline).ok()?;
        let line = watch.line(deadline).ok()??;
        (!WatchResponse::parse(&line).canceled).then_some(watch)
    }

    /// Reads a line from the claim's watch, and returns whether that wakes it.
    fn read_watch(&mut self, key: &Key, id: ClaimId, until: BootInstant) -> StoreResult<bool> {
        let watcher = &mut self.claim_state(key, id).watcher;
        let Some(watch) = &mut watcher.watch else { return Ok(false) };
        let Some(line) = watch.line(until.min(BootInstant::now() + timing::FIRST_PAUSE)).transpose() else {
            return Ok(false);
        };
        let response = WatchResponse::parse(&line.unwrap_or_default());
        if response.canceled {
            watcher.watch = None;
        }
        let mut changes = response.events.iter().map(|event| &event.kv);
        watcher.event = changes.clone().find(|kv| watcher.is_woken_by_event(kv)).cloned();
        let is_woken = watcher.event.is_some();
        // The claim ahead has just been granted the key, so this one is next. Look up the waiter behind this one while
        // there is time, to hand the key over to it later.
        if !is_woken && !watcher.blockers.is_empty() && changes.any(is_granted) {
            self.find_successor(key, id, self.request_deadline(until)).inspect_err(|_| self.close_watches())?;
        }
        Ok(is_woken)
    }

    fn request_deadline(&self, until: BootInstant) -> BootInstant {
        until.min(BootInstant::now() + timing::waiter_try_limit(self.client.round_trip(), false))
    }
}
