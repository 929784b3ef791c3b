//! The Redis store. `router` implements `Backend`, and sends each request to the `Redis` that has its
//! key: one server, reached directly or through a proxy, or a master under Sentinel or in a cluster.
//!
//! An operation takes one round trip, or two if the server has not cached the script. Confirming a master takes two
//! more, and a fold of the totals one. After a try that has failed, the next request uses a new connection.

mod acl;
mod age;
mod claims;
mod client;
mod doctor;
mod facts;
mod history;
mod inspect;
pub mod layout;
mod libraries;
mod once;
mod ops;
mod promotion;
mod queue;
pub mod recovery;
mod replicas;
mod router;
pub mod script;
mod transfer;
mod url;
mod wait;

use std::collections::HashMap;
use std::time::Duration;

use self::claims::Claims;
use self::client::{Client, Watch};
use self::facts::ServerFacts;
use self::ops::DueFold;
use self::promotion::Grace;
use self::recovery::WitnessesByKey;
pub(crate) use self::router::url::Deployment;
pub(crate) use self::url::RedisUrl;
use super::{ConnectionState, Options};
use crate::clock::BootInstant;
use crate::job::Retention;
use crate::key::Key;
use crate::net::cancel::Cancel;
use crate::timing;

/// The client of one Redis server, and the state of this process's claims on that server.
struct Redis {
    client: Client,
    cancel: Cancel,
    facts: ServerFacts,
    claims: Claims,
    /// How the key of another program's lock is watched.
    watch: Watch,
    witnesses: WitnessesByKey,
    grace: Grace,
    fallback: wait::Fallback,
    /// A warning not yet passed on to the user.
    warning: Option<String>,
    retention: Retention,
    folds: HashMap<Key, DueFold>,
}

impl Redis {
    /// Creates the store for one server. Connects lazily, on the first request.
    fn new(url: RedisUrl, options: &Options, cancel: Cancel) -> Self {
        Self {
            client: Client::new(url, options, cancel.clone()),
            cancel,
            facts: ServerFacts::default(),
            claims: Claims::default(),
            watch: Watch::Unset,
            witnesses: WitnessesByKey::default(),
            grace: Grace::default(),
            fallback: wait::Fallback::default(),
            warning: None,
            retention: options.log,
            folds: HashMap::new(),
        }
    }

    fn connection(&self) -> ConnectionState {
        ConnectionState {
            ttl: None,
            round_trip: self.client.round_trip(),
            is_up: self.client.is_up(),
            clock: self.facts.clock(),
            now_ms: self.facts.now_ms(),
        }
    }

    fn refresh_interval(&self, position: usize, next_expiry: Option<Duration>) -> Duration {
        if self.facts.is_old() || self.fallback.is_on(BootInstant::now()) {
            timing::rest(position, next_expiry)
        } else if self.claims.is_in_long_wait() {
            timing::rest_in_long_wait(position, next_expiry)
        } else {
            timing::rest_in_crowd(position, next_expiry)
        }
    }
}
