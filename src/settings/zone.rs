//! Finds time zones where the C library does, but tells when there is none.

use std::env;
use std::io::Read as _;
use std::path::Path;
use std::time::Duration;

use jiff::Timestamp;
use jiff::tz::{Offset, TimeZone};

use crate::text::{local_zone, shown};
use crate::{file, sys};

const HOST_ZONE: &str = "/etc/localtime";
const FOLDERS: [&str; 3] = ["/usr/share/zoneinfo", "/share/zoneinfo", "/etc/zoneinfo"];
/// In bytes. The longest zone has 4 KiB.
const LONGEST_FILE: u64 = 1 << 20;
/// These need no file.
const NAMES_OF_UTC: [&str; 5] = ["", "UTC", "Etc/UTC", "GMT", "Etc/GMT"];

/// A zone as it was asked for.
pub(super) struct Zone {
    /// For messages.
    pub(super) source: String,
    /// `None` if they cannot be read.
    pub(super) rules: Option<TimeZone>,
}

impl Zone {
    /// That of `TZ`, or else of the host.
    pub(super) fn local() -> Self {
        Self::of_variable("TZ").unwrap_or_else(Self::of_host)
    }

    /// Those that a scheduler may go by. A `TZ` in a crontab changes only the job's, and `CRON_TZ` only the scheduler's.
    pub(super) fn of_schedulers() -> impl Iterator<Item = Self> {
        ["CRON_TZ", "TZ"].into_iter().filter_map(Self::of_variable).chain([Self::of_host()])
    }

    pub(super) fn of_variable(variable: &str) -> Option<Self> {
        #[cfg(test)]
        if super::fleet::zone().is_some() {
            return None;
        }
        let value = env::var_os(variable)?.to_string_lossy().into_owned();
        let name = value.strip_prefix(':').unwrap_or(&value);
        if name == HOST_ZONE {
            return Some(Self::of_host());
        }
        let mut folders = env::var_os("TZDIR").into_iter().chain(FOLDERS.map(Into::into));
        let rules = if NAMES_OF_UTC.contains(&name) {
            Some(TimeZone::UTC)
        } else {
            folders.find_map(|folder| read(&Path::new(&folder).join(name))).or_else(|| TimeZone::posix(name).ok())
        };
        Some(Self { source: format!("{variable}={}", shown(&value, 64)), rules })
    }

    /// A host that names no zone is on UTC.
    fn of_host() -> Self {
        #[cfg(test)]
        if let rules @ Some(_) = super::fleet::zone() {
            return Self { source: HOST_ZONE.into(), rules };
        }
        let path = Path::new(HOST_ZONE);
        let target = path.read_link().unwrap_or_else(|_| path.into());
        let is_utc = path.symlink_metadata().is_err() || target.ends_with("UTC");
        Self { source: shown(&target.to_string_lossy(), 64), rules: read(path).or(is_utc.then_some(TimeZone::UTC)) }
    }

    /// Without rules, the offset with which rlock prints the local time `now`.
    pub(super) fn or_fixed_at(self, now: Duration) -> TimeZone {
        let fixed = || Offset::from_seconds(sys::utc_offset(now.as_secs())).map_or(TimeZone::UTC, TimeZone::fixed);
        self.rules.unwrap_or_else(fixed)
    }

    /// Without rules, the C library's guess keeps the IDs that earlier releases make.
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

fn read(path: &Path) -> Option<TimeZone> {
    let mut bytes = Vec::new();
    file::open_regular(path).ok()?.take(LONGEST_FILE).read_to_end(&mut bytes).ok()?;
    TimeZone::tzif("Local", &bytes).ok()
}
