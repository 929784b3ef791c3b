//! Claims that are held together or not at all: acquired in order, all lost if one is lost, released in reverse. The
//! rest of a run sees one claim, whose lease is the shortest of all.

#[cfg(test)]
mod simulator;

use std::collections::HashMap;
use std::mem;
use std::time::Duration;

use super::message::{AcquireFailure, ClaimCommand, ClaimEvent, Release};
use crate::clock::BootInstant;
use crate::store::StoreError;
use crate::timing;

#[doc(hidden)]
pub use crate::compat::in_lock_set::*;

/// What a lock set needs done.
#[derive(Debug)]
pub enum LockSetAction {
    /// Send this member a command.
    Order(usize, ClaimCommand),
    /// Pass this event, which concerns this member, to the rest of the run.
    Tell(usize, ClaimEvent),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MemberState {
    /// Not requested yet.
    Pending,
    Acquiring,
    Held(Grant),
    Lost,
    Over,
}

/// A member's lease: the last answered request was `sent` then and had `left`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Grant {
    token: u64,
    sent: BootInstant,
    left: Duration,
    ttl: Duration,
}

impl Grant {
    /// The same deadline as a lease of the shorter `ttl`. Members differ in ttl if some are adopted.
    fn as_lease_of(self, ttl: Duration) -> Self {
        let extra_margin = timing::margin(self.ttl).saturating_sub(timing::margin(ttl));
        let end = (self.sent + self.left.min(self.ttl)).before(extra_margin);
        let left = end.since(self.sent).min(ttl);
        Self { sent: end.before(left), left, ttl, ..self }
    }
}

/// The state of a set of claims.
#[derive(Debug)]
pub struct LockSet {
    members: Vec<MemberState>,
    /// The members in the order of acquiring.
    acquire_order: Vec<usize>,
    /// This many members, from the first, are released only once all others are over.
    first_level: usize,
    /// Since when every member holds, if an overdue renewal delayed the start.
    delayed_since: Option<BootInstant>,
    /// How long a held member's store may be silent while later members wait.
    store_timeout: Duration,
    /// Why the lock set gave up, and because of which member.
    failure: Option<(usize, AcquireFailure)>,
    /// The rest of the run was told of the grant.
    is_granted: bool,
    is_lost: bool,
    /// The members were told to give up or release.
    is_ending: bool,
    /// The worst release so far, and whose it was.
    release: (usize, Release),
    /// Warnings that wait for the grant.
    deferred: Vec<LockSetAction>,
    /// The members whose provisional lease is yet to get this ttl.
    extensions: HashMap<usize, Duration>,
}

impl LockSet {
    /// A lock set of `count` members, named by their indices, which are also the order of acquiring unless
    /// [`Self::sorted_by`] changes it. The first is already acquiring.
    pub fn of(count: usize, store_timeout: Duration) -> Self {
        let mut members = vec![MemberState::Pending; count];
        members[0] = MemberState::Acquiring;
        Self {
            members,
            acquire_order: (0..count).collect(),
            first_level: 0,
            delayed_since: None,
            store_timeout,
            failure: None,
            is_granted: false,
            is_lost: false,
            is_ending: false,
            release: (0, Release::Done),
            deferred: Vec::new(),
            extensions: HashMap::new(),
        }
    }

    /// Marks the first `count` members as those of `--local-first`. They are released last, or the host's next waiter
    /// would find this run in its way on the server, and `--hold-at-least` does not keep them.
    #[must_use]
    pub fn with_first_level(self, count: usize) -> Self {
        Self { first_level: count, ..self }
    }

    /// Acquires the members by `key`, and those of one key by level. Acquiring a whole level first would deadlock with
    /// a run that holds `a` and then nests a `--local-first` run on `b`.
    #[must_use]
    pub fn sorted_by<K: Ord>(mut self, key: impl Fn(usize) -> K) -> Self {
        self.acquire_order.sort_by_key(|index| key(*index));
        self.members.swap(0, self.acquire_order[0]);
        self
    }

    /// The member that acquires without waiting for [`ClaimCommand::Ask`].
    pub fn first(&self) -> usize {
        self.acquire_order[0]
    }

