//! Nested runs: `RLOCK_CLAIM` lists the claims that enclosing runs hold, outermost first.

use std::collections::{HashMap, HashSet};
use std::{fmt, iter};

use nix::unistd::{Pid, getppid};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::claim::ClaimId;
use crate::key::Key;
use crate::sys::proc::{self, Stat};
use crate::text;

/// The environment variable that names the claims.
pub const CLAIM: &str = "RLOCK_CLAIM";
/// The environment variable that lists the turns of the enclosing runs that have adopted a claim.
pub(crate) const TURN: &str = "RLOCK_TURN";
/// The environment variable that holds the ID of `--once`.
pub(crate) const ONCE: &str = "RLOCK_ONCE";
/// The environment variable that is set if `--again` has reset the ID of `--once`.
pub(crate) const AGAIN: &str = "RLOCK_AGAIN";

/// Everything in a key but `A-Za-z0-9._:/-` is percent-encoded.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'.').remove(b'_').remove(b':').remove(b'/').remove(b'-');

/// Claims in the order of acquiring, written as a list of claim references: `id@key,id@key`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClaimList(pub Vec<(ClaimId, Key)>);

impl ClaimList {
    /// Reads the claims of enclosing runs from `RLOCK_CLAIM`, skipping malformed parts.
    pub fn inherited() -> Self {
        let list = std::env::var(CLAIM).unwrap_or_default();
        Self::default().with(text::without_wrapping(&list).split(',').filter_map(parse_reference))
    }

    /// Parses a list of claim references, which may be empty; `None` if any part is not a claim.
    pub fn parse(list: &str) -> Option<Self> {
        let claims: Option<Vec<_>> =
            text::without_wrapping(list).split(',').filter(|part| !part.is_empty()).map(parse_reference).collect();
        Some(Self::default().with(claims?))
    }

    /// The claims on `key`, innermost first.
    pub fn on(&self, key: &Key) -> impl Iterator<Item = ClaimId> {
        self.0.iter().rev().filter(move |(_, other)| other == key).map(|(id, _)| *id)
    }

    /// Maps each id that is only the [tag](ClaimId::tag) of a freeze to its claim.
    pub(crate) fn tags(&self) -> HashMap<ClaimId, ClaimId> {
        let claims: HashMap<_, _> = self.0.iter().map(|(id, _)| (id.tag(*id).upper_half(), *id)).collect();
        self.0.iter().filter_map(|(id, _)| Some((*id, *claims.get(&id.upper_half())?))).collect()
    }

    /// The claims in the list, each with its key and its tag. A tag is not returned as a claim.
    pub(crate) fn tagged(&self) -> Vec<(ClaimId, &Key, Option<ClaimId>)> {
        let tags = self.tags();
        let tag_of: HashMap<_, _> = self.0.iter().filter_map(|(id, _)| Some((*tags.get(id)?, *id))).collect();
        let claims = self.0.iter().filter(|(id, _)| !tags.contains_key(id));
        claims.map(|(id, key)| (*id, key, tag_of.get(id).copied())).collect()
    }

    /// Appends `claims`, skipping duplicates.
    #[must_use]
    pub fn with(mut self, claims: impl IntoIterator<Item = (ClaimId, Key)>) -> Self {
        let mut listed: HashSet<_> = self.0.iter().cloned().collect();
        self.0.extend(claims.into_iter().filter(|claim| listed.insert(claim.clone())));
        self
    }
}

impl fmt::Display for ClaimList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let references = self.0.iter().map(|(id, key)| format!("{id}@{}", utf8_percent_encode(key.as_str(), ESCAPED)));
        f.write_str(&references.collect::<Vec<_>>().join(","))
    }
}

fn parse_reference(reference: &str) -> Option<(ClaimId, Key)> {
    let (id, key) = reference.split_once('@')?;
    Some((ClaimId::parse(id)?, Key::parse(&text::decode(key)?).ok()?))
}

/// The turns that `RLOCK_TURN` lists, without malformed parts.
pub(crate) fn turns() -> Vec<ClaimId> {
    std::env::var(TURN).unwrap_or_default().split(',').filter_map(ClaimId::parse).collect()
}

/// The pids of the runs whose commands this process descends from, whatever the environment says.
pub fn enclosing_runs() -> Vec<Pid> {
    runs_among(ancestors()).collect()
}

/// This process's ancestors, nearest first, read as the iterator advances.
pub(crate) fn ancestors() -> impl Iterator<Item = Stat> {
    iter::successors(Stat::of(getppid()), |stat| Stat::of(stat.parent))
}

/// The pids of the runs whose keepers are among `processes`.
pub(crate) fn runs_among(processes: impl Iterator<Item = Stat>) -> impl Iterator<Item = Pid> {
    processes.filter(|stat| proc::is_keeper_name(&stat.comm)).map(|keeper| keeper.parent)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn claims_are_appended_once_and_read_back() {
        let [outer, inner] = [1, 2].map(ClaimId::from_bits);
        let key = Key::parse("job:a,b %").unwrap();
        let claims = ClaimList::default().with([outer, inner, outer].map(|id| (id, key.clone())));
        assert_eq!(claims.to_string(), format!("{outer}@job:a%2Cb%20%25,{inner}@job:a%2Cb%20%25"));
        assert_eq!(claims.on(&key).collect::<Vec<_>>(), [inner, outer]);
        assert_eq!(claims.on(&Key::parse("k").unwrap()).next(), None);
        assert_eq!(ClaimList::parse(&claims.to_string()), Some(claims));
    }

    #[test]
    fn a_tag_is_told_from_its_claim_in_any_order() {
        let [claim, freeze, other] = [7 << 90, 3 << 80 | 5, u128::MAX].map(ClaimId::from_bits);
        let tag = claim.tag(freeze);
        for ids in [[tag, claim, other], [claim, other, tag]] {
            let list = ClaimList(ids.map(|id| (id, Key::parse("k").unwrap())).into());
            assert_eq!(list.tags(), [(tag, claim)].into());
        }
    }

    #[test]
    fn a_list_may_be_empty_but_not_malformed() {
        let id = ClaimId::from_bits(1);
        assert_eq!(ClaimList::parse(""), Some(ClaimList::default()));
        for list in
            ["x", "a@b", "123@k", &id.to_string(), &format!("{id}@"), &format!("{id}@%zz"), &format!("{id}@k,x")]
        {
            assert_eq!(ClaimList::parse(list), None, "{list}");
        }
    }
}
