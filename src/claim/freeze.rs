//! The freezes of a key. No clock, no I/O.
//!
//! All freezes of a key share one exclusive claim. So every release respects them, no job gets in between two of them,
//! and the runs that adopt the claim take turns. Its metadata lists the freezes, and its lease ends with the last one.
//! Both change in one step, an [amendment](super::Transaction::amend), which fails if somebody else was quicker.
//!
//! A claim whose last freeze was removed is *closed*. No freeze can join it, so releasing it undoes nobody's freeze.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::metadata::{self, LONGEST_METADATA};
use super::{AmendRequest, ClaimId, Entry, Owner};
use crate::clock::ms;
use crate::text::cut_with_ellipsis;
use crate::timing;

/// The most bytes of metadata with a list of freezes. Redis takes an entry of over 4,096 bytes for another program's.
const LONGEST_LISTED: usize = 3800;
/// To make room for another freeze, reasons are cut down to this many bytes.
const SHORTEST_REASON: usize = 64;
/// By how much a store may lengthen a ttl.
const ROUNDING_MS: u64 = 1000;

/// What one call of `rlock freeze` has done to one key. Times are milliseconds since 1970, on the store's clock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Freeze {
    /// Identifies the freeze. A tombstone with this id tells a waiting freeze that somebody has cancelled it.
    pub(crate) id: ClaimId,
    /// When the call began.
    pub(crate) since_ms: u64,
    pub(crate) until_ms: u64,
    /// The value of `--for`.
    pub(crate) length_ms: u64,
    /// Whether the call still waits for other keys, and so keeps moving `until_ms`.
    #[serde(rename = "waiting")]
    pub(crate) is_waiting: bool,
    /// Whether the call has printed the claim.
    #[serde(rename = "claims")]
    pub(crate) has_claims: bool,
    /// The [tag](ClaimId::tag) that the call has printed with the claim, unless the call has made that claim.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) tag: Option<ClaimId>,
    /// The key or glob on the command line. A long one ends in a checksum. Empty if it is not known.
    pub(crate) argument: String,
    pub(crate) host: Option<String>,
    pub(crate) pid: Option<u32>,
    pub(crate) user: Option<String>,
    pub(crate) reason: Option<String>,
    /// The members of a newer rlock.
    #[serde(flatten)]
    pub(crate) unknown: BTreeMap<String, serde_json::Value>,
}

impl Freeze {
    /// A freeze that the claim's list lacks, because 0.8.0 has made or extended the claim. Only the claim's maker is
    /// known as an `owner`.
    fn unlisted(held: &Entry, owner: Option<Owner>, is_waiting: bool) -> Self {
        let has_claims = owner.is_some();
        let (host, pid, user, reason) = owner.map(|it| (it.host, it.pid, it.user, it.label)).unwrap_or_default();
        Self {
            id: held.id,
            since_ms: held.since_ms,
            until_ms: held.until_ms,
            length_ms: held.ttl_ms,
            is_waiting,
            has_claims,
            tag: None,
            argument: String::new(),
            host,
            pid,
            user,
            reason,
            unknown: BTreeMap::new(),
        }
    }

    pub(crate) fn is_by(&self, host: Option<&str>, user: Option<&str>) -> bool {
        (self.host.as_deref(), self.user.as_deref()) == (host, user)
    }

    /// Whether this freeze's runs can adopt the claim `held`. They take turns through its file, which only the host and
    /// the user that have made the claim may have.
    pub(crate) fn has_adopters(&self, held: &Entry) -> bool {
        let maker = Owner::of(&held.metadata);
        self.has_claims && maker.is_some_and(|maker| self.is_by(maker.host.as_deref(), maker.user.as_deref()))
    }

    /// Whether this freeze only repeats `earlier` and outlasts it, as in a loop that freezes a key every minute.
    fn repeats(&self, earlier: &Self) -> bool {
        let is_alike = (&self.host, &self.user, &self.reason, &self.argument, self.has_claims)
            == (&earlier.host, &earlier.user, &earlier.reason, &earlier.argument, earlier.has_claims);
        let are_complete = !self.is_waiting && !earlier.is_waiting;
        is_alike && are_complete && self.since_ms > earlier.since_ms && self.until_ms >= earlier.until_ms
    }
}

