//! The record of a claim: the members of a JSON object, without its braces, that describe its options and its owner.
//!
//! The options come first, in a fixed order. Every store and every earlier release passes a record on as it is, so
//! those ignore the options, and still exclude the claim. Changing the options leaves all other members as they are,
//! whether they are known or not.
//!
//! The order of the owner's members is part of the format too. The scripts in `store/redis/lua` search for a
//! member together with the comma before it, so `host` or `pid` must come first. The readers that they repeat search
//! in the same way, so that all stores decide alike on any text.

use serde::Deserialize as _;
use serde_json::{Map, Value};

use super::options::{ClaimOptions, EarlierBuilds};
use crate::text::cut_marked;

/// The maximum length of a claim's record, in bytes.
pub const LONGEST_RECORD: usize = 1024;

/// The member of a record that says how long its owner may pause. A store must keep the key's last token for that long.
pub const PAUSE_MEMBER: &str = "pause_at_most_ms";

/// The most bytes that a claim's options add to its record.
const LONGEST_OPTIONS: usize = 96;

/// The slot of a claim that wants one and has none yet.
const UNASSIGNED: u32 = 0;

/// The programs of the runs that can only be released, and never succeed.
pub(crate) const ACQUIRE: &str = "rlock acquire";
pub(crate) const HOLD: &str = "rlock hold";

const HOST: &str = "host";
const PID: &str = "pid";
const USER: &str = "user";
const CMD: &str = "cmd";
const LABEL: &str = "label";
const EXPECT_MS: &str = "expect_ms";
const DUE_MS: &str = "due_ms";
const TIMETABLE: &str = "timetable";
const SCHEDULE: &str = "schedule";
const ZONE: &str = "zone";
const OVERDUE_AFTER_MS: &str = "overdue_after_ms";
const OWN_TTL: &str = "own_ttl";
const BACKFILL: &str = "backfill";
const ARGS: &str = "args";
const OVERDUE_MS: &str = "overdue_ms";
const WARN_HELD_MS: &str = "warn_held_ms";
const ACQUIRED: &str = "acquired";
const MACHINE: &str = "machine";
const BOOT: &str = "boot";
const ONCE: &str = "once";
const ONCE_NAME: &str = "once_name";
const SET: &str = "set";
const SET_SIZE: &str = "set_size";

/// The members that describe the owner, in their stored order. `report::Owner` says what each means.
#[derive(Debug)]
pub(crate) struct OwnerMembers {
    pub(crate) host: Option<String>,
    pub(crate) pid: Option<u32>,
    pub(crate) user: Option<String>,
    pub(crate) cmd: Option<String>,
    pub(crate) label: Option<String>,
    pub(crate) expect_ms: Option<u64>,
    pub(crate) due_ms: Option<u64>,
    pub(crate) timetable: Option<u64>,
    pub(crate) schedule: Option<String>,
    pub(crate) zone: Option<String>,
    pub(crate) overdue_after_ms: Option<u64>,
    pub(crate) own_ttl: bool,
    pub(crate) backfill: bool,
    pub(crate) args: Option<u64>,
    pub(crate) overdue_ms: Option<u64>,
    pub(crate) warn_held_ms: Option<u64>,
    pub(crate) acquired: bool,
    pub(crate) boot: Option<(u64, u64)>,
    pub(crate) pause_at_most_ms: Option<u64>,
    pub(crate) once: Option<String>,
    pub(crate) once_name: Option<String>,
    pub(crate) set: Vec<String>,
    pub(crate) set_size: usize,
}

