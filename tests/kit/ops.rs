//! Shorthands for opening a store and building its operations.

use std::time::Duration;

use rlock::claim::{AcquireRequest, ClaimId, ClaimOptions, EarlierBuilds, Limit, RenewRequest};
use rlock::clock::BootInstant;
use rlock::job::Retention;
use rlock::key::Key;
use rlock::net::cancel::Cancel;
use rlock::registry::Url;
use rlock::store::{Backend, Options};

use crate::{Random, Server, promptly};

pub const TTL: Duration = Duration::from_secs(30);

/// A store at `url`, and its cancel handle.
pub fn open(url: &str) -> (Box<dyn Backend>, Cancel) {
    let cancel = Cancel::new().unwrap();
    (Url::parse(url).unwrap().open(&Options::default(), &cancel), cancel)
}

/// Like [`open`], for a store that sends no request for its log.
pub fn open_unlogged(url: &str) -> Box<dyn Backend> {
    let options = Options { log: Retention { entries: 0, ..Retention::default() }, ..Options::default() };
    Url::parse(url).unwrap().open(&options, &Cancel::new().unwrap())
}

pub fn key(text: &str) -> Key {
    Key::parse(text).unwrap()
}

pub fn id(bits: u128) -> ClaimId {
    ClaimId::from_bits(bits)
}

pub fn acquire_request(bits: u128, wait: bool) -> AcquireRequest {
    let metadata = r#""host":"db1","pid":7"#.to_owned();
    AcquireRequest { id: id(bits), limit: Limit::EXCLUSIVE, ttl_ms: 30_000, process: true, wait, metadata }
}

pub fn renew_request(bits: u128) -> RenewRequest {
    RenewRequest {
        id: id(bits),
        limit: Limit::EXCLUSIVE,
        ttl_ms: 30_000,
        process: true,
        token: None,
        metadata: String::new(),
    }
}

/// A deadline for a request that should succeed.
pub fn ample() -> BootInstant {
    BootInstant::now() + Duration::from_secs(10)
}

pub fn after(ms: u64) -> BootInstant {
    BootInstant::now() + Duration::from_millis(ms)
}

/// Makes the server close the store's connection, so that the next request reconnects.
pub fn cut(server: &Server, store: &dyn Backend) {
    redis::cmd("CLIENT").arg(&["KILL", "TYPE", "normal"]).exec(&mut server.connect()).unwrap();
    promptly("the connection is closed", || !store.connection().is_up);
}

/// Any options that a new claim may have. Build numbers are few, so that equal ones meet.
pub fn random_options(random: &mut Random) -> ClaimOptions {
    let supersede = random.percent(35);
    let build = (supersede && random.percent(70)).then(|| random.below(6));
    let earlier_builds = EarlierBuilds::of(build.is_some() && random.percent(15));
    ClaimOptions {
        wants_slot: random.percent(60),
        slot: None,
        supersede,
        build,
        earlier_builds,
        next: random.percent(15),
    }
}
