//! A simulated run, which waits, holds, polls its row, renews and releases. It is occasionally paused or killed.

use kit::Random;

use super::server::Server;
use super::{Verdict, require};
use crate::claim::{
    AcquireRequest, AcquireResult, ClaimId, ClaimOptions, Entry, Limit, Op, OpResult, RenewRequest, RenewResult,
};
use crate::store::postgres::recovery::KnownLease;

pub(super) const TTL_MS: u64 = 9000;
const POLL_MS: u64 = 1000;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Waiting,
    Running,
    /// The run's command is stopped until the next renewal.
    Paused,
    /// The command has ended, but the run still renews.
    Idle,
    Over,
}

pub(super) struct Run {
    id: ClaimId,
    limit: Limit,
    phase: Phase,
    known_lease: Option<KnownLease>,
    version: Option<u64>,
    acts_at_ms: u64,
    renews_at_ms: u64,
}

impl Run {
    pub(super) fn new(id: ClaimId, limit: u32) -> Self {
        let limit = Limit::of(limit);
        Self { id, limit, phase: Phase::Waiting, known_lease: None, version: None, acts_at_ms: 0, renews_at_ms: 0 }
    }

    pub(super) fn over() -> Self {
        Self { phase: Phase::Over, ..Self::new(ClaimId::from_bits(0), 1) }
    }

    pub(super) fn id(&self) -> ClaimId {
        self.id
    }

    pub(super) fn is_over(&self) -> bool {
        self.phase == Phase::Over
    }

    /// Returns the run's holder entry if its command is running and may rely on the lock.
    pub(super) fn protected(&self, server: &Server, is_prompt: bool) -> Option<Entry> {
        let counts = |it: &&KnownLease| server.now() < it.ends && (is_prompt || Some(it.epoch) == server.epoch());
        self.known_lease.as_ref().filter(counts).filter(|_| self.phase == Phase::Running).map(|it| it.entry.clone())
    }

    pub(super) fn end_command(&mut self) {
        self.phase = if self.known_lease.is_some() { Phase::Idle } else { Phase::Over };
    }

    /// Makes the run connect at `at_ms`. A holder renews as soon as it has reconnected.
    pub(super) fn connect_at(&mut self, at_ms: u64) {
        self.acts_at_ms = if self.phase == Phase::Paused { self.acts_at_ms.max(at_ms) } else { at_ms };
        self.renews_at_ms = 0;
        // End a force-released run: if the promotion lost that release, it and the next holder could both reclaim.
        if self.phase == Phase::Idle {
            self.phase = Phase::Over;
        }
    }

    pub(super) fn act(&mut self, server: &mut Server, random: &mut Random, is_prompt: bool) -> Verdict {
        if server.now_ms() < self.acts_at_ms {
            return Ok(());
        }
        self.acts_at_ms = server.now_ms() + random.below(POLL_MS);
        match (random.below(100), self.known_lease.clone()) {
            (0, _) => self.phase = Phase::Over,
            (1..9, Some(_)) if self.phase == Phase::Running => {
                self.phase = Phase::Paused;
                self.acts_at_ms += TTL_MS;
            }
            (roll, known_lease) if roll < 12 || roll < 25 && known_lease.is_some() => {
                server.apply(&Op::Release { id: self.id, ttl_ms: TTL_MS }, known_lease.as_ref())?;
                self.phase = Phase::Over;
            }
            (_, None) => return self.ask(server),
            (_, Some(known_lease))
                if server.now_ms() >= self.renews_at_ms || server.version(self.id) != self.version =>
            {
                return self.renew(server, &known_lease, is_prompt);
            }
            _ => {}
        }
        Ok(())
    }

    fn ask(&mut self, server: &mut Server) -> Verdict {
        let Self { id, limit, .. } = *self;
        let metadata = ClaimOptions { wants_slot: u32::from(limit) == 3, ..ClaimOptions::default() }.applied_to("");
        let request = AcquireRequest { id, limit, ttl_ms: TTL_MS, process: true, wait: true, metadata };
        match server.apply(&Op::Acquire(request), None)? {
            Some((OpResult::Acquire(AcquireResult::Granted { .. }), known_lease)) => self.hold(server, known_lease),
            Some((OpResult::Acquire(AcquireResult::Gone), _)) => self.phase = Phase::Over,
            _ => {}
        }
        Ok(())
    }

    fn renew(&mut self, server: &mut Server, known_lease: &KnownLease, is_prompt: bool) -> Verdict {
        let Self { id, limit, .. } = *self;
        let (token, metadata) = (Some(known_lease.entry.token), known_lease.entry.metadata.clone());
        let request = RenewRequest { id, limit, ttl_ms: TTL_MS, process: true, token, metadata };
        let is_protected = self.protected(server, is_prompt).is_some();
        match server.apply(&Op::Renew(request), Some(known_lease))? {
            Some((OpResult::Renew(RenewResult::Renewed { .. }), known_lease)) => self.hold(server, known_lease),
            // A revoked holder's command may keep running until the lease ends.
            Some((OpResult::Renew(RenewResult::Revoked), _)) => {}
            refusal => {
                require(!is_protected, "a holder keeps its lock")?;
                self.phase = if refusal.is_some() { Phase::Over } else { self.phase };
            }
        }
        Ok(())
    }

    fn hold(&mut self, server: &Server, known_lease: Option<KnownLease>) {
        if self.phase != Phase::Idle {
            self.phase = Phase::Running;
        }
        self.known_lease = known_lease;
        self.version = server.version(self.id);
        self.renews_at_ms = server.now_ms() + TTL_MS / 3;
    }
}
