//! Claims that are held together or not at all: taken in order, all lost if one is lost, released in reverse. The rest
//! of a run sees one claim, whose lease is the shortest of all.

use std::mem;
use std::time::Duration;

use super::message::{AcquireFailure, ClaimCommand, ClaimEvent, Release};
use crate::clock::BootInstant;
use crate::store::StoreError;
use crate::timing;

#[doc(hidden)]
pub use crate::compat::in_lock_set::*;

/// What a party wants done.
#[derive(Debug)]
pub enum LockSetAction {
    /// Give this member an order.
    Order(usize, ClaimCommand),
    /// Pass this news, which concerns this member, to the rest of the run.
    Tell(usize, ClaimEvent),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MemberState {
    /// Not asked for yet.
    Ahead,
    Asking,
    Held(Grant),
    Lost,
    Over,
}

/// A member's lease: the last answered request was `sent` then and had `left`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Grant {
    number: u64,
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
    /// The members in the order of taking.
    sequence: Vec<usize>,
    /// This many members, from the first, are released only once all others are over.
    first_level: usize,
    /// Since when every member holds, if an overdue renewal delayed the start.
    delayed_since: Option<BootInstant>,
    /// How long a held member's store may be silent while later members wait.
    store_timeout: Duration,
    /// Why the party gave up, and because of which member.
    end: Option<(usize, AcquireFailure)>,
    /// The rest of the run was told of the grant.
    is_granted: bool,
    is_lost: bool,
    /// The members were ordered to give up or release.
    is_ordered: bool,
    /// The worst release so far, and whose it was.
    release: (usize, Release),
    /// Warnings that wait for the grant.
    kept_back: Vec<LockSetAction>,
}

impl LockSet {
    /// A party of `count` members, numbered in the order of taking. The first is already asking.
    pub fn of(count: usize, store_timeout: Duration) -> Self {
        let mut members = vec![MemberState::Ahead; count];
        members[0] = MemberState::Asking;
        Self {
            members,
            sequence: (0..count).collect(),
            first_level: 0,
            delayed_since: None,
            store_timeout,
            end: None,
            is_granted: false,
            is_lost: false,
            is_ordered: false,
            release: (0, Release::Done),
            kept_back: Vec::new(),
        }
    }

    /// Marks the first `count` members as those of `--local-first`. They are released last, or the host's next waiter
    /// would find this run in its way on the server, and `--hold-at-least` does not keep them.
    #[must_use]
    pub fn with_first_level(self, count: usize) -> Self {
        Self { first_level: count, ..self }
    }

    /// Takes the members by `key`, and those of one key by level. Taking a whole level first would
    /// deadlock with a run that holds `a` and then nests a `--local-first` run on `b`.
    #[must_use]
    pub fn sorted_by<K: Ord>(mut self, key: impl Fn(usize) -> K) -> Self {
        self.sequence.sort_by_key(|at| key(*at));
        self.members.swap(0, self.sequence[0]);
        self
    }

    /// The member that asks without waiting for [`ClaimCommand::Ask`].
    pub fn first(&self) -> usize {
        self.sequence[0]
    }

    /// Whether every member that held has had its release answered.
    pub fn has_released_all(&self) -> bool {
        !self.members.iter().any(|one| matches!(one, MemberState::Held(_)))
            && !matches!(self.release.1, Release::Unanswered(_))
    }

    /// At the grant, each member's number.
    pub fn numbers(&self) -> Vec<u64> {
        self.grants().map(|grant| grant.number).collect()
    }

    /// Takes a member's news.
    pub fn heard(&mut self, at: usize, news: ClaimEvent, now: BootInstant) -> Vec<LockSetAction> {
        match (news, self.members[at]) {
            (ClaimEvent::Granted { number, sent, left, ttl }, _) => {
                self.members[at] = MemberState::Held(Grant { number, sent, left, ttl });
                let next = self.sequence.iter().copied().find(|at| self.members[*at] == MemberState::Ahead);
                let Some(next) = next else { return self.start(at, now) };
                self.members[next] = MemberState::Asking;
                vec![LockSetAction::Order(next, ClaimCommand::Ask)]
            }
            (ClaimEvent::Renewed { sent, left, restored }, MemberState::Held(grant)) => {
                self.members[at] = MemberState::Held(Grant { sent, left, ..grant });
                match self.lease() {
                    Some(Grant { sent, left, .. }) if self.is_granted => {
                        vec![LockSetAction::Tell(at, ClaimEvent::Renewed { sent, left, restored })]
                    }
                    _ => self.start(at, now),
                }
            }
            (ClaimEvent::NotRenewed(why), MemberState::Held(grant)) if !self.is_granted => {
                // The store has been silent only since the renewal was due.
                let after = now.since(grant.sent + timing::renew_every(grant.ttl));
                let end = AcquireFailure::Silent { after, last: StoreError::Indeterminate(why) };
                if after >= self.store_timeout { self.give_up(at, end, now) } else { Vec::new() }
            }
            (news @ (ClaimEvent::ShortTtl(_) | ClaimEvent::ClockJumped(_)), _) if !self.is_granted => {
                self.kept_back.push(LockSetAction::Tell(at, news));
                Vec::new()
            }
            (ClaimEvent::Lost(loss, look), _) => {
                self.members[at] = MemberState::Lost;
                match (self.is_granted, mem::replace(&mut self.is_lost, true)) {
                    (true, false) => vec![LockSetAction::Tell(at, ClaimEvent::Lost(loss, look))],
                    (true, true) => Vec::new(),
                    (false, _) => self.give_up(at, AcquireFailure::Lost(loss, look), now),
                }
            }
            (ClaimEvent::NotObtained(end), _) => {
                self.members[at] = MemberState::Over;
                self.give_up(at, end, now)
            }
            (ClaimEvent::Released(release), _) => {
                self.members[at] = MemberState::Over;
                if badness(&release) > badness(&self.release.1) {
                    self.release = (at, release);
                }
                self.wind_up(now)
            }
            (ClaimEvent::Renewed { .. }, _) => Vec::new(),
            (other, _) => vec![LockSetAction::Tell(at, other)],
        }
    }

