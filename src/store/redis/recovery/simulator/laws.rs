//! The invariants ("laws") of a recovery:
//!
//! - No command starts or resumes beyond a limit or in another's slot. Tokens grow. Two holders never go on reclaiming
//!   in turn.
//! - A holder whose lease lasts is never refused or deferred, and one that reaches the server never runs out of time.
//! - No waiter takes a grant while a holder that it saw is missing.
//! - A holder whose command overlapped another gets a warning.
//! - The server never has two holders with one slot.
//! - Until something is lost, nothing looks like a loss.
//! - A recovery ends, and no dead holder is put back for ever.
//! - Once faults end and all holders have released, a waiter is served within the grace. `progress.rs` checks this.
//!
//! The first two exempt a holder that was *passed over*: the server granted its place to another while it was missing.
//! That must never happen during a grace, to a pinned holder, or after a witness has named the holder. Otherwise it
//! needs one of the [`EXEMPTIONS`], which are counted apart.
//!
//! Two more limits are counted. A permit is refused if a waiter has put back a holder that had left, and the server
//! then evicts `awaited`. A paused claim with token 0 is not warned of a loss once another run has stored that token
//! again.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Arguments;

use super::plan::{Fault, Plan, Role};
use super::progress::Progress;
use super::world::{CLOCK, Message};
use crate::claim::{AcquireResult, ClaimOptions, Detail, Entry, EventKind, Op, OpResult, RenewResult};
use crate::store::redis::recovery::model::{Evicted, Keys, Outcome};
use crate::store::redis::recovery::{Reclaim, Witness, WitnessKind};
use crate::testing;
use crate::testing::clock::{MS, S, Time, seconds};

/// A tolerated overlap: the holder was flushed or evicted, and a new run came before the holder's next check.
const BEFORE_CHECK: &str = "unprotected overlaps: before the holder's check";
/// A tolerated overlap: the holder could not reach the server in time, and no waiter reported its latest lease.
const CUT_OFF: &str = "unprotected overlaps: holder cut off";
/// A tolerated overlap: no process reclaims after `acquire` or `--hold-at-least`, and no waiter reported the claim.
const NO_PROCESS: &str = "unprotected overlaps: no process";
/// A tolerated overlap: a request was overtaken by a later request of its claim, whose effect the server then lost.
const DELAYED: &str = "unprotected overlaps: request delayed across a loss";
pub(super) const EXEMPTIONS: [&str; 4] = [BEFORE_CHECK, CUT_OFF, NO_PROCESS, DELAYED];

/// How long a holder takes to reclaim: its check every second, a pause of 50 ms, and the messages.
const RECLAIM: Time = 1200 * MS;
/// How long a lost message or a partition delays a client: one request timeout and the backoff after it.
const SETBACK: Time = 3 * S;
/// How long two holders may keep reclaiming from each other: five reclaims, a check apart, and one to spare.
const TURNS: Time = 6 * RECLAIM;

pub(super) type Counts = BTreeMap<&'static str, u64>;

#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
struct Claim {
    limit: u32,
    ttl: Time,
    has_process: bool,
    /// The slot of the claim's command or, before the command starts, of its last lease.
    slot: Option<u32>,
    has_started: bool,
    /// Until when the claim's command may run, or the key is meant to stay held.
    acts_until: Time,
    /// When the server last replied with a lease for this claim.
    leased_at: Time,
    leased_until: Time,
    /// When the server last granted the claim, even if the reply was lost.
    granted_at: Time,
    has_ended: bool,
    /// The times at which the server has lost data since the claim's last lease.
    losses: Vec<Time>,
    /// Whether all `losses` were evictions under a `volatile-*` policy, which the claim's copy without a TTL survives.
    is_pinned: bool,
    /// Until when the claim may hold, according to what clients have told the server since the last data loss.
    named_until: Time,
    disturbed_until: Time,
    /// The claims that were granted this claim's place while it was missing, each with the reason that is tolerated.
    passed_over: Vec<(usize, &'static str)>,
    /// How many entries of `passed_over` the client was warned of, by a reclaim that reported a possible overlap.
    told_of: usize,
    /// Whether a conflicting command has started since the claim's last lease.
    has_met_rival: bool,
    /// The send and arrival times of the claim's newest request that has reached the server.
    latest: (Time, Time),
    /// How many of the claim's reclaims lacked proof that nobody else had held the key meanwhile.
    unproven: u32,
}

#[derive(Default)]
pub(super) struct Laws {
    pub(super) now: Time,
    pub(super) counts: Counts,
    pub(super) broken: Option<String>,
    claims: Vec<Claim>,
    grace: Time,
    is_volatile: bool,
    last_loss: Option<Time>,
    /// When the server was flushed, if that was the last loss.
    flushed_at: Option<Time>,
    /// When the server came up after the last restart or failover.
    up_at: Option<Time>,
    /// When `awaited`, the set of lost holders that have yet to reclaim, was last evicted. From then on, a restored
    /// holder looks like a renewed holder.
    awaited_evicted_at: Option<Time>,
    last_token: u64,
    overlap_since: Option<Time>,
    progress: Progress,
}

impl Laws {
    pub(super) fn new(plan: &Plan) -> Self {
        let claims = plan.clients.iter().map(|spec| Claim {
            limit: spec.limit,
            ttl: spec.ttl,
            has_process: spec.role != Role::Acquires,
            ..Claim::default()
        });
        Self { claims: claims.collect(), grace: plan.grace, is_volatile: plan.is_volatile, ..Self::default() }
    }

