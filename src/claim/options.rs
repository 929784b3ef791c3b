//! The options that give a claim a slot or change its place in the queue.

/// The options of one claim. `metadata.rs` reads and writes their stored form.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClaimOptions {
    /// Whether the claim gets a slot with its grant.
    pub wants_slot: bool,
    /// The assigned slot, from 1.
    pub slot: Option<u32>,
    /// Whether the claim displaces older waiters that have this option too.
    pub supersede: bool,
    /// The build number of `--supersede=N`. A claim with a higher number supersedes this claim.
    pub build: Option<u64>,
    /// Whether a higher build that holds or has held the key supersedes this claim.
    pub earlier_builds: EarlierBuilds,
    /// Whether the claim queues ahead of all waiters that lack this option.
    pub next: bool,
}

/// How a claim treats the build numbers that hold or have held the key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EarlierBuilds {
    /// An earlier claim with a higher build number supersedes the claim.
    #[default]
    Count,
    /// The claim's build number replaces all earlier numbers, and nothing supersedes the claim, as with `--again`.
    Replaced,
}

impl EarlierBuilds {
    /// Returns the policy for a run with or without `--again`.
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

    /// Whether this claim's build number is lower than the number in the metadata `other`.
    pub(crate) fn is_below(self, other: &str) -> bool {
        self.build.is_some() && self.build < Self::of(other).build
    }

    /// Whether the claim supersedes by order of arrival, without a build number.
    pub(crate) fn goes_by_arrival(self) -> bool {
        self.supersede && self.build.is_none()
    }

    /// Whether this claim displaces an earlier `waiter`. Claims with and without build numbers never displace each
    /// other.
    pub(crate) fn displaces(self, waiter: Self) -> bool {
        let is_newer = if waiter.goes_by_arrival() { self.goes_by_arrival() } else { waiter.build < self.build };
        waiter.supersede && waiter.earlier_builds.count() && is_newer
    }
}