    /// Passes the run's order to the members, last first. After [`ClaimCommand::Leave`], held members send no more news.
    pub fn order(&mut self, order: ClaimCommand) -> Vec<LockSetAction> {
        self.is_ordered = true;
        for member in &mut self.members {
            // A member that has begun to ask reports its own end.
            if *member == MemberState::Ahead || order == ClaimCommand::Leave && *member != MemberState::Asking {
                *member = MemberState::Over;
            }
        }
        if order == ClaimCommand::Leave || self.is_over_from(self.first_level) {
            self.first_level = 0;
        }
        (self.first_level..self.members.len()).rev().map(|at| LockSetAction::Order(at, order)).collect()
    }

    /// Announces the grant if every member holds. The other leases must be as fresh as a single claim's would be, so an
    /// overdue renewal delays the start.
    fn start(&mut self, at: usize, now: BootInstant) -> Vec<LockSetAction> {
        let is_fresh = |grant: &Grant| now.since(grant.sent) < timing::renew_every(grant.ttl);
        let is_ready = |(other, one): (usize, &MemberState)| matches!(one, MemberState::Held(grant) if other == at || is_fresh(grant));
        let (Some(Grant { number, sent, left, ttl }), None) = (self.lease(), &self.end) else { return Vec::new() };
        if !self.members.iter().enumerate().all(is_ready) {
            return self.delay(at, now);
        }
        self.is_granted = true;
        self.kept_back.insert(0, LockSetAction::Tell(at, ClaimEvent::Granted { number, sent, left, ttl }));
        mem::take(&mut self.kept_back)
    }

    /// Keys are renewed one by one, so on a slow line one may always be overdue. That must not block them for ever.
    fn delay(&mut self, at: usize, now: BootInstant) -> Vec<LockSetAction> {
        let after = now.since(*self.delayed_since.get_or_insert(now));
        if after < self.store_timeout {
            return Vec::new();
        }
        let last = StoreError::Unavailable("the store is too slow to renew all keys in time; raise --ttl".into());
        self.give_up(at, AcquireFailure::Silent { after, last }, now)
    }

    fn grants(&self) -> impl Iterator<Item = Grant> {
        self.members.iter().filter_map(|member| if let MemberState::Held(grant) = member { Some(*grant) } else { None })
    }

    /// The lease that ends first, in terms of the shortest ttl; `None` unless every member holds.
    fn lease(&self) -> Option<Grant> {
        let ttl = self.grants().map(|grant| grant.ttl).min().filter(|_| self.grants().count() == self.members.len())?;
        self.grants().map(|grant| grant.as_lease_of(ttl)).min_by_key(|grant| grant.sent + grant.left)
    }

    fn give_up(&mut self, at: usize, end: AcquireFailure, now: BootInstant) -> Vec<LockSetAction> {
        self.end.get_or_insert((at, end));
        let mut wants = if self.is_ordered { Vec::new() } else { self.order(ClaimCommand::give_up(now)) };
        wants.extend(self.wind_up(now));
        wants
    }

    fn is_over_from(&self, first: usize) -> bool {
        self.members[first..].iter().all(|member| *member == MemberState::Over)
    }

    /// After a member's last word: releases the first level if its turn has come, or announces the end.
    fn wind_up(&mut self, now: BootInstant) -> Vec<LockSetAction> {
        if !self.is_over_from(self.first_level) {
            return Vec::new();
        }
        if !self.is_over_from(0) {
            return (0..mem::take(&mut self.first_level))
                .rev()
                .map(|at| LockSetAction::Order(at, ClaimCommand::give_up(now)))
                .collect();
        }
        if self.is_granted {
            return vec![LockSetAction::Tell(self.release.0, ClaimEvent::Released(self.release.1.clone()))];
        }
        let (at, end) = self.end.take().unwrap_or((0, AcquireFailure::GivenUp));
        vec![LockSetAction::Tell(at, ClaimEvent::NotObtained(end))]
    }
}

/// Ranks releases; the party reports the worst.
fn badness(release: &Release) -> u8 {
    match release {
        Release::Done => 0,
        Release::Kept { .. } => 1,
        Release::NotOurs => 2,
        Release::Unanswered(_) => 3,
    }
}
