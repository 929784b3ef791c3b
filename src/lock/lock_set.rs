//! Claims that are held together or not at all: acquired in order, all lost if one is lost, released in reverse. The
//! rest of a run sees one claim, whose lease is the shortest of all.

#[cfg(test)]
mod simulator;

use std::collections::HashMap;
use std::mem;
use std::time::Duration;

use super::message::{AcquireFailure, ClaimCommand, ClaimEvent, Release};
use crate::clock::BootInstant;
use crate::store::StoreErrorKind::{Indeterminate, Unavailable};
use crate::timing;

/// An action that the caller must carry out for a lock set.
#[derive(Debug)]
pub(crate) enum LockSetAction {
    /// Send this claim a command.
    Order(usize, ClaimCommand),
    /// Pass this event, which concerns this claim, to the rest of the run.
    Tell(usize, ClaimEvent),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MemberState {
    /// Not requested yet.
    Pending,
    Acquiring,
    Held(Grant),
    Lost,
    /// The claim is no longer needed, and the others go on without it.
    Forgotten,
    Over,
}

impl MemberState {
    fn grant(&self) -> Option<Grant> {
        if let Self::Held(grant) = self { Some(*grant) } else { None }
    }
}

/// A claim's lease: when its last answered request was `sent`, and how much of the lease was `left`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Grant {
    token: u64,
    sent: BootInstant,
    left: Duration,
    ttl: Duration,
}

impl Grant {
    /// Converts the grant to a lease of the shorter `ttl` with the same deadline. Adopted claims may have other ttls.
    fn as_lease_of(self, ttl: Duration) -> Self {
        let extra_margin = timing::margin(self.ttl).saturating_sub(timing::margin(ttl));
        let end = (self.sent + self.left.min(self.ttl)).before(extra_margin);
        let left = end.since(self.sent).min(ttl);
        Self { sent: end.before(left), left, ttl, ..self }
    }
}

/// The state of a set of claims.
#[derive(Debug)]
pub(crate) struct LockSet {
    members: Vec<MemberState>,
    /// The claims in the order of acquiring.
    acquire_order: Vec<usize>,
    /// The number of leading claims (turns, and the local claims of `--local-first`) that are released only after all
    /// others.
    first_level: usize,
    /// When an overdue renewal first delayed the command's start although every claim held.
    delayed_since: Option<BootInstant>,
    /// How long a held claim's store may be silent while later claims wait.
    store_timeout: Duration,
    /// Why the lock set gave up, and because of which claim.
    failure: Option<(usize, AcquireFailure)>,
    /// Whether the grant has been reported to the rest of the run.
    is_granted: bool,
    is_lost: bool,
    /// Whether the claims have been ordered to give up or release.
    is_ending: bool,
    /// The worst result of a release so far, with the index of its claim.
    release: (usize, Release),
    /// The claims whose release got no answer.
    unreleased: Vec<usize>,
    /// Warnings that are reported only once the set is granted.
    deferred: Vec<LockSetAction>,
    /// The full ttl of each claim whose short initial lease is still being extended.
    extensions: HashMap<usize, Duration>,
}