    /// Whether every member that held has had its release answered.
    pub fn has_released_all(&self) -> bool {
        !self.members.iter().any(|member| matches!(member, MemberState::Held(_)))
            && !matches!(self.release.1, Release::Unanswered(_))
    }

    /// At the grant, each member's fencing token.
    pub fn tokens(&self) -> Vec<u64> {
        self.grants().map(|grant| grant.token).collect()
    }

    /// The shortest ttl in force, if every member holds.
    pub(super) fn ttl(&self) -> Option<Duration> {
        self.lease().map(|lease| lease.ttl)
    }

    /// The member at `index` has been told to renew for the longer `ttl`.
    pub(super) fn expect_extension(&mut self, index: usize, ttl: Duration) {
        self.extensions.insert(index, ttl);
    }

    pub(super) fn is_extended(&self) -> bool {
        self.extensions.is_empty()
    }

    /// Takes a member's event.
    pub fn on_event(&mut self, index: usize, event: ClaimEvent, now: BootInstant) -> Vec<LockSetAction> {
        match (event, self.members[index]) {
            (ClaimEvent::Granted { number: token, sent, left, ttl }, _) => {
                self.members[index] = MemberState::Held(Grant { token, sent, left, ttl });
                let next =
                    self.acquire_order.iter().copied().find(|index| self.members[*index] == MemberState::Pending);
                let Some(next) = next else { return self.start(index, now) };
                self.members[next] = MemberState::Acquiring;
                vec![LockSetAction::Order(next, ClaimCommand::Ask)]
            }
            (ClaimEvent::Renewed { sent, left, restored }, MemberState::Held(grant)) => {
                let is_extended = self.extensions.get(&index).is_some_and(|ttl| timing::is_full_lease(left, *ttl));
                let ttl = if is_extended { self.extensions.remove(&index) } else { None }.unwrap_or(grant.ttl);
                self.members[index] = MemberState::Held(Grant { sent, left, ttl, ..grant });
                match self.lease() {
                    Some(Grant { sent, left, .. }) if self.is_granted => {
                        vec![LockSetAction::Tell(index, ClaimEvent::Renewed { sent, left, restored })]
                    }
                    _ => self.start(index, now),
                }
            }
            (ClaimEvent::NotRenewed(error), MemberState::Held(grant)) if !self.is_granted => {
                // The store has been silent only since the renewal was due.
                let after = now.since(grant.sent + timing::renew_every(grant.ttl));
                let failure = AcquireFailure::Silent { after, last: StoreError::Indeterminate(error) };
                if after >= self.store_timeout { self.give_up(index, failure, now) } else { Vec::new() }
            }
            (event @ (ClaimEvent::ShortTtl(_) | ClaimEvent::ClockJumped(_)), _) if !self.is_granted => {
                self.deferred.push(LockSetAction::Tell(index, event));
                Vec::new()
            }
            (ClaimEvent::Lost(loss, status), _) => {
                self.members[index] = MemberState::Lost;
                let was_lost = self.is_lost;
                self.is_lost = true;
                match (self.is_granted, was_lost) {
                    (true, false) => vec![LockSetAction::Tell(index, ClaimEvent::Lost(loss, status))],
                    (true, true) => Vec::new(),
                    (false, _) => self.give_up(index, AcquireFailure::Lost(loss, status), now),
                }
            }
            (ClaimEvent::NotObtained(failure), _) => {
                self.members[index] = MemberState::Over;
                self.give_up(index, failure, now)
            }
            (ClaimEvent::Released(release), _) => {
                self.members[index] = MemberState::Over;
                if severity(&release) > severity(&self.release.1) {
                    self.release = (index, release);
                }
                self.finish_if_over(now)
            }
            (ClaimEvent::Renewed { .. }, _) => Vec::new(),
            (other, _) => vec![LockSetAction::Tell(index, other)],
        }
    }