impl Owner {
    /// Describes the call that has made `freeze`.
    pub(crate) fn of_freeze(freeze: &Freeze) -> Self {
        Self { acquired: true, freeze: true, ..Self::default() }.with_caller_of(freeze)
    }

    /// Replaces the maker of a claim by the maker of its last freeze, if the claim's `metadata` lists any.
    pub(super) fn or_last_freezer(self, metadata: &str) -> Self {
        let freezes = FreezeList::stored(metadata).unwrap_or_default();
        match freezes.longest().or(freezes.all.last()) {
            Some(last) => self.with_caller_of(last),
            None => self,
        }
    }

    fn with_caller_of(self, freeze: &Freeze) -> Self {
        let Freeze { host, pid, user, reason, .. } = freeze.clone();
        Self { host, pid, user, label: reason, ..self }
    }
}

impl Entry {
    /// Whether `rlock freeze` made the claim. This is cheaper than parsing its owner, so it suits a whole queue.
    pub(crate) fn is_freeze(&self) -> bool {
        metadata::is_freeze(&self.metadata)
    }
}

/// A change to the freezes of a key. Making it twice has the effect of making it once.
#[derive(Clone, Debug)]
pub(crate) enum FreezeChange {
    /// Adds a freeze to the claim of another.
    Join(Freeze),
    /// Replaces the freeze with the same id, unless that has ended.
    Update(Freeze),
    /// Makes the freeze `id` complete, and at least this long, unless it has ended.
    Prolong { id: ClaimId, until_ms: u64, length_ms: u64 },
    /// Removes the freezes with these ids.
    Remove(Vec<ClaimId>),
    /// Removes all freezes, unless one is complete. The others queue again.
    GiveWay,
    /// Removes all freezes.
    Close,
}

/// Why a [`FreezeChange`] cannot be made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unchangeable {
    /// The claim or the freeze has ended, or the claim cannot be joined yet.
    Absent,
    /// The metadata has no room for another freeze.
    Full,
}

/// The freezes that share a claim, in the order in which they end.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FreezeList {
    /// A random number for each amendment, and 0 before the first. So a delayed request finds other metadata than it
    /// expects, and a caller recognises its own change.
    pub(crate) revision: u64,
    /// The claim's ttl after that amendment.
    ttl_ms: u64,
    pub(crate) all: Vec<Freeze>,
}

impl FreezeList {
    /// The metadata of a new claim, whose `owner` asks for the key on behalf of `freeze`.
    pub(crate) fn first_metadata(owner: &str, freeze: Freeze) -> String {
        let mut list = Self { all: vec![freeze], ..Self::default() };
        list.fitted_after(owner).unwrap_or_else(|_| owner.into())
    }

    /// The list as it was written, without regard to the time. `None` if `metadata` has none.
    pub(crate) fn stored(metadata: &str) -> Option<Self> {
        serde_json::from_slice(metadata::split_freezes(metadata).1?.as_bytes()).ok()
    }

    /// The freezes of a holder or waiter at `now_ms`. Empty if the `claim` is closed, or is no freeze.
    pub(crate) fn of(claim: &Entry, now_ms: u64) -> Self {
        if !claim.is_freeze() {
            return Self::default();
        }
        // A waiting freeze takes only short leases.
        let is_short = claim.ttl_ms <= ms(timing::LONGEST_UNFINISHED_FREEZE);
        let Some(mut list) = Self::stored(&claim.metadata) else {
            let only = Freeze::unlisted(claim, Owner::of(&claim.metadata), is_short);
            return Self { revision: (!is_short).into(), ttl_ms: claim.ttl_ms, all: vec![only] };
        };

        // A freeze of 0.8.0 shows only as a longer ttl. Adopters raise the ttl too, and some stores round it up.
        let adopted_ms = if claim.process { ms(timing::FREEZE_STEP_TTL) } else { 0 };
        let listed_ms = list.ttl_ms.max(adopted_ms).saturating_add(ROUNDING_MS);
        let is_extended = if list.revision == 0 { !is_short } else { claim.ttl_ms > listed_ms };
        if is_extended && !list.all.is_empty() {
            let id = ClaimId::from_bits(claim.id.bits() ^ u128::from(list.revision));
            list.all.push(Freeze { id, ..Freeze::unlisted(claim, None, false) });
            list.revision = list.revision.max(1);
        }

        // The last freeze lasts as long as the lease, which adopters and a new leader of etcd prolong.
        let Some(longest) = list.all.pop() else { return list };
        list.all.retain(|freeze| freeze.until_ms > now_ms);
        list.all.iter_mut().for_each(|freeze| freeze.until_ms = freeze.until_ms.min(claim.until_ms));
        list.all.push(Freeze { until_ms: claim.until_ms, ..longest });
        list
    }

