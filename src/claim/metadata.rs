//! The metadata of a claim: the members of a JSON object, without its braces, that describe its options and its owner.
//!
//! The options come first, in a fixed order. Every store and every earlier release passes the metadata on unchanged, so
//! code that ignores the options still respects the lock. Changing the options leaves all other members as they are,
//! whether they are known or not.
//!
//! The order of the owner's members is part of the format too. The scripts in `store/redis/lua` search for a member
//! together with the comma before it, so `host` or `pid` must come first. The matching functions here search in the
//! same way, so that all stores decide alike on any text. All other code reads an [`Owner`](super::Owner).

use serde::Deserialize as _;
use serde_json::{Map, Value};

use super::options::{ClaimOptions, EarlierBuilds};
use crate::text::is_plain_path;

/// The maximum length of a claim's metadata in bytes, apart from a list of freezes.
pub const LONGEST_METADATA: usize = 1024;

/// The most bytes that a claim's options add to its metadata.
pub(super) const LONGEST_OPTIONS: usize = 96;

/// The sentinel slot number of a claim that wants a slot and has not been given one yet.
const UNASSIGNED: u32 = 0;

/// The program names stored for `acquire` and `hold`, whose runs can only be released and never succeed.
pub(crate) const ACQUIRE: &str = "rlock acquire";
pub(crate) const HOLD: &str = "rlock hold";

const CMD: &str = "cmd";
const ACQUIRED: &str = "acquired";
const FREEZE: &str = "freeze";
const FREEZES: &str = "freezes";
const ONCE: &str = "once";
const SET_SIZE: &str = "set_size";
const MAY_KEEP: &str = "may_keep";
const KEEPS: &str = "keeps";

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

fn member(metadata: &str, name: &str) -> Option<Value> {
    let mut members: Map<String, Value> = serde_json::from_slice(format!("{{{metadata}}}").as_bytes()).ok()?;
    members.remove(name)
}

/// Whether `metadata` has the field `member`. A substring search is safe, since quotes inside a string value are
/// escaped.
fn has(metadata: &str, member: &str) -> bool {
    metadata.contains(&format!(r#","{member}":"#))
}

#[cfg(test)]
mod tests;