    pub(super) fn require(&mut self, holds: bool, otherwise: Arguments) {
        if !holds {
            self.broken.get_or_insert_with(|| format!("{:.4} s: {otherwise}", seconds(self.now)));
        }
    }

    pub(super) fn count(&mut self, name: &'static str) {
        *self.counts.entry(name).or_default() += 1;
    }

    fn those(&self, wanted: impl Fn(usize, &Claim) -> bool) -> Vec<usize> {
        (0..self.claims.len()).filter(|at| wanted(*at, &self.claims[*at])).collect()
    }

    fn fit(&self, claims: &[usize]) -> bool {
        claims.iter().map(|at| self.claims[*at].limit as usize).all(|limit| limit == 0 || claims.len() <= limit)
    }

    /// Whether the claims fit their limits, and no two have one slot.
    fn may_coexist(&self, claims: &[usize]) -> bool {
        let mut slots = BTreeSet::new();
        self.fit(claims) && claims.iter().filter_map(|at| self.claims[*at].slot).all(|slot| slots.insert(slot))
    }

    pub(super) fn on_disturbance(&mut self, at: usize, until: Time) {
        self.claims[at].disturbed_until = self.claims[at].disturbed_until.max(until + SETBACK);
    }

    pub(super) fn on_fault(&mut self, fault: Fault, up_at: Time) {
        match fault {
            Fault::Flush | Fault::Evict(_) => {}
            Fault::Replace { .. } => self.up_at = Some(up_at),
            _ => return,
        }
        if fault == Fault::Evict(Evicted::Awaited) {
            self.awaited_evicted_at = Some(self.now);
        }
        self.last_loss = Some(self.now);
        self.progress.on_loss();
        self.flushed_at = (fault == Fault::Flush).then_some(self.now);
        for claim in &mut self.claims {
            claim.losses.push(self.now);
            claim.is_pinned &= matches!(fault, Fault::Evict(_));
            claim.named_until = 0;
        }
    }
}

fn is_stored(keys: &Keys, at: usize) -> bool {
    keys.holder(testing::id(at)).is_some()
}

/// Checks of what the server does.
impl Laws {
    /// Notes the request's timing and the holders that its client reports, just before `op` runs on `keys`.
    pub(super) fn on_request(&mut self, keys: &Keys, message: &Message, op: &Op) {
        // Note the holders first: a promoted replica may have a holder that this request displaces.
        self.progress.note_holders(CLOCK.wall_us(self.now) / 1000, &keys.state.holders);
        let by = testing::claim(op.id());
        let claim = &mut self.claims[by];
        let (sent, arrived) = claim.latest;
        if message.sent >= sent {
            claim.latest = (message.sent, self.now);
        } else if self.last_loss >= Some(arrived) {
            claim.passed_over.push((by, DELAYED));
        }
        let Some(Witness { kind, seen_ms, holders, .. }) = &message.witness else { return };
        if *kind == WitnessKind::Own {
            return;
        }
        let is_flushed = *keys == Keys::default() || self.flushed_at > Some(CLOCK.when_wall_ms(seen_ms + 1));
        for seen in holders {
            let at = testing::claim(seen.id);
            let mut until = CLOCK.when_wall_ms(seen.until_ms);
            // Allow for a renewal since the client saw this holder, if the holder was evidently lost: it is missing
            // although the lease that was seen still lasts, or after a flush.
            let is_evident = !is_stored(keys, at) && (self.now < until || is_flushed);
            if is_evident && seen.process {
                until = until.max(self.now + self.claims[at].ttl - MS);
            }
            self.claims[at].named_until = self.claims[at].named_until.max(until);
        }
    }

