//! Looks up time zones where the C library does, but detects an unknown zone.
//!
//! A job can see `TZ`, `CRON_TZ` and the host's zone, but not the zone of systemd's `OnCalendar` or Kubernetes's
//! `timeZone`.

use std::env;
use std::io::Read as _;
use std::path::Path;
use std::sync::LazyLock;
use std::time::Duration;

use jiff::Timestamp;
use jiff::tz::{Offset, TimeZone};

use crate::cli::TaskArgs;
use crate::exit::{Error, ExitKind};
use crate::text::{local_zone, short, shown};
use crate::{file, sys};

const HOST_ZONE: &str = "/etc/localtime";
const FOLDERS: [&str; 3] = ["/usr/share/zoneinfo", "/share/zoneinfo", "/etc/zoneinfo"];
/// The maximum number of bytes to read from a zone file. The largest real zone has 4 KiB.
const LONGEST_FILE: u64 = 1 << 20;
const POSIX_UTC: &str = "UTC0";
/// The zone names that mean UTC, and so need no zone file.
const NAMES_OF_UTC: [&str; 5] = ["", "UTC", "Etc/UTC", "GMT", "Etc/GMT"];

static ZONES: LazyLock<Zones> = LazyLock::new(|| Zones {
    cron_tz: Zone::of_variable("CRON_TZ"),
    tz: Zone::of_variable("TZ"),
    host: Zone::of_host(),
});

/// The zones that this process can see. Their files are read once.
#[derive(Clone)]
struct Zones {
    cron_tz: Option<Zone>,
    tz: Option<Zone>,
    host: Zone,
}

fn zones() -> Zones {
    #[cfg(test)]
    if let Some(posix) = super::simulator::zone() {
        return Zones { cron_tz: None, tz: None, host: Zone::new(HOST_ZONE.into(), parse(posix)) };
    }
    ZONES.clone()
}

/// Whether `task` counts in local time, or prints it.
pub(super) fn is_needed_by(task: &TaskArgs) -> bool {
    match task {
        TaskArgs::Run(_) | TaskArgs::Hold(_) | TaskArgs::Monitor(_) | TaskArgs::Doctor(_) => true,
        TaskArgs::Inspect { watch, .. } | TaskArgs::List { watch, .. } => *watch,
        _ => false,
    }
}

/// Reads the zones' files within `limit`. Going on without them could put a run into the wrong period.
pub(super) fn load(limit: Duration) -> Result<(), Error> {
    // If the zone is unknown, this also makes the C library try its file.
    file::read_within(limit, || _ = Zone::local().or_fixed_at(Duration::ZERO)).ok_or_else(|| {
        let what = format!("the time zone's file (see TZ, TZDIR and {HOST_ZONE})");
        ExitKind::Config.error(format!("cannot read {what} within {}; {}", short(limit), file::HUNG))
    })
}

/// A requested time zone, with its rules if they were found.
#[derive(Clone)]
pub(super) struct Zone {
    /// Where the zone was set, such as `TZ=Europe/Berlin`, for use in messages.
    pub(super) source: String,
    /// The zone's rules, or `None` if they cannot be read.
    pub(super) rules: Option<TimeZone>,
    /// The present rules in the POSIX form, such as `CET-1CEST,M3.5.0,M10.5.0/3`.
    posix: Option<String>,
}

impl Zone {
    fn new(source: String, found: Option<(TimeZone, String)>) -> Self {
        let (rules, posix) = found.unzip();
        Self { source, rules, posix: posix.filter(|text| TimeZone::posix(text).is_ok()) }
    }

    pub(super) fn utc() -> Self {
        Self::new("UTC".into(), parse(POSIX_UTC))
    }

    /// Returns the zone as a POSIX `TZ` string. Falls back to the fixed local offset at `now`.
    pub(super) fn posix(&self, now: Duration) -> String {
        self.posix.clone().unwrap_or_else(|| {
            let east = sys::utc_offset(now.as_secs());
            let minutes = east.abs() / 60;
            format!("LOC{}{}:{:02}", if east > 0 { "-" } else { "" }, minutes / 60, minutes % 60)
        })
    }

    /// Returns the zone that `TZ` names, or else the host's zone.
    pub(super) fn local() -> Self {
        let Zones { tz, host, .. } = zones();
        tz.unwrap_or(host)
    }

    /// Returns the zone that `CRON_TZ` names.
    pub(super) fn of_cron() -> Option<Self> {
        zones().cron_tz
    }

    /// Returns the zones that a scheduler may be using. In a crontab, `TZ` changes only the job's zone, and `CRON_TZ`
    /// only the scheduler's.
    pub(super) fn of_schedulers() -> impl Iterator<Item = Self> {
        let Zones { cron_tz, tz, host } = zones();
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

    /// Returns the zone's rules, or else the fixed offset with which rlock prints the local time `now`.
    pub(super) fn or_fixed_at(self, now: Duration) -> TimeZone {
        let fixed = || Offset::from_seconds(sys::utc_offset(now.as_secs())).map_or(TimeZone::UTC, TimeZone::fixed);
        self.rules.unwrap_or_else(fixed)
    }

    /// Returns the zone's rules. If they are unknown, warns and uses the C library's offset, which gives the same
    /// period IDs as in earlier releases.
    pub(super) fn or_guess(self, now: Timestamp, warnings: &mut Vec<String>) -> TimeZone {
        self.rules.unwrap_or_else(|| {
            let guess = local_zone([now.as_millisecond().unsigned_abs()]);
            let advice = "correct its name, or install tzdata";
            warnings.push(format!(
                "the time zone {} is not known here, so the job's periods count in {guess}; {advice}",
                self.source
            ));
            Offset::from_seconds(sys::utc_offset(now.as_second().unsigned_abs())).map_or(TimeZone::UTC, TimeZone::fixed)
        })
    }
}

fn parse(posix: &str) -> Option<(TimeZone, String)> {
    Some((TimeZone::posix(posix).ok()?, posix.into()))
}

/// Reads a zone's file, whose last line has the present rules in the POSIX form.
fn read(path: &Path) -> Option<(TimeZone, String)> {
    let mut bytes = Vec::new();
    file::open_regular(path).ok()?.take(LONGEST_FILE).read_to_end(&mut bytes).ok()?;
    let last_line = bytes.rsplit(|byte| *byte == b'\n').nth(1).unwrap_or_default();
    Some((TimeZone::tzif("Local", &bytes).ok()?, String::from_utf8_lossy(last_line).into()))
}
