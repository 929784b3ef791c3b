//! Judges each run by the others. Where two overlap, either may have come first.

use std::collections::BTreeMap;
use std::{fmt, ptr};

use super::{Order, Role, Run, Shown, Time, Verdict};

pub struct Violation {
    pub law: u8,
    pub run: usize,
    pub what: &'static str,
}

impl fmt::Debug for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "law {}: run {} {}", self.law, self.run, self.what)
    }
}

/// `shown` is by key.
pub fn check(runs: &[Run], shown: &BTreeMap<&str, Shown>) -> Vec<Violation> {
    let mut violations = Vec::new();
    for (index, run) in runs.iter().enumerate().filter(|(_, run)| run.job.role != Role::Freeze) {
        let case = Case { runs, run, index };
        let laws = [case.not_dropped(), case.not_twice(), case.no_effect(), case.newest_last(), case.one_story(shown)];
        for (law, findings) in (1..).zip(laws) {
            let broken = findings.into_iter().filter(|(is_broken, _)| *is_broken);
            violations.extend(broken.map(|(_, what)| Violation { law, run: index, what }));
        }
    }
    violations
}

/// Ways to break a law, and whether the run has.
type Findings = Vec<(bool, &'static str)>;

impl Run {
    fn is(&self, verdict: Verdict) -> bool {
        self.verdict == Some(verdict)
    }

    fn is_cut_short(&self) -> bool {
        matches!(self.verdict, None | Some(Verdict::Error))
    }

    /// Whether the store may have counted its start in this span. That comes just before the command.
    fn may_begin_in(&self, from: Time, to: Time) -> bool {
        let latest = self.started.or(self.is_cut_short().then_some(self.exited));
        self.launched < to && latest.is_some_and(|latest| latest > from)
    }

    fn shares_key_with(&self, other: &Self) -> bool {
        self.job.keys.iter().any(|key| other.job.keys.contains(key))
    }

    fn build(&self) -> Option<u64> {
        if let Order::Build(build) = self.job.order { Some(build) } else { None }
    }

    /// Runs with other keys reach the shared one in no known order.
    fn is_older_than(&self, other: &Self) -> bool {
        match (self.job.order, other.job.order) {
            (Order::Build(own), Order::Build(others)) => own < others && self.shares_key_with(other),
            (Order::Arrival, Order::Arrival) => {
                self.job.keys == other.job.keys && self.queued.or(self.started).unwrap_or(self.exited) < other.launched
            }
            _ => false,
        }
    }
}

struct Case<'a> {
    runs: &'a [Run],
    run: &'a Run,
    index: usize,
}