    /// Passes the run's command to the members, last first. After [`ClaimCommand::Leave`], held members send no more
    /// events.
    pub fn on_command(&mut self, command: ClaimCommand) -> Vec<LockSetAction> {
        self.is_ending = true;
        for member in &mut self.members {
            // A member that has begun to acquire reports its own end.
            if *member == MemberState::Pending || command == ClaimCommand::Leave && *member != MemberState::Acquiring {
                *member = MemberState::Over;
            }
        }
        if command == ClaimCommand::Leave || self.is_over_from(self.first_level) {
            self.first_level = 0;
        }
        (self.first_level..self.members.len()).rev().map(|index| LockSetAction::Order(index, command)).collect()
    }

    /// Announces the grant if every member holds. The other leases must be as fresh as a single claim's would be, so an
    /// overdue renewal delays the start.
    fn start(&mut self, index: usize, now: BootInstant) -> Vec<LockSetAction> {
        let is_fresh = |grant: &Grant| now.since(grant.sent) < timing::renew_every(grant.ttl);
        let is_ready = |(other, member): (usize, &MemberState)| match member {
            MemberState::Held(grant) => other == index || is_fresh(grant),
            _ => false,
        };
        if self.failure.is_some() {
            return Vec::new();
        }
        let Some(Grant { token, sent, left, ttl }) = self.lease() else { return Vec::new() };
        if !self.members.iter().enumerate().all(is_ready) {
            return self.delay(index, now);
        }
        self.is_granted = true;
        self.deferred.insert(0, LockSetAction::Tell(index, ClaimEvent::Granted { number: token, sent, left, ttl }));
        mem::take(&mut self.deferred)
    }

    /// Where keys are renewed one by one, one may always be overdue on a slow connection. That must not block them for
    /// ever.
    fn delay(&mut self, index: usize, now: BootInstant) -> Vec<LockSetAction> {
        let after = now.since(*self.delayed_since.get_or_insert(now));
        if after < self.store_timeout {
            return Vec::new();
        }
        let last = StoreError::Unavailable("the store is too slow to renew all keys in time; raise --ttl".into());
        self.give_up(index, AcquireFailure::Silent { after, last }, now)
    }

    fn grants(&self) -> impl Iterator<Item = Grant> {
        self.members.iter().filter_map(|member| if let MemberState::Held(grant) = member { Some(*grant) } else { None })
    }

    /// The lease that ends first, in terms of the shortest ttl; `None` unless every member holds.
    fn lease(&self) -> Option<Grant> {
        if self.grants().count() < self.members.len() {
            return None;
        }
        let ttl = self.grants().map(|grant| grant.ttl).min()?;
        self.grants().map(|grant| grant.as_lease_of(ttl)).min_by_key(|grant| grant.sent + grant.left)
    }

    fn give_up(&mut self, index: usize, failure: AcquireFailure, now: BootInstant) -> Vec<LockSetAction> {
        self.failure.get_or_insert((index, failure));
        let mut actions = if self.is_ending { Vec::new() } else { self.on_command(ClaimCommand::give_up(now)) };
        actions.extend(self.finish_if_over(now));
        actions
    }

    fn is_over_from(&self, first: usize) -> bool {
        self.members[first..].iter().all(|member| *member == MemberState::Over)
    }

    /// After a member's final event: releases the first level if its turn has come, or announces the end.
    fn finish_if_over(&mut self, now: BootInstant) -> Vec<LockSetAction> {
        if !self.is_over_from(self.first_level) {
            return Vec::new();
        }
        if !self.is_over_from(0) {
            let first_level = mem::take(&mut self.first_level);
            return (0..first_level)
                .rev()
                .map(|index| LockSetAction::Order(index, ClaimCommand::give_up(now)))
                .collect();
        }
        if self.is_granted {
            return vec![LockSetAction::Tell(self.release.0, ClaimEvent::Released(self.release.1.clone()))];
        }
        let (index, failure) = self.failure.take().unwrap_or((0, AcquireFailure::GivenUp));
        vec![LockSetAction::Tell(index, ClaimEvent::NotObtained(failure))]
    }
}

/// Ranks releases; the lock set reports the worst.
fn severity(release: &Release) -> u8 {
    match release {
        Release::Done => 0,
        Release::Kept { .. } => 1,
        Release::NotOurs => 2,
        Release::Unanswered(_) => 3,
    }
}
