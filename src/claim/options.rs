//! What a claim asks of the locking rule besides its limit.
//!
//! The options are the first members of the claim's record, in a fixed order. Every store and every earlier release
//! passes a record on as it is, so those ignore the options, and still exclude the claim.

/// The slot of a claim that wants one and has none yet.
const UNASSIGNED: u32 = 0;

/// The options of one claim. `store/redis/lua/options.lua` reads the same text.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClaimOptions {
    /// Whether the claim gets a slot with its grant.
    pub wants_slot: bool,
    /// The slot that it has got, from 1.
    pub slot: Option<u32>,
    /// Whether it displaces older waiters that have this option too.
    pub supersede: bool,
    /// With `supersede`: it gives way to a higher number.
    pub build: Option<u64>,
    /// With `supersede`: what it makes of the numbers that hold or have held.
    pub earlier_builds: EarlierBuilds,
    /// Whether it queues before all waiters that lack this option.
    pub next: bool,
}

/// How a claim treats the build numbers that hold or have held the key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EarlierBuilds {
    /// It gives way to a higher one.
    #[default]
    Count,
    /// Its own replaces them, and it gives way to nobody, as with `--again`.
    Replaced,
}

impl EarlierBuilds {
    /// What a run with or without `--again` asks for.
    pub fn of(again: bool) -> Self {
        if again { Self::Replaced } else { Self::Count }
    }

    pub(crate) fn count(self) -> bool {
        self == Self::Count
    }
}

impl ClaimOptions {
    /// The greatest build number. Up to here, Lua and every JSON parser represent integers exactly.
    pub(crate) const GREATEST_BUILD: u64 = (1 << 53) - 1;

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

    /// Whether this claim must give way to the one with the record `other`.
    pub(crate) fn is_below(self, other: &str) -> bool {
        self.build.is_some() && self.build < Self::of(other).build
    }

    /// Whether it supersedes without a number.
    pub(crate) fn goes_by_arrival(self) -> bool {
        self.supersede && self.build.is_none()
    }

    /// Whether it is newer than an earlier `waiter`, which then gives way. A number and an arrival do not compare.
    pub(crate) fn displaces(self, waiter: Self) -> bool {
        let is_newer = if waiter.goes_by_arrival() { self.goes_by_arrival() } else { waiter.build < self.build };
        waiter.supersede && waiter.earlier_builds.count() && is_newer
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
    options.build.is_some() && !(options.earlier_builds.count() && record.contains(r#","once":"#))
}

#[cfg(test)]
mod tests {
    use proptest::option;
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_options_keep_their_stored_form() {
        let all = ClaimOptions {
            wants_slot: true,
            slot: None,
            supersede: true,
            build: Some(7),
            earlier_builds: EarlierBuilds::Replaced,
            next: true,
        };
        let text = r#""slot":0,"supersede":true,"build":7,"again":true,"next":true,"pid":1"#;
        assert_eq!(all.applied_to(r#""pid":1"#), text);
        assert_eq!(with_slot(text, 12), text.replace(":0", ":12"));
    }

    proptest! {
        #[test]
        fn options_read_back_and_leave_the_owner_alone(
            slot in option::of(0..u32::MAX),
            build in option::of(0..=ClaimOptions::GREATEST_BUILD),
            [supersede, again, next]: [bool; 3],
            owner in r#"("host":".{0,9}(,"next":true)?)?"#,
        ) {
            let wants_slot = slot.is_some();
            let slot = slot.filter(|slot| *slot > 0);
            let earlier_builds = EarlierBuilds::of(again);
            let options = ClaimOptions { wants_slot, slot, supersede, build, earlier_builds, next };
            let record = options.applied_to(&owner);
            prop_assert_eq!(ClaimOptions::split(&record), (options, owner.as_str()));
            prop_assert_eq!(ClaimOptions::default().applied_to(&record), owner);
        }

        #[test]
        fn no_record_is_too_strange(record in r#"("(slot|build|next|supersede)":[0-9a-zü-]{0,24},?){0,4}.{0,5}"#) {
            prop_assert!(record.ends_with(ClaimOptions::split(&record).1));
        }
    }
}
