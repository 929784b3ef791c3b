//! Claims that are held together or not at all: taken in order, all lost if one is lost, released in reverse. The rest
//! of a run sees one claim, whose lease is the shortest of all.

use std::mem;
use std::time::Duration;

use super::words::{End, News, Order, Release};
use crate::clock::Boot;
use crate::store::StoreError;
use crate::timing;

/// What a party wants done.
#[derive(Debug)]
pub enum Wants {
    /// Give this member an order.
    Order(usize, Order),
    /// Pass this news to the rest of the run.
    Tell(News),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Standing {
    /// Not asked for yet.
    Ahead,
    Asking,
    /// Held; the last answered request was `sent` then and had `left` of the lease.
    Held {
        number: u64,
        sent: Boot,
        left: Duration,
    },
    Lost,
    Over,
}

/// The state of a set of claims.
#[derive(Debug)]
pub struct Party {
    members: Vec<Standing>,
    ttl: Duration,
    /// How long a held member's store may be silent while later members wait.
    store_timeout: Duration,
    /// Why the party gave up.
    end: Option<End>,
    /// The rest of the run was told of the grant.
    is_granted: bool,
    is_lost: bool,
    /// All members were ordered to give up or release.
    is_ordered: bool,
    release: Release,
    /// Warnings that wait for the grant.
    kept_back: Vec<News>,
}

impl Party {
    /// A party of `count` members, numbered in the order of taking. The first is already asking.
    pub fn of(count: usize, ttl: Duration, store_timeout: Duration) -> Self {
        let mut members = vec![Standing::Ahead; count];
        members[0] = Standing::Asking;
        Self {
            members,
            ttl,
            store_timeout,
            end: None,
            is_granted: false,
            is_lost: false,
            is_ordered: false,
            release: Release::Done,
            kept_back: Vec::new(),
        }
    }

    /// Takes a member's news.
    pub fn heard(&mut self, at: usize, news: News, now: Boot) -> Vec<Wants> {
        match news {
            News::Granted { number, sent, left } => {
                self.members[at] = Standing::Held { number, sent, left };
                let next = self.members.iter().position(|one| *one == Standing::Ahead);
                let Some(next) = next else { return self.starts(at, now) };
                self.members[next] = Standing::Asking;
                vec![Wants::Order(next, Order::Ask)]
            }
            News::Renewed { sent, left, restored } => {
                let Standing::Held { number, .. } = self.members[at] else { return Vec::new() };
                self.members[at] = Standing::Held { number, sent, left };
                match self.least() {
                    Some((_, sent, left)) if self.is_granted => {
                        vec![Wants::Tell(News::Renewed { sent, left, restored })]
                    }
                    _ => self.starts(at, now),
                }
            }
            News::NotRenewed(why) if !self.is_granted => {
                let Standing::Held { sent, .. } = self.members[at] else { return Vec::new() };
                let after = now.since(sent);
                let is_silent = after >= self.store_timeout;
                if is_silent {
                    self.gives_up(End::Silent { after, last: StoreError::Indeterminate(why) }, now)
                } else {
                    Vec::new()
                }
            }
            News::ShortTtl(_) | News::ClockJumped(_) if !self.is_granted => {
                self.kept_back.push(news);
                Vec::new()
            }
            News::Lost(..) => {
                self.members[at] = Standing::Lost;
                match (self.is_granted, mem::replace(&mut self.is_lost, true)) {
                    (true, false) => vec![Wants::Tell(news)],
                    (true, true) => Vec::new(),
                    (false, _) => self.gives_up(End::Removed, now),
                }
            }
            News::NotObtained(end) => {
                self.members[at] = Standing::Over;
                self.gives_up(end, now)
            }
            News::Released(release) => {
                self.members[at] = Standing::Over;
                if badness(&release) > badness(&self.release) {
                    self.release = release;
                }
                self.is_over().into_iter().collect()
            }
            other => vec![Wants::Tell(other)],
        }
    }

    /// Passes the run's order to every member. After [`Order::Leave`], held members send no more news.
    pub fn order(&mut self, order: Order) -> Vec<Wants> {
        let wants = self.orders(order);
        if order == Order::Leave {
            let silent = |one: &&mut Standing| matches!(one, Standing::Held { .. } | Standing::Lost);
            self.members.iter_mut().filter(silent).for_each(|one| *one = Standing::Over);
        }
        wants
    }

    fn orders(&mut self, order: Order) -> Vec<Wants> {
        self.is_ordered = true;
        self.members.iter_mut().filter(|one| **one == Standing::Ahead).for_each(|one| *one = Standing::Over);
        // A member that has begun to ask reports its own end.
        (0..self.members.len()).rev().map(|at| Wants::Order(at, order)).collect()
    }

    /// Announces the grant if every member holds. The other leases must be as fresh as a single claim's would be, so an
    /// overdue renewal delays the start.
    fn starts(&mut self, at: usize, now: Boot) -> Vec<Wants> {
        let is_ready = |(other, one): (usize, &Standing)| match one {
            Standing::Held { sent, .. } => other == at || now.since(*sent) < timing::renew_every(self.ttl),
            _ => false,
        };
        if self.end.is_some() || !self.members.iter().enumerate().all(is_ready) {
            return Vec::new();
        }
        self.is_granted = true;
        let granted = self.least().map(|(number, sent, left)| News::Granted { number, sent, left });
        granted.into_iter().chain(self.kept_back.drain(..)).map(Wants::Tell).collect()
    }

    /// The first member's number, and the lease that ends first.
    fn least(&self) -> Option<(u64, Boot, Duration)> {
        let held = || {
            self.members.iter().filter_map(|one| match one {
                Standing::Held { number, sent, left } => Some((*number, *sent, *left)),
                _ => None,
            })
        };
        let (_, sent, left) = held().min_by_key(|(_, sent, left)| *sent + *left)?;
        held().next().map(|(number, ..)| (number, sent, left))
    }

    fn gives_up(&mut self, end: End, now: Boot) -> Vec<Wants> {
        self.end.get_or_insert(end);
        let mut wants = if self.is_ordered { Vec::new() } else { self.orders(Order::give_up(now)) };
        wants.extend(self.is_over());
        wants
    }

    fn is_over(&mut self) -> Option<Wants> {
        if self.members.iter().any(|one| *one != Standing::Over) {
            return None;
        }
        let release = mem::replace(&mut self.release, Release::Done);
        Some(Wants::Tell(if self.is_granted {
            News::Released(release)
        } else {
            News::NotObtained(self.end.take().unwrap_or(End::GivenUp))
        }))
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
