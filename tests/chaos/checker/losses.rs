//! What a loss of data excuses. A holder is unprotected only from the loss, or the end of the grace, until the server
//! hears from it or from a waiter that had seen it. The times are those of the proxies (`traffic.rs`).

use std::time::Duration;

use rlock::clock::BootInstant;

use super::{AFTERMATH, Checker};
use crate::history::{Life, Overlap};
use crate::plan::{FaultKind, GRACE, NESTED, ServerFault, Sig};
use crate::traffic::Exchange;
use crate::world::{Applied, EndedRun, Sample};

/// A holder reads its key every second, and reconnects sooner.
const NOTICE: Duration = Duration::from_secs(1);
/// The longest lease that a waiter gives a holder that it puts back.
const LONGEST_TTL: Duration = Duration::from_secs(5);
/// For how much a step of the server's clock or its resolution may shorten a lease.
const CLOCK_ERROR: Duration = Duration::from_millis(50);

/// The cases that are not promised, as the summary names them.
pub(crate) const RIGHT_AFTER_FLUSH: &str = "a new run right after a flush";
pub(crate) const CUT_OFF: &str = "a holder out of reach with no waiter";
pub(crate) const NO_PROCESS: &str = "a claim without a process or a waiter";
pub(crate) const PAUSED: &str = "a paused run whose successor was forgotten";

impl<'a> Checker<'a> {
    /// The flushes, and the restarts that lost writes. Eviction must lose no claim.
    pub(super) fn losses(&self) -> impl Iterator<Item = &'a Applied> + use<'a> {
        self.recording.faults.iter().filter(|fault| fault.what.loses_claims())
    }

