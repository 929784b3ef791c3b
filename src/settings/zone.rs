//! Looks up time zones where the C library does, but detects an unknown zone, which then means UTC.
//!
//! A job can see `TZ`, `CRON_TZ` and the host's zone, but not the zone of systemd's `OnCalendar` or Kubernetes's
//! `timeZone`.

mod posix;

use std::borrow::Cow;
use std::env;
use std::io::Read as _;
use std::path::Path;
use std::sync::OnceLock;
use std::time::Duration;

use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};

use crate::cli::TaskArgs;
use crate::exit::{Error, ExitKind};
use crate::text::{short, shown};
use crate::{clock, file};

const HOST_ZONE: &str = "/etc/localtime";
const FOLDERS: [&str; 3] = ["/usr/share/zoneinfo", "/share/zoneinfo", "/etc/zoneinfo"];
/// The maximum number of bytes to read from a zone file. The largest real zone has 4 KiB.
const LONGEST_FILE: u64 = 1 << 20;
const POSIX_UTC: &str = "UTC0";
/// The zone names that mean UTC, and so need no zone file.
const NAMES_OF_UTC: [&str; 5] = ["", "UTC", "Etc/UTC", "GMT", "Etc/GMT"];

/// How long the zones' files may take to read.
static LIMIT: OnceLock<Duration> = OnceLock::new();
/// The zones, from their first use on; `None` if their files hang.
static ZONES: OnceLock<Option<Zones>> = OnceLock::new();

/// The zones that this process can see. Their files are read once.
#[derive(Clone)]
struct Zones {
    cron_tz: Option<Zone>,
    tz: Option<Zone>,
    host: Zone,
}

impl Zones {
    fn read() -> Self {
        Self { cron_tz: Zone::of_variable("CRON_TZ"), tz: Zone::of_variable("TZ"), host: Zone::of_host() }
    }

    fn local(&self) -> &Zone {
        self.tz.as_ref().unwrap_or(&self.host)
    }
}

fn zones() -> Cow<'static, Zones> {
    #[cfg(test)]
    if let Some(posix) = crate::testing::host::read(|host| host.zone.clone()) {
        return Cow::Owned(Zones { cron_tz: None, tz: None, host: Zone::new(HOST_ZONE.into(), parse(&posix)) });
    }
    match ZONES.get_or_init(|| file::read_within(LIMIT.get().copied().unwrap_or(Duration::MAX), Zones::read)) {
        Some(zones) => Cow::Borrowed(zones),
        None => Cow::Owned(Zones { cron_tz: None, tz: None, host: Zone::utc() }),
    }
}

/// By how many seconds local time is ahead of UTC, at `ms` since 1970.
pub(crate) fn utc_offset(ms: u64) -> i32 {
    zones().local().offset_at(Duration::from_millis(ms))
}

/// Whether `task` uses local time after its settings are resolved.
fn is_needed_later(task: &TaskArgs) -> bool {
    match task {
        TaskArgs::Monitor(_) | TaskArgs::Freeze(_) | TaskArgs::Unfreeze(_) | TaskArgs::Doctor(_) => true,
        TaskArgs::Inspect { watch, .. } | TaskArgs::List { watch, .. } => *watch,
        _ => false,
    }
}

/// Calls `resolve`, and fails if that or `task` needs a zone whose file cannot be read within `limit`. Going on without
/// it could put a run into the wrong period.
pub(super) fn within<T>(
    limit: Duration,
    task: &TaskArgs,
    resolve: impl FnOnce() -> Result<T, Error>,
) -> Result<T, Error> {
    let limit = *LIMIT.get_or_init(|| limit);
    if is_needed_later(task) {
        zones();
    }
    let resolved = resolve();
    if let Some(None) = ZONES.get() {
        let what = format!("the time zone's file (see TZ, TZDIR and {HOST_ZONE})");
        return Err(ExitKind::Config.error(format!("cannot read {what} within {}; {}", short(limit), file::HUNG)));
    }
    resolved
}

/// A requested time zone, with its rules if they were found.
#[derive(Clone)]
pub(super) struct Zone {
    /// Where the zone was set, such as `TZ=Europe/Berlin`, for use in messages.
    pub(super) source: String,
    /// The zone's rules, or `None` if they cannot be read.
    pub(super) rules: Option<TimeZone>,
    /// The zone's last rules in the POSIX form, such as `CET-1CEST,M3.5.0,M10.5.0/3`. They may not be in force yet.
    posix: Option<String>,
}

