//! The names of lock nodes in the recipes of Curator, kazoo and go-zookeeper, rlock's node data, and who holds. No I/O.
//!
//! Other clients read only the end of a name: their tag, such as `lock-`, and the sequence number. rlock puts its claim
//! and limit in front, `_c_<claim as a UUID>-rlock1.<limit>-<tag><sequence>`, so one listing shows who holds.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::client::jute::Znode;
use crate::claim::{ClaimId, Entry, Limit, order};

/// The children of a Curator semaphore: its queue, and its permits.
pub(super) const LOCKS: &str = "locks";
pub(super) const LEASES: &str = "leases";

const SEQUENCE_DIGITS: usize = 10;
const NEWER: &str = "a newer rlock";

/// The tags that precede a lock node's sequence number, each with its recipe, its holder limit and a description.
const TAGS: [(&str, Recipe, Limit, &str); 6] = [
    ("lock-", Recipe::Mutex, Limit::EXCLUSIVE, "a Curator or go-zookeeper lock"),
    ("__WRIT__", Recipe::ReadWrite, Limit::EXCLUSIVE, "a Curator write lock"),
    ("__READ__", Recipe::ReadWrite, Limit::SHARED, "a Curator read lock"),
    ("lease-", Recipe::Semaphore, Limit::EXCLUSIVE, "a Curator semaphore"),
    ("__lock__", Recipe::Kazoo, Limit::EXCLUSIVE, "a kazoo lock"),
    ("__rlock__", Recipe::Kazoo, Limit::SHARED, "a kazoo read lock"),
];

/// The client library whose node names rlock imitates.
/// Each expects the digits right after its own tag, so no name suits two recipes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Recipe {
    Mutex,
    ReadWrite,
    /// The Curator library's semaphore. Its clients take a permit only while they are first in the queue under
    /// [`LOCKS`], so rlock keeps them out by staying in that queue while it holds the key.
    Semaphore,
    Kazoo,
}

impl Recipe {
    /// Returns the recipe's name in the URL parameter `?layout=`.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Mutex => "curator",
            Self::ReadWrite => "curator-rw",
            Self::Semaphore => "curator-semaphore",
            Self::Kazoo => "kazoo",
        }
    }

    /// Parses the value of `?layout=`. The error completes the sentence "the URL …".
    pub(super) fn parse(name: &str) -> Result<Self, String> {
        let all = [Self::Mutex, Self::ReadWrite, Self::Semaphore, Self::Kazoo];
        let known = all.into_iter().find(|recipe| recipe.name() == name);
        known.ok_or_else(|| format!("has an unknown layout; write one of {}", all.map(Self::name).join(", ")))
    }

    /// The parent of the queue's nodes, for the key at `path`.
    pub(super) fn queue_path(self, path: &str) -> String {
        if self == Self::Semaphore { format!("{path}/{LOCKS}") } else { path.into() }
    }

    /// Returns a claim's node name without its sequence number. The name of a `--permits` claim looks exclusive to
    /// other lock libraries, since they cannot count permits.
    pub(super) fn prefix(self, id: ClaimId, limit: Limit) -> String {
        let shown = if limit == Limit::SHARED { limit } else { Limit::EXCLUSIVE };
        let own = TAGS.iter().find(|tag| (tag.1, tag.2) == (self, shown) && self != Self::Semaphore);
        let mut uuid = id.to_string();
        for at in [20, 16, 12, 8] {
            uuid.insert(at, '-');
        }
        format!("_c_{uuid}-rlock1.{}-{}", u32::from(limit), own.unwrap_or(&TAGS[0]).0)
    }
}

/// A holder's or waiter's node, as parsed from its name alone.
#[derive(Clone, Debug)]
pub(super) struct LockNode {
    pub(super) path: String,
    /// The claim's id, or `None` for another program's node.
    pub(super) id: Option<ClaimId>,
    pub(super) limit: Limit,
    /// The description to show if the node is another program's, such as "a kazoo lock".
    pub(super) what: &'static str,
    recipe: Option<Recipe>,
    sequence: u32,
}

impl LockNode {
    /// Parses the `name` of a child of `parent`. Returns `None` if it is not a lock node's name.
    pub(super) fn parse(parent: &str, name: &str) -> Option<Self> {
        let (front, sequence) = split_sequence(name)?;
        let session = front.strip_prefix("x-").and_then(|rest| rest.strip_suffix('-'));
        let (recipe, limit, what) = match TAGS.iter().find(|tag| ends_with_word(front, tag.0)) {
            Some(&(_, recipe, limit, what)) => (Some(recipe), limit, what),
            None if session.is_some_and(|id| id.parse::<i64>().is_ok()) => (None, Limit::EXCLUSIVE, "a Java WriteLock"),
            None => return None,
        };
        let (id, own_limit) = claim_in(front).unzip();
        let what = if id.is_none() && front.contains("-rlock") { NEWER } else { what };
        Some(Self { path: format!("{parent}/{name}"), id, limit: own_limit.unwrap_or(limit), what, recipe, sequence })
    }