    fn calls_of<'b>(&self, claim: &'b str) -> impl Iterator<Item = &'a Exchange> + use<'a, 'b> {
        self.recording.exchanges.iter().filter(move |call| call.claim == claim)
    }

    /// The request that was granted before this loss.
    fn grant_before(&self, claim: &str, loss: &Applied) -> Option<&'a Exchange> {
        self.calls_of(claim).find(|call| call.got("granted") && call.sent < loss.to)
    }

    /// Whether the server renewed the claim between the loss and this instant.
    fn has_reclaimed(&self, claim: &str, loss: &Applied, by: BootInstant) -> bool {
        self.calls_of(claim).any(|call| call.got("renewed") && loss.to < call.sent && call.latest() < by)
    }

    /// From when the server may grant again.
    fn reopens(&self, loss: &Applied) -> BootInstant {
        let restart = self.recording.restarts.iter().find(|at| (loss.from..=loss.to).contains(at));
        restart.map_or(loss.from, |at| *at + GRACE)
    }

    /// Whether the sender of `call` knew of the holder: it says so, or it was told in its last reply and nothing kept
    /// it from listening.
    fn is_witness(&self, call: &Exchange, holder: &str) -> bool {
        let told = || {
            let before = self.calls_of(&call.claim).take_while(|before| before.sent < call.sent).last()?;
            let reply = before.reply.as_ref().filter(|reply| reply.status == "waiting")?;
            let waiter = self.recording.runs.iter().find(|run| run.claims().any(|claim| claim == call.claim))?;
            let is_disturbance = |fault: &&Applied| !matches!(fault.what, FaultKind::Server(_));
            let has_listened = !self.faults(waiter, before.sent, reply.at).iter().any(is_disturbance)
                && !self.recording.delays.iter().any(|(from, to)| *from < call.sent && before.sent < *to);
            Some(has_listened && call.op == "ask" && reply.holders.iter().any(|named| named == holder))
        };
        call.vouches_for(holder) || told() == Some(true)
    }

    /// The earliest time at which another claim can have taken the key of `held`, if that was before the server heard
    /// of `held` again.
    fn first_opening(&self, held: &Exchange, loss: &Applied) -> Option<BootInstant> {
        let calls = || self.recording.exchanges.iter().filter(|call| call.key == held.key && call.latest() > loss.from);
        let defends = |call: &&Exchange| call.claim == held.claim || self.is_witness(call, &held.claim);
        let answered = calls().filter(|call| call.sent > loss.to && call.reply.is_some() && !call.is_failed_adoption());
        let defended = answered.filter(defends).map(Exchange::latest).min();
        let is_in_time = |at: BootInstant| defended.is_none_or(|defended| at < defended);
        let others = || calls().filter(|call| is_in_time(call.sent) && !defends(call));
        // A paused run renews an expired lease, for which it cannot vouch.
        let is_new = |call: &Exchange| call.op == "ask" || (call.op == "renew" && !call.vouches_for(&call.claim));
        let conflicts = |call: &Exchange| !(call.is_shared() && held.is_shared());
        // After a rollback, the queue may have rivals that have not asked since.
        let has_queue = matches!(loss.what, FaultKind::Server(ServerFault::Rollback(_)));
        let rival = others().find(|call| has_queue || (is_new(call) && conflicts(call)))?;
        // Any request serves the queue.
        let reopens = self.reopens(loss);
        let serving = others().find(|call| call.sent >= rival.sent && call.latest() >= reopens)?;
        Some(serving.sent.max(reopens)).filter(|at| is_in_time(*at))
    }

    /// Why nothing protected this claim of `run` after the loss, if another can have taken its key by this instant.
    fn exposure(&self, run: &EndedRun, claim: &str, loss: &Applied, by: BootInstant) -> Option<&'static str> {
        if self.has_reclaimed(claim, loss, by) {
            return None;
        }
        let held = self.grant_before(claim, loss)?;
        let opening = self.first_opening(held, loss).filter(|at| *at <= by)?;
        let silent = opening.since(loss.to);
        if silent < NOTICE
            && loss.what == FaultKind::Server(ServerFault::FlushAll)
            && !self.is_hindered(run, loss, opening)
        {
            return Some(RIGHT_AFTER_FLUSH);
        }
        let faults = self.faults(run, loss.from, opening);
        // A connection that has lost data stays silent after the fault, until a read times out.
        let has_dead_connection =
            faults.iter().any(|fault| matches!(fault.what, FaultKind::Network { .. }) && fault.what.loses());
        let notice = if has_dead_connection { NOTICE * 2 } else { NOTICE };
        let was_killed = faults.iter().any(|fault| matches!(fault.what, FaultKind::Process { how: Sig::Kill, .. }));
        (was_killed || silent < self.outage(run, loss.to, opening).with_delays + notice).then_some(CUT_OFF)
    }

    fn is_hindered(&self, run: &EndedRun, loss: &Applied, until: BootInstant) -> bool {
        !self.outage(run, loss.from, until.max(loss.to)).injected.is_zero()
    }

    /// Why this command may have gone on, or started, beside a later holder in this span. It ends within its ttl.
    fn unprotected(&self, life: &Life, from: BootInstant, to: BootInstant) -> Option<&'static str> {
        let run = self.runs.get(&(life.run % NESTED))?;
        let ttl = self.calls_of(&life.claim).map(|call| call.ttl).max()?;
        self.losses().filter(|loss| to <= loss.to + ttl).find_map(|loss| self.exposure(run, &life.claim, loss, from))
    }

    pub(super) fn excuse_for_overlap(&self, Overlap { runs, key, from, to }: &Overlap) -> Option<&'static str> {
        let mut lives = self.lives.iter().filter(|life| life.key == *key && runs.contains(&life.run));
        lives.find_map(|life| self.unprotected(life, *from, *to))
    }

    /// `life` has a smaller token than `before`, which it follows. Only the key's token tells a paused run that it was
    /// overtaken, and eviction loses that too.
    pub(super) fn excuse_for_regression(&self, before: &Life, life: &Life) -> Option<&'static str> {
        let granted = self.calls_of(&before.claim).find(|call| call.got("granted"))?;
        let resumed_after = |loss: &Applied| {
            let resumes = |call: &Exchange| call.op == "renew" && call.got("renewed") && !call.vouches_for(&call.claim);
            self.calls_of(&life.claim).any(|call| resumes(call) && loss.from < call.latest() && call.sent < life.from)
        };
        let mut forgot =
            self.recording.faults.iter().filter(|fault| fault.what.loses_data() && granted.sent < fault.to);
        let was_paused = self.recording.plan.run(life.run % NESTED).may_pause() && forgot.any(resumed_after);
        self.unprotected(life, life.from, life.from).or(was_paused.then_some(PAUSED))
    }

    /// Why another claim can have taken one of this run's keys after a loss.
    pub(super) fn excuse_for_lost_lease(&self, run: &EndedRun) -> Option<&'static str> {
        self.losses().find_map(|loss| run.claims().find_map(|claim| self.exposure(run, claim, loss, run.to)))
    }

    /// Whether the claim may be missing from this sample: it was lost, and its holder has not reached the server yet
    /// or came too late.
    pub(super) fn may_be_missing(&self, life: &Life, sample: &Sample) -> bool {
        let is_not_back = |loss: &Applied| {
            let mut since = self.calls_of(&life.claim).filter(|call| call.sent > loss.to && call.reply.is_some());
            let has_returned = since.any(|call| call.latest() < sample.from && !call.is_failed_adoption());
            let ttl = self.calls_of(&life.claim).map(|call| call.ttl).max().unwrap_or_default();
            let is_soon = loss.from < sample.to && sample.from < loss.to + ttl;
            is_soon && !has_returned && self.grant_before(&life.claim, loss).is_some()
        };
        self.losses().any(is_not_back) || self.unprotected(life, sample.to, sample.from).is_some()
    }

    /// Whether a claim of `outer` was missing from the server at some time in which its nested run may have asked.
    pub(super) fn was_missing_for_nested(&self, outer: &EndedRun) -> bool {
        let Some(began) = self.life(outer.number).map(|life| life.from) else { return false };
        let ended = self.recording.nested_ends.get(&(outer.number + NESTED)).map_or(outer.to + AFTERMATH, |at| *at);
        let asked_by = self.life(outer.number + NESTED).map_or(ended, |life| life.from);
        let mut claims = self.lives.iter().filter(|life| life.run == outer.number).map(|life| &life.claim);
        claims.any(|claim| {
            let mut losses = self.losses().filter(|loss| loss.from < asked_by);
            losses.any(|loss| self.grant_before(claim, loss).is_some() && !self.has_reclaimed(claim, loss, began))
        })
    }

    /// Whether, at some time of this span, the key was closed for a holder that a waiter had put back after a loss.
    pub(super) fn was_awaiting(&self, key: usize, from: BootInstant, to: BootInstant) -> bool {
        let calls = self.recording.exchanges.iter().filter(|call| call.key == key);
        let mut recent = calls.filter(|call| call.sent < to && from < call.latest() + LONGEST_TTL);
        recent.any(|call| {
            let is_awaited = |holder: &String, loss: &Applied| {
                let was_there = self.calls_of(holder).any(|own| own.sent < loss.to);
                let answers = |own: &Exchange| own.reply.is_some() && loss.to.max(call.latest()) < own.sent;
                was_there && !self.calls_of(holder).any(|own| answers(own) && own.latest() < from)
            };
            let mut losses = self.recording.faults.iter().filter(|it| it.what.loses_data() && it.from < call.latest());
            losses.any(|loss| call.vouches.iter().any(|holder| *holder != call.claim && is_awaited(holder, loss)))
        })
    }

    /// Whether the key was in a grace at some time of this span. That of a promotion begins with the key's first
    /// request, and again if the record of that is lost.
    pub(super) fn was_in_grace(&self, key: usize, from: BootInstant, to: BootInstant) -> bool {
        let is_promotion = |fault: &Applied| fault.what == FaultKind::Server(ServerFault::Demoted);
        let follows_promotion =
            |fault: &Applied| self.recording.faults.iter().any(|it| is_promotion(it) && it.to < fault.to);
        let begins =
            |fault: &&Applied| fault.what.begins_grace() || (fault.what.loses_data() && follows_promotion(fault));
        self.recording.faults.iter().filter(begins).filter(|fault| fault.from < to).any(|fault| {
            let mut calls = self.recording.exchanges.iter().filter(|call| call.key == key && call.sent > fault.to);
            // A server counts its uptime in whole seconds.
            calls.find(|call| call.reply.is_some()).is_none_or(|first| from < first.latest() + GRACE + NOTICE)
        })
    }

    /// Nobody gets a key that `--hold-at-least` keeps, unless a loss frees it before a waiter puts it back.
    pub(super) fn kept_keys_stay_closed(&mut self) {
        let exchanges = &self.recording.exchanges;
        for finish in exchanges.iter().filter(|call| call.op == "finish" && call.got("renewed")) {
            let Some(held) = self.calls_of(&finish.claim).find(|call| call.got("granted")) else { continue };
            // A repeated finish cannot lengthen the first.
            let kept = self.calls_of(&finish.claim).filter(|call| call.op == "finish");
            let ends = kept.map(|call| call.sent + Duration::from_millis(call.amount as u64)).min().unwrap();
            // If a fault held the finish back until the time was over, the run has released the key since.
            let run = self.recording.runs.iter().find(|run| run.claims().any(|claim| claim == finish.claim));
            let over = run.and_then(|run| run.plan.hold_at_least).map_or(ends, |least| held.sent + least);
            let releases = self.calls_of(&finish.claim).filter(|call| call.op == "drop" && call.sent >= over);
            let ends = releases.map(|call| call.sent).fold(ends, BootInstant::min);
            let is_during = |call: &&Exchange| finish.latest() < call.sent && call.latest() + CLOCK_ERROR < ends;
            let is_rival = |call: &&Exchange| call.key == held.key && call.amount.min(held.amount) == 1;
            let mut grants = exchanges.iter().filter(is_during).filter(is_rival);
            let Some(grant) = grants.find(|call| call.got("granted") && call.claim != held.claim) else { continue };
            let frees = |loss: &Applied| self.first_opening(held, loss).is_some_and(|at| at <= grant.latest());
            if self.losses().filter(|loss| finish.sent < loss.to).any(frees) {
                self.stats.excuse("overlaps", NO_PROCESS);
            } else {
                self.stats.overlaps.push(format!("{grant:?} despite {finish:?}"));
            }
        }
    }
}
