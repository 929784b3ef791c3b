//! The options that give a claim a slot or change its place in the queue.

/// The options of one claim. `metadata.rs` reads and writes their stored form.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClaimOptions {
    /// Whether the claim's grant comes with a slot: a number from 1 to `--permits` that no other holder has.
    pub wants_slot: bool,
    /// The claim's number among the holders of a key with `--permits N`, from 1 to N, once it is assigned.
    pub slot: Option<u32>,
    /// Whether the claim has `--supersede`, and so removes from the queue older waiters that have it too.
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
    /// Returns how a run treats earlier build numbers: with `--again` it replaces them, or else a higher one wins.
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

    /// Whether the claim has `--supersede` without a build number, so that the waiter that arrived last wins.
    pub(crate) fn goes_by_arrival(self) -> bool {
        self.supersede && self.build.is_none()
    }

    /// Whether this claim supersedes an earlier `waiter`. Claims with and without build numbers never supersede each
    /// other.
    pub(crate) fn displaces(self, waiter: Self) -> bool {
        let is_newer = if waiter.goes_by_arrival() { self.goes_by_arrival() } else { waiter.build < self.build };
        waiter.supersede && waiter.earlier_builds.count() && is_newer
    }
}
