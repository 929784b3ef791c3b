//! Plays six weeks of one key, and compares what rlock does and says with what the people meant.

use std::collections::BTreeMap;

use kit::Random;
use serde_json::Value;

use super::crontab::{DAY, Job, Line, Style};
use super::hosts::{Hosts, period_in};

const HOURS: u64 = 42 * DAY;
/// By this hour, cron has started each of a job's lines again after the other.
const BOTH_LINES_KNOWN: u64 = 15 * DAY;

#[derive(Default)]
pub(super) struct Tally {
    /// How often each case was checked.
    pub(super) seen: BTreeMap<&'static str, u64>,
    /// How often each fault occurred, and the story of the first.
    pub(super) faults: BTreeMap<&'static str, (u64, String)>,
}

pub(super) struct World<'a> {
    seed: u64,
    tally: &'a mut Tally,
    random: Random,
    hosts: Hosts,
    style: Style,
    jobs: Vec<Job>,
    /// The hours that no line has had yet.
    free_hours: Vec<u64>,
    now: u64,
    /// Until then all hosts are down.
    outage_until: u64,
    /// Until then every run on the first host fails.
    broken_until: u64,
    /// A line is gone from the crontab, and nothing that rlock can see says which one.
    has_silent_removal: bool,
}

impl<'a> World<'a> {
    pub(super) fn play(seed: u64, tally: &'a mut Tally) {
        let mut random = Random::of(&[seed]);
        let offsets = random.pick(&[&[0][..], &[0, 0], &[0, 0], &[3, 0]]);
        let style = Style { has_only_once_per: seed.is_multiple_of(2), has_limits: offsets[0] > 0 || random.one_in(2) };
        let mut world = Self {
            seed,
            tally,
            random,
            hosts: Hosts::new(offsets.into()),
            style,
            jobs: Vec::new(),
            free_hours: (4..DAY).collect(),
            now: 0,
            outage_until: 0,
            broken_until: 0,
            has_silent_removal: false,
        };
        for number in 0..world.random.between(1, 3) {
            let lines = (0..world.random.between(1, 2)).map(|_| world.new_line()).collect();
            world.jobs.push(Job::new(world.random.one_in(2).then(|| format!("job{number}")), number, lines));
        }
        for hour in 0..HOURS {
            world.play_hour(hour);
        }
    }

    fn new_line(&mut self) -> Line {
        let hour = self.free_hours.remove(self.random.index(self.free_hours.len()));
        Line::new(hour, self.style, &mut self.random)
    }

    fn check(&mut self, is_well: bool, fault: &'static str) {
        if !is_well {
            let first = || (0, format!("RLOCK_SEED={}\n{}", self.seed, self.hosts.story()));
            self.tally.faults.entry(fault).or_insert_with(first).0 += 1;
        }
    }

    fn count(&mut self, case: &'static str) {
        *self.tally.seen.entry(case).or_default() += 1;
    }

    fn play_hour(&mut self, hour: u64) {
        self.now = hour;
        self.hosts.set_hour(hour);
        if hour.is_multiple_of(DAY) {
            self.begin_day();
        }
        for (host, local) in self.hosts.local_hours().into_iter().enumerate() {
            (0..self.jobs.len()).for_each(|job| self.tick(job, host, local));
        }
        if self.random.one_in(8) {
            self.look();
        }
    }

    fn begin_day(&mut self) {
        let job = self.random.index(self.jobs.len());
        let until = self.now + self.random.between(2, 3 * DAY);
        if self.random.one_in(2) {
            self.hosts.stop_service();
            self.jobs.iter_mut().for_each(|job| job.old_line = None);
        }
        let is_calm = self.jobs.iter().all(|job| !job.is_troubled() && job.old_line.is_none());
        let has_new_second_line = self.now < BOTH_LINES_KNOWN && self.jobs.iter().any(|job| job.lines.len() > 1);
        match self.random.below(24) {
            // These would make a job miss a line that rlock takes for replaced. `identity.rs` pins that limit.
            0 | 2..=4 if has_new_second_line => {}
            0 => self.outage_until = until,
            1 => self.broken_until = until,
            2 | 3 => self.jobs[job].lost_until = until,
            4 if self.hosts.is_key_free() => self.hosts.start_service(),
            5 | 6 => _ = self.hosts.enter(0, "rlock run -k job --skip true"),
            7..10 if is_calm && !self.free_hours.is_empty() => self.edit(job),
            10 if is_calm && self.jobs.len() > 1 => {
                self.jobs.remove(job);
                self.has_silent_removal = true;
            }
            11..16 if self.hosts.is_key_free() => self.run_by_hand(job),
            _ => {}
        }
    }

    /// Changes the schedule of a job's first line, and sometimes its command too.
    fn edit(&mut self, job: usize) {
        let line = self.new_line();
        self.hosts.tell(&format!("edit to {}", line.options()));
        let job = &mut self.jobs[job];
        let old = std::mem::replace(&mut job.lines[0], line);
        self.has_silent_removal |= job.lines.len() > 1;
        if job.lines.len() == 1 && self.random.one_in(3) {
            job.argument += 10;
            self.has_silent_removal |= job.name.is_none();
        } else if self.hosts.local_hours().len() > 1 {
            job.old_line = Some(old);
        }
    }

    fn run_by_hand(&mut self, job: usize) {
        let job = &mut self.jobs[job];
        let done = self.hosts.run(0, job, "", false);
        if done.status.success() {
            job.has_failed = false;
            job.lines.iter_mut().for_each(Line::on_caught_up);
        }
    }

