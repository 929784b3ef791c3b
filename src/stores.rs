//! The list of stores: which scheme names which, and how each is opened.

use crate::exit::{Code, Error};
use crate::net::cancel::Cancel;
use crate::store::local::{self, Local};
use crate::store::redis::{self, Redis};
use crate::store::{Options, Store, Wanted};

/// Where a store is, as the user wrote it. Its `Debug` form has no secrets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Url(Place);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Place {
    Local(local::Location),
    Redis(redis::Address),
}

/// Schemes that are known and not there yet.
const LATER: [&str; 7] = ["rediss", "valkeys", "redis+sentinel", "redis+cluster", "etcd", "zk", "consul"];

/// What can be written instead.
const FORMS: &str = "write local:, redis://host:6379 or unix:///path";

impl Url {
    /// The local store in this user's own directory.
    pub fn local() -> Self {
        Self(Place::Local(local::Location::own()))
    }

    /// The place that `text` names, or why it names none: the rest of the sentence "the URL …". It repeats no part of
    /// the text that could be a password.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (scheme, rest) = text.split_once(':').unwrap_or(("", text));
        let place = match (scheme, rest.strip_prefix("//")) {
            ("local", None) if text.contains(':') => local::Location::parse(rest).map(Place::Local),
            ("redis" | "valkey", Some(rest)) => redis::Address::parse_tcp(rest).map(Place::Redis),
            ("unix" | "redis+unix" | "valkey+unix", Some(rest)) => redis::Address::parse_unix(rest).map(Place::Redis),
            ("local", Some(_)) => {
                Err("names a host, which the local store has not; write local: or local:/path".into())
            }
            (scheme, _) if LATER.contains(&scheme) => {
                Err(format!("has the scheme `{scheme}`, which is not there yet; {FORMS}"))
            }
            _ => Err(format!("begins with no scheme that is known; {FORMS}")),
        };
        place.map(Self)
    }

    /// Whether it is a directory of this host.
    pub fn is_local(&self) -> bool {
        matches!(self.0, Place::Local(_))
    }

    /// Whether it names a place at all: a user without a home has no directory of their own, and the first request says
    /// so.
    pub fn is_somewhere(&self) -> bool {
        match &self.0 {
            Place::Local(address) => address.no_home.is_none(),
            Place::Redis(_) => true,
        }
    }

    /// Whether it names the same server, and the same user there. No directory has users.
    pub fn has_login_of(&self, other: &Self) -> bool {
        match (&self.0, &other.0) {
            (Place::Redis(one), Place::Redis(other)) => one.has_login_of(other),
            _ => false,
        }
    }

    /// The beginning of a command line that reaches the server with redis-cli; none for a directory.
    pub fn redis_cli(&self, is_password: bool) -> Option<String> {
        match &self.0 {
            Place::Local(_) => None,
            Place::Redis(address) => Some(address.redis_cli(is_password)),
        }
    }

    /// Whether it has a password in it.
    pub fn has_password(&self) -> bool {
        match &self.0 {
            Place::Local(_) => false,
            Place::Redis(address) => address.has_password(),
        }
    }

    /// The place for messages, without user and password.
    pub fn name(&self) -> String {
        match &self.0 {
            Place::Local(address) => address.to_string(),
            Place::Redis(address) => address.to_string(),
        }
    }
}

/// The store at `url`, which connects at its first request. `cancel` ends its requests and waits.
pub fn open(url: &Url, options: &Options, cancel: &Cancel) -> Box<dyn Store> {
    match &url.0 {
        Place::Local(address) => Box::new(Local::new(address.clone(), cancel.clone())),
        Place::Redis(address) => Box::new(Redis::new(address.clone(), options, cancel.clone())),
    }
}

/// Refuses, before anything is sent, what the store cannot do.
pub fn check(store: &dyn Store, wanted: Wanted) -> Result<(), Error> {
    let refusal = store.can().refusal(wanted);
    refusal.map_or(Ok(()), |why| Err(Code::Config.error(format!("{}: {why}", store.name()))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_local_store_has_a_directory_and_no_host() {
        let url = Url::parse("local:/x").expect("a URL");
        assert_eq!((url.name().as_str(), url.is_local(), url.has_password()), ("local:/x", true, false));
        assert!(
            Url::parse("local:").expect("a URL") == Url::local() && !Url::parse("redis://a").expect("one").is_local()
        );
        for bad in ["local://host/x", "local:///x", "local:x", "local:/x?db=1"] {
            assert!(Url::parse(bad).unwrap_err().contains("local:/"), "{bad}");
        }
    }

    #[test]
    fn urls_are_told_apart() {
        for (good, name) in [
            ("redis://db1", "redis://db1:6379"),
            ("valkey://bob:hunter2@db1:7/2", "redis://db1:7/2"),
            ("unix:///run/r.sock?db=3", "unix:///run/r.sock?db=3"),
            ("redis+unix:///r", "unix:///r"),
            ("valkey+unix:///r", "unix:///r"),
        ] {
            let url = Url::parse(good).expect(good);
            assert_eq!(url.name(), name);
            assert_eq!(url.has_password(), good.contains("hunter2"));
            assert!(!format!("{url:?}").contains("hunter2"));
        }
        for later in ["rediss://db1", "redis+sentinel://a,b/x", "etcd://a", "zk://a", "consul://a"] {
            let told = Url::parse(later).unwrap_err();
            assert!(told.contains("not there yet") && told.contains(later.split(':').next().unwrap()), "{told}");
        }
        for bad in
            ["", "db1:6379", "local", "redis:", "redis:/db1", "http://db1", "hunter2", "hunter2:x@db1", "hunter2://"]
        {
            let told = Url::parse(bad).unwrap_err();
            assert!(told.contains("redis://host") && !told.contains("hunter2"), "{told}");
        }
    }
}
