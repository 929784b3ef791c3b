//! Words what an operator can do about a job's problem.

use serde::Serialize;

use super::rerun::Rerun;
use super::{detail, minute_in};
use crate::claim::Owner;
use crate::job::once::OnceRecord;
use crate::job::once::job::{MARK, StoredId};
use crate::job::schedule::period::{Interval, brief, is_period};
use crate::job::{
    Cause, Configured, Deadline, DeclaredRun, Failure, Health, History, JobSchedule, KeySet, OnceId, Owing, Problem,
    Remedy, RetireTarget, attempts_left,
};
use crate::report::ticked;
use crate::suggestion::{self, key_options, option};
use crate::text::{quoted, short_ms};

const REPLACES: &str = "If it succeeds, the job will not run again in that period";

/// What a piece of advice does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum AdvisedAction {
    Retry,
    MarkDone,
    Dismiss,
    Retire,
    Stop,
    Inspect,
}

/// One way to end a problem.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Advice {
    pub(super) problem: String,
    pub(super) action: AdvisedAction,
    pub(super) text: String,
    pub(super) command: Option<String>,
}

/// Words the advice on the jobs of one key.
pub(super) struct Adviser<'a> {
    pub(super) key: &'a str,
    pub(super) log: &'a History,
    pub(super) health: &'a Health<'a>,
    pub(super) configured: &'a Configured,
}

