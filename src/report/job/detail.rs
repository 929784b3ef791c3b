//! Formats a job's problems, and informational remarks.

use super::{dated_ahead, minute};
use crate::claim::Owner;
use crate::job::{
    Deadline, Failure, Health, History, JobSchedule, JobState, MOST_FREEZE_WAIT_MS, MOST_JOBS, MOST_KEPT_OPEN_MS,
    OnceId, Problem, host_of,
};
use crate::report::RunNotice;
use crate::report::failure::{self, MOST_SHOWN, describe, host};
use crate::text::{escape, quoted, short_ms, shown};

/// The cause of a problem, which does not change as time passes, and the host that it is about.
pub(super) fn cause(problem: &Problem<'_>, log: &History) -> (String, Option<String>) {
    match problem {
        Problem::Misconfigured(refusal) => (escape(&refusal.to_string()), None),
        Problem::Failing(failed) => (failure(failed, log), host_of(&failed.run)),
        Problem::Stuck(grant, most_ms) => {
            let place = host(Owner::from_members(&grant.metadata));
            (format!("held for more than {} on {place}", short_ms(*most_ms)), host_of(grant))
        }
        Problem::KeptOpen(grant, why) => {
            let place = host(Owner::from_members(&grant.metadata));
            (format!("on {place}, {}, for more than {}", escape(why), short_ms(MOST_KEPT_OPEN_MS)), host_of(grant))
        }
        Problem::WaitingFreeze(freeze) => {
            let place = host(Owner::of_freeze(freeze));
            let pid = freeze.pid.map(|pid| format!(" (pid {pid})")).unwrap_or_default();
            let time = short_ms(MOST_FREEZE_WAIT_MS);
            (format!("a freeze on {place}{pid} has waited for more than {time}"), freeze.host.clone())
        }
        Problem::Overdue(missed) => {
            let reason = missed.freeze.as_ref().and_then(|freeze| freeze.reason.as_ref());
            let reason = reason.map(|reason| format!(" ({})", shown(reason, MOST_SHOWN)));
            (overdue(missed, log) + &reason.unwrap_or_default(), missed.host.clone())
        }
        Problem::DatedAhead(ahead_ms) => (dated_ahead(*ahead_ms), None),
        Problem::Missing => ("in the config file, but the log has no run".into(), None),
    }
}

/// Why a job is overdue, without the reason of a freeze.
fn overdue(missed: &Deadline, log: &History) -> String {
    let place = missed.host.as_ref().map(|host| format!(", last run on {}", shown(host, MOST_SHOWN)));
    let freeze = missed.freeze.as_ref().map(|it| format!(", turned away by the freeze of {}", minute(it.from_ms)));
    [Some(deadline(missed, log.now_ms)), place, freeze].into_iter().flatten().collect()
}

/// The cause of a problem in the metric's label `reason`, without any text that a command or a person has chosen.
pub(super) fn label(problem: &Problem<'_>, log: &History) -> String {
    match problem {
        Problem::Failing(failed) => of_job(failed, &failure::label(&failed.run, log)),
        Problem::Overdue(missed) => overdue(missed, log),
        // A process can give itself any name.
        Problem::KeptOpen(grant, _) => cause(&Problem::KeptOpen(grant, &RunNotice::kept_open_by(None)), log).0,
        // Alert rules may match these words.
        Problem::Missing => "in the config file, but no run on record".into(),
        _ => cause(problem, log).0,
    }
}

/// The cause of a problem, without what the advice on it says.
pub(super) fn short_cause(problem: &Problem<'_>, log: &History) -> String {
    match problem {
        Problem::Failing(failed) => of_job(failed, &failure::cause(&failed.run, log)),
        _ => cause(problem, log).0,
    }
}

pub(super) fn failure(failure: &Failure, log: &History) -> String {
    of_job(failure, &describe(&failure.run, log))
}

fn of_job(failure: &Failure, how: &str) -> String {
    let again = if failure.is_of_host { "repeated " } else { "" };
    named(&failure.line, &format!("{again}{how}"))
}

pub(super) fn deadline(deadline: &Deadline, now_ms: u64) -> String {
    let text = match deadline.next_ms {
        None => format!("expected every {}", short_ms(deadline.every_ms)),
        Some(next_ms) if next_ms > now_ms => format!("next due {}", minute(next_ms)),
        Some(next_ms) => format!("due since {}", minute(next_ms)),
    };
    named(&deadline.job(), &text)
}

pub(super) fn still_due(open: &OnceId) -> String {
    let since = open.period.as_ref().map(|period| minute(period.start_ms())).unwrap_or_default();
    named(&open.job, &format!("still due since {since}"))
}

/// The remarks on the jobs that `is_meant` selects, and on their key.
pub(super) fn remarks(
    health: &Health<'_>,
    state: JobState,
    log: &History,
    is_meant: &dyn Fn(&JobSchedule) -> bool,
) -> Vec<String> {
    let mut remarks = Vec::new();
    for (line, job) in health.jobs().filter(|(line, _)| is_meant(line)) {
        let missed = health.missed_ms(&line, job).filter(|(_, resumed_ms)| job.remembers(*resumed_ms, log.now_ms));
        let behind = job.host_behind(log.now_ms).map(|host| shown(host, MOST_SHOWN));
        let texts = [
            missed.map(|(missed_ms, resumed_ms)| {
                format!("missed {}, succeeded {}", minute(missed_ms), minute(resumed_ms))
            }),
            health.closed_period(&line).map(|it| format!("skipped {}, as the schedule was new", minute(it.start_ms()))),
            health.resolved_failure(job).map(|run| format!("earlier {}", failure::cause(&run, log))),
            health.lacks_ttl(job).then(|| {
                format!(
                    "last ran without --ttl (if that job is gone, retire it with --job={})",
                    escape(&quoted(&health.label(&line)))
                )
            }),
            behind.map(|host| {
                format!(
                    "{host} still ran its earlier schedule or name (if that is another job, give it its own --name; \
                     see: man rlock-once, Naming a job)"
                )
            }),
        ];
        remarks.extend(texts.iter().flatten().map(|text| named(&line, text)));
    }
    let failures = health.failures().iter().filter(|failure| is_meant(&failure.line));
    // An emptied file also outlasts the success of its own program.
    let failures = failures.filter(|failure| !failure.run.is_emptying());
    let ends = failures.filter_map(|it| Some((health.end_of(it)?, it.run.program()?, health.is_of_line(it))));
    if let Some((end_ms, program, is_of_line)) = ends.max() {
        let other = if is_of_line { "command" } else { "program" };
        let (program, end) = (shown(&program, MOST_SHOWN), minute(end_ms));
        remarks.push(format!("another {other} has succeeded since, so the failure of {program} ends at {end}"));
    } else if matches!(state, JobState::Failing | JobState::Overdue) && health.has_stray_success() {
        let unnamed = "its command line or the ID of its period";
        remarks.push(format!("a manual run counts only with the job's --name or, if it has none, {unnamed}"));
    }
    if health.is_full() {
        remarks.push(format!("a key keeps only {MOST_JOBS} expected jobs, so use other keys for further jobs"));
    }
    remarks
}

/// Prefixes `text` with the job's `--name`, if it has one.
pub(super) fn named(line: &JobSchedule, text: &str) -> String {
    line.given_name().map_or(text.into(), |name| format!("{}: {text}", shown(name, MOST_SHOWN)))
}