    pub(super) fn on_outcome(&mut self, keys: &Keys, message: &Message, op: &Op, outcome: &Outcome) {
        let by = testing::claim(op.id());
        let Outcome { result, detail, envelope, events } = outcome;
        for event in
            events.iter().filter(|it| matches!(it.what, EventKind::Acquired | EventKind::Served | EventKind::Restored))
        {
            self.note_grant(keys, &event.entry);
        }
        if let Some(Detail::Slot(slot)) = detail
            && !self.claims[by].has_started
        {
            self.claims[by].slot = Some(*slot);
        }
        let is_recovering = envelope.awaited_ms > 0 || envelope.put_off_ms > 0;
        let shows_loss = is_recovering || envelope.reclaim != Reclaim::None;
        self.require(!shows_loss || self.last_loss.is_some(), format_args!("{op:?} looks like a loss"));
        match (result, &message.witness) {
            (OpResult::Acquire(AcquireResult::Granted { .. }), Some(witness)) => self.check_witness(keys, by, witness),
            (OpResult::Renew(RenewResult::Gone), Some(witness)) if witness.kind == WitnessKind::Own => {
                self.check_refusal(keys, by, witness);
            }
            _ => {}
        }
        if let (Op::Renew(renew), OpResult::Renew(RenewResult::Renewed { .. })) = (op, result) {
            // Check that the holder was warned of any overlap. A paused claim with token 0 is excused, since it cannot
            // tell a token that was lost from one that was never raised.
            self.check_told(by, envelope.reclaim, renew.token == Some(0) && message.witness.is_none());
        }
        if let OpResult::Acquire(AcquireResult::Granted { left_ms, .. })
        | OpResult::Renew(RenewResult::Renewed { left_ms, .. }) = result
        {
            self.note_lease(by, *left_ms, envelope.reclaim);
        }
        let mut taken = BTreeSet::new();
        let mut slots = keys.state.holders.iter().filter_map(|held| ClaimOptions::of(&held.metadata).slot);
        self.require(slots.all(|slot| taken.insert(slot)), format_args!("a holder has the slot of another"));
        self.check_end(keys, is_recovering);
        let now_ms = CLOCK.wall_us(self.now) / 1000;
        let waited = self.progress.needless_wait_ms(now_ms, keys, op, message.witness.as_ref(), result) * MS;
        // Allow an extra second, because the server reports its uptime in whole seconds.
        self.require(waited <= self.grace + S, format_args!("{by} is not served within the grace"));
    }

    /// Notes a grant, and flags each missing holder whose place it takes, if that overlap is of a tolerated kind.
    fn note_grant(&mut self, keys: &Keys, granted: &Entry) {
        let by = testing::claim(granted.id);
        let slot = ClaimOptions::of(&granted.metadata).slot;
        self.claims[by].granted_at = self.now;
        // A server that rolled back to when a running holder still waited may grant it another token or slot. The
        // holder then counts as passed over in favour of itself.
        if (self.claims[by].limit == 1 || self.claims[by].slot != slot) && self.now < self.claims[by].acts_until {
            let exemption = self.exemption(keys, by);
            self.claims[by].passed_over.extend(exemption.map(|exemption| (by, exemption)));
        }
        let all = self.those(|at, claim| is_stored(keys, at) || self.now < claim.leased_until && !claim.has_ended);
        let is_full = !self.fit(&all);
        let loses_place =
            |at: usize, claim: &Claim| all.contains(&at) && (is_full || slot.is_some() && claim.slot == slot);
        for at in self.those(|at, claim| loses_place(at, claim) && !is_stored(keys, at)) {
            let exemption = self.exemption(keys, at);
            self.claims[at].passed_over.extend(exemption.map(|exemption| (by, exemption)));
        }
    }