    /// Whether the node may be an application's data. Other programs' locks differ from data only by being ephemeral.
    pub(super) fn may_be_data(&self) -> bool {
        self.id.is_none() && self.what != NEWER
    }

    /// Whether the sequence number is usable, which it is until the parent's signed 32-bit counter overflows.
    pub(super) fn is_in_order(&self) -> bool {
        self.sequence < i32::MAX.unsigned_abs()
    }

    /// Returns the path of the node that a run in `session` creates to adopt this claim, at the same queue position.
    pub(super) fn adopter_path(&self, session: u64) -> String {
        let (front, back) = self.path.rsplit_once("-rlock1.").unwrap_or_default();
        let tag_and_sequence = back.split_once('-').unwrap_or_default().1;
        format!("{front}-rlock1.{}.{session:x}-{tag_and_sequence}", u32::from(self.limit))
    }
}

fn split_sequence(name: &str) -> Option<(&str, u32)> {
    let (front, digits) = name.split_at_checked(name.len().checked_sub(SEQUENCE_DIGITS)?)?;
    Some((front, crate::net::url::digits(digits)?))
}

/// Whether `front` ends with `tag` as a whole word, so `block-` does not match `lock-`.
/// A tag that begins with an underscore may follow anything.
fn ends_with_word(front: &str, tag: &str) -> bool {
    front.strip_suffix(tag).is_some_and(|before| tag.starts_with('_') || !before.ends_with(char::is_alphanumeric))
}

/// Whether a path segment of a key must be encoded, since some client could take it for a lock node. All versions of
/// rlock must agree on this, so it matches more names than [`LockNode::parse`].
pub(super) fn is_reserved(name: &str) -> bool {
    split_sequence(name).is_some_and(|(front, _)| {
        TAGS.iter().any(|tag| front.ends_with(tag.0)) || front.starts_with("x-") && front.ends_with('-')
    })
}

fn claim_in(name: &str) -> Option<(ClaimId, Limit)> {
    let (uuid, rest) = name.strip_prefix("_c_")?.split_once("-rlock1.")?;
    Some((ClaimId::parse(&uuid.replace('-', ""))?, Limit::of(rest.split(['-', '.']).next()?.parse().ok()?)))
}

/// The data of a claim's node, as JSON. No other client reads it.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct NodeData {
    pub(super) ttl_ms: u64,
    /// When the claim was granted. `None` means the time of the node's last write.
    pub(super) since_ms: Option<u64>,
    /// The claim's token. `None` means the node's `czxid`.
    pub(super) token: Option<u64>,
    #[serde(rename = "condemned")]
    pub(super) revoked: bool,
    #[serde(rename = "record")]
    pub(super) metadata: String,
}

impl NodeData {
    /// Parses a node's data, filling gaps from its stat. Invalid data reads as empty, since exclusion uses only names.
    pub(super) fn of(node: &Znode) -> Self {
        let data: Self = serde_json::from_slice(&node.data).unwrap_or_default();
        Self {
            since_ms: data.since_ms.or(Some(node.stat.mtime_ms)),
            token: data.token.or(Some(node.stat.czxid)),
            ..data
        }
    }

    /// Returns the data that is shown for a claim which this user may not read. Its name still gives its id and limit.
    pub(super) fn unreadable(since_ms: u64, ttl_ms: u64) -> Self {
        let metadata = r#""label":"this login may not read the claim, so its times are estimates""#.into();
        Self { ttl_ms, since_ms: Some(since_ms), metadata, ..Self::default() }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }
}

/// The claim in `node`; `None` if it is another program's.
pub(super) fn entry(name: &LockNode, node: &Znode, holds: bool) -> Option<Entry> {
    let NodeData { ttl_ms, since_ms, token, metadata, .. } = NodeData::of(node);
    // Estimate the lease's end from the last write, which each renewal makes. The server reveals no session's expiry.
    let until_ms = node.stat.mtime_ms.saturating_add(ttl_ms);
    let token = if holds { token.unwrap_or(0) } else { 0 };
    Some(Entry {
        id: name.id?,
        limit: name.limit,
        process: true,
        token,
        since_ms: if holds { since_ms? } else { node.stat.ctime_ms },
        until_ms,
        ttl_ms,
        metadata,
    })
}