impl Zone {
    fn new(source: String, found: Option<(TimeZone, String)>) -> Self {
        let (rules, posix) = found.unzip();
        Self { source, rules, posix }
    }

    pub(super) fn utc() -> Self {
        Self::new("UTC".into(), parse(POSIX_UTC))
    }

    /// Returns the zone as a POSIX `TZ` string that is right around `now`.
    pub(super) fn posix(&self, now: Duration) -> String {
        posix::around(self.rules.as_ref().unwrap_or(&TimeZone::UTC), self.posix.as_deref(), timestamp(now))
    }

    /// Names the zone at present, and its source, as in `CET (+01:00), from TZ=Europe/Berlin`.
    pub(super) fn described(&self) -> String {
        let Some(rules) = self.rules.clone() else { return format!("UTC, since {} is not known here", self.source) };
        let now = timestamp(clock::wall());
        format!("{}, from {}", ZonedDateTime::new(now, rules).strftime("%Z (%:z)"), self.source)
    }

    /// Returns the zone that `TZ` names, or else the host's zone.
    pub(super) fn local() -> Self {
        zones().local().clone()
    }

    /// Returns the zone that `CRON_TZ` names.
    pub(super) fn of_cron() -> Option<Self> {
        zones().cron_tz.clone()
    }

    /// Returns the zones that a scheduler may be using. In a crontab, `TZ` changes only the job's zone, and `CRON_TZ`
    /// only the scheduler's.
    pub(super) fn of_schedulers() -> impl Iterator<Item = Self> {
        let Zones { cron_tz, tz, host } = zones().into_owned();
        cron_tz.into_iter().chain(tz).chain([host])
    }

    fn of_variable(variable: &str) -> Option<Self> {
        let value = env::var_os(variable)?.to_string_lossy().into_owned();
        let name = value.strip_prefix(':').unwrap_or(&value);
        if name == HOST_ZONE {
            return Some(Self::of_host());
        }
        let mut folders = env::var_os("TZDIR").into_iter().chain(FOLDERS.map(Into::into));
        let rules = if NAMES_OF_UTC.contains(&name) {
            parse(POSIX_UTC)
        } else {
            folders.find_map(|folder| read(&Path::new(&folder).join(name))).or_else(|| parse(name))
        };
        Some(Self::new(format!("{variable}={}", shown(&value, 64)), rules))
    }

    /// Returns the zone of `/etc/localtime`, or UTC if that file is missing.
    fn of_host() -> Self {
        let path = Path::new(HOST_ZONE);
        let target = path.read_link().unwrap_or_else(|_| path.into());
        let is_utc = path.symlink_metadata().is_err() || target.ends_with("UTC");
        Self::new(shown(&target.to_string_lossy(), 64), read(path).or_else(|| parse(POSIX_UTC).filter(|_| is_utc)))
    }

    fn offset_at(&self, since_1970: Duration) -> i32 {
        self.rules.as_ref().map_or(0, |rules| rules.to_offset(timestamp(since_1970)).seconds())
    }

    /// Returns the zone's rules. If they are unknown, warns that `what` count in UTC, and returns that.
    pub(super) fn or_utc(self, what: &str, warnings: &mut Vec<String>) -> TimeZone {
        self.rules.unwrap_or_else(|| {
            let advice = "correct its name, or install tzdata";
            warnings.push(format!("the time zone {} is not known here, so {what} count in UTC; {advice}", self.source));
            TimeZone::UTC
        })
    }
}

fn timestamp(since_1970: Duration) -> Timestamp {
    Timestamp::UNIX_EPOCH.checked_add(since_1970).unwrap_or(Timestamp::MAX)
}

fn parse(posix: &str) -> Option<(TimeZone, String)> {
    Some((TimeZone::posix(posix).ok()?, posix.into()))
}

/// Reads a zone's file, whose last line has its last rules in the POSIX form.
fn read(path: &Path) -> Option<(TimeZone, String)> {
    let mut bytes = Vec::new();
    file::open_regular(path).ok()?.take(LONGEST_FILE).read_to_end(&mut bytes).ok()?;
    let last_line = bytes.rsplit(|byte| *byte == b'\n').nth(1).unwrap_or_default();
    Some((TimeZone::tzif("Local", &bytes).ok()?, String::from_utf8_lossy(last_line).into()))
}