    fn exemption(&self, keys: &Keys, at: usize) -> Option<&'static str> {
        let claim = &self.claims[at];
        let lost_at = *claim.losses.last()?;
        let is_in_grace = self.up_at.is_some_and(|up_at| self.now < up_at + self.grace);
        // To a waiter, a claim kept by `--hold-at-least` looks released if it is evicted while its tombstone stays.
        let has_tombstone = keys.state.tombstones.iter().any(|trace| trace.id == testing::id(at));
        if is_in_grace || claim.is_pinned || self.now < claim.named_until && !has_tombstone {
            None
        } else if !claim.has_process {
            Some(NO_PROCESS)
        } else if claim.disturbed_until > claim.losses[0] {
            Some(CUT_OFF)
        } else {
            (self.now < lost_at + RECLAIM).then_some(BEFORE_CHECK)
        }
    }

    fn check_witness(&mut self, keys: &Keys, by: usize, witness: &Witness) {
        for seen in witness.holders.iter().filter(|seen| seen.process && witness.kind != WitnessKind::Own) {
            let at = testing::claim(seen.id);
            let claim = &self.claims[at];
            let is_running = self.now < claim.acts_until.min(CLOCK.when_wall_ms(seen.until_ms)) && claim.has_process;
            let is_first = claim.passed_over.iter().all(|(other, _)| *other == by) && !claim.passed_over.is_empty();
            let is_wrong = is_running && is_first && !is_stored(keys, at) && !self.fit(&[at, by]);
            self.require(!is_wrong, format_args!("{by} took a grant although it saw {at}"));
        }
    }

    fn check_refusal(&mut self, keys: &Keys, by: usize, witness: &Witness) {
        let lease_lasts = self.now < CLOCK.when_wall_ms(witness.holders[0].until_ms);
        if !lease_lasts || self.now >= self.claims[by].acts_until || !self.claims[by].has_process {
            return;
        }
        let has_left = |at: usize, claim: &Claim| is_stored(keys, at) && claim.has_ended;
        let is_permit = self.claims[by].limit != 1 && keys.state.holders.iter().all(|it| !it.limit.is_exclusive());
        if is_permit && self.awaited_evicted_at >= Some(self.claims[by].leased_at) && !self.those(has_left).is_empty() {
            return self.count("permits stopped after a second eviction");
        }
        // Tolerate the refusal if this claim or a stored holder lost its place: that holder may displace a third claim.
        let rivals = self.those(|at, claim| (at == by || is_stored(keys, at)) && !claim.passed_over.is_empty());
        self.require(!rivals.is_empty(), format_args!("the healthy holder {by} is refused"));
        self.count("holders stopped after one was passed over");
    }

    fn check_told(&mut self, by: usize, reclaim: Reclaim, cannot_know: bool) {
        let claim = &self.claims[by];
        let is_single = claim.losses.iter().all(|at| *at == claim.losses[0]);
        let is_due = claim.has_met_rival && is_single;
        if is_due && reclaim != Reclaim::Unproven {
            self.require(cannot_know, format_args!("{by} goes on in silence after an overlap"));
            self.count("untold overlaps: paused with token 0");
        }
    }

    fn note_lease(&mut self, by: usize, left_ms: u64, reclaim: Reclaim) {
        let claim = &mut self.claims[by];
        claim.has_met_rival = false;
        claim.leased_until = CLOCK.when_wall_ms(CLOCK.wall_us(self.now) / 1000 + left_ms);
        claim.leased_at = self.now;
        claim.losses.clear();
        claim.is_pinned = self.is_volatile;
        claim.unproven += u32::from(reclaim == Reclaim::Unproven);
        match reclaim {
            Reclaim::None => {}
            Reclaim::Proven => self.count("proven reclaims"),
            Reclaim::Unproven => {
                claim.told_of = claim.passed_over.len();
                self.count("unproven reclaims");
            }
        }
    }

    /// Checks that recovery ends, and that no holder stays stored long after its lease. The bounds allow for a waiter
    /// that reconnects late, and finds that a holder restored by another waiter has expired again.
    fn check_end(&mut self, keys: &Keys, is_recovering: bool) {
        let longest = self.claims.iter().map(|claim| claim.ttl).max().unwrap_or_default().max(20 * S);
        let disturbed = self.claims.iter().map(|claim| claim.disturbed_until).max().unwrap_or_default();
        let calm_since = disturbed.max(self.last_loss.max(self.up_at).unwrap_or_default());
        let is_overdue = self.now > calm_since + self.grace + longest + 20 * S;
        self.require(!is_recovering || !is_overdue, format_args!("the recovery does not end"));
        for held in keys.state.holders.iter().filter(|held| held.process) {
            let at = testing::claim(held.id);
            let Claim { leased_until, granted_at, ttl, .. } = self.claims[at];
            let is_stale = self.now > leased_until.max(granted_at + ttl) + 2 * ttl;
            self.require(
                !is_stale || self.awaited_evicted_at.is_some(),
                format_args!("{at} is stored long after its lease"),
            );
        }
    }
}

