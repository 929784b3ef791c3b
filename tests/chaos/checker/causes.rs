//! The cause that each way of ending needs. Only what the harness and the commands recorded counts, and only if it
//! touched that run at that time.

use std::collections::BTreeMap;
use std::os::unix::process::ExitStatusExt as _;
use std::time::Duration;

use nix::libc::{SIGKILL, SIGTERM};
use rlock::clock::BootInstant;
use rlock::timing;

use super::{AFTERMATH, Checker};
use crate::history::SHARED;
use crate::plan::Target::{All, Both, Command, Group, Keeper, Nested, Rlock};
use crate::plan::{FaultKind, NESTED, RunPlan, ServerFault, Sig, Target, WAIT, Wait};
use crate::world::{Applied, EndedRun, Sample};

/// The targets that include rlock itself.
const RLOCK: &[Target] = &[Rlock, Both, Group, All];
/// How many grants in a row must come too late before a run without `--wait` gives up.
const LATE_GRANTS: u32 = 5;
/// How long rlock waits for its keeper to start.
const KEEPER_START: Duration = Duration::from_secs(5);

/// For how long a run was kept from its store.
pub(super) struct Outage {
    pub(super) injected: Duration,
    /// Including the measured delays of the machine and the store.
    pub(super) with_delays: Duration,
}

/// The time in which a run, or the run nested in it, may have asked for its keys.
#[derive(Clone, Copy)]
struct Attempt<'a> {
    outer: &'a EndedRun,
    plan: &'a RunPlan,
    from: BootInstant,
    to: BootInstant,
}

impl<'a> Checker<'a> {
    pub(super) fn is_exit_explained(&self, run: &EndedRun) -> bool {
        let has_report = !run.report.is_null();
        let life = self.life(run.number);
        let got = |how, targets| self.was_sent(run, how, targets);
        match (run.done.status.code(), run.done.status.signal()) {
            (Some(0), _) => life.is_some_and(|life| life.has_ended),
            (Some(70), _) => got(Sig::Kill, &[Keeper]),
            (Some(71), _) => {
                let timed_out = self.outage(run, run.from, run.to).with_delays >= KEEPER_START;
                life.is_none() && (got(Sig::Kill, &[Keeper]) || (got(Sig::Stop, RLOCK) && timed_out))
            }
            // `loss_has_a_cause` takes it from here.
            (Some(79), _) => run.report["outcome"] == "lost",
            (Some(124), _) => self.overran(run),
            (Some(code), _) => self.is_refusal_explained(code.into(), Attempt::of(run)),
            (_, Some(SIGKILL)) => got(Sig::Kill, RLOCK) || (has_report && got(Sig::Kill, &[Command])),
            // rlock reports a TERM, unless it has only just started.
            (_, Some(SIGTERM)) if has_report => got(Sig::Term, RLOCK) || got(Sig::Term, &[Command]),
            (_, Some(SIGTERM)) => got(Sig::Term, RLOCK) && life.is_none(),
            _ => false,
        }
    }

    /// Nothing waits for the status of every nested run, so one that crashes shows by its missing report.
    pub(super) fn is_nested_end_explained(&self, outer: &EndedRun, nested: &RunPlan) -> bool {
        let Some(attempt) = self.nested_attempt(outer, nested) else { return true };
        let got = |how| self.was_sent(outer, how, &[Rlock, Both, Group, All, Nested]);
        let was_ended = !outer.done.status.success() || got(Sig::Kill) || got(Sig::Term);
        match self.recording.report(nested)["code"].as_i64() {
            // `nested_run_adopts` checks these.
            Some(0 | 64 | 70 | 79) => true,
            None | Some(71 | 137 | 143) => was_ended,
            // The kernel sends HUP to an orphaned process group with a stopped member.
            Some(129) => got(Sig::Stop),
            Some(code) => self.is_refusal_explained(code, attempt),
        }
    }

    /// `None` if the outer command never ran. Without a report, the attempt ends with the outer run.
    fn nested_attempt<'b>(&self, outer: &'b EndedRun, plan: &'b RunPlan) -> Option<Attempt<'b>> {
        let to = self.recording.nested_ends.get(&plan.job.run).map_or(outer.to, |at| *at);
        Some(Attempt { outer, plan, from: self.life(outer.number)?.from, to })
    }

