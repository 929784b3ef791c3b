//! The metadata of a claim: the members of a JSON object, without its braces, that describe its options and its owner.
//!
//! The options come first, in a fixed order. Every store and every earlier release passes the metadata on unchanged, so
//! code that ignores the options still respects the lock. Changing the options leaves all other members as they are,
//! whether they are known or not.
//!
//! The order of the owner's members is part of the format too. The scripts in `store/redis/lua` search for a member
//! together with the comma before it, so `host` or `pid` must come first. The matching functions here search in the
//! same way, so that all stores decide alike on any text.

use serde::Deserialize as _;
use serde_json::{Map, Value};

use super::options::{ClaimOptions, EarlierBuilds};
use crate::text::{cut_with_ellipsis, is_plain_path};

/// The maximum length of a claim's metadata in bytes, apart from a list of freezes.
pub const LONGEST_METADATA: usize = 1024;

/// The metadata field that says how long `--on-lost pause` may pause the claim's command. A store must keep the key's
/// last token for that long.
pub const PAUSE_MEMBER: &str = "pause_at_most_ms";

/// The most bytes that a claim's options add to its metadata.
const LONGEST_OPTIONS: usize = 96;

/// The sentinel slot number of a claim that wants a slot and has not been given one yet.
const UNASSIGNED: u32 = 0;

/// The program names stored for `acquire` and `hold`, whose runs can only be released and never succeed.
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
const AHEAD: &str = "ahead";
const ARGS: &str = "args";
const OVERDUE_MS: &str = "overdue_ms";
const WARN_HELD_MS: &str = "warn_held_ms";
const MAY_HOLD_MS: &str = "may_hold_ms";
const ACQUIRED: &str = "acquired";
const FREEZE: &str = "freeze";
const FREEZES: &str = "freezes";
const MACHINE: &str = "machine";
const BOOT: &str = "boot";
const CI_JOB: &str = "ci_job";
const ONCE: &str = "once";
const ONCE_NAME: &str = "once_name";
const ONCE_PER: &str = "once_per";
const SET: &str = "set";
const SET_SIZE: &str = "set_size";
const MAY_KEEP: &str = "may_keep";
const KEEPS: &str = "keeps";

/// The metadata fields that describe a claim's owner, in their stored order. `report::Owner` says what each means.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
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
    pub(crate) ahead: bool,
    pub(crate) args: Option<u64>,
    pub(crate) overdue_ms: Option<u64>,
    pub(crate) warn_held_ms: Option<u64>,
    pub(crate) may_hold_ms: Option<u64>,
    pub(crate) acquired: bool,
    pub(crate) freeze: bool,
    pub(crate) boot: Option<(u64, u64)>,
    pub(crate) ci_job: Option<u64>,
    pub(crate) pause_at_most_ms: Option<u64>,
    pub(crate) once: Option<String>,
    pub(crate) once_name: Option<String>,
    pub(crate) once_per: Option<String>,
    pub(crate) set: Vec<String>,
    pub(crate) set_size: usize,
}

