//! The lock features that a store supports, and the error messages for unsupported requests.

use std::time::Duration;

use crate::claim::Limit;
use crate::text::short;
use crate::timing;

/// The lock features that a store supports.
#[derive(Clone, Copy, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent capabilities")]
pub struct Capabilities {
    /// The shortest lease.
    pub least_ttl: Duration,
    /// The longest lease.
    pub greatest_ttl: Duration,
    /// The kinds of lock.
    pub limits: Limits,
    /// Whether waiters are queued, woken and served in order. If not, they poll at position 0 and a key's status omits
    /// them.
    pub ordered: bool,
    /// Whether a dead waiter delays the next by at most the 3 s allowed for confirming a grant,
    /// rather than until its own lease ends.
    pub grant_window: bool,
    /// Whether a claim can be revoked.
    pub condemn: bool,
    /// Whether a claim outlives the process that acquired it.
    pub detached: bool,
    /// Whether a key's last token outlasts its claims, so that a renewal can restore a claim that has expired.
    pub remembers: bool,
    /// Whether `--wait-replicas` works.
    pub replicas: bool,
    /// Whether the store's locks exclude runs on other hosts.
    pub other_hosts: bool,
}

/// The kinds of lock that a store supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limits {
    /// One holder only.
    Exclusive,
    /// Exclusive locks, and shared locks with any number of holders.
    ExclusiveAndShared,
    /// Exclusive locks, and permits if all holders agree on their number.
    ExclusiveAndPermits,
    /// Exclusive locks, shared locks and permits.
    Any,
}

/// Which of a claim's options a store acts on. It ignores the others.
#[derive(Clone, Copy, Debug, Default)]
pub struct OptionSupport {
    /// Whether the holders of permits get slot numbers.
    pub slots: bool,
    /// Whether a waiter can displace other waiters, for `--supersede`.
    pub supersede: bool,
    /// Whether a waiter can go to the head of the queue.
    pub next: bool,
}

/// What a subcommand needs from a store.
#[derive(Clone, Copy, Debug)]
pub enum Requirement {
    /// The subcommand takes a lock with these parameters.
    Claim {
        /// How many claims may hold the key at once.
        limit: Limit,
        /// The length of the lease.
        ttl: Duration,
        /// Whether the claim outlives the process that acquired it.
        detached: bool,
        /// How many replicas must acknowledge the claim.
        replicas: u32,
    },
    /// The subcommand revokes a claim, which makes its holder stop.
    Revoke,
    /// The subcommand counts the waiters, for `--max-queue`.
    Queue,
}

/// The part of a [`Requirement`] that a store cannot meet.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum MissingFeature {
    Queue,
    Revocation,
    Shared,
    Permits,
    ShortTtl,
    LongTtl,
    Detached,
    Replicas,
}

impl Capabilities {
    pub(super) const ALL: Self = Self {
        least_ttl: timing::LEAST_TTL,
        greatest_ttl: timing::GREATEST_ACQUIRED_TTL,
        limits: Limits::Any,
        ordered: true,
        grant_window: true,
        condemn: true,
        detached: true,
        remembers: true,
        replicas: true,
        other_hosts: true,
    };

    /// Why the store cannot meet `requirement`, and what to do instead; `None` if it can.
    pub fn refusal(&self, requirement: Requirement) -> Option<String> {
        Some(match self.lacks(requirement).first()? {
            MissingFeature::Queue => "this store has no queue to count; omit --max-queue".into(),
            MissingFeature::Revocation => {
                "this store cannot stop a holder; wait for the lease to end, or give --now".into()
            }
            MissingFeature::Shared => "shared locks are not supported; omit --shared".into(),
            MissingFeature::Permits => "permits are not supported; omit --permits".into(),
            MissingFeature::ShortTtl => {
                format!("leases under {} are not supported; give a longer --ttl", short(self.least_ttl))
            }
            MissingFeature::LongTtl => {
                format!("leases over {} are not supported; give a shorter --ttl", short(self.greatest_ttl))
            }
            MissingFeature::Detached => {
                "a claim cannot outlive its process in this store; use `run` without --hold-at-least".into()
            }
            MissingFeature::Replicas => "this store has no replicas to wait for; omit --wait-replicas".into(),
        })
    }

    pub(super) fn lacks(&self, requirement: Requirement) -> Vec<MissingFeature> {
        let has_shared = matches!(self.limits, Limits::Any | Limits::ExclusiveAndShared);
        let has_permits = matches!(self.limits, Limits::Any | Limits::ExclusiveAndPermits);
        let checks = match requirement {
            Requirement::Queue => vec![(MissingFeature::Queue, !self.ordered)],
            Requirement::Revoke => vec![(MissingFeature::Revocation, !self.condemn)],
            Requirement::Claim { limit, ttl, detached, replicas } => vec![
                (MissingFeature::Shared, limit == Limit::SHARED && !has_shared),
                (MissingFeature::Permits, u32::from(limit) > 1 && !has_permits),
                (MissingFeature::ShortTtl, ttl < self.least_ttl),
                (MissingFeature::LongTtl, ttl > self.greatest_ttl),
                (MissingFeature::Detached, detached && !self.detached),
                (MissingFeature::Replicas, replicas > 0 && !self.replicas),
            ],
        };
        checks.into_iter().filter_map(|(lack, applies)| applies.then_some(lack)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unsupported_request_is_refused_with_the_reason() {
        let capabilities = Capabilities {
            least_ttl: Duration::from_secs(10),
            greatest_ttl: Duration::from_secs(60),
            limits: Limits::Exclusive,
            ordered: true,
            grant_window: true,
            condemn: false,
            detached: false,
            remembers: false,
            replicas: false,
            other_hosts: true,
        };
        let claim = |limit, secs, detached, replicas| {
            let ttl = Duration::from_secs(secs);
            capabilities.refusal(Requirement::Claim { limit, ttl, detached, replicas }).unwrap_or_default()
        };
        assert_eq!(claim(Limit::EXCLUSIVE, 30, false, 0), "");
        for (why, refusal) in [
            ("--shared", claim(Limit::SHARED, 30, false, 0)),
            ("--permits", claim(Limit::of(2), 30, false, 0)),
            ("under 10s", claim(Limit::EXCLUSIVE, 9, false, 0)),
            ("over 1m", claim(Limit::EXCLUSIVE, 61, false, 0)),
            ("--hold-at-least", claim(Limit::EXCLUSIVE, 30, true, 0)),
            ("--wait-replicas", claim(Limit::EXCLUSIVE, 30, false, 1)),
            ("--now", capabilities.refusal(Requirement::Revoke).unwrap_or_default()),
        ] {
            assert!(refusal.contains(why), "{refusal}");
        }
        let both = Capabilities { limits: Limits::ExclusiveAndShared, ..capabilities };
        let ttl = Duration::from_secs(30);
        let refused = |limit| both.refusal(Requirement::Claim { limit, ttl, detached: false, replicas: 0 }).is_some();
        assert_eq!([Limit::EXCLUSIVE, Limit::SHARED, Limit::of(2)].map(refused), [false, false, true]);
    }
}