impl Adviser<'_> {
    /// The advice on `problem`. It repeats the cause unless that `is_in_row`.
    pub(super) fn on_problem(&self, problem: &Problem<'_>, is_in_row: bool) -> Vec<Advice> {
        let heading = match problem {
            Problem::Failing(failure) if is_in_row => detail::named(&failure.line, &self.failed(failure)),
            Problem::Failing(failure) => {
                format!("{}; {}", detail::short_cause(problem, self.log), self.failed(failure))
            }
            Problem::Overdue(deadline) => {
                let job = deadline.job();
                let text = match deadline.next_ms {
                    Some(next_ms) => format!("the run of {} is overdue", self.time(&job, next_ms)),
                    None => format!("the job is expected every {}, and is overdue", short_ms(deadline.every_ms)),
                };
                let why = match deadline.owing {
                    Some(Owing::Unrecorded) => {
                        "; it was skipped, since the store has no record of whether it ran".into()
                    }
                    Some(Owing::Moved(at_ms)) => format!("; the edited schedule has it at {}", self.time(&job, at_ms)),
                    None => String::new(),
                };
                detail::named(&job, &(text + &why))
            }
            _ => detail::short_cause(problem, self.log),
        };
        let heading = heading + &self.on_relative(problem).unwrap_or_default();
        let job = problem.job();
        let mut all: Vec<_> =
            self.health.remedies(problem).iter().map(|remedy| self.advice(&heading, job.as_ref(), remedy)).collect();

        // Until its cause is gone, the same command would be refused again.
        if matches!(problem, Problem::Failing(failure) if failure.run.cause().and_then(Cause::refusal).is_some())
            && let Some(retry) = all.iter_mut().find(|it| it.action == AdvisedAction::Retry && it.command.is_some())
        {
            retry.text.insert_str(0, "Correct the mistake first. ");
        }
        all
    }

    /// The end of a heading, which names another job or schedule that may have done the work.
    fn on_relative(&self, problem: &Problem<'_>) -> Option<String> {
        let line = match problem {
            Problem::Failing(failure) if !failure.is_of_host => failure.line.clone(),
            Problem::Overdue(deadline) => deadline.job(),
            _ => return None,
        };
        let relative = self.health.relative(&line)?;
        let success = relative.later_success_ms.map(|at_ms| self.time(&relative.line, at_ms));
        if !line.is_scheduled() {
            return Some(format!("; the scheduled job has succeeded since, at {}", success?));
        }
        let what = success.map_or("has been started since".into(), |time| format!("has succeeded at {time}"));
        Some(format!("; the job's other schedule, {}, {what}", ticked(&relative.line.schedule_text())))
    }

    /// The text of a retry, with what else it does, and its command.
    fn retry(&self, open: &OnceId, is_backfill: bool) -> (AdvisedAction, String, Option<String>) {
        let relative = self.health.relative(&open.job);
        let is_past = is_backfill || relative.is_some() && !open.job.is_scheduled();
        let rerun = self.rerun(open, "");
        let how = match &rerun {
            // The job's usual command would run the present period instead.
            None if is_past => format!("run the job with all its keys and {}", id_options(open)),
            None => "run the job's usual rlock command without --attempts".into(),
            // Under other keys, the job has other records, and may have done this ID.
            Some(rerun) if open.keys != KeySet::default() => {
                format!("if the job still has these keys, run this {}", rerun.manner())
            }
            Some(rerun) => format!("run this {}", rerun.manner()),
        };

        let effect = match relative {
            _ if is_backfill => ". This is an extra run, which counts only for that period".into(),
            Some(_) if open.job.is_scheduled() => format!(
                ". Do so only if the job still has this schedule, since it is an extra run beside the other's. {REPLACES}"
            ),
            Some(_) if rerun.as_ref().is_some_and(|it| !it.has_placeholder()) => ". This is an extra run".into(),
            Some(_) => ". This is an extra run. To clear this alarm, COMMAND must be that of the failed run".into(),
            None if is_period(&open.id) => format!(". {REPLACES}"),
            None => String::new(),
        };
        let text = format!("To retry {}, {how}{effect}", subject(self.health, open));
        (AdvisedAction::Retry, text, rerun.map(|rerun| rerun.command))
    }

    /// The text and the command that start `job` as its scheduler does. `how` says what to change in its usual command.
    fn own_line(&self, job: Option<&JobSchedule>, how: &str) -> (AdvisedAction, String, Option<String>) {
        let name = job.and_then(JobSchedule::name_of_ids);
        let rerun = |run: DeclaredRun| match (job, &self.configured.present_id) {
            // The first run of a cron expression would be skipped as late, and one with its ID is not.
            (None, Some(id)) => Rerun::for_id(&run, self.key, &run.keys, &options_of(None, id)),
            _ => Rerun::as_scheduled(&run, self.key, name),
        };
        match self.declared(job).and_then(rerun) {
            Some(rerun) => usual(&format!("this {}", rerun.manner()), Some(rerun.command)),
            None => usual(&format!("the job's usual rlock command{how}"), None),
        }
    }

    /// The run that shows where the command of `job` is. Without a job on record, only this host's file can show that.
    fn declared(&self, job: Option<&JobSchedule>) -> Option<DeclaredRun> {
        job.map_or_else(|| self.health.declared_here(), |job| self.health.declared(job))
    }

    /// The text and the command that repeat an ID whose run has failed only for its background work.
    fn repeat(&self, done: &OnceId) -> (AdvisedAction, String, Option<String>) {
        let rerun = self.rerun(done, " --again");
        let how = match &rerun {
            Some(rerun) => format!("this {}", rerun.manner()),
            None => format!("the job with {} --again", id_options(done)),
        };
        let text = format!(
            "The command had succeeded, so {} counts as done. If its background work must be repeated, run {how}",
            subject(self.health, done)
        );
        (AdvisedAction::Retry, text, rerun.map(|rerun| rerun.command))
    }

    /// The retry that `inspect` gives for the ID of `record`. `None` if its keys are unknown, or if `status` has other
    /// advice to give first.
    pub(super) fn plain_retry(&self, record: &OnceRecord) -> Option<Rerun> {
        let stored = StoredId::parse(&record.id);
        let problems = self.health.problems();
        let is_settled = problems.is_empty() && self.health.still_due().is_empty();
        if is_settled {
            let options = options_of(stored.name, stored.id);
            if let Some(run) = self.health.declared_by(record) {
                return Rerun::for_id(&run, self.key, &run.keys, &options);
            }
            let has_one_key = record.job.as_ref().is_none_or(|job| job.key_count <= 1);
            return has_one_key.then(|| Rerun::with_placeholder(self.run_line(&[self.key], &options, "COMMAND")));
        }
        problems.iter().find_map(|problem| {
            let Remedy::Retry(open) = self.health.remedies(problem).into_iter().next()? else { return None };
            let is_same = open.id == stored.id && open.job.name_of_ids() == stored.name;
            if is_same && self.health.relative(&open.job).is_none() { self.rerun(&open, "") } else { None }
        })
    }

    /// Says what a job still owes after a freeze, and how to make it up: a line for each run.
    pub(super) fn on_owed(&self, deadline: &Deadline) -> Vec<String> {
        let job = deadline.job();
        let line = |at_ms: Option<u64>, remedy: &Remedy| {
            let run = at_ms.map_or("a run".into(), |at_ms| format!("the run of {}", self.time(&job, at_ms)));
            let owed = detail::named(&job, &format!("{run} was missed"));
            let Advice { text, command, .. } = self.advice(&owed, Some(&job), remedy);
            let command = command.map(|command| format!(": {command}")).unwrap_or_default();
            format!("{}: {owed}. {text}{command}", ticked(self.key))
        };
        let of_id = |open: OnceId| {
            let period = open.period.clone();
            let is_over = period.as_ref().is_some_and(|period| period.end_ms() <= self.log.now_ms);
            let remedy = if is_over { Remedy::Backfill(open) } else { Remedy::Retry(open) };
            line(period.map(|period| period.start_ms()), &remedy)
        };
        let lines: Vec<_> = self.health.owed_ids(deadline).into_iter().map(of_id).collect();
        if lines.is_empty() { vec![line(deadline.next_ms, &Remedy::RunOwnLine)] } else { lines }
    }

    /// The advice on a period that a success by hand has left due.
    pub(super) fn on_still_due(&self, open: &OnceId) -> Advice {
        let is_used_up = attempts_left(self.log, &open.id, &open.job) == Some(0);
        let then = if is_used_up { "which has no attempts left" } else { "so the job will run again" };
        let text = format!("a manual run has succeeded without marking {} as done, {then}", subject(self.health, open));
        self.advice(&detail::named(&open.job, &text), Some(&open.job), &Remedy::MarkDone(open.clone()))
    }

    fn time(&self, job: &JobSchedule, at_ms: u64) -> String {
        minute_in(at_ms, self.health.zone(job))
    }

    fn failed(&self, Failure { run, line, is_of_host }: &Failure) -> String {
        if run.is_emptying() {
            return format!("a skipped run has emptied its output file at {}", self.time(line, run.at_ms));
        }
        if *is_of_host {
            return "the job succeeds elsewhere, but keeps failing on one host".into();
        }
        let Some(id) = Owner::from_members(&run.metadata).once else {
            return format!("a run has failed at {}", self.time(line, self.log.happened_ms(run)));
        };
        let period = self.health.zone(line).and_then(|zone| Interval::named(&id, &zone));
        let then = match attempts_left(self.log, &id, line) {
            _ if period.as_ref().is_some_and(|it| it.end_ms() <= self.log.now_ms) => ", and its period is over",
            Some(0) => ", and has no attempts left",
            _ => "",
        };
        let of_period = |period: Interval| format!("of {}", self.time(line, period.start_ms()));
        let which = period.map_or_else(|| format!("for ID {}", ticked(&brief(&id))), of_period);
        format!("the run {which} has failed{then}")
    }

    fn advice(&self, problem: &str, job: Option<&JobSchedule>, remedy: &Remedy) -> Advice {
        let on_key = |subcommand: &str| Some(suggestion::command(subcommand, &[self.key]));
        let (action, text, command) = match remedy {
            Remedy::Retry(open) => self.retry(open, false),
            Remedy::Backfill(past) => self.retry(past, true),
            Remedy::Repeat(done) => self.repeat(done),
            Remedy::RunOwnLine => self.own_line(job, ""),
            Remedy::RunWithoutAttempts => self.own_line(job, " without --attempts"),
            Remedy::RunAgain => usual("the job's usual rlock command with --again", None),
            Remedy::AddName => (
                AdvisedAction::Retry,
                "If it is a second job on this key, add --name NAME to its rlock command, with the same name on every \
                 host. It will then run, so do not do that if the other command has done its work"
                    .into(),
                None,
            ),
            Remedy::MoveRedirection(has_id) => {
                (AdvisedAction::Retry, move_redirection(*has_id, self.declared(job).is_some()), None)
            }
            Remedy::MarkDone(open) => {
                let command = open.keys.all(self.key).map(|keys| self.run_line(&keys, &id_options(open), MARK));
                let how = match command {
                    None => ", run the job's usual rlock command without --attempts, and with `true` as the command",
                    Some(_) => "",
                };
                (AdvisedAction::MarkDone, format!("To mark it as done{how}"), command)
            }
            Remedy::Retire(target, keys) => {
                let (action, text) = self.effect(target);
                (action, text.into(), Some(self.retire(target, keys)))
            }
            Remedy::ForceRelease(claim) => {
                (AdvisedAction::Stop, "To stop the run".into(), on_key(&format!("force-release --claim {claim}")))
            }
            Remedy::FreeKey => {
                (AdvisedAction::Inspect, "To see what holds the key, and how to free it".into(), on_key("inspect"))
            }
            Remedy::InterruptFreeze => (
                AdvisedAction::Inspect,
                "Interrupt that call, or stop the run that it waits for. To see what holds each key".into(),
                Some(suggestion::command("list", &[])),
            ),
            Remedy::EditConfig => (
                AdvisedAction::Retire,
                "If the job is no longer expected, first remove it from the config file".into(),
                None,
            ),
        };
        Advice { problem: problem.into(), action, text, command }
    }

    fn effect(&self, target: &RetireTarget) -> (AdvisedAction, &'static str) {
        if target.host.is_some() {
            (AdvisedAction::Dismiss, "To dismiss the failures of that host")
        } else if !target.dismiss {
            (AdvisedAction::Retire, "If the job is gone or has changed, tell rlock to stop expecting it")
        } else if self.health.deadlines().iter().any(|deadline| target.selects(&deadline.job())) {
            (AdvisedAction::Dismiss, "To dismiss this, and expect the next run")
        } else {
            (AdvisedAction::Dismiss, "To dismiss this")
        }
    }

    /// The line that runs a job for `id`, with `more` options. `None` unless all the job's keys are known.
    fn rerun(&self, id: &OnceId, more: &str) -> Option<Rerun> {
        let options = id_options(id) + more;
        match self.health.declared(&id.job) {
            Some(run) => Rerun::for_id(&run, self.key, &id.keys, &options),
            None => Some(Rerun::with_placeholder(self.run_line(&id.keys.all(self.key)?, &options, "COMMAND"))),
        }
    }

    fn run_line(&self, keys: &[&str], options: &str, command: &str) -> String {
        let unfit = &self.configured.unfit_for_retry;
        let unset = if unfit.is_empty() { String::new() } else { format!(" --unset {}", unfit.join(",")) };
        let run = format!("run {} {options}{unset}", key_options(keys));
        format!("{} -- {command}", self.command(&run, &[]))
    }

    fn retire(&self, target: &RetireTarget, keys: &KeySet) -> String {
        let mut words = vec!["retire".to_owned()];
        words.extend(target.dismiss.then(|| "--dismiss".into()));
        words.extend(target.job.iter().map(|job| format!("--job={}", quoted(job))));
        words.extend(target.host.iter().map(|host| format!("--host={}", quoted(host))));
        // An operand could be taken for a pattern, but the value of `--key` cannot.
        let keys = keys.all(self.key).unwrap_or(vec![self.key]);
        let (plain, others): (Vec<_>, Vec<_>) = keys.into_iter().partition(|key| crate::store::glob::is_plain(key));
        words.extend(others.iter().map(|key| format!("--key={}", quoted(key))));
        self.command(&words.join(" "), &plain)
    }

    fn command(&self, subcommand: &str, operands: &[&str]) -> String {
        if self.configured.every.is_some() || !self.configured.unfit_for_retry.is_empty() {
            suggestion::command_with_config(subcommand, operands)
        } else {
            suggestion::command(subcommand, operands)
        }
    }
}

