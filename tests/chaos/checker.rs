//! Checks a recorded world against rlock's promises. Each check is one method, which names the faults that excuse it.

mod causes;
pub(crate) mod losses;

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use rlock::clock::BootInstant;
use rlock::timing;

use self::causes::Outage;
use crate::command::Family;
use crate::history::{self, Life, Overlap};
use crate::plan::{Backend, FaultKind, HOSTS, NESTED, RunPlan};
use crate::stats::Stats;
use crate::world::{Applied, EndedRun, Recording, Sample};

/// How long a fault has effects after it ends: a reconnect, a late reply.
const AFTERMATH: Duration = Duration::from_millis(1_500);
/// How long after a fault a waiter may lose its place: one try times out, and the next takes a second.
const QUEUE_AFTERMATH: Duration = timing::LONGEST_WAITERS_TRY.saturating_add(Duration::from_secs(1));
/// The last part of a run, in which a waiter tries to leave the queue.
const LEAVING: Duration = Duration::from_secs(3);

struct Checker<'a> {
    recording: &'a Recording,
    lives: &'a [Life],
    /// The lives without their pauses.
    stretches: &'a [Life],
    runs: HashMap<usize, &'a EndedRun>,
    stats: Stats,
}

pub(crate) fn check(recording: &Recording) -> Stats {
    let lives = &history::read(&recording.history);
    let runs = recording.runs.len();
    let wrong = recording.wrong.clone();
    let left_out = recording.left_out.clone();
    let mut stats = Stats { worlds: 1, runs, wrong, left_out, ..Stats::default() };
    for fault in &recording.faults {
        *stats.faults.entry(fault.what.kind()).or_default() += 1;
    }
    let stretches = &history::stretches(&recording.history, |run| recording.plan.run(run % NESTED).may_pause());
    let mut checker = Checker {
        recording,
        lives,
        stretches,
        runs: recording.runs.iter().map(|run| (run.number, run)).collect(),
        stats,
    };
    checker.limits_are_kept();
    checker.kept_keys_stay_closed();
    checker.tokens_grow();
    checker.tokens_are_the_stores();
    checker.running_commands_hold_their_key();
    checker.waiters_are_served_in_order();
    checker.hosts_queue_locally_first();
    for run in &recording.runs {
        checker.count(&run.plan);
        checker.exit_is_truthful(run);
        checker.outage_alone_kills_no_pausing_run(run);
        run.claims().for_each(|claim| checker.claim_ends_with_the_run(run, claim));
        if let Some(nested) = &run.plan.nested {
            checker.count(nested);
            checker.nested_run_adopts(run, nested);
        }
    }
    let mut stats = checker.stats;
    let name = format!("seed {} world {} {:?}: ", recording.plan.seed, recording.plan.world, recording.plan.backend);
    let Stats { lost_when_busy, needless, overlaps, regressions, wrong, .. } = &mut stats;
    let lists = [lost_when_busy, needless, overlaps, regressions, wrong];
    lists.into_iter().flatten().for_each(|line| line.insert_str(0, &name));
    stats
}

