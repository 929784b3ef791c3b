//! Resolves `--once` and `--once-per`, and the options that go with them.

use std::env;
use std::time::Duration;

use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::given::Given;
use super::period::mistaken_period;
use super::sources::Sources;
use super::zone::Zone;
use super::{RunSettings, table, values};
use crate::cli::RunArgs;
use crate::exit::{Error, ExitKind};
use crate::job::OncePer;
use crate::job::once::ambiguity::Ambiguity;
use crate::job::once::edit::Cadence;
use crate::job::once::invocation::{Invocation, may_have_clock};
use crate::job::once::{LONGEST_ID, Once};
use crate::job::schedule::cron::Schedule;
use crate::job::schedule::period::{Interval, Period};

/// The settings of a run with `--once` or `--once-per`.
#[derive(Clone, Debug)]
pub(crate) struct OnceSettings {
    pub(crate) work: Once,
    /// The run's start time, time zone and schedule.
    pub(crate) invocation: Invocation,
    /// The time zone and the period of `--once-per`, in their stored form.
    pub(crate) rule: Option<String>,
    /// When the period of `--once-per` begins, in milliseconds since 1970.
    pub(crate) period_begins_ms: Option<u64>,
}

/// Applies `--once`, `--once-per`, `--attempts` and `--again` to `run`. `started` is the wall clock at rlock's start.
pub(super) fn resolve(
    args: &RunArgs,
    sources: &Sources,
    run: &mut RunSettings,
    started: Duration,
    warnings: &mut Vec<String>,
) -> Result<(), Error> {
    let work = |id, keep| Once { id, keep, attempts: None, again: args.again };
    let mut once = match (&args.once, sources.value(table::ONCE_PER, args.once_per.as_ref())?) {
        (Some(text), _) => OnceSettings {
            work: work(id(&Given::from_cli("--once", text))?, Duration::ZERO),
            invocation: invocation(None, Zone::local(), started),
            rule: None,
            period_begins_ms: None,
        },
        (_, Some(period)) => {
            let mut invocation = invocation(Some(&period), Zone::local(), started);
            let now = invocation.now;
            let zone = if matches!(period, Period::Fixed(_)) { TimeZone::UTC } else { invocation.zone.clone() };
            let beyond = || ExitKind::Config.error(format!("--once-per has no period at {now}; set this host's clock"));
            let interval = period.at(now, &zone).ok_or_else(beyond)?;
            invocation.ambiguities.extend(ambiguity(&period, &interval, &zone, now).map(Ambiguity::OtherPeriod));

            let stored_zone = if matches!(period, Period::Fixed(_)) { Zone::utc() } else { Zone::local() };
            OnceSettings {
                work: work(interval.id.clone(), period.kept_for(&interval)),
                invocation,
                rule: Some(OncePer::rule(&stored_zone.posix(started), &period.text())),
                period_begins_ms: interval.start.as_millisecond().try_into().ok(),
            }
        }
        _ if args.again && !matches!(args.lock.supersede, Some(Some(_))) => {
            return Err(
                ExitKind::Usage.error("--again would have no effect; add --once or --once-per, or --supersede=N")
            );
        }
        _ if args.attempts.is_some() => {
            return Err(ExitKind::Usage.error("--attempts would have no effect; add --once or --once-per"));
        }
        _ => return Ok(()),
    };
    if args.lock.shared || run.has_permits {
        return Err(needs_exclusive_lock(args, sources));
    }

    if Schedule::parse(&once.work.id).is_ok() {
        let text = "the ID of --once is a cron expression, so the job runs once and never again; write --once-per";
        if run.is_skip() {
            once.invocation.ambiguities.push(Ambiguity::Setting(text.into()));
        } else {
            warnings.push(text.into());
        }
    }
    once.work.attempts = sources.value(table::ATTEMPTS, args.attempts.as_ref())?;
    run.once = Some(once);
    Ok(())
}

