//! Formats times in the local zone, for people to read.

use crate::settings::utc_offset;
use crate::text::instant;

/// Formats milliseconds since 1970 in the local time zone: `2026-03-01 14:05:09`.
pub(crate) fn local_time(ms: u64) -> String {
    let local_ms = ms.saturating_add_signed(i64::from(utc_offset(ms)) * 1000);
    instant(local_ms)[.."2026-03-01T14:05:09".len()].replace('T', " ")
}

/// Names the zone of [`local_time`] at these instants: `UTC`, `UTC+01:00`, or `UTC+01:00/+02:00` if it changes.
pub(crate) fn local_zone(instants_ms: impl IntoIterator<Item = u64>) -> String {
    let mut offsets = Vec::new();
    for offset in instants_ms.into_iter().map(utc_offset) {
        if !offsets.contains(&offset) {
            offsets.push(offset);
        }
    }
    let written = |seconds: &i32| {
        let minutes = seconds.abs() / 60;
        format!("{}{:02}:{:02}", if *seconds < 0 { '-' } else { '+' }, minutes / 60, minutes % 60)
    };
    if offsets == [0] {
        "UTC".into()
    } else {
        format!("UTC{}", offsets.iter().map(written).collect::<Vec<_>>().join("/"))
    }
}
