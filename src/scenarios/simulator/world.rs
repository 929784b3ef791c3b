//! Simulates a year of one key, and compares rlock's actions and reports with the reference model.

use std::collections::BTreeMap;
use std::ops::Range;

use kit::Random;

use super::calendar::{BEGINNING, DAY, END, HOUR, MINUTE, SECOND, shown};
use super::crontab::{HOSTS, Job};
use super::model::{End, Model, Obligation, Reason, Run};
use super::plan::{Event, Outages, Plan, Tick, draw};
use super::product::{Product, TTL};
use super::{Bug, alerts};
use crate::job::JobState;
use crate::report::job::JobView;

/// How long before and after each event the status is checked. Events fall on whole seconds.
const MOMENT: u64 = SECOND / 2;
/// The number of preceding events that are printed with a mismatch.
const SHOWN_EVENTS: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Mismatch {
    MissedAlarm,
    FalseAlarm,
    HostNotNamed,
    MissNotShown,
    FalseMiss,
    AlertsDiffer,
    RepeatedRun,
    DroppedRun,
    NeedlessMail,
}

#[derive(Debug, Default)]
pub(super) struct Tally {
    /// For each kind of mismatch: its count, and a description of the first occurrence.
    pub(super) mismatches: BTreeMap<Mismatch, (u64, String)>,
    pub(super) looks: BTreeMap<Obligation, u64>,
    /// How often each reason, such as a failure, was the only cause for `status` to report a problem.
    pub(super) reasons: BTreeMap<Reason, u64>,
}

struct Holder {
    job: usize,
    ends: u64,
    end: End,
}

pub(super) struct World<'a> {
    key: &'a str,
    jobs: &'a [Job],
    outages: &'a Outages,
    tally: &'a mut Tally,
    random: Random,
    now: u64,
    broken: Range<u64>,
    product: Product,
    models: Vec<Model<'a>>,
    holder: Option<Holder>,
    frozen_until: u64,
    /// For each job, the number of the last crontab edit that caused a warning.
    mailed_edits: Vec<Option<usize>>,
    /// The job's state and its number of possible problems at the previous status check.
    last_look: Option<(JobState, usize)>,
    events: Vec<(u64, String)>,
}

impl<'a> World<'a> {
    pub(super) fn play(
        key: &'a str,
        jobs: &'a [Job],
        outages: &'a Outages,
        mut random: Random,
        bug: Option<Bug>,
        tally: &'a mut Tally,
    ) {
        let Plan { events, broken } = Plan::new(jobs, outages, &mut random);
        let mut world = Self {
            key,
            jobs,
            outages,
            tally,
            random,
            now: BEGINNING,
            broken,
            product: Product::new(key, bug),
            models: jobs.iter().map(|_| Model::default()).collect(),
            holder: None,
            frozen_until: 0,
            mailed_edits: vec![None; jobs.len()],
            last_look: None,
            events: Vec::new(),
        };
        for (at, event) in events {
            world.advance(at);
            match event {
                Event::Tick(tick) => world.tick(tick),
                Event::Retirement => world.retire(),
                Event::Freeze(until) if world.holder.is_none() => world.freeze(until),
                Event::Unfreeze if at < world.frozen_until => world.freeze(at),
                Event::Freeze(_) | Event::Unfreeze => {}
            }
        }
        world.advance(END + DAY);
    }

    fn trace(&mut self, text: String) {
        self.events.push((self.now, text));
    }

    fn mismatch(&mut self, kind: Mismatch, what: &str) {
        let (count, first) = self.tally.mismatches.entry(kind).or_default();
        *count += 1;
        if first.is_empty() {
            let events = self.events[self.events.len().saturating_sub(SHOWN_EVENTS)..].iter();
            let lines: Vec<_> = events.map(|(at, text)| format!("  {} {text}", shown(*at))).collect();
            *first = format!("{}, {}: {what}, after\n{}", self.key, shown(self.now), lines.join("\n"));
        }
    }

    fn advance(&mut self, until: u64) {
        if let Some(&Holder { ends, end, .. }) = self.holder.as_ref().filter(|holder| holder.ends <= until) {
            self.watch(ends);
            self.end(end);
        }
        self.watch(until);
    }

    /// Advances the clock to `until`. Checks the status at both ends, and around each time at which it may change.
    fn watch(&mut self, until: u64) {
        let points = self.models.iter().flat_map(Model::turning_points).chain([self.now, until]);
        let mut times: Vec<_> = points.flat_map(|point| [point - MOMENT, point + MOMENT]).collect();
        times.retain(|time| (self.now..until).contains(time) && !self.outages.is_store_down(*time));
        times.sort_unstable();
        times.dedup();
        for time in times {
            self.now = time;
            self.look();
        }
        self.now = until;
    }