    /// Does what cron does for a job on a host whose clock shows `local`.
    fn tick(&mut self, index: usize, host: usize, local: u64) {
        let job = &mut self.jobs[index];
        let is_up = self.now >= self.outage_until.max(job.lost_until);
        let is_behind = host > 0 && job.old_line.is_some();
        if let Some(old) = job.old_line.as_ref().filter(|old| is_behind && is_up && old.fires_at(local)) {
            self.hosts.run(host, job, old.options(), false);
            job.has_failed = false;
            job.lines.iter_mut().for_each(Line::on_work_elsewhere);
        }
        let Some(at) = (is_behind.into()..job.lines.len()).find(|at| job.lines[*at].fires_at(local)) else { return };
        job.lines[at].on_time(local);
        if !is_up {
            return;
        }
        let fails = self.random.one_in(15) || host == 0 && self.now < self.broken_until;
        let options = job.lines[at].options().to_owned();
        let done = self.hosts.run(host, job, &options, fails);
        job.on_tick(&options, self.now);
        if !self.hosts.is_key_free() {
            return;
        }
        let has_run = !done.stdout.is_empty();
        let line = &mut job.lines[at];
        let is_due = !line.is_done(local);
        line.on_start(self.now);
        job.has_failed = if has_run { fails } else { job.has_failed };
        if has_run && !fails || !has_run && !is_due {
            line.on_done(local);
        }
        if is_due {
            self.count("due run");
            self.check(has_run, "dropped run");
        }
    }

    fn status(&mut self) -> Value {
        let report = self.hosts.report("status --json").json().pop().unwrap_or_default();
        self.hosts.tell(&format!("{}: {}", report["state"], report["detail"]));
        for at in 0..self.jobs.len() {
            if self.jobs[at].needs_alarm(self.now) {
                let name = self.jobs[at].name.clone().unwrap_or_default();
                self.count("due alarm");
                self.check(report["problem"] == true && report["detail"].to_string().contains(&name), "missed alarm");
            }
        }
        report
    }

    /// The operator reads `status`.
    fn look(&mut self) {
        let report = self.status();
        let is_problem = report["problem"] == true;
        if !report.is_null() && self.random.one_in(4) {
            let by_check = !self.hosts.report("check").status.success();
            let by_metrics = self.hosts.report("metrics").stdout.contains("\nrlock_problem{");
            self.check(by_check == is_problem && by_metrics == is_problem, "disagreement");
        }
        if self.jobs.iter().any(|job| job.is_troubled() || job.old_line.is_some()) {
            if self.random.one_in(4) {
                self.dismiss(&report);
            } else if self.hosts.is_key_free() && self.random.one_in(4) {
                self.retry(&report);
            }
            return;
        }
        self.count("calm");
        let may_be_overdue = self.has_silent_removal || self.jobs.iter().any(|job| job.has_just_missed(self.now));
        self.check(report["state"] != "overdue" || may_be_overdue, "false alarm");
        if is_problem {
            self.follow(advice_in(&report, "retire"));
            let rest = self.status();
            self.dismiss(&rest);
            let is_over = self.status()["problem"] != true;
            self.check(is_over, "false alarm after its advice");
        }
    }

    /// Pastes each retry twice, with another command than the job's.
    fn retry(&mut self, report: &Value) {
        for command in advice_in(report, "retry") {
            self.count("retry");
            let outputs = [0, 1].map(|_| self.hosts.enter(0, &command.replace("COMMAND", "echo ran")).stdout);
            self.check(outputs == ["ran\n", ""], "retry that did not run once");
            let start = period_in(command);
            // A run for a past period leaves the present one as it is.
            let is_past =
                |it: &Value| it["command"] == command && it["text"].to_string().contains("only for that period");
            if report["advice"].as_array().is_some_and(|advice| advice.iter().any(is_past)) {
                continue;
            }
            for job in &mut self.jobs {
                if let Some(line) = job.lines.iter_mut().find(|line| line.fires_at(start)) {
                    line.on_done(start);
                    job.has_failed = false;
                    // With the job's name, a retry is also a run by hand, which counts for the job's other line.
                    if job.name.is_some() {
                        job.lines.iter_mut().for_each(Line::on_caught_up);
                    }
                }
            }
        }
    }

    /// Dismisses the jobs' problems, which excuses the runs that they have missed so far.
    fn dismiss(&mut self, report: &Value) {
        let advice = advice_in(report, "dismiss");
        for job in &mut self.jobs {
            let is_dismissed =
                |line: &&mut Line| advice.iter().any(|command| line.is_dismissed_by(command, job.name.as_deref()));
            job.lines.iter_mut().filter(is_dismissed).for_each(Line::on_caught_up);
        }
        self.follow(advice);
        let is_over = self.status()["problem"] != true;
        self.check(is_over, "alarm after its dismissal");
    }

    fn follow<'b>(&mut self, advice: impl IntoIterator<Item = &'b str>) {
        for line in advice {
            self.count("advice");
            let done = self.hosts.enter(0, line);
            self.check(done.status.success(), "refused advice");
            self.jobs.iter_mut().for_each(|job| job.has_failed = false);
        }
    }
}

/// The commands that a job's advice has for this `action`.
fn advice_in<'a>(job: &'a Value, action: &str) -> Vec<&'a str> {
    let advice = job["advice"].as_array().into_iter().flatten();
    advice.filter(|item| item["action"] == action).filter_map(|item| item["command"].as_str()).collect()
}
