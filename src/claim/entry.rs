//! A claim as the store keeps it, waiting or holding.

use std::fmt;
use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};

/// A claim's id: 128 random bits, written as 32 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ClaimId(u128);

impl ClaimId {
    /// The id with these bits.
    pub const fn from_bits(bits: u128) -> Self {
        Self(bits)
    }

    /// The bits of the id.
    pub const fn bits(self) -> u128 {
        self.0
    }

    /// The id that names `freeze` among those that share this claim. Its upper half is the claim's plus 1, so a list of
    /// claims shows whose tag it is, even after the claim has ended.
    pub(crate) fn tag(self, freeze: Self) -> Self {
        Self(((self.upper_half() + 1) << 64) | (freeze.0 & u128::from(u64::MAX)))
    }

    /// The upper 64 bits, which all tags of one claim share.
    pub(crate) fn upper_half(self) -> u128 {
        self.0 >> 64
    }

    /// Parses exactly 32 lower-case hexadecimal digits.
    pub fn parse(text: &str) -> Option<Self> {
        let plain = text.len() == 32 && text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
        if plain { u128::from_str_radix(text, 16).ok().map(Self) } else { None }
    }
}

impl fmt::Display for ClaimId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Debug for ClaimId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl From<ClaimId> for String {
    fn from(id: ClaimId) -> Self {
        id.to_string()
    }
}

impl TryFrom<String> for ClaimId {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Self::parse(&text).ok_or("not a claim id")
    }
}

/// How many may hold at once, the claim itself included. On the wire 0 stands for no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(from = "u32", into = "u32")]
pub struct Limit(Option<NonZeroU32>);

impl Limit {
    /// One holder.
    pub const EXCLUSIVE: Self = Self(NonZeroU32::new(1));
    /// Any number of holders.
    pub const SHARED: Self = Self(None);

    /// `n` holders; 0 is no limit, as on the wire.
    pub const fn of(n: u32) -> Self {
        Self(NonZeroU32::new(n))
    }

    /// Whether the limit is one.
    pub fn is_exclusive(self) -> bool {
        self == Self::EXCLUSIVE
    }

    /// The limit that admits fewer holders.
    #[must_use]
    pub fn stricter(self, other: Self) -> Self {
        Self(self.0.into_iter().chain(other.0).min())
    }

    /// Whether this many may hold at once.
    pub fn allows(self, holders: usize) -> bool {
        self.0.is_none_or(|max| holders <= max.get() as usize)
    }
}

impl From<u32> for Limit {
    fn from(n: u32) -> Self {
        Self::of(n)
    }
}

impl From<Limit> for u32 {
    fn from(limit: Limit) -> Self {
        limit.0.map_or(0, NonZeroU32::get)
    }
}

/// One claim as the store keeps it, waiting or holding.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The claim's id.
    pub id: ClaimId,
    /// The most holders that the claim allows, itself included.
    pub limit: Limit,
    /// Whether a running rlock renews the claim, and will stop its command if the claim is revoked.
    pub process: bool,
    /// The claim's token: the key's last token at the grant (a fencing token, if exclusive); 0 while waiting.
    #[serde(rename = "number")]
    pub token: u64,
    /// When the claim was granted or, for a waiter, queued.
    pub since_ms: u64,
    /// When a holder's lease expires, or when a waiter loses its place unless it asks again.
    pub until_ms: u64,
    /// The requested lease.
    pub ttl_ms: u64,
    /// The claim's metadata: its options, if any, and a description of its owner. Every store preserves it verbatim.
    /// Adding a field that older releases must not ignore needs a new version number for the stored format.
    #[serde(rename = "record")]
    pub metadata: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_32_lower_case_digits() {
        let id = ClaimId::from_bits(0xab);
        assert_eq!(id.to_string(), format!("{}ab", "0".repeat(30)));
        assert_eq!(ClaimId::parse(&id.to_string()), Some(id));
        for bad in ["", "ab", &"A".repeat(32), &"0".repeat(33), &format!("+{}", "0".repeat(31)), &"é".repeat(16)] {
            assert_eq!(ClaimId::parse(bad), None, "{bad}");
        }
    }

    #[test]
    fn limits_count_the_claim_itself() {
        assert!(Limit::EXCLUSIVE.allows(1) && !Limit::EXCLUSIVE.allows(2) && Limit::EXCLUSIVE.is_exclusive());
        assert!(Limit::of(3).allows(3) && !Limit::of(3).allows(4) && !Limit::of(3).is_exclusive());
        assert!(Limit::SHARED.allows(usize::MAX));
        assert_eq!((Limit::of(0), u32::from(Limit::SHARED), u32::from(Limit::of(7))), (Limit::SHARED, 0, 7));
    }
}