    fn look(&mut self) {
        let now = self.now;
        let job = self.product.status(now);
        let obligations = self.models.iter().flat_map(|model| model.obligations(now));
        let reasons: Vec<_> = obligations.filter(|(obligation, _)| *obligation > Obligation::MustNot).collect();
        let obligation = reasons.iter().map(|(obligation, _)| *obligation).max().unwrap_or(Obligation::MustNot);
        *self.tally.looks.entry(obligation).or_default() += 1;
        if let [(Obligation::Must, reason)] = reasons[..] {
            *self.tally.reasons.entry(reason).or_default() += 1;
        }
        let what = || format!("{:?} for {reasons:?}", job.as_ref().map(|job| (job.state, &job.detail)));
        match (obligation, job.as_ref().is_some_and(|job| job.problem)) {
            (Obligation::Must, false) => self.mismatch(Mismatch::MissedAlarm, &what()),
            (Obligation::MustNot, true) => self.mismatch(Mismatch::FalseAlarm, &what()),
            _ => job.iter().for_each(|job| self.read(job, reasons.len())),
        }
    }

    /// Checks the details that `status` shows for a job, once it is known to be right about whether there is a problem.
    fn read(&mut self, job: &JobView, reasons: usize) {
        let now = self.now;
        let hosts: Vec<_> = self.models.iter().flat_map(|model| model.hosts_to_name(now)).collect();
        if hosts.iter().any(|host| !job.detail.contains(HOSTS[*host])) {
            self.mismatch(Mismatch::HostNotNamed, &job.detail);
        }
        match (self.models.iter().map(|model| model.reports_miss(now)).max(), job.detail.contains("missed ")) {
            (Some(Obligation::Must), false) => self.mismatch(Mismatch::MissNotShown, &job.detail),
            (Some(Obligation::MustNot), true) => self.mismatch(Mismatch::FalseMiss, &job.detail),
            _ => {}
        }
        // To save time, the metrics of a healthy job are sampled.
        let look = Some((job.state, reasons));
        let has_changed = std::mem::replace(&mut self.last_look, look) != look;
        let is_wanted = has_changed && job.problem || self.tally.looks.values().sum::<u64>().is_multiple_of(13);
        if is_wanted && alerts::is_firing(&self.product.metrics(job), now) != job.problem {
            self.mismatch(Mismatch::AlertsDiffer, &format!("{:?}: {}", job.state, job.detail));
        }
    }

    fn tick(&mut self, tick: Tick<'a>) {
        let job = &self.jobs[tick.job];
        if job.is_service && self.holder.is_some() {
            self.end(End::Stopped);
        }
        let is_free = self.holder.is_none() && self.now >= self.frozen_until;
        let outcome = self.product.tick(job, tick, self.now);
        let verb = if outcome.has_started { "starts" } else { "skips" };
        self.trace(format!("{} {verb} {} {:?}", HOSTS[tick.host], tick.line.options, outcome.mail));
        // Each new crontab line may cause one mail, and `--warn-held` asks for more. Any other mail is a mismatch.
        let has_mail = outcome.mail.lines().any(|line| !line.contains("longer than --warn-held"));
        if has_mail && self.mailed_edits[tick.job].replace(tick.edits) == Some(tick.edits) {
            self.mismatch(Mismatch::NeedlessMail, "a mail");
        }
        match (self.models[tick.job].starts(tick.line, tick.launched), outcome.has_started) {
            (true, false) if is_free || outcome.is_done => self.mismatch(Mismatch::DroppedRun, "no start"),
            (false, true) => self.mismatch(Mismatch::RepeatedRun, "a start"),
            _ => {}
        }
        if outcome.has_started {
            self.start(tick);
        } else {
            self.models[tick.job].on_skip(tick.line, tick.launched, outcome.is_done);
            if let Some(holder) = self.holder.as_ref().filter(|_| outcome.is_blocked) {
                self.models[holder.job].on_blocking();
            }
        }
    }

    fn start(&mut self, Tick { job, line, host, launched, .. }: Tick<'a>) {
        self.models[job].on_start(Run { line, host, launched, started: self.now });
        let longest = match self.random.below(100) {
            _ if self.jobs[job].is_service => 60 * DAY,
            0 => 4 * DAY,
            1..5 => 12 * HOUR,
            _ => 20 * MINUTE,
        };
        let ends = self.now + draw(&mut self.random, SECOND..longest);
        let end = match self.random.below(100) {
            _ if host == 1 && self.broken.contains(&self.now) => End::Failed,
            0..4 => End::Failed,
            4 if self.jobs[job].program.is_none() => End::Stopped,
            _ => End::Succeeded,
        };
        let loss = self.outages.first(host, self.now..ends).map(|at| Holder { job, ends: at + TTL, end: End::Lost });
        self.holder = loss.or(Some(Holder { job, ends, end }));
    }

    fn end(&mut self, end: End) {
        let holder = self.holder.take().unwrap();
        self.product.end(end, self.now);
        self.models[holder.job].on_end(end, self.now);
        self.models.iter_mut().for_each(Model::on_revival);
        if end == End::Succeeded && self.jobs[holder.job].program.is_some() {
            self.models.iter_mut().for_each(Model::on_other_program);
        }
        self.trace(format!("{end:?}"));
    }

    fn freeze(&mut self, until: u64) {
        self.frozen_until = until;
        self.product.freeze(until, self.now);
        self.models.iter_mut().for_each(|model| model.on_freeze(self.now..until));
        self.trace(format!("frozen until {}", shown(until)));
    }

    fn retire(&mut self) {
        self.product.retire(self.now);
        self.models.iter_mut().for_each(Model::on_retirement);
        self.trace("retire".into());
    }
}
