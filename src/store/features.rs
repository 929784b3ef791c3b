//! The single description of a store's features. Errors for unsupported options and the manual's table derive from it.

use std::time::Duration;

use crate::claim::Limit;
use crate::text::short;
use crate::timing;

/// What a store supports.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent features")]
pub struct Features {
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
    /// Whether a claim outlives the process that acquired it.
    pub detached: bool,
    /// Whether a key's last token outlasts its claims, so that a renewal can restore a claim that has expired.
    pub remembers: bool,
    /// Whether `--wait-replicas` works.
    pub replicas: bool,
    /// Whether the store's locks exclude runs on other hosts.
    pub other_hosts: bool,
    /// Whether the holders of permits get slot numbers.
    pub slots: bool,
    /// Whether a waiter can displace other waiters, for `--supersede`.
    pub supersede: bool,
    /// Whether a waiter can go to the head of the queue.
    pub next: bool,
    /// Whether the logs and the records of `--once` are stored apart from the locks, with separate permissions.
    pub separate_log: bool,
    /// Whether the store must be dropped before the process exits, because its server otherwise logs an error.
    pub logs_out: bool,
    /// Store-specific error messages for unsupported features. They change only the wording, never what is refused.
    pub reasons: Vec<(MissingFeature, String)>,
}

/// The kinds of lock that a store supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limits {
    /// Exclusive locks, and shared locks with any number of holders.
    ExclusiveAndShared,
    /// Exclusive locks, and permits if all holders agree on their number.
    ExclusiveAndPermits,
    /// Exclusive locks, shared locks and permits.
    Any,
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
    /// The subcommand counts the waiters, for `--max-queue`.
    Queue,
}

/// The part of a [`Requirement`] that a store cannot meet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MissingFeature {
    Queue,
    Shared,
    Permits,
    ShortTtl,
    LongTtl,
    Detached,
    Replicas,
}

impl Features {
    /// Every feature, for a store that applies the whole locking rule.
    pub(crate) fn all() -> Self {
        Self {
            least_ttl: timing::LEAST_TTL,
            greatest_ttl: timing::GREATEST_ACQUIRED_TTL,
            limits: Limits::Any,
            ordered: true,
            grant_window: true,
            detached: true,
            remembers: true,
            replicas: true,
            other_hosts: true,
            slots: true,
            supersede: true,
            next: true,
            separate_log: false,
            logs_out: false,
            reasons: Vec::new(),
        }
    }

    /// The features of a server that does not know the locking rule: it grants in order of arrival, and ignores a
    /// claim's options.
    pub(super) fn plain() -> Self {
        Self {
            grant_window: false,
            remembers: false,
            replicas: false,
            slots: false,
            supersede: false,
            next: false,
            ..Self::all()
        }
    }

    /// Why the store cannot meet `requirement`, and what to do instead; `None` if it can.
    pub fn refusal(&self, requirement: Requirement) -> Option<String> {
        let lacks = self.lacks(requirement);
        if let Some((_, reason)) = self.reasons.iter().find(|(lack, _)| lacks.contains(lack)) {
            return Some(reason.clone());
        }
        Some(match lacks.first()? {
            MissingFeature::Queue => "this store has no queue to count; omit --max-queue".into(),
            MissingFeature::Shared => "shared locks are not supported; omit --shared".into(),
            MissingFeature::Permits => "permits are not supported; omit --permits".into(),
            MissingFeature::ShortTtl => {
                format!("leases under {} are not supported; pass a longer --ttl", short(self.least_ttl))
            }
            MissingFeature::LongTtl => {
                format!("leases over {} are not supported; pass a shorter --ttl", short(self.greatest_ttl))
            }
            MissingFeature::Detached => {
                "a claim cannot outlive its process in this store; use `run` without --hold-at-least".into()
            }
            MissingFeature::Replicas => "this store has no replicas to wait for; omit --wait-replicas".into(),
        })
    }

    fn lacks(&self, requirement: Requirement) -> Vec<MissingFeature> {
        let has_shared = matches!(self.limits, Limits::Any | Limits::ExclusiveAndShared);
        let has_permits = matches!(self.limits, Limits::Any | Limits::ExclusiveAndPermits);
        let checks = match requirement {
            Requirement::Queue => vec![(MissingFeature::Queue, !self.ordered)],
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
        let features = Features {
            least_ttl: Duration::from_secs(10),
            greatest_ttl: Duration::from_secs(60),
            limits: Limits::ExclusiveAndPermits,
            detached: false,
            ..Features::plain()
        };
        let claim = |limit, secs, detached, replicas| {
            let ttl = Duration::from_secs(secs);
            features.refusal(Requirement::Claim { limit, ttl, detached, replicas }).unwrap_or_default()
        };
        assert_eq!(claim(Limit::EXCLUSIVE, 30, false, 0), "");
        for (why, refusal) in [
            ("--shared", claim(Limit::SHARED, 30, false, 0)),
            ("under 10s", claim(Limit::EXCLUSIVE, 9, false, 0)),
            ("over 1m", claim(Limit::EXCLUSIVE, 61, false, 0)),
            ("--hold-at-least", claim(Limit::EXCLUSIVE, 30, true, 0)),
            ("--wait-replicas", claim(Limit::EXCLUSIVE, 30, false, 1)),
        ] {
            assert!(refusal.contains(why), "{refusal}");
        }

        let shared = Features { limits: Limits::ExclusiveAndShared, ..features };
        let ttl = Duration::from_secs(30);
        let refusal = |limit| shared.refusal(Requirement::Claim { limit, ttl, detached: false, replicas: 0 });
        assert_eq!([Limit::EXCLUSIVE, Limit::SHARED].map(refusal), [None, None]);
        assert!(refusal(Limit::of(2)).unwrap().contains("--permits"));
    }
}