impl OwnerMembers {
    /// Ignores unknown and malformed members. `None` if the record is not JSON.
    pub(crate) fn of(record: &str) -> Option<Self> {
        let members = parse(record)?;
        let text = |name: &str| members.get(name).and_then(Value::as_str).map(str::to_owned);
        let number = |name: &str| members.get(name).and_then(Value::as_u64);
        Some(Self {
            host: text(HOST),
            pid: number(PID).and_then(|pid| u32::try_from(pid).ok()),
            user: text(USER),
            cmd: text(CMD),
            label: text(LABEL),
            expect_ms: number(EXPECT_MS),
            due_ms: number(DUE_MS),
            timetable: number(TIMETABLE),
            schedule: text(SCHEDULE),
            zone: text(ZONE),
            overdue_after_ms: number(OVERDUE_AFTER_MS),
            own_ttl: members.get(OWN_TTL) == Some(&Value::Bool(true)),
            backfill: members.get(BACKFILL) == Some(&Value::Bool(true)),
            args: number(ARGS),
            overdue_ms: number(OVERDUE_MS),
            warn_held_ms: number(WARN_HELD_MS),
            acquired: members.get(ACQUIRED) == Some(&Value::Bool(true)),
            boot: number(MACHINE).zip(number(BOOT)),
            pause_at_most_ms: number(PAUSE_MEMBER),
            once: text(ONCE),
            once_name: text(ONCE_NAME),
            set: members.get(SET).and_then(|set| Vec::deserialize(set).ok()).unwrap_or_default(),
            set_size: members.get(SET_SIZE).and_then(|size| usize::deserialize(size).ok()).unwrap_or_default(),
        })
    }

    /// A record without options.
    pub(crate) fn to_members(&self) -> String {
        self.members_within(LONGEST_RECORD)
    }

    /// The record of a claim of this owner with these options.
    pub(crate) fn to_record(&self, options: ClaimOptions) -> String {
        let reserved = if options == ClaimOptions::default() { 0 } else { LONGEST_OPTIONS };
        options.applied_to(&self.members_within(LONGEST_RECORD - reserved))
    }

    fn members_within(&self, longest: usize) -> String {
        let mut most = LONGEST_RECORD;
        loop {
            let members = self.members(most);
            if members.len() <= longest || most == 0 {
                return members;
            }
            most /= 2;
        }
    }

    fn members(&self, most: usize) -> String {
        let text = |text: &Option<String>| text.as_deref().map(|text| cut_marked(text, most));
        // Keys are listed whole or not at all; each also takes two quotes and a comma.
        let fits = |room: &mut usize, key: &String| {
            *room = room.checked_sub(key.len() + 3)?;
            Some(key.clone())
        };
        let is_set = self.set_size > 0;
        let parts = [
            (HOST, text(&self.host).map(Value::from)),
            (PID, self.pid.map(Value::from)),
            (USER, text(&self.user).map(Value::from)),
            (CMD, text(&self.cmd).map(Value::from)),
            (LABEL, text(&self.label).map(Value::from)),
            (EXPECT_MS, self.expect_ms.map(Value::from)),
            (DUE_MS, self.due_ms.map(Value::from)),
            (TIMETABLE, self.timetable.map(Value::from)),
            (SCHEDULE, text(&self.schedule).map(Value::from)),
            (ZONE, text(&self.zone).map(Value::from)),
            (OVERDUE_AFTER_MS, self.overdue_after_ms.map(Value::from)),
            (OWN_TTL, self.own_ttl.then_some(Value::Bool(true))),
            (BACKFILL, self.backfill.then_some(Value::Bool(true))),
            (ARGS, self.args.map(Value::from)),
            (OVERDUE_MS, self.overdue_ms.map(Value::from)),
            (WARN_HELD_MS, self.warn_held_ms.map(Value::from)),
            (ACQUIRED, self.acquired.then_some(Value::Bool(true))),
            (MACHINE, self.boot.map(|(machine, _)| machine.into())),
            (BOOT, self.boot.map(|(_, boot)| boot.into())),
            (PAUSE_MEMBER, self.pause_at_most_ms.map(Value::from)),
            (ONCE, text(&self.once).map(Value::from)),
            (ONCE_NAME, text(&self.once_name).map(Value::from)),
            (SET, is_set.then(|| self.set.iter().scan(most, fits).collect())),
            (SET_SIZE, is_set.then(|| self.set_size.into())),
        ];
        let member = |(name, value): (&str, Option<Value>)| value.map(|value| format!("\"{name}\":{value}"));
        parts.into_iter().filter_map(member).collect::<Vec<_>>().join(",")
    }
}

impl ClaimOptions {
    /// The options at the start of `record`.
    pub fn of(record: &str) -> Self {
        Self::split(record).0
    }