impl<'a> Checker<'a> {
    /// The faults that affected `run` between these instants, their aftermath included.
    fn faults(&self, run: &EndedRun, from: BootInstant, to: BootInstant) -> Vec<&'a Applied> {
        let hits = |fault: &&Applied| match fault.what {
            FaultKind::Network { host, .. } => host == run.plan.host,
            _ => fault.run.is_none_or(|number| number == run.number),
        };
        self.recording
            .faults
            .iter()
            .filter(hits)
            .filter(|fault| fault.from <= to && fault.to + AFTERMATH >= from)
            .collect()
    }

    fn life(&self, run: usize) -> Option<&'a Life> {
        self.lives.iter().find(|life| life.run == run)
    }

    /// Counts the run's grant, if it had one, by its kind and by what it met on its first key.
    fn count(&mut self, run: &RunPlan) {
        let Some(life) = self.life(run.job.run) else { return };
        let concurrent = history::concurrent(self.lives, life);
        let outlives_owner = self.life(life.run % NESTED).is_some_and(|owner| owner.to < life.to);
        let met = [
            (history::claims(&concurrent) > 1, "beside others"),
            (concurrent.iter().any(|other| other.limit != life.limit), "beside another limit"),
            (life.limit > 1 && history::claims(&concurrent) == life.limit, "last permit"),
            (life.is_adopted, "adopted"),
            (life.is_adopted && outlives_owner, "adopted and outlived the owner's command"),
        ];
        self.stats.grants += 1;
        for kind in run.kinds().chain(met.into_iter().filter_map(|(applies, name)| applies.then_some(name))) {
            *self.stats.kinds.entry(kind.into()).or_default() += 1;
        }
    }

    fn limits_are_kept(&mut self) {
        for overlap in history::overlaps(self.stretches) {
            if let Some(case) = self.excuse_for_overlap(&overlap) {
                self.stats.excuse("overlaps", case);
            } else {
                let Overlap { runs, key, from, to } = overlap;
                self.stats.overlaps.push(format!("runs {runs:?} on key {key} for {:?} at {from:?}", to.since(from)));
            }
        }
    }

    fn tokens_grow(&mut self) {
        for (before, life) in history::regressions(self.stretches) {
            if let Some(case) = self.excuse_for_regression(before, life) {
                self.stats.excuse("token regressions", case);
            } else {
                self.stats.regressions.push(format!("{before:?}, then {life:?}"));
            }
        }
    }

    /// An exclusive command is given each key's own token in the configured store; other owners are given none.
    fn tokens_are_the_stores(&mut self) {
        for life in self.lives {
            let during = self.recording.samples.iter().filter(|sample| life.from < sample.from && sample.to < life.to);
            let mut tokens = during.filter_map(|sample| sample.holders.get(&life.claim));
            let adopter = if life.is_adopted { self.recording.plan.run(life.run % NESTED).nested } else { None };
            let is_right = match life.token {
                Some(token) => life.limit == 1 && tokens.all(|stored| *stored == token),
                None => adopter.map_or(life.limit, |nested| nested.job.limit) > 1,
            };
            if !is_right {
                self.stats.wrong.push(format!("a wrong token: {life:?}"));
            }
        }
    }

    /// The tree is dead before its claim leaves the store, even if no other run wants the key.
    fn running_commands_hold_their_key(&mut self) {
        for life in self.stretches {
            let is_during = |sample: &&Sample| sample.key == life.key && life.from < sample.from && sample.to < life.to;
            let mut unheld =
                self.recording.samples.iter().filter(is_during).filter(|it| !it.holders.contains_key(&life.claim));
            if let Some(sample) = unheld.find(|sample| !self.may_be_missing(life, sample)) {
                self.stats.wrong.push(format!("a command ran without its claim: {life:?}, {sample:?}"));
            }
        }
    }

    /// Except that a fault may cost a waiter its place.
    fn waiters_are_served_in_order(&mut self) {
        let owners = self.lives.iter().filter(|life| !life.is_adopted);
        let by_claim: HashMap<&String, &Life> = owners.map(|life| (&life.claim, life)).collect();
        let mut found = BTreeMap::new();
        for (index, sample) in self.recording.samples.iter().enumerate() {
            let next = self.recording.samples[index + 1..].iter().find(|next| next.key == sample.key);
            let queued: Vec<_> = sample.queue.iter().filter_map(|claim| by_claim.get(claim)).collect();
            for (at, ahead) in queued.iter().enumerate() {
                let Some(run) = self.runs.get(&ahead.run) else { continue };
                for behind in &queued[at + 1..] {
                    // Commands that may run together may also start in either order; then only the store can tell.
                    let started =
                        (ahead.limit.min(behind.limit) == 1 && behind.from < ahead.from).then_some(behind.from);
                    let served =
                        next.filter(|next| next.queues(&ahead.claim) && next.holders.contains_key(&behind.claim));
                    let Some(by) = served.map(|next| next.to).or(started) else { continue };
                    // The grant can precede the sample: a rollback puts served runs back in the queue.
                    if self.faults(run, sample.from.min(by).before(QUEUE_AFTERMATH), by).is_empty() {
                        let line = format!("run {} overtook run {} after {sample:?}", behind.run, ahead.run);
                        found.insert((ahead.run, behind.run), line);
                    }
                }
            }
        }
        self.stats.wrong.extend(found.into_values());
    }

    /// Of a host's runs with `--local-first`, no more are at the server, even as waiters, than may hold together.
    /// Except that a stalled run may lose its local claim, and a run that leaves may be unable to release the other, or
    /// the server may lose the release.
    fn hosts_queue_locally_first(&mut self) {
        let counts = |run: &EndedRun, sample: &Sample| {
            let stalls = |fault: &&Applied| matches!(fault.what, FaultKind::Process { .. } | FaultKind::Busy);
            let may_return = self.losses().any(|loss| run.from < loss.to && loss.from < sample.to);
            let may_stay =
                may_return || run.plan.hold_at_least.is_some() || !self.faults(run, run.from, run.to).is_empty();
            run.claims().any(|claim| sample.has(claim))
                && !self.faults(run, run.from, run.to).iter().any(stalls)
                && (!may_stay || sample.to + AFTERMATH < run.to)
        };
        let crowd = |host: usize| {
            let runs = self.recording.runs.iter().filter(|run| run.plan.is_local_first && run.plan.host == host);
            self.recording.samples.iter().find_map(|sample| {
                let jobs: Vec<_> = runs.clone().filter(|run| counts(run, sample)).map(|run| &run.plan.job).collect();
                let is_crowd = jobs.iter().any(|job| job.limit < jobs.len());
                is_crowd.then(|| format!("too many of host {host} are at the server: {jobs:?}, {sample:?}"))
            })
        };
        if self.recording.plan.backend != Backend::Directory {
            let found: Vec<_> = (0..HOSTS).filter_map(crowd).collect();
            self.stats.wrong.extend(found);
        }
    }

    /// A nested run is never refused. It needs a claim of its own only once the outer command or its lease has ended.
    fn nested_run_adopts(&mut self, outer: &EndedRun, nested: &RunPlan) {
        let report = self.recording.report(nested);
        let life = self.life(nested.job.run);
        let faults = self.faults(outer, outer.from, outer.to);
        let was_missing = self.was_missing_for_nested(outer);
        // An outer run that kills its tree may hit the nested keeper first.
        let is_cut_short = !outer.done.status.success() || faults.iter().any(|fault| fault.run.is_some());
        let must_adopt = outer.plan.job.family == Family::Nested && !is_cut_short && !was_missing;
        for (is_wrong, what) in [
            (report["code"] == 64 && !was_missing, "was refused"),
            (report["code"] == 70 && !is_cut_short, "failed"),
            (must_adopt && (report["code"] == 75 || life.is_some_and(|life| !life.is_adopted)), "did not adopt"),
            (must_adopt && faults.is_empty() && report["code"] != 0, "failed without a fault"),
            (report["code"] == 0 && !life.is_some_and(|life| life.has_ended), "did not complete"),
            (!self.is_nested_end_explained(outer, nested), "ended without a cause"),
        ] {
            if is_wrong {
                self.stats.wrong.push(format!("a nested run {what}: {report}, {outer:?}, {faults:?}"));
            }
        }
    }

    /// The exit status, the report, the command's log and the faults all agree.
    fn exit_is_truthful(&mut self, run: &EndedRun) {
        let status = run.done.status;
        let life = self.life(run.number);
        let faults = self.faults(run, run.from, run.to);
        let code = status.code().map_or_else(|| status.to_string(), |code| code.to_string());
        *self.stats.codes.entry(code).or_default() += 1;
        let outcome = run.report["outcome"].as_str().unwrap_or_default();
        let not_run = matches!(outcome, "busy" | "unavailable" | "refused" | "interrupted" | "config" | "cannot_run");
        let succeeded = outcome == "ran" && run.report["code"] == 0;
        for (is_wrong, what) in [
            (run.done.stderr.contains("internal error"), "internal error"),
            (status.code().is_some_and(|code| run.report["code"] != code), "no report with this exit code"),
            (not_run && life.is_some(), "the command ran anyway"),
            (succeeded && !life.is_some_and(|life| life.has_ended), "the command did not complete"),
            (!self.is_exit_explained(run), "no fault explains the exit status"),
        ] {
            if is_wrong {
                self.stats.wrong.push(format!("{what}: {run:?}, {life:?}, {faults:?}"));
            }
        }
        if outcome == "lost" {
            self.loss_has_a_cause(run);
        }
    }

    /// With `--on-lost pause` only the store's refusal loses a lease, unless the command cannot be paused (it nests a run,
    /// or the machine stalls) or gets TERM.
    fn outage_alone_kills_no_pausing_run(&mut self, run: &EndedRun) {
        let stderr = &run.done.stderr;
        for (line, kind) in [(": paused: ", "paused"), (": resumed after ", "resumed")] {
            *self.stats.kinds.entry(kind.into()).or_default() += stderr.matches(line).count();
        }
        // What rlock prints may accuse it, but never excuse it.
        let is_late = run.plan.may_pause() && stderr.contains("lost: not renewed") && self.life(run.number).is_some();
        let is_wrong = is_late && !self.could_not_pause(run);
        if is_wrong {
            self.stats.wrong.push(format!("killed instead of paused: {run:?}"));
        }
    }

    /// A lease is lost only to an outage longer than `timing.rs` tolerates, or in a case that `losses.rs` names.
    fn loss_has_a_cause(&mut self, run: &EndedRun) {
        self.stats.lost += 1;
        let number = run.number;
        let ttl = run.plan.ttl;
        let why = &run.report["why"];
        let one_try = timing::try_limit(ttl, None, true);
        let unused = timing::default_kill_delay(ttl) + timing::slack(ttl, 0) + timing::margin(ttl) + one_try * 2;
        let tolerance = (ttl * 2 / 3).saturating_sub(unused);
        // A stopped command logs nothing, and rlock may keep trying to release after a loss: look back from the log.
        let last = [number, number + NESTED].into_iter().filter_map(|run| Some(self.life(run)?.to)).max();
        // A set that still waits has no deadline: it hears of a loss only when the store answers again, however late.
        let each = run.claims().filter_map(|claim| self.first_lapse(claim, ttl));
        let lapsed = each.fold(run.to.before(LEAVING), BootInstant::min);
        let from = last.unwrap_or(lapsed).before(ttl + timing::default_kill_delay(ttl));
        // A paused command may be seen alive long after the outage that paused it.
        let last_beat = self.stretches.iter().filter(|life| life.run == number).map(|life| life.to).max();
        let paused = if run.report["pauses"] == 0 { None } else { last_beat };
        let from = paused.map_or(from, |at| at.before(ttl + timing::default_kill_delay(ttl)));
        let faults = self.faults(run, from, run.to);
        let Outage { injected, with_delays } = self.outage(run, from, run.to);
        if injected >= tolerance {
            return;
        }
        if let Some(case) = self.excuse_for_lost_lease(run) {
            return self.stats.excuse("lost leases", case);
        }
        let outage = format!("outage {injected:?} < {tolerance:?}, {with_delays:?} with delays");
        let line = format!("run {number}, ttl {ttl:?}, {outage}, {why}, {faults:?}");
        if with_delays >= tolerance {
            self.stats.lost_when_busy.push(line);
        } else {
            self.stats.needless.push(line);
        }
    }

    /// When the claim was last seen before it was missing for a whole ttl. It may have come back since: a run takes an
    /// expired claim again, and gives it up if the store cannot prove that nobody had the key.
    fn first_lapse(&self, claim: &str, ttl: Duration) -> Option<BootInstant> {
        let samples = self.recording.samples.iter().filter(|sample| sample.holders.contains_key(claim));
        let held: Vec<_> = samples.map(|sample| sample.to).collect();
        held.chunk_by(|before, at| at.since(*before) < ttl).next()?.last().copied()
    }

    /// Except with `--hold-at-least`, after a lost lease, or if a fault may have lost or delayed the release.
    fn claim_ends_with_the_run(&mut self, run: &EndedRun, claim: &str) {
        // A waiter that has to reconnect cannot send its release until the login is answered. A run that timed out on
        // the reply to its grant is such a waiter too.
        let waits = |sample: &Sample| sample.queues(claim) || (run.report["code"] == 69 && sample.has(claim));
        let was_queued = self.recording.samples.iter().any(|sample| sample.to < run.to && waits(sample));
        let could_not_leave = was_queued && !self.faults(run, run.to.before(LEAVING), run.to).is_empty();
        if run.plan.hold_at_least.is_some() || run.report["outcome"] == "lost" || could_not_leave {
            return;
        }
        // A run that succeeds has waited for its release.
        let due = if run.done.status.success() { run.to } else { run.to + AFTERMATH };
        let ghost = self.recording.samples.iter().filter(|sample| sample.from >= due).rfind(|sample| {
            let excuses = |fault: &&Applied| fault.what.loses() || fault.to + AFTERMATH > sample.from;
            sample.has(claim) && !self.faults(run, run.from, sample.to).iter().any(excuses)
        });
        let late = ghost.map(|sample| sample.from.since(run.to));
        self.stats.wrong.extend(late.map(|late| format!("a claim outlived its run by {late:?}: {run:?}")));
    }
}