    fn was_sent(&self, run: &EndedRun, signal: Sig, targets: &[Target]) -> bool {
        self.recording.faults.iter().filter(|fault| fault.run == Some(run.number)).any(|fault| match fault.what {
            FaultKind::Process { target, how, .. } => how == signal && targets.contains(&target),
            _ => false,
        })
    }

    /// The faults that were in force at some time of the attempt. Earlier ones leave a new connection alone.
    fn met(&self, Attempt { outer, from, to, .. }: Attempt) -> impl Iterator<Item = &'a Applied> + use<'a> {
        self.faults(outer, from, to).into_iter().filter(move |fault| fault.to >= from)
    }

    /// The exit codes of a run that did not get its keys.
    fn is_refusal_explained(&self, code: i64, attempt: Attempt) -> bool {
        let has_waited = attempt.to.since(attempt.from) >= WAIT;
        match (code, attempt.plan.wait) {
            (69, _) => self.store_failed(attempt),
            (75, Wait::Not) => self.was_contended(attempt),
            (75, Wait::Limited) => has_waited && self.was_contended(attempt),
            (77, _) => self.met(attempt).any(|fault| fault.what == FaultKind::Server(ServerFault::RightsTaken)),
            _ => false,
        }
    }

    /// One failed request can end a limited wait or a short `--store-timeout`, and a grace can outlast the latter.
    /// Other runs retry for longer than any fault lasts, unless their grants keep coming too late.
    fn store_failed(&self, attempt: Attempt) -> bool {
        let outage = self.outage(attempt.outer, attempt.from, attempt.to).with_delays;
        let has_timed_out = attempt.plan.store_timeout.is_some_and(|limit| attempt.to.since(attempt.from) >= limit);
        if has_timed_out && attempt.plan.job.keys.iter().any(|key| self.was_in_grace(*key, attempt.from, attempt.to)) {
            return true;
        }
        if attempt.plan.wait != Wait::Limited && !has_timed_out {
            return outage >= timing::renew_every(attempt.plan.ttl) * LATE_GRANTS;
        }
        outage >= timing::waiter_try_limit(None, true) || self.met(attempt).any(|fault| fault.what.fails_requests())
    }

    /// Whether one of the keys had enough other claims to keep this one out: those that the observer saw, and those of
    /// the runs that lived meanwhile, since a claim can come and go between two inspections. An awaited holder keeps
    /// all out.
    fn was_contended(&self, attempt: Attempt) -> bool {
        let own = &attempt.plan.job;
        let report = self.recording.report(attempt.plan);
        let is_own = |claim: &str| {
            report["claims"].as_array().into_iter().flatten().any(|it| it["claim"] == claim && it["adopted"] == false)
        };
        own.keys.iter().any(|key| {
            let samples = || self.recording.samples.iter().filter(|sample| sample.key == *key);
            let since = samples()
                .rfind(|sample| sample.to < attempt.from)
                .map_or(BootInstant::at(Duration::ZERO), |sample| sample.from);
            let mut limits = BTreeMap::new();
            for other in self.attempts().filter(|other| other.plan.job.keys.contains(key)) {
                if other.plan.job.run != own.run && other.from <= attempt.to && since <= self.may_claim_until(other) {
                    limits.insert(other.plan.job.run.to_string(), other.plan.job.limit);
                }
            }
            let seen =
                samples().filter(|sample| since <= sample.from && sample.from <= attempt.to).flat_map(Sample::claims);
            for claim in seen.filter(|claim| !is_own(claim)) {
                // A run that was killed while it waited has told nobody its claim, which may be exclusive.
                let (name, limit) =
                    self.owner(claim).map_or((claim.clone(), 1), |(run, limit)| (run.to_string(), limit));
                limits.insert(name, limit);
            }
            limits.len() >= limits.values().copied().chain([own.limit]).min().unwrap_or(SHARED)
                || self.was_awaiting(*key, attempt.from, attempt.to)
        })
    }

