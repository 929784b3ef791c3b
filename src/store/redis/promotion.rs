//! Makes the grace after a promotion pass once for the server, instead of once for each key.
//!
//! No key can say that it has passed: an ACL or a cluster may confine a client to the keys of its own lock. But all
//! clients share the script cache. So one that has seen the grace pass caches a script that names the promotion, and
//! the others call that script by its digest. If the cache is emptied, a key only waits for a grace of its own.

use std::fmt::Write as _;
use std::time::Duration;

use redis::{Cmd, Value, cmd};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

use super::client::Client;
use super::client::reply::{items, text};
use super::layout::side_key;
use crate::clock::{BootInstant, ms};
use crate::key::Key;

/// A promotion after which the server has written too little to show how long ago it was.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Promotion {
    /// The replication id, which is new with each promotion.
    history: String,
    /// Whether the grace of the key in question has passed.
    is_over: bool,
}

impl Promotion {
    /// `None` unless `history` is a replication id.
    pub(super) fn new(history: &str, is_over: bool) -> Option<Self> {
        history.bytes().all(|byte| byte.is_ascii_hexdigit()).then(|| Self { history: history.into(), is_over })
    }

    /// The one that follows the [`Envelope`](super::recovery::Envelope) in a reply of the script.
    pub(super) fn in_reply(reply: &Value) -> Option<Self> {
        let [Value::Array(_), .., history, Value::Int(left_ms)] = items(reply) else { return None };
        Self::new(&text(history)?, *left_ms == 0)
    }

    fn script(&self, grace: Duration) -> String {
        let body = include_str!("lua/promotion.lua");
        format!("local HISTORY = '{}'\nlocal GRACE = {}\n{body}", self.history, ms(grace))
    }

    /// The call that returns 1 if some client has seen `grace` pass.
    pub(super) fn lookup(&self, grace: Duration, keys: &[&str]) -> Cmd {
        let mut name = String::new();
        for byte in digest(&SHA1_FOR_LEGACY_USE_ONLY, self.script(grace).as_bytes()).as_ref() {
            let _ = write!(name, "{byte:02x}");
        }
        cmd("EVALSHA").arg(name).arg(keys.len()).arg(keys).clone()
    }
}

/// The time for which a server that has just started or been promoted grants nothing new.
#[derive(Default)]
pub(super) struct Grace {
    length: Duration,
    /// The promotion whose grace this client has declared over.
    shared_promotion: Option<Promotion>,
}

impl Grace {
    pub(super) fn length(&self) -> Duration {
        self.length
    }

    pub(super) fn set_length(&mut self, length: Duration) {
        self.length = length;
    }

    /// How much is left at least for a request that is `sent` to a server that was last found loading at `loading_at`.
    pub(super) fn least_left(&self, loading_at: Option<BootInstant>, sent: BootInstant) -> Duration {
        loading_at.map_or(Duration::ZERO, |at| (at + self.length).since(sent))
    }

    /// Ends the grace of `key` if that of another key has passed, and returns whether it did.
    pub(super) fn end_early(
        &self,
        client: &mut Client,
        key: &Key,
        promotion: &Promotion,
        deadline: BootInstant,
    ) -> bool {
        let lookup = promotion.lookup(self.length, &[key.as_str(), &side_key(key, "promoted")]);
        !promotion.is_over && client.follow_up(key, &[lookup], deadline) == [Value::Int(1)]
    }

    /// Tells the other keys, once, if the grace of `key` has passed.
    pub(super) fn share_end(&mut self, client: &mut Client, key: &Key, promotion: &Promotion, deadline: BootInstant) {
        if promotion.is_over && self.shared_promotion.as_ref() != Some(promotion) {
            self.shared_promotion = Some(promotion.clone());
            let caching = cmd("EVAL").arg(promotion.script(self.length)).arg(1).arg(key.as_str()).clone();
            client.follow_up(key, &[caching], deadline);
        }
    }
}