/// The advice to run `what`, which has no ID that would make a second start harmless.
fn usual(what: &str, command: Option<String>) -> (AdvisedAction, String, Option<String>) {
    (AdvisedAction::Retry, format!("To retry, run {what}, unless somebody already has"), command)
}

fn move_redirection(has_id: bool, is_declared: bool) -> String {
    let again = if has_id { " with --again" } else { "" };
    let example = if is_declared { "command = \"dump > FILE\"" } else { "-c 'COMMAND > FILE'" };
    format!("Put the redirection inside the command, as in {example}. Then run the job{again} to write the file anew")
}

/// Names an ID, as in `the period that began 2027-03-01 02:30 CET`.
pub(super) fn subject(health: &Health<'_>, open: &OnceId) -> String {
    match &open.period {
        Some(period) => format!("the period that began {}", minute_in(period.start_ms(), health.zone(&open.job))),
        None => format!("ID {}", ticked(&brief(&open.id))),
    }
}

/// The job's `--name`, if it has one, and `--once` with the open ID.
pub(super) fn id_options(open: &OnceId) -> String {
    options_of(open.job.name_of_ids(), &open.id)
}

pub(crate) fn options_of(name: Option<&str>, id: &str) -> String {
    name.map(|name| option("--name", name) + " ").unwrap_or_default() + &option("--once", id)
}