impl OwnerMembers {
    /// Parses the owner's fields, ignoring unknown and malformed fields. `None` if `metadata` is not JSON.
    pub(crate) fn of(metadata: &str) -> Option<Self> {
        let members = parse(metadata)?;
        let text = |name: &str| members.get(name).and_then(Value::as_str).map(str::to_owned);
        let number = |name: &str| members.get(name).and_then(Value::as_u64);
        let flag = |name: &str| members.get(name) == Some(&Value::Bool(true));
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
            own_ttl: flag(OWN_TTL),
            backfill: flag(BACKFILL),
            ahead: flag(AHEAD),
            args: number(ARGS),
            overdue_ms: number(OVERDUE_MS),
            warn_held_ms: number(WARN_HELD_MS),
            may_hold_ms: number(MAY_HOLD_MS),
            acquired: flag(ACQUIRED),
            freeze: flag(FREEZE),
            boot: number(MACHINE).zip(number(BOOT)),
            ci_job: number(CI_JOB),
            pause_at_most_ms: number(PAUSE_MEMBER),
            once: text(ONCE),
            once_name: text(ONCE_NAME),
            once_per: text(ONCE_PER),
            set: members.get(SET).and_then(|set| Vec::deserialize(set).ok()).unwrap_or_default(),
            set_size: members.get(SET_SIZE).and_then(|size| usize::deserialize(size).ok()).unwrap_or_default(),
        })
    }

    /// Encodes these details of a claim's owner as the claim's metadata, without options such as `--supersede`.
    pub(crate) fn to_members(&self) -> String {
        self.members_within(LONGEST_METADATA)
    }

    /// Encodes `options` and the owner as a claim's metadata.
    pub(crate) fn to_metadata(&self, options: ClaimOptions) -> String {
        let reserved = if options == ClaimOptions::default() { 0 } else { LONGEST_OPTIONS };
        options.applied_to(&self.members_within(LONGEST_METADATA - reserved))
    }

    fn members_within(&self, longest: usize) -> String {
        let mut most = LONGEST_METADATA;
        loop {
            let members = self.members(most);
            if members.len() <= longest || most == 0 {
                return members;
            }
            most /= 2;
        }
    }

    fn members(&self, most: usize) -> String {
        let text = |text: &Option<String>| text.as_deref().map(|text| cut_with_ellipsis(text, most));
        // List each of the run's keys whole or not at all. In JSON, each also takes two quotes and a comma.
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
            (AHEAD, self.ahead.then_some(Value::Bool(true))),
            (ARGS, self.args.map(Value::from)),
            (OVERDUE_MS, self.overdue_ms.map(Value::from)),
            (WARN_HELD_MS, self.warn_held_ms.map(Value::from)),
            (MAY_HOLD_MS, self.may_hold_ms.map(Value::from)),
            (ACQUIRED, self.acquired.then_some(Value::Bool(true))),
            (FREEZE, self.freeze.then_some(Value::Bool(true))),
            (MACHINE, self.boot.map(|(machine, _)| machine.into())),
            (BOOT, self.boot.map(|(_, boot)| boot.into())),
            (CI_JOB, self.ci_job.map(Value::from)),
            (PAUSE_MEMBER, self.pause_at_most_ms.map(Value::from)),
            (ONCE, text(&self.once).map(Value::from)),
            (ONCE_NAME, text(&self.once_name).map(Value::from)),
            (ONCE_PER, text(&self.once_per).map(Value::from)),
            (SET, is_set.then(|| self.set.iter().scan(most, fits).collect())),
            (SET_SIZE, is_set.then(|| self.set_size.into())),
        ];
        let member = |(name, value): (&str, Option<Value>)| value.map(|value| format!("\"{name}\":{value}"));
        parts.into_iter().filter_map(member).collect::<Vec<_>>().join(",")
    }
}

impl ClaimOptions {
    /// Parses the options at the start of a claim's metadata.
    pub fn of(metadata: &str) -> Self {
        Self::split(metadata).0
    }