impl Case<'_> {
    /// The other runs of the same job and ID.
    fn peers(&self) -> impl Iterator<Item = &Run> + Clone {
        let identity = |run: &Run| Some((run.job.keys, run.job.name, run.job.id?));
        let own = identity(self.run);
        self.runs.iter().filter(move |other| own.is_some() && identity(other) == own && !ptr::eq(*other, self.run))
    }

    fn may_be_forgotten(&self, from: Time, to: Time) -> bool {
        self.run.job.again || self.peers().any(|peer| peer.job.again && peer.may_begin_in(from, to))
    }

    /// The peers that have started before `time`, and that no `--again` can have wiped out by then.
    fn attempts_before(&self, time: Time) -> impl Iterator<Item = &Run> + Clone {
        self.peers().filter(move |peer| peer.started.is_some_and(|at| at < time && !self.may_be_forgotten(at, time)))
    }

    fn limit(&self) -> usize {
        self.run.job.attempts.map_or(usize::MAX, |most| most as usize)
    }

    /// Whether an attempt of a peer may have held the lock when the run arrived. A dead one holds it for a while.
    fn may_meet_attempt(&self) -> bool {
        let may_last = |peer: &Run| peer.exited > self.run.launched || peer.is_cut_short() || peer.job.fault.is_some();
        self.peers().any(|peer| peer.may_begin_in(0, self.run.exited) && may_last(peer))
    }

    /// Whether `heir` may have carried its job's success over to the job's first name. Only a run with `--once-per` does
    /// that, for the same command, and it says so unless it is cut short.
    fn may_inherit(&self, heir: &Run) -> bool {
        let work = |run: &Run| (run.job.keys, run.job.id, run.job.program);
        let mut unnamed = self.runs.iter().filter(|run| run.job.name.is_none() && work(run) == work(heir));
        heir.job.name.is_some()
            && heir.job.is_periodic
            && (heir.names_unnamed_success || heir.is_cut_short())
            && unnamed.any(|run| run.succeeded.is_some_and(|at| at < heir.exited))
    }

    fn not_dropped(&self) -> Findings {
        let run = self.run;
        let resets = self.peers().filter(|peer| peer.job.again).filter_map(|peer| peer.started);
        let reset = resets.filter(|at| *at < run.launched).max().unwrap_or(0);
        let mut successes = self.peers().filter(|peer| peer.succeeded.is_some_and(|at| reset < at && at < run.exited));
        let mut heirs = self.peers().chain([run]).filter(|heir| reset < heir.exited && heir.launched < run.exited);
        let is_inherited = heirs.any(|heir| self.may_inherit(heir));
        let has_success = is_inherited || successes.clone().next().is_some();
        let has_own_success =
            is_inherited || successes.any(|peer| peer.job.program == run.job.program || run.job.name.is_some());
        let attempts = self.peers().filter(|peer| peer.may_begin_in(reset.saturating_sub(1), run.exited)).count();
        let is_skipped = run.is(Verdict::AlreadyDone);
        // A scheduled job says a doubt once, and may be killed just before.
        let line = |run: &Run| (run.job.keys, run.job.program, run.job.is_periodic);
        let mut ticks = self.runs.iter().filter(|other| run.job.is_periodic && line(other) == line(run));
        let is_told = run.names_other_command
            || ticks.any(|tick| tick.launched < run.exited && (tick.names_other_command || tick.verdict.is_none()));
        let has_rival =
            self.peers().any(|peer| peer.job.program != run.job.program && peer.may_begin_in(0, run.exited));
        vec![
            (is_skipped && !has_success, "was skipped without a success of its job"),
            (is_skipped && !has_own_success && !is_told, "was skipped in silence for another command"),
            (is_skipped && !has_own_success && !run.has_period, "was skipped for another program"),
            (run.is(Verdict::NeedsName) && (!has_rival || run.job.name.is_some()), "was refused without a second job"),
            (run.is(Verdict::NoAttemptsLeft) && attempts < self.limit(), "was refused with attempts left"),
            (run.code == Some(0) && run.started.is_none() && !is_skipped, "exited 0 without running"),
            (run.started.is_some() && run.given_id != run.job.id, "ran under another ID"),
        ]
    }

    fn not_twice(&self) -> Findings {
        let run = self.run;
        let earlier = self.attempts_before(run.started.unwrap_or(0));
        let has_ended_well = run.is(Verdict::Succeeded) && run.job.id.is_some() && run.job.fault.is_none();
        vec![
            (earlier.clone().any(|peer| peer.is_recorded), "started after a recorded success"),
            (earlier.count() >= self.limit(), "started with no attempts left"),
            (run.is_recorded && run.succeeded.is_none(), "is recorded without its own success"),
            (has_ended_well && !run.is_recorded, "has succeeded without a record"),
        ]
    }

    fn no_effect(&self) -> Findings {
        let run = self.run;
        let over = self.attempts_before(run.exited).filter(|peer| peer.exited < run.launched);
        let is_done = over.clone().any(|peer| peer.is_recorded);
        let is_idle = is_done || over.count() >= self.limit() && !self.may_meet_attempt();
        let is_successor = self.runs.iter().any(|other| other.successor == Some(self.index));
        let is_repeat =
            self.attempts_before(run.exited).any(|peer| peer.is_recorded && peer.started < Some(run.launched));
        vec![
            (is_idle && run.queued.is_some(), "waited with nothing to do"),
            (is_idle && (run.is(Verdict::Busy) || run.is(Verdict::Superseded)), "was turned away with nothing to do"),
            ((is_idle || is_repeat) && is_successor, "superseded another with nothing to do"),
        ]
    }

    fn newest_last(&self) -> Findings {
        let run = self.run;
        let is_newer = |other: &Run| match (run.job.order, other.job.order) {
            (Order::Arrival, Order::Arrival) => !other.is_older_than(run),
            _ => run.is_older_than(other),
        };
        let refusals = [Verdict::AlreadyDone, Verdict::NoAttemptsLeft, Verdict::NeedsName, Verdict::Superseded];
        let may_warn = run.job.order == Order::Arrival && (run.job.role == Role::Adopter || self.may_meet_attempt());
        let has_newer_successor = run.successor.is_some_and(|other| is_newer(&self.runs[other]));
        vec![
            (run.is(Verdict::Superseded) && !has_newer_successor, "gave way to a run that is not newer"),
            (run.job.again && refusals.iter().any(|it| run.is(*it)), "was refused in spite of --again"),
            (self.runs.iter().any(|other| self.starts_after_newer(other)), "started after a newer run"),
            (run.warns_of_order && !may_warn, "ignored --supersede"),
        ]
    }

    fn starts_after_newer(&self, newer: &Run) -> bool {
        let run = self.run;
        let (Some(own), Some(others)) = (run.started, newer.started) else { return false };
        // Commands that hold together may take any time from their admission to their first line.
        let hold_together = run.job.role == newer.job.role && run.job.role != Role::Exclusive;
        let is_rollback = |other: &Run| {
            let is_low = other.build().is_some() && other.build() <= run.build();
            let since = if newer.job.role == Role::Exclusive { others } else { newer.launched };
            let is_between = other.launched < own && other.started.unwrap_or(other.exited) > since;
            other.job.again && is_low && other.shares_key_with(run) && is_between
        };
        let is_unordered = run.job.order == Order::Arrival && (run.warns_of_order || newer.warns_of_order);
        let is_excepted = run.job.again || is_unordered || self.runs.iter().any(is_rollback);
        run.is_older_than(newer) && others < if hold_together { run.launched } else { own } && !is_excepted
    }

    fn one_story(&self, shown: &BTreeMap<&str, Shown>) -> Findings {
        let run = self.run;
        let story = (run.started.is_some(), run.succeeded.is_some(), run.code);
        let is_true = match run.verdict {
            Some(Verdict::Succeeded) => story == (true, true, Some(0)),
            Some(Verdict::Failed) => story == (true, false, Some(1)),
            Some(Verdict::AlreadyDone) => story == (false, false, Some(0)),
            Some(Verdict::NeedsName) => story == (false, false, Some(64)),
            Some(Verdict::Busy) => story == (false, false, Some(75)) && !run.job.waits,
            Some(Verdict::NoAttemptsLeft | Verdict::Superseded) => story == (false, false, Some(75)),
            Some(Verdict::Error) | None => run.code != Some(0) && run.job.fault.is_some(),
        };
        let keys = || run.job.keys.iter().map(|key| &shown[key]);
        let lists =
            |key: &Shown, is_done| key.ids.contains(&(run.job.name.map(Into::into), run.job.id.unwrap(), is_done));
        let stays_done = run.is(Verdict::AlreadyDone) && !self.may_be_forgotten(run.launched, Time::MAX);
        let may_go_back = self.runs.iter().any(|other| other.job.again && other.exited > run.launched);
        let has_other_command = self.peers().any(|peer| peer.job.program != run.job.program);
        vec![
            (!is_true, "has a report or an exit code that is not true"),
            (!run.is_cut_short() && !run.logged.iter().all(|logged| run.is(*logged)), "is logged otherwise"),
            (run.job.fault.is_none() && run.job.role != Role::Adopter && run.logged.is_empty(), "is not logged"),
            (run.names_other_command && !has_other_command, "blames a command that does not exist"),
            (stays_done && !keys().all(|key| lists(key, true)), "was skipped for an ID that inspect lacks"),
            (
                run.is(Verdict::NoAttemptsLeft) && !keys().any(|key| lists(key, true) || lists(key, false)),
                "was refused for an ID that inspect lacks",
            ),
            (
                run.started.is_some() && !may_go_back && keys().any(|key| key.build < run.build()),
                "has a build that inspect lacks",
            ),
        ]
    }
}
