//! Makes the grace after a promotion pass once per server, instead of once per key.
//!
//! Redis does not report when it was promoted, so the grace begins with a key's first request to the new master. There
//! is no grace if the master has written too much for the promotion to be recent: 100 kB for each second of the grace,
//! or more on a busy server. Time spent loading data uses up a grace, except for runs that saw the server loading.
//!
//! The end of the grace cannot be stored in a key: an ACL or a cluster may confine a client to the keys of its own
//! lock. But all clients share the script cache. So a client that has seen the grace pass caches a script that names
//! the promotion, and the others call that script by its digest. If the cache is emptied, a key only waits for a grace
//! of its own. The default grace differs with the ttl, so clients also share the end of the longest.

use std::fmt::Write as _;
use std::time::Duration;

use redis::{Cmd, Value, cmd};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

use super::client::Client;
use super::client::reply::{items, text};
use super::layout::side_key;
use crate::clock::{BootInstant, ms};
use crate::key::Key;
use crate::timing;

/// A promotion to master that may be recent, judging by how little the server has written since.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Promotion {
    /// The replication id, which is new with each promotion.
    replid: String,
    /// How old it is at least, as far as the requested key shows.
    age: Duration,
}

impl Promotion {
    /// Returns `None` unless `replid` is hexadecimal.
    pub(super) fn new(replid: &str, age: Duration) -> Option<Self> {
        replid.bytes().all(|byte| byte.is_ascii_hexdigit()).then(|| Self { replid: replid.into(), age })
    }

    /// Parses the promotion, if any, that follows the [`Envelope`](super::recovery::Envelope) in the Lua script's
    /// reply.
    pub(super) fn in_reply(reply: &Value) -> Option<Self> {
        let [Value::Array(_), .., replid, Value::Int(age_ms)] = items(reply) else { return None };
        Self::new(&text(replid)?, Duration::from_millis((*age_ms).try_into().ok()?))
    }

    /// Builds the Lua script to cache. Releases find it by its digest, so never change its text, not even a comment.
    fn script(&self, grace: Duration) -> String {
        let body = include_str!("lua/promotion.lua");
        format!("local HISTORY = '{}'\nlocal GRACE = {}\n{body}", self.replid, ms(grace))
    }

    /// Builds the `EVALSHA` command that returns 1 if some client has seen `grace` pass since this promotion.
    pub(super) fn lookup(&self, grace: Duration, keys: &[&str]) -> Cmd {
        let mut name = String::new();
        for byte in digest(&SHA1_FOR_LEGACY_USE_ONLY, self.script(grace).as_bytes()).as_ref() {
            let _ = write!(name, "{byte:02x}");
        }
        cmd("EVALSHA").arg(name).arg(keys.len()).arg(keys).clone()
    }
}

/// The time for which a server that has just started or been promoted grants nothing new.
#[derive(Clone, Copy, Debug, Default)]
pub struct GraceLengths {
    /// The grace of a new, empty server that is reached by loopback or a unix socket.
    pub new: Duration,
    /// The grace of any other server, which may have a past, if that is longer.
    pub with_past: Duration,
}

impl GraceLengths {
    pub(super) fn longest(self) -> Duration {
        self.new.max(self.with_past)
    }

    /// The graces whose end clients share, and which are enough for this client; the longer first.
    pub(super) fn shared(self) -> [Duration; 2] {
        [self.longest().max(timing::LONGEST_GRACE), self.longest()]
    }
}

/// What a client knows of a server's grace.
#[derive(Default)]
pub(super) struct Grace {
    lengths: GraceLengths,
    /// The replication id of the promotion, and the grace that this client has declared over.
    shared: Option<(String, Duration)>,
}

impl Grace {
    pub(super) fn lengths(&self) -> GraceLengths {
        self.lengths
    }

    pub(super) fn set_lengths(&mut self, lengths: GraceLengths) {
        self.lengths = lengths;
    }

    /// Returns the minimum grace left when a request is `sent`, counted from the last LOADING reply at `loading_at`.
    pub(super) fn least_left(&self, loading_at: Option<BootInstant>, sent: BootInstant) -> Duration {
        loading_at.map_or(Duration::ZERO, |at| (at + self.lengths.longest()).since(sent))
    }

    /// Ends the grace of `key` if the promotion's grace has passed on another key. Returns whether it ended the grace.
    pub(super) fn end_early(
        &self,
        client: &mut Client,
        key: &Key,
        promotion: &Promotion,
        deadline: BootInstant,
    ) -> bool {
        let keys = [key.as_str(), &side_key(key, "promoted")];
        // The lookup that is sent last dates the key's promotion.
        let lookups: Vec<_> = self.lengths.shared().iter().rev().map(|grace| promotion.lookup(*grace, &keys)).collect();
        promotion.age < self.lengths.longest() && client.follow_up(key, &lookups, deadline).contains(&Value::Int(1))
    }

    /// Publishes through the script cache that the grace has passed on `key`, if it has. Does so once per promotion.
    pub(super) fn share_end(&mut self, client: &mut Client, key: &Key, promotion: &Promotion, deadline: BootInstant) {
        let Some(passed) = self.lengths.shared().into_iter().find(|grace| *grace <= promotion.age) else { return };
        let shared = Some((promotion.replid.clone(), passed));
        if self.shared != shared {
            self.shared = shared;
            let caching = cmd("EVAL").arg(promotion.script(passed)).arg(1).arg(key.as_str()).clone();
            client.follow_up(key, &[caching], deadline);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_script_has_the_digest_that_releases_look_up() {
        let lookup = Promotion::new("ab", Duration::ZERO).unwrap().lookup(Duration::from_secs(3), &[]);
        let sent = String::from_utf8(lookup.get_packed_command()).unwrap();
        assert!(sent.contains("3120e36bf3b0d0a06987b012fbd38d3e3d440462"), "{sent}");
    }
}
