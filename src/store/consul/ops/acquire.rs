//! Acquires a key, and keeps a session ready while the claim waits.

use std::time::Duration;

use super::ClaimOperation;
use crate::claim::{AcquireRequest, AcquireResult, Entry, Limit, RenewResult};
use crate::clock::{BootInstant, ms, wall_ms};
use crate::key::Key;
use crate::store::StoreErrorKind::Config;
use crate::store::consul::client::{Client, Commit};
use crate::store::consul::layout::{Eligibility, HolderInfo, LAYOUT, MOST_SWEPT, Subtree};
use crate::store::{StoreError, StoreResult};
use crate::text::shown;
use crate::timing;

/// A waiter renews its session at an age of the ttl divided by this. `GRANT_AGE` applies before a run's grant, and
/// `DETACHED_AGE` before a grant to `rlock acquire`. At the default ttl a hand-over needs no renewal: 30/6 + 2 s asleep
/// < 30/4.
const WAITER_AGE: u32 = 6;
const GRANT_AGE: u32 = 4;
const DETACHED_AGE: u32 = 15;
/// How often a waiter with nobody ahead tries again at once after a lost race.
const RETRIES: u32 = 1;

impl Client {
    /// Fails if the holders of `key` have agreed on another number of permits than `limit`.
    pub(in crate::store::consul) fn check_limit(
        &mut self,
        key: &Key,
        limit: Limit,
        deadline: BootInstant,
    ) -> StoreResult<()> {
        let tree = self.read(&self.url.dir(key)?, None, deadline)?;
        match tree.admission(limit, wall_ms(), &[]) {
            Eligibility::OtherLimit(permits) => Err(other_limit(self, &tree, permits)),
            Eligibility::Beside(_) | Eligibility::Full => Ok(()),
        }
    }
}

fn other_limit(client: &Client, tree: &Subtree, permits: u32) -> StoreError {
    let name = &client.url;
    let path = shown(&tree.lock_key(), 120);
    Config.error(format!(
        "{name}: `{path}` is held with {permits} permits, and Consul needs all holders to agree; \
         pass --permits {permits}, or change it while nobody holds the key"
    ))
}