/// Sets the checksums by which the log tells the run's command line from others, if it has a command.
pub(super) fn add_checksums(run: &mut RunSettings, started: Duration) {
    let args = run.command_line();
    if args.is_empty() {
        return;
    }
    // Most lines can have no date or time, and so need no zone's file.
    let zone = || if args.iter().any(|arg| may_have_clock(arg)) { Zone::local() } else { Zone::utc() };
    let invocation = run.once.as_ref().map_or_else(|| invocation(None, zone(), started), |it| it.invocation.clone());
    let (checksum, words) = (invocation.command_checksum(&args), invocation.words_checksum(&args));
    run.clock_parts = if run.once.is_some() && words.is_some() { invocation.clock_parts(&args) } else { None };
    run.command_checksum = Some(checksum);
    run.words_checksum = words;
}

fn invocation(period: Option<&Period>, zone: Zone, started: Duration) -> Invocation {
    let now = Timestamp::UNIX_EPOCH.checked_add(started).unwrap_or(Timestamp::MAX);
    let mut warnings = Vec::new();
    let zone = zone.or_utc("the job's periods", &mut warnings);
    let is_local = period.is_some_and(|period| !matches!(period, Period::Fixed(_)));
    let ambiguities = warnings.into_iter().filter(|_| is_local).map(Ambiguity::Setting).collect();
    let cadence = period.and_then(|period| Cadence::new(period.clone(), zone.clone(), now));
    Invocation { now, zone, cadence, ambiguities, temp_dir: env::temp_dir().to_string_lossy().into() }
}

fn needs_exclusive_lock(args: &RunArgs, sources: &Sources) -> Error {
    let why = "needs an exclusive lock, or several could start together";
    if let (Some(period), Some(permits)) = (sources.in_file(table::ONCE_PER), sources.in_file(table::PERMITS)) {
        return period.error(&format!("{why}; remove it or {}, or set one of them to false", permits.name));
    }
    let option = if args.once.is_some() { "--once" } else { "--once-per" };
    let kind = if args.lock.shared { "--shared" } else { "--permits" };
    ExitKind::Usage.error(format!("{option} {why}; omit {kind}"))
}

/// Explains why the scheduler may have meant another period: the period is about to end, `CRON_TZ` is in another
/// period, or a clock change has put two scheduled times into one period.
///
/// A skipped run prints the text after "not run, but", even with `--skip`. The text is the same for repeated runs.
fn ambiguity(period: &Period, interval: &Interval, zone: &TimeZone, now: Timestamp) -> Option<String> {
    if interval.is_about_to_end(now) {
        let advice = "if the scheduler meant that, set this host's clock";
        return Some(format!("the next period was only seconds away ({advice})"));
    }
    if let Some(Zone { source, rules: Some(rules), .. }) = Zone::of_cron()
        && period.at(now, &rules).is_some_and(|other| other.id != interval.id)
    {
        return Some(format!("it is another period in {source} (set TZ to the scheduler's zone)"));
    }
    let has_changed = |it: &Zone| it.rules.as_ref().is_some_and(|rules| interval.is_over_for(rules, zone, now));
    let source = Zone::of_schedulers().find(has_changed)?.source;
    let advice = match period {
        Period::Fixed(secs) => format!("{} follows the local clock", local_form(*secs)),
        _ => "set TZ to the scheduler's zone".into(),
    };
    Some(format!("the offset of the zone {source} has changed, so this may be the next scheduled run ({advice})"))
}

fn local_form(secs: u64) -> String {
    match (secs / 3600, secs % 3600) {
        (24, 0) => "--once-per day".into(),
        (168, 0) => "--once-per week".into(),
        (hours @ 1.., 0) if 24 % hours == 0 => format!("--once-per '0 */{hours} * * *'"),
        _ => "--once-per with a cron expression".into(),
    }
}

fn id(given: &Given<'_>) -> Result<String, Error> {
    let text = values::name_or_id(given, LONGEST_ID)?;
    // Reject an ID that names a period, such as `day`: the job would run once and never again.
    if let Some(period) = mistaken_period(&text) {
        return Err(given.error(&format!("`{text}` names a period; write --once-per {period}, or give another ID")));
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn an_id_is_taken_verbatim_or_refused(text in "(?s).{0,80}") {
            if let Ok(id) = id(&Given::from_cli("--once", &text)) {
                prop_assert!(id == text && id.len() <= LONGEST_ID && !id.contains(char::is_control));
            }
        }
    }
}