    /// Returns the given metadata with its options replaced by these options.
    pub fn applied_to(self, metadata: &str) -> String {
        let rest = Self::split(metadata).1;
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

    /// Splits `metadata` into its options and the remaining fields.
    fn split(metadata: &str) -> (Self, &str) {
        let mut rest = metadata;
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

/// Returns `metadata` with its slot set to `slot`.
pub(crate) fn with_slot(metadata: &str, slot: u32) -> String {
    ClaimOptions { wants_slot: true, slot: Some(slot), ..ClaimOptions::of(metadata) }.applied_to(metadata)
}

/// Returns `metadata` without the options of `--supersede`.
pub(crate) fn without_supersede(metadata: &str) -> String {
    let ClaimOptions { wants_slot, slot, next, .. } = ClaimOptions::of(metadata);
    ClaimOptions { wants_slot, slot, next, ..ClaimOptions::default() }.applied_to(metadata)
}

/// The references of the claims that stay held while a claim waits. A reference needs no escaping.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct KeptReferences {
    /// Those that must stay held.
    pub(crate) certain: Vec<String>,
    /// Those that may be released meanwhile.
    pub(crate) possible: Vec<String>,
}

/// Adds to `metadata` as many of the `kept` references as there is room for, the certain ones first.
pub(crate) fn with_kept(metadata: String, kept: KeptReferences) -> String {
    let with = |possible: &[String], certain: &[String]| {
        format!(r#"{metadata},"{MAY_KEEP}":{},"{KEEPS}":{}"#, Value::from(possible), Value::from(certain))
    };
    let KeptReferences { mut certain, mut possible } = kept;
    while !certain.is_empty() || !possible.is_empty() {
        let listed = with(&possible, &certain);
        if listed.len() <= LONGEST_METADATA - LONGEST_OPTIONS {
            return listed;
        }
        possible.pop().or_else(|| certain.pop());
    }
    metadata
}

/// Returns `metadata` without what [`with_kept`] has added, which only matters while its claim waits.
pub(crate) fn without_kept(metadata: &str) -> &str {
    metadata.split_once(&format!(r#","{MAY_KEEP}":"#)).map_or(metadata, |(before, _)| before)
}

/// Reads the references that [`with_kept`] has added. 0.8.0 wrote one list, in which any may be a guess.
pub(crate) fn kept(metadata: &str) -> KeptReferences {
    let list = |name| has(metadata, name).then(|| Vec::deserialize(member(metadata, name)?).ok()).flatten();
    let keeps = list(KEEPS).unwrap_or_default();
    match list(MAY_KEEP) {
        Some(possible) => KeptReferences { certain: keeps, possible },
        None => KeptReferences { certain: Vec::new(), possible: keeps },
    }
}

/// Removes the program's name from `metadata` if it `is_private`.
pub(crate) fn remove_program_if(metadata: &mut String, is_private: impl Fn(&str) -> bool) {
    if let Some(cmd) = member(metadata, CMD).filter(|cmd| cmd.as_str().is_some_and(is_private)) {
        *metadata = metadata.replace(&format!(r#","{CMD}":{cmd}"#), "");
    }
}

pub(crate) fn may_be_shell(program: &str) -> bool {
    !is_plain_path(program) && ![ACQUIRE, HOLD].contains(&program)
}

/// Whether the claim has a build number that the store records as the highest at the grant. A run with `--once` may
/// still be skipped, so its build is recorded only when it tells the store that its command is about to start, unless
/// it has `--again` too.
pub(crate) fn counts_at_grant(metadata: &str) -> bool {
    let options = ClaimOptions::of(metadata);
    options.build.is_some() && !(options.earlier_builds.count() && has(metadata, ONCE))
}

/// Whether `metadata` belongs to an `acquire` or a `hold`.
pub(crate) fn is_acquire_or_hold(metadata: &str) -> bool {
    has_program(metadata, ACQUIRE) || is_hold(metadata)
}

pub(crate) fn is_hold(metadata: &str) -> bool {
    has_program(metadata, HOLD)
}

fn has_program(metadata: &str, program: &str) -> bool {
    metadata.contains(&format!(r#","{CMD}":"{program}""#))
}

/// Whether `metadata` belongs to a run with `--once` or several keys, which can be skipped after a grant.
pub(crate) fn may_skip_after_grant(metadata: &str) -> bool {
    has(metadata, ONCE) || has(metadata, SET_SIZE) && !has(metadata, ACQUIRED)
}

/// The longest time that the job allows between two successes.
pub(crate) fn expect_ms(metadata: &str) -> Option<u64> {
    number_in(metadata, EXPECT_MS)
}

/// Reads from a claim's `metadata` when its job's next period ends, if the job has a schedule.
pub(crate) fn due_ms(metadata: &str) -> Option<u64> {
    number_in(metadata, DUE_MS)
}

/// Whether `rlock acquire` made the claim.
pub(crate) fn is_acquired(metadata: &str) -> bool {
    member(metadata, ACQUIRED).is_some()
}

/// Whether `rlock freeze` made the claim.
pub(crate) fn is_freeze(metadata: &str) -> bool {
    has(metadata, FREEZE)
}

/// Adds the `list` of a claim's freezes to its `metadata`, as the last member.
pub(super) fn with_freezes(metadata: &str, list: &str) -> String {
    format!(r#"{metadata},"{FREEZES}":{list}"#)
}

/// Undoes [`with_freezes`].
pub(super) fn split_freezes(metadata: &str) -> (&str, Option<&str>) {
    metadata.split_once(&format!(r#","{FREEZES}":"#)).map_or((metadata, None), |(before, list)| (before, Some(list)))
}

/// Whether the claim's run has `--on-lost pause`, and so may come back after its lease has expired.
pub(crate) fn may_pause(metadata: &str) -> bool {
    member(metadata, PAUSE_MEMBER).is_some()
}

/// Reads from a claim's `metadata` how long `--on-lost pause` may keep its command paused.
pub(crate) fn pause_at_most_ms(metadata: &str) -> Option<u64> {
    member(metadata, PAUSE_MEMBER)?.as_u64()
}

fn parse(metadata: &str) -> Option<Map<String, Value>> {
    serde_json::from_slice(format!("{{{metadata}}}").as_bytes()).ok()
}

fn member(metadata: &str, name: &str) -> Option<Value> {
    parse(metadata)?.remove(name)
}

/// Whether `metadata` has the field `member`. A substring search is safe, since quotes inside a string value are
/// escaped.
fn has(metadata: &str, member: &str) -> bool {
    metadata.contains(&format!(r#","{member}":"#))
}

fn number_in(metadata: &str, member: &str) -> Option<u64> {
    metadata.split_once(&format!(r#","{member}":"#))?.1.split(',').next()?.parse().ok()
}

#[cfg(test)]
mod tests;