    /// Whether another freeze may rely on the claim. Until its first amendment, its owner may simply release it.
    pub(crate) fn is_joinable(&self) -> bool {
        self.revision > 0 && !self.all.is_empty()
    }

    pub(crate) fn get(&self, id: ClaimId) -> Option<&Freeze> {
        self.all.iter().find(|freeze| freeze.id == id)
    }

    /// The complete freeze that ends last. `None` if the key is not frozen yet, or no longer.
    pub(crate) fn longest(&self) -> Option<&Freeze> {
        self.all.iter().rfind(|freeze| !freeze.is_waiting)
    }

    /// The freeze that has printed the claim with this `tag`, or without one. `None` if that freeze has ended.
    pub(crate) fn printer(&self, tag: Option<ClaimId>) -> Option<&Freeze> {
        self.all.iter().find(|freeze| freeze.has_claims && freeze.tag == tag)
    }

    /// Makes `change` to the list of the holder `held`, and returns the request that stores the result as this
    /// `revision`. The store grants no lease of less than `shortest_ms`.
    pub(crate) fn amend(
        &mut self,
        held: &Entry,
        change: &FreezeChange,
        revision: u64,
        now_ms: u64,
        shortest_ms: u64,
    ) -> Result<AmendRequest, Unchangeable> {
        match change {
            FreezeChange::Join(freeze) if self.is_joinable() => self.put(freeze),
            FreezeChange::Update(freeze) if self.get(freeze.id).is_some() => self.put(freeze),
            &FreezeChange::Prolong { id, until_ms, length_ms } => {
                let old = self.get(id).ok_or(Unchangeable::Absent)?.clone();
                let until_ms = until_ms.max(old.until_ms);
                let length_ms = length_ms.max(old.length_ms);
                self.put(&Freeze { until_ms, length_ms, is_waiting: false, ..old });
            }
            FreezeChange::Remove(ids) => self.all.retain(|freeze| !ids.contains(&freeze.id)),
            FreezeChange::GiveWay if self.longest().is_none() => self.all.clear(),
            FreezeChange::Close => self.all.clear(),
            _ => return Err(Unchangeable::Absent),
        }
        self.revision = revision;

        // A closed claim ends soon even if its release is interrupted.
        let closed_ms = held.until_ms.min(now_ms + ms(timing::FREEZE_STEP_TTL));
        let until_ms = self.all.last().map_or(closed_ms, |last| last.until_ms);
        let lease_ms = (until_ms != held.until_ms).then(|| until_ms.saturating_sub(now_ms).max(shortest_ms));
        self.ttl_ms = lease_ms.unwrap_or(held.ttl_ms);
        let metadata = self.fitted_after(metadata::split_freezes(&held.metadata).0)?;
        Ok(AmendRequest { id: held.id, expected: held.metadata.clone(), metadata, lease_ms })
    }

    fn put(&mut self, freeze: &Freeze) {
        self.all.retain(|other| other.id != freeze.id);
        self.all.push(freeze.clone());
        self.all.sort_by_cached_key(|freeze| freeze.until_ms);
    }

    /// Returns the metadata with `owner` and this list. If that is too long, first forgets repeated freezes, and then
    /// shortens the reasons.
    fn fitted_after(&mut self, owner: &str) -> Result<String, Unchangeable> {
        let mut most = LONGEST_METADATA;
        loop {
            // Serialization cannot fail, because all map keys are strings.
            let metadata = metadata::with_freezes(owner, &serde_json::to_string(self).unwrap_or_default());
            if metadata.len() <= LONGEST_LISTED {
                return Ok(metadata);
            }
            if let Some(at) = self.all.iter().position(|old| self.all.iter().any(|new| new.repeats(old))) {
                self.all.remove(at);
            } else if most > SHORTEST_REASON {
                most /= 2;
                for reason in self.all.iter_mut().filter_map(|freeze| freeze.reason.as_mut()) {
                    *reason = cut_with_ellipsis(reason, most);
                }
            } else {
                return Err(Unchangeable::Full);
            }
        }
    }
}

#[cfg(test)]
mod tests;