impl LockSet {
    /// A lock set of `count` claims, named by their indices, which are also the order of acquiring unless
    /// [`Self::sorted_by`] changes it. The first is already acquiring.
    pub(crate) fn of(count: usize, store_timeout: Duration) -> Self {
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
            unreleased: Vec::new(),
            deferred: Vec::new(),
            extensions: HashMap::new(),
        }
    }

    /// Declares the first `count` claims to be turns or local claims of `--local-first`. They are released last, or the
    /// host's next waiter would find this run in its way on the server, and `--hold-at-least` does not keep them.
    #[must_use]
    pub(crate) fn with_first_level(self, count: usize) -> Self {
        Self { first_level: count, ..self }
    }

    /// Orders the claims by `key`, with a key's local claim before its remote claim. Acquiring all local claims first
    /// would deadlock with a run that holds `a` and then nests a `--local-first` run on `b`.
    #[must_use]
    pub(crate) fn sorted_by<K: Ord>(mut self, key: impl Fn(usize) -> K) -> Self {
        self.acquire_order.sort_by_key(|index| key(*index));
        self.members.swap(0, self.acquire_order[0]);
        self
    }

    /// The claim that acquires without waiting for [`ClaimCommand::Acquire`].
    pub(crate) fn first(&self) -> usize {
        self.acquire_order[0]
    }

    /// Whether every claim that held has had its release answered.
    pub(crate) fn has_released_all(&self) -> bool {
        !self.members.iter().any(|member| matches!(member, MemberState::Held(_))) && self.unreleased.is_empty()
    }

    /// Whether the claim at `index` held, and its release got no answer.
    pub(super) fn is_unreleased(&self, index: usize) -> bool {
        self.unreleased.contains(&index)
    }

    /// The fencing token of each claim; `None` for one that does not hold.
    pub(crate) fn tokens(&self) -> Vec<Option<u64>> {
        self.members.iter().map(|member| Some(member.grant()?.token)).collect()
    }

    /// The shortest ttl in force, if every claim holds.
    pub(super) fn ttl(&self) -> Option<Duration> {
        self.lease().map(|lease| lease.ttl)
    }

    /// When the request for the lease that ends first was sent, and how much of that lease was left, if every claim
    /// holds.
    pub(super) fn last_renewal(&self) -> Option<(BootInstant, Duration)> {
        self.lease().map(|lease| (lease.sent, lease.left))
    }

    /// Ends the claim at `index` with `command`, and takes it out of the set: neither its lease nor its loss counts any
    /// more.
    pub(super) fn forget(&mut self, index: usize, command: ClaimCommand) -> Vec<LockSetAction> {
        self.members[index] = MemberState::Forgotten;
        self.is_lost = self.members.contains(&MemberState::Lost);
        vec![LockSetAction::Order(index, command)]
    }

    /// Notes that the claim at `index` has been ordered to renew with the longer `ttl`.
    pub(super) fn expect_extension(&mut self, index: usize, ttl: Duration) {
        self.extensions.insert(index, ttl);
    }

    pub(super) fn is_extended(&self) -> bool {
        self.extensions.is_empty()
    }

    /// Handles an event of the claim at `index`, and returns the resulting actions.
    pub(crate) fn on_event(&mut self, index: usize, event: ClaimEvent, now: BootInstant) -> Vec<LockSetAction> {
        match (event, self.members[index]) {
            (_, MemberState::Forgotten) => Vec::new(),
            (ClaimEvent::Granted { token, sent, left, ttl }, _) => {
                self.members[index] = MemberState::Held(Grant { token, sent, left, ttl });
                let next =
                    self.acquire_order.iter().copied().find(|index| self.members[*index] == MemberState::Pending);
                let Some(next) = next else { return self.start(index, now) };
                self.members[next] = MemberState::Acquiring;
                vec![LockSetAction::Order(next, ClaimCommand::Acquire)]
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
            (ClaimEvent::NotRenewed(error), MemberState::Held(grant)) => self.not_renewed(index, grant, error, now),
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
                if matches!(release, Release::Unanswered(_)) {
                    self.unreleased.push(index);
                }
                if severity(&release) > severity(&self.release.1) {
                    self.release = (index, release);
                }
                self.finish_if_over(now)
            }
            (ClaimEvent::Renewed { .. }, _) => Vec::new(),
            (other, _) => vec![LockSetAction::Tell(index, other)],
        }
    }

    fn not_renewed(&mut self, index: usize, grant: Grant, error: String, now: BootInstant) -> Vec<LockSetAction> {
        // End a lasting lease, so that the renewal of another claim does not make the run's lease lasting again.
        self.members[index] = MemberState::Held(Grant { left: grant.left.min(grant.ttl), ..grant });
        if self.is_granted {
            return vec![LockSetAction::Tell(index, ClaimEvent::NotRenewed(error))];
        }
        // Count the store's silence from when the renewal was due, not from the last reply.
        let after = now.since(grant.sent + timing::renew_every(grant.ttl));
        let failure = AcquireFailure::Silent { after, last: Indeterminate.error(error) };
        if after >= self.store_timeout { self.give_up(index, failure, now) } else { Vec::new() }
    }

    /// Passes the main thread's order to the claims, last first. After [`ClaimCommand::Leave`], held claims send no
    /// more events.
    pub(crate) fn on_command(&mut self, command: ClaimCommand) -> Vec<LockSetAction> {
        self.is_ending = true;
        for member in self.members.iter_mut().filter(|member| **member != MemberState::Forgotten) {
            // End the claims that will send no final event. A claim that is acquiring reports its own end.
            if *member == MemberState::Pending || command == ClaimCommand::Leave && *member != MemberState::Acquiring {
                *member = MemberState::Over;
            }
        }
        if command == ClaimCommand::Leave || self.is_over_from(self.first_level) {
            self.first_level = 0;
        }
        (self.first_level..self.members.len()).rev().map(|index| LockSetAction::Order(index, command)).collect()
    }

    /// Reports the grant to the run if all its claims hold. The leases that were granted earlier must be as fresh as a
    /// single claim's would be, so an overdue renewal delays the command's start.
    fn start(&mut self, index: usize, now: BootInstant) -> Vec<LockSetAction> {
        let is_fresh = |grant: &Grant| now.since(grant.sent) < timing::renew_every(grant.ttl);
        let is_ready = |(other, member): (usize, &MemberState)| match member {
            MemberState::Held(grant) => other == index || is_fresh(grant),
            _ => *member == MemberState::Forgotten,
        };
        if self.failure.is_some() {
            return Vec::new();
        }
        let Some(Grant { token, sent, left, ttl }) = self.lease() else { return Vec::new() };
        if !self.members.iter().enumerate().all(is_ready) {
            return self.delay(index, now);
        }
        self.is_granted = true;
        self.deferred.insert(0, LockSetAction::Tell(index, ClaimEvent::Granted { token, sent, left, ttl }));
        mem::take(&mut self.deferred)
    }

    /// Delays the command's start for an overdue renewal, and gives up after `--store-timeout`. If a slow store renews
    /// keys one by one, some renewal may always be overdue.
    fn delay(&mut self, index: usize, now: BootInstant) -> Vec<LockSetAction> {
        let after = now.since(*self.delayed_since.get_or_insert(now));
        if after < self.store_timeout {
            return Vec::new();
        }
        let last = Unavailable.error("the store is too slow to renew all keys in time; raise --ttl");
        self.give_up(index, AcquireFailure::Silent { after, last }, now)
    }

    fn grants(&self) -> impl Iterator<Item = Grant> {
        self.members.iter().filter_map(MemberState::grant)
    }

    /// The lease that ends first, in terms of the shortest ttl; `None` unless every claim holds. It is lasting only if
    /// all are.
    fn lease(&self) -> Option<Grant> {
        if !self.members.iter().all(|member| matches!(member, MemberState::Held(_) | MemberState::Forgotten)) {
            return None;
        }
        let ttl = self.grants().map(|grant| grant.ttl).min()?;
        let first = self.grants().map(|grant| grant.as_lease_of(ttl)).min_by_key(|grant| grant.sent + grant.left)?;
        let is_lasting = self.grants().all(|grant| grant.left >= timing::LASTING);
        Some(if is_lasting { Grant { left: first.left + timing::LASTING, ..first } } else { first })
    }

    fn give_up(&mut self, index: usize, failure: AcquireFailure, now: BootInstant) -> Vec<LockSetAction> {
        self.failure.get_or_insert((index, failure));
        let mut actions = if self.is_ending { Vec::new() } else { self.on_command(ClaimCommand::give_up(now)) };
        actions.extend(self.finish_if_over(now));
        actions
    }

    fn is_over_from(&self, first: usize) -> bool {
        self.members[first..].iter().all(|member| matches!(member, MemberState::Over | MemberState::Forgotten))
    }

    /// Called after a claim's final event. Releases the local claims of `--local-first` once all others have ended, and
    /// then reports the end of the set.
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

/// Ranks the results of releases, so that a run with several claims can report the worst.
fn severity(release: &Release) -> u8 {
    match release {
        Release::Done => 0,
        Release::Kept { .. } => 1,
        Release::NotOurs => 2,
        Release::Unanswered(_) => 3,
    }
}