    fn attempts(&self) -> impl Iterator<Item = Attempt<'a>> {
        let nested = |outer: &'a EndedRun| self.nested_attempt(outer, outer.plan.nested.as_deref()?);
        self.recording.runs.iter().map(Attempt::of).chain(self.recording.runs.iter().filter_map(nested))
    }

    /// The number and limit of the run that owns this claim.
    fn owner(&self, claim: &str) -> Option<(usize, usize)> {
        let ran = self.lives.iter().find(|life| life.claim == claim).map(|life| (life.run, life.limit));
        let reported = || self.recording.runs.iter().find(|run| run.claims().any(|own| own == claim));
        ran.or_else(|| reported().map(|run| (run.number, run.plan.job.limit)))
    }

    /// A claim can outlast its run: with a command that its keeper has yet to end, with `--hold-at-least`, or as a
    /// request that a fault held back.
    fn may_claim_until(&self, attempt: Attempt) -> BootInstant {
        let logged = [attempt.plan.job.run, attempt.outer.number + NESTED].map(|run| Some(self.life(run)?.to));
        let end = logged.into_iter().flatten().fold(attempt.to, BootInstant::max);
        let end = self.met(attempt).map(|fault| fault.to + AFTERMATH).fold(end, BootInstant::max);
        end + attempt.plan.hold_at_least.unwrap_or_default()
    }

    /// Whether `--max-runtime` can have passed. It counts from a grant, which came after the last inspection that found
    /// the run still without one of its keys.
    fn overran(&self, run: &EndedRun) -> bool {
        let Some(limit) = run.plan.max_runtime else { return false };
        let life = self.life(run.number);
        // Later on, a claim may be missing because it was lost or has expired.
        let lost = self.met(Attempt::of(run)).filter(|fault| fault.what.loses_claims()).map(|fault| fault.from);
        let by = lost.fold(life.map_or(run.from, |life| life.from), BootInstant::min);
        let waited = |sample: &&Sample| sample.to < by && run.claims().any(|claim| sample.queues(claim));
        let due = self.recording.samples.iter().rfind(waited).map_or(run.from, |sample| sample.from) + limit;
        // rlock waits for a nested run, and may be late to hear of an exit.
        let ended = life.filter(|life| life.has_ended && run.plan.nested.is_none()).map(|life| life.to);
        let was_in_time = ended.is_some_and(|at| due.since(at) > self.outage(run, at, due).with_delays + limit / 2);
        let was_stopped = self.was_sent(run, Sig::Stop, &[Keeper]);
        run.to >= due && (was_stopped || !was_in_time)
    }

    /// Whether something kept the command from being paused, or ended the pause: TERM, a nested run, or a stall.
    pub(super) fn could_not_pause(&self, run: &EndedRun) -> bool {
        let beats = self.stretches.iter().filter(|life| life.run == run.number);
        let last_beat = beats.map(|life| life.to).max().unwrap_or(run.from);
        // The pause was due one grace period before the kill.
        let from = last_beat.before(run.plan.ttl / 2);
        let nested = run.plan.nested.as_deref().and_then(|nested| self.nested_attempt(run, nested));
        self.was_sent(run, Sig::Term, RLOCK)
            || nested.is_some_and(|nested| nested.to >= from)
            || self.met(Attempt { from, ..Attempt::of(run) }).any(|fault| fault.what == FaultKind::Busy)
    }

    pub(super) fn outage(&self, run: &EndedRun, from: BootInstant, to: BootInstant) -> Outage {
        // After each fault the next try must start and be answered.
        let retry = timing::try_limit(run.plan.ttl, None, true) * 2;
        let faults = self.faults(run, from, to).into_iter().filter(|fault| fault.what.keeps_from_renewing());
        let (measured, injected): (Vec<_>, Vec<_>) =
            faults.partition(|fault| matches!(fault.what, FaultKind::Busy | FaultKind::Stalled));
        let span = |fault: &&Applied| (fault.from, fault.to + retry);
        // A short delay is a sample of the load, which every thread on a request's way meets in turn.
        let delays = self.recording.delays.iter().map(|&(from, to)| (from, to + retry.min(to.since(from) * 3)));
        let all = injected.iter().chain(&measured).map(span).chain(delays);
        let within = |(begin, end): (BootInstant, BootInstant)| (begin.max(from), end.min(to));
        Outage {
            injected: covered(injected.iter().map(span).map(within).collect()),
            with_delays: covered(all.map(within).collect()),
        }
    }
}

impl<'a> Attempt<'a> {
    fn of(run: &'a EndedRun) -> Self {
        Self { outer: run, plan: &run.plan, from: run.from, to: run.to }
    }
}

/// The length of the union of these spans.
fn covered(mut spans: Vec<(BootInstant, BootInstant)>) -> Duration {
    spans.retain(|(from, to)| from < to);
    spans.sort();
    let mut sum = Duration::ZERO;
    let mut end = BootInstant::at(Duration::ZERO);
    for (from, to) in spans {
        sum += to.since(from.max(end));
        end = end.max(to);
    }
    sum
}