impl ClaimOperation<'_> {
    /// Tries to acquire the key. While the agent is rate-limiting, a waiter gets its last `Waiting` result again.
    pub(super) fn acquire_unless_throttled(&mut self, request: &AcquireRequest) -> StoreResult<AcquireResult> {
        if self.client.throttle.left(self.began).is_zero() {
            let result = self.acquire(request);
            if self.client.throttle.left(BootInstant::now()).is_zero() || result.is_ok() {
                self.client.throttle.answered();
                self.state.is_granted |= matches!(result, Ok(AcquireResult::Granted { .. }));
                return result;
            }
        }
        let Some(AcquireResult::Waiting { position, count, holders, .. }) = self.state.last_wait.clone() else {
            return Err(self.client.over_limit());
        };
        *self.poll_interval = self.client.throttle.left(BootInstant::now());
        Ok(AcquireResult::Waiting { position, next_expiry_ms: None, count, holders })
    }

    fn acquire(&mut self, request: &AcquireRequest) -> StoreResult<AcquireResult> {
        let mut delayed = Vec::new();
        let mut current = None;
        let mut losses = 0;
        if self.state.has_unanswered_request {
            // Check whether an earlier acquire request, which got no reply, was granted. Do so without a write, or this
            // retry would be even slower than that request.
            let fresh = self.new_holder(request)?;
            let tree = self.read()?;
            if let Some(held) = self.own(&tree).filter(|held| held.session == fresh.session && !held.revoked) {
                return Ok(self.granted(&held, &fresh));
            }
            current = Some(tree);
        }
        loop {
            // Use the cached state only to attempt a conditional write, never to report that the key is busy.
            let has_room =
                |tree: &Subtree| matches!(tree.admission(request.limit, wall_ms(), &[]), Eligibility::Beside(_));
            let cached = self.state.cached.take().filter(has_room);
            let tree = current.take().or(cached).map_or_else(|| self.read(), Ok)?;
            if let Some(held) = self.own(&tree) {
                return Ok(match self.renew(request.ttl_ms, false)? {
                    RenewResult::Renewed { left_ms, .. } => AcquireResult::Granted { token: held.claim.token, left_ms },
                    // The holder's session has just ended, so acquire from scratch.
                    RenewResult::Gone if !held.finished => continue,
                    RenewResult::Revoked | RenewResult::Gone => AcquireResult::Gone,
                });
            }
            if has_room(&tree) {
                let abandoned = tree.abandoned();
                delayed.extend(self.client.delayed(abandoned.get(MOST_SWEPT..).unwrap_or_default(), self.deadline)?);
            }
            let others = match tree.admission(request.limit, wall_ms(), &delayed) {
                Eligibility::Beside(others) => others,
                Eligibility::Full => {
                    self.state.queue.is_settled &= losses == 0;
                    return self.not_granted(request, &tree);
                }
                Eligibility::OtherLimit(permits) => return Err(other_limit(self.client, &tree, permits)),
            };
            let holder = self.new_holder(request)?;
            let extent = if request.limit.is_exclusive() { tree.lock_key() } else { self.dir.clone() };
            let mut ops = tree.admit(&holder, &others);
            ops.extend(self.state.queue.removal());
            match self.commit(extent, &ops)? {
                Commit::Done(tree) => {
                    let Some(held) = self.own(&tree) else { continue };
                    return Ok(self.granted(&held, &holder));
                }
                Commit::Delayed(keys) if keys.iter().any(|key| !delayed.contains(key)) => delayed.extend(keys),
                Commit::Delayed(_) => return self.not_granted(request, &tree),
                Commit::NoSession => self.state.session = None,
                // Go back to waiting after a lost race, since many waiters that kept retrying would overload the
                // server. The state is stale, so the first waiter's next blocking query returns at once.
                Commit::Conflict if request.wait && (losses == RETRIES || self.state.queue.ahead.is_some()) => {
                    self.state.queue.is_settled = false;
                    return self.not_granted(request, &tree);
                }
                Commit::Conflict => losses += 1,
            }
        }
    }

    /// Ends the claim's wait, and returns a grant with the token of `held` and the remaining lease of `fresh`.
    fn granted(&mut self, held: &HolderInfo, fresh: &HolderInfo) -> AcquireResult {
        self.state.awaits = None;
        self.state.queue.granted();
        AcquireResult::Granted { token: held.claim.token, left_ms: fresh.claim.until_ms - fresh.claim.since_ms }
    }

    /// Builds the holder entry to store for a grant. Its lease is what the session had left when this operation began.
    fn new_holder(&mut self, request: &AcquireRequest) -> StoreResult<HolderInfo> {
        // `acquire` needs a fresher session than a run, since no process renews its lease afterwards.
        let (session, renewed) = self.session(request, if request.process { GRANT_AGE } else { DETACHED_AGE })?;
        let AcquireRequest { id, limit, ttl_ms, process, metadata, .. } = request.clone();
        let since_ms = wall_ms();
        let until_ms = since_ms + ttl_ms.saturating_sub(ms(self.began.since(renewed)));
        let claim = Entry { id, limit, process, token: 0, since_ms, until_ms, ttl_ms, metadata };
        let lock_delay_ms = ms(self.client.url.lock_delay(Duration::from_millis(ttl_ms)));
        Ok(HolderInfo { rlock: LAYOUT, claim, session, lock_delay_ms, revoked: false, finished: false })
    }

    /// Returns the claim's session and its renewal time, at most ttl / `share` ago. Renews or creates it as needed.
    fn session(&mut self, request: &AcquireRequest, share: u32) -> StoreResult<(String, BootInstant)> {
        let ttl = Duration::from_millis(request.ttl_ms);
        let now = BootInstant::now();
        if let Some((session, renewed)) = self.state.session.clone() {
            if now.since(renewed) < ttl / share {
                return Ok((session, renewed));
            }
            if self.client.renew_session(&session, self.deadline)? {
                self.state.session = Some((session.clone(), now));
                return Ok((session, now));
            }
        }
        let delay = self.client.url.lock_delay(ttl);
        let session =
            self.client.create_session(&self.dir, ttl, delay, !request.limit.is_exclusive(), self.deadline)?;
        self.state.session = Some((session.clone(), now));
        Ok((session, now))
    }

    /// Returns `Busy` or `Waiting`. A waiter keeps a session ready, so that a hand-over need not create it.
    fn not_granted(&mut self, request: &AcquireRequest, tree: &Subtree) -> StoreResult<AcquireResult> {
        let now_ms = wall_ms();
        let holders = tree.holders(now_ms).map(|holder| holder.claim.clone()).collect();
        let count = tree.sessions(now_ms).count();
        if !request.wait {
            return self.end_session().map(|()| AcquireResult::Busy { count, holders });
        }
        self.state.awaits = Some(request.limit);
        // Choose when to poll: the session must be renewed, and nothing wakes a waiter when Consul's lock delay or a
        // holder's `--hold-at-least` ends.
        let is_delayed =
            self.state.queue.ahead.is_none() && tree.admission(request.limit, now_ms, &[]) != Eligibility::Full;
        let renewal = timing::renew_every(Duration::from_millis(request.ttl_ms));
        let interval =
            if is_delayed { timing::REFRESH } else { self.state.queue.poll_interval(self.client.http.round_trip()) };
        let finished = tree.holders(now_ms).filter(|holder| holder.finished);
        *self.poll_interval = interval.min(renewal).max(self.client.throttle.interval());
        let next_expiry_ms = finished.map(|holder| holder.claim.until_ms - now_ms).min();
        let result = AcquireResult::Waiting { position: 0, next_expiry_ms, count, holders };
        self.state.last_wait = Some(result.clone());
        self.session(request, WAITER_AGE).map(|_| result)
    }
}