/// The lock nodes of a key.
pub(super) struct Queue {
    /// One node for each holder and waiter, oldest first.
    pub(super) nodes: Vec<LockNode>,
    /// The extra nodes that nested runs have created to adopt claims in `nodes`.
    adopters: Vec<LockNode>,
    /// How many of `nodes` hold.
    pub(super) holding: usize,
    /// The `?layout=` of other programs that lock this key, if it keeps them from seeing rlock's nodes.
    pub(super) other_layout: Option<Recipe>,
}

impl Queue {
    /// Builds the queue of the key at `path` from the names of its `queued` nodes, and of a semaphore's `leases`.
    pub(super) fn new(recipe: Recipe, path: &str, queued: &[String], leases: &[String]) -> Self {
        let sorted = |parent: String, names: &[String]| {
            let mut nodes: Vec<_> = names.iter().filter_map(|name| LockNode::parse(&parent, name)).collect();
            nodes.sort_by_key(|node| (node.sequence, node.path.len()));
            nodes
        };
        let all = sorted(format!("{path}/{LEASES}"), leases).into_iter().chain(sorted(recipe.queue_path(path), queued));
        let mut nodes = Vec::new();
        let mut adopters = Vec::new();
        let mut seen = BTreeSet::new();
        for node in all {
            if node.id.is_some_and(|id| seen.contains(&id)) {
                adopters.push(node);
            } else {
                seen.extend(node.id);
                nodes.push(node);
            }
        }
        let is_semaphore = [LOCKS, LEASES].iter().all(|part| queued.iter().any(|name| name == part));
        let others = nodes.iter().filter(|node| node.id.is_none()).filter_map(|node| node.recipe);
        let mut others = others.chain(is_semaphore.then_some(Recipe::Semaphore));
        let other_layout = others.find(|other| *other != recipe && recipe != Recipe::Semaphore);
        Self { holding: order::holding(nodes.iter().map(|node| node.limit)), nodes, adopters, other_layout }
    }

    /// The index of a claim in `nodes`.
    pub(super) fn index_of(&self, id: ClaimId) -> Option<usize> {
        self.nodes.iter().position(|node| node.id == Some(id))
    }

    /// Returns the claim's original node first, and then the node of each run that has adopted the claim.
    pub(super) fn of(&self, id: ClaimId) -> impl Iterator<Item = &LockNode> {
        self.nodes.iter().chain(&self.adopters).filter(move |node| node.id == Some(id))
    }

    /// Whether a new claim would hold at once.
    pub(super) fn admits(&self, limit: Limit) -> bool {
        order::holding(self.nodes.iter().map(|node| node.limit).chain([limit])) > self.nodes.len()
    }

    /// Returns the paths that the waiter at index `at` watches: the nodes that block it, and its own node.
    pub(super) fn to_watch(&self, at: usize) -> Vec<String> {
        let limits: Vec<_> = self.nodes[..=at].iter().map(|node| node.limit).collect();
        order::blockers(&limits).into_iter().chain([at]).map(|at| self.nodes[at].path.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue_of(names: &[&str]) -> Queue {
        Queue::new(Recipe::Mutex, "", &names.iter().map(ToString::to_string).collect::<Vec<_>>(), &[])
    }

    #[test]
    fn every_known_layout_counts_in_the_order_of_its_sequence() {
        let read = "_c_a-__READ__0000000001";
        let also_read = "b__rlock__0000000002";
        for writer in ["_c_c-lock-", "_c_c-__WRIT__", "c__lock__", "x-7-", "_c_c-rlock2.0-lock-"] {
            let all = queue_of(&[
                &format!("{writer}0000000003"),
                "block-0000000000",
                "1700000000",
                "éééééa",
                also_read,
                read,
            ]);
            assert_eq!((all.nodes.len(), all.holding, all.admits(Limit::SHARED)), (3, 2, false), "{writer}");
            assert_eq!(all.other_layout, Some(Recipe::ReadWrite));
        }
    }

    #[test]
    fn an_adopter_takes_no_second_permit() {
        let id = ClaimId::from_bits(0xab);
        let limit = Limit::of(2);
        let name = Recipe::Kazoo.prefix(id, limit) + "0000000007";
        assert_eq!(name, "_c_00000000-0000-0000-0000-0000000000ab-rlock1.2-__lock__0000000007");
        let both = queue_of(&[&queue_of(&[&name]).nodes[0].adopter_path(9)[1..], &name]);
        assert_eq!((both.of(id).count(), both.admits(limit), &both.nodes[0].path[1..]), (2, true, name.as_str()));
    }

    #[test]
    fn node_data_keeps_its_stored_names() {
        let text = r#"{"ttl_ms":2,"since_ms":1,"token":7,"condemned":true,"record":""}"#;
        let data = NodeData::of(&Znode { data: text.into(), ..Znode::default() });
        assert!(data.revoked);
        assert_eq!(data.encode(), text.as_bytes());
    }
}
