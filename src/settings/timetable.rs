//! Resolves how often a job should succeed: `--expect`, `--overdue-after`, and what follows from `--once-per`.

use std::time::Duration;

use jiff::tz::TimeZone;

use super::expected::Expected;
use super::sources::Sources;
use super::zone::Zone;
use super::{RunSettings, table};
use crate::cli::{LockArgs, RunArgs};
use crate::clock::ms;
use crate::exit::{Error, ExitKind};
use crate::job::schedule::period::Period;
use crate::job::schedule::timetable::Timetable;
use crate::job::{Configured, JobSchedule, UNFIT_FOR_RETRY};

/// Reads a job's monitoring settings, skipping invalid values. `is_named` means that the key has its own table, so
/// the job is known to exist.
pub(super) fn configured(sources: &Sources, is_named: bool, now: Duration) -> Configured {
    let warn_held = sources.value_in_file(table::WARN_HELD).ok().flatten().flatten();
    // Discard warnings about an unknown time zone, since the job's runs print them.
    let read = || read(&RunArgs::with_only(LockArgs::none()), sources, now, &mut Vec::new()).ok();
    let (every, timetable) = is_named.then(read).flatten().unwrap_or_default();
    let every = every.or_else(|| timetable.as_ref()?.longest_gap(ms(now)));
    let name = sources.value_in_file(table::NAME).ok().flatten();
    let counts_holds = name.is_none() && sources.in_file(table::ONCE_PER).is_none();
    let line = every.map(|every| JobSchedule::of_table(name.unwrap_or_default(), timetable.as_ref(), ms(every)));
    let is_set = |name: &&str| table::named(name).is_some_and(|setting| sources.in_file(setting).is_some());
    let unfit_for_retry = UNFIT_FOR_RETRY.into_iter().filter(is_set).collect();
    Configured { every, timetable, warn_held, line, counts_holds, unfit_for_retry, ..Configured::default() }
}

/// Sets the expected interval and the schedule of `run`. `started` is the wall clock at rlock's start.
pub(super) fn resolve(
    args: &RunArgs,
    sources: &Sources,
    run: &mut RunSettings,
    started: Duration,
    warnings: &mut Vec<String>,
) -> Result<(), Error> {
    let (every, timetable) = read(args, sources, started, warnings)?;
    if args.overdue_after.is_some() && timetable.is_none() {
        let why = "--overdue-after counts from a scheduled time; add --once-per, or pass --expect a cron expression";
        return Err(ExitKind::Usage.error(why));
    }
    run.launched_ms = ms(started);
    let next_period = timetable.as_ref().filter(|_| every.is_none()).and_then(|it| it.following(run.launched_ms));
    run.expect = every.or(next_period.map(|(start_ms, end_ms)| Duration::from_millis(end_ms - start_ms)));
    run.next_period_ends_ms = next_period.map(|(_, end_ms)| end_ms);
    run.timetable = timetable;
    Ok(())
}

/// Returns the duration of `--expect`, and the schedule by which the job is due. A duration replaces the schedule of
/// `--once-per`, unless `--overdue-after` needs that schedule.
fn read(
    args: &RunArgs,
    sources: &Sources,
    now: Duration,
    warnings: &mut Vec<String>,
) -> Result<(Option<Duration>, Option<Timetable>), Error> {
    let overdue_after = sources.value(table::OVERDUE_AFTER, args.overdue_after.as_ref())?;
    let once_per = sources.value(table::ONCE_PER, args.once_per.as_ref())?.filter(|_| args.once.is_none());
    // Drop the warning about an unknown time zone if `--once-per` will print it, which it does only once per job.
    let is_warned = once_per.as_ref().is_some_and(|period| !matches!(period, Period::Fixed(_)));
    let warnings = if is_warned { &mut Vec::new() } else { warnings };
    let mut in_zone = |new: fn(TimeZone, Period) -> Timetable, period: Period| {
        let zone = if matches!(period, Period::Fixed(_)) { Zone::utc() } else { Zone::local() };
        let posix = zone.posix(now);
        new(zone.or_utc("the job's periods", warnings), period).with_posix_zone(posix)
    };
    let (every, timetable) = match sources.value(table::EXPECT, args.expect.as_ref())? {
        Some(Expected::At(period)) => (None, Some(in_zone(Timetable::of_expect, period))),
        Some(Expected::Every(every)) if overdue_after.is_none() => (Some(every), None),
        expected => {
            let every = if let Some(Expected::Every(every)) = expected { Some(every) } else { None };
            (every, once_per.map(|period| in_zone(Timetable::of_once_per, period)))
        }
    };
    let jitter = sources.value(table::JITTER, args.jitter.as_ref())?.unwrap_or_default();
    Ok((every, timetable.map(|timetable| timetable.with_limits(overdue_after, jitter))))
}