    /// `record` with these options in place of its own.
    pub fn applied_to(self, record: &str) -> String {
        let rest = Self::split(record).1;
        let members = [
            self.wants_slot.then(|| format!(r#""slot":{}"#, self.slot.unwrap_or(UNASSIGNED))),
            self.supersede.then(|| r#""supersede":true"#.into()),
            self.build.map(|build| format!(r#""build":{build}"#)),
            (!self.earlier_builds.count()).then(|| r#""again":true"#.into()),
            self.next.then(|| r#""next":true"#.into()),
            (!rest.is_empty()).then(|| rest.into()),
        ];
        members.into_iter().flatten().collect::<Vec<_>>().join(",")
    }

    /// The options, and the members that follow them.
    fn split(record: &str) -> (Self, &str) {
        let mut rest = record;
        let mut take = |name: &str| {
            let after_name = rest.strip_prefix(name)?;
            let (value, after) = after_name.split_once(',').unwrap_or((after_name, ""));
            rest = after;
            Some(value)
        };
        let slot = take(r#""slot":"#).and_then(|value| value.parse().ok());
        let options = Self {
            wants_slot: slot.is_some(),
            slot: slot.filter(|slot| *slot != UNASSIGNED),
            supersede: take(r#""supersede":"#) == Some("true"),
            build: take(r#""build":"#).and_then(|value| value.parse().ok()),
            earlier_builds: EarlierBuilds::of(take(r#""again":"#) == Some("true")),
            next: take(r#""next":"#) == Some("true"),
        };
        (options, rest)
    }
}

/// `record` with this slot.
pub(crate) fn with_slot(record: &str, slot: u32) -> String {
    ClaimOptions { wants_slot: true, slot: Some(slot), ..ClaimOptions::of(record) }.applied_to(record)
}

/// `record` without `--supersede`.
pub(crate) fn without_supersede(record: &str) -> String {
    let ClaimOptions { wants_slot, slot, next, .. } = ClaimOptions::of(record);
    ClaimOptions { wants_slot, slot, next, ..ClaimOptions::default() }.applied_to(record)
}

/// Whether the claim with this record has a build that counts as soon as it holds. With `--once` it may yet find nothing
/// to do, so it counts only when it is announced.
pub(crate) fn counts_at_grant(record: &str) -> bool {
    let options = ClaimOptions::of(record);
    options.build.is_some() && !(options.earlier_builds.count() && has(record, ONCE))
}

/// Whether it is that of an `acquire` or a `hold`.
pub(crate) fn is_acquire_or_hold(record: &str) -> bool {
    has_program(record, ACQUIRE) || is_hold(record)
}

pub(crate) fn is_hold(record: &str) -> bool {
    has_program(record, HOLD)
}

fn has_program(record: &str, program: &str) -> bool {
    record.contains(&format!(r#","{CMD}":"{program}""#))
}

/// Whether it is that of a run with `--once` or several keys, which can be skipped after a grant.
pub(crate) fn may_skip_after_grant(record: &str) -> bool {
    has(record, ONCE) || has(record, SET_SIZE) && !has(record, ACQUIRED)
}

/// The longest time between two successes of the job.
pub(crate) fn expect_ms(record: &str) -> Option<u64> {
    number_in(record, EXPECT_MS)
}

/// With a timetable, the end of the next period.
pub(crate) fn due_ms(record: &str) -> Option<u64> {
    number_in(record, DUE_MS)
}

/// Whether `rlock acquire` made the claim.
pub(crate) fn is_acquired(record: &str) -> bool {
    member(record, ACQUIRED).is_some()
}

/// Whether the owner of the claim with this record may pause, and so may come back after its lease has expired.
pub(crate) fn may_pause(record: &str) -> bool {
    member(record, PAUSE_MEMBER).is_some()
}

/// How long the owner may pause.
pub(crate) fn pause_at_most_ms(record: &str) -> Option<u64> {
    member(record, PAUSE_MEMBER)?.as_u64()
}

fn parse(record: &str) -> Option<Map<String, Value>> {
    serde_json::from_str(&format!("{{{record}}}")).ok()
}

fn member(record: &str, name: &str) -> Option<Value> {
    parse(record)?.remove(name)
}

/// Inside a text the quotes would be escaped, so only a member matches.
fn has(record: &str, member: &str) -> bool {
    record.contains(&format!(r#","{member}":"#))
}

fn number_in(record: &str, member: &str) -> Option<u64> {
    record.split_once(&format!(r#","{member}":"#))?.1.split(',').next()?.parse().ok()
}

#[cfg(test)]
mod tests;