/// Checks of what the clients do.
impl Laws {
    /// Checks that a client reports a successful renewal as lost only after five reclaims that may have overlapped
    /// another holder.
    pub(super) fn on_result(&mut self, at: usize, result: &OpResult, reported: &OpResult) {
        let gone = OpResult::Renew(RenewResult::Gone);
        if *reported == gone && *result != gone {
            self.require(self.claims[at].unproven >= 5, format_args!("the healthy holder {at} gives up"));
            self.count("holders stopped after five unproven reclaims");
        }
    }

    pub(super) fn on_start(&mut self, at: usize, token: u64, slot: Option<u32>, deadline: Time) {
        self.count("commands");
        self.claims[at].slot = slot;
        self.claims[at].has_started = true;
        if self.claims[at].limit == 1 {
            let last = self.last_token;
            let is_late = !self.claims[at].passed_over.is_empty();
            self.require(token > last || is_late, format_args!("{at} has token {token} after {last}"));
            self.last_token = token.max(last);
        }
        self.check_overlap(at, deadline);
    }

    pub(super) fn on_resume(&mut self, at: usize, token: u64, deadline: Time) {
        self.count("resumes");
        let claim = &self.claims[at];
        let is_overtaken = claim.limit == 1 && token < self.last_token;
        let is_told = claim.unproven > 0 || !claim.passed_over.is_empty();
        self.require(!is_overtaken || is_told, format_args!("{at} resumes in silence after a later token"));
        self.check_overlap(at, deadline);
    }

    fn check_overlap(&mut self, by: usize, deadline: Time) {
        self.claims[by].acts_until = deadline;
        let acting = self.those(|_, claim| self.now < claim.acts_until);
        if self.may_coexist(&acting) {
            return;
        }
        let covered = self.those(|at, claim| acting.contains(&at) && claim.passed_over.is_empty());
        self.require(self.may_coexist(&covered), format_args!("{by} overlaps: {covered:?}"));
        let exemption = acting.iter().find_map(|at| self.claims[*at].passed_over.last());
        self.count(exemption.map_or("overlaps", |(_, exemption)| exemption));
        for at in acting {
            let claim = &mut self.claims[at];
            let is_untold = claim.passed_over[claim.told_of..].iter().any(|(other, _)| *other == by);
            claim.has_met_rival |= !claim.losses.is_empty() && is_untold;
        }
    }

    pub(super) fn on_renewed(&mut self, at: usize, deadline: Time) {
        self.claims[at].acts_until = deadline;
        let now = self.now;
        let able = self.those(|_, claim| now < claim.acts_until && claim.has_process && claim.disturbed_until < now);
        // Ignore overlaps during a grace, where reclaims are assumed to be safe and so no holder gives up.
        let is_down = self.up_at.is_some_and(|up_at| now < up_at + self.grace + S);
        let since = self.overlap_since.unwrap_or(now);
        self.overlap_since = (!self.may_coexist(&able) && !is_down).then_some(since);
        self.require(self.overlap_since.is_none() || now < since + TURNS, format_args!("{able:?} take turns"));
    }

    pub(super) fn on_late(&mut self, at: usize) {
        let Claim { disturbed_until, ttl, .. } = self.claims[at];
        let was_held_up = self.now < disturbed_until.max(self.up_at.unwrap_or_default()) + ttl;
        let is_excused = was_held_up || self.claims.iter().any(|claim| !claim.passed_over.is_empty());
        self.require(is_excused, format_args!("the healthy holder {at} runs out of time"));
    }

    pub(super) fn on_end(&mut self, at: usize, is_kept: bool) {
        self.overlap_since = None;
        let claim = &mut self.claims[at];
        claim.acts_until = 0;
        claim.has_ended = !is_kept;
        claim.has_process &= !is_kept;
    }

    pub(super) fn on_kept(&mut self, at: usize) {
        self.count("kept");
        self.claims[at].acts_until = self.claims[at].leased_until;
    }
}
