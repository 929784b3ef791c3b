//! What a claim asks of the locking rule besides its limit.

/// The options of one claim. `record.rs` reads and writes their stored form.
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
}
