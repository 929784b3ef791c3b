//! The store under the tests that every store must pass.

use crate::{Directory, Fixture, Redis, TestStore};

/// The value of `RLOCK_DEPLOYMENT`. `scripts/deployments.sh` lists the names.
pub(crate) fn deployment_name() -> String {
    std::env::var("RLOCK_DEPLOYMENT").unwrap_or_else(|_| "local".into())
}

/// The store that `RLOCK_DEPLOYMENT` names, by default a directory.
pub struct Deployed(Box<dyn TestStore + Send>);

impl Fixture<Deployed> {
    /// For a test in which a stopped run loses its lease. On the local store it never does, so Redis takes its place.
    pub fn on_server() -> Self {
        Self::at(Deployed(Box::new(Redis::start())))
    }
}

impl TestStore for Deployed {
    fn detects_death() -> bool {
        matches!(deployment_name().as_str(), "local" | "group")
    }

    fn start() -> Self {
        Self(if Self::detects_death() { Box::new(Directory::start()) } else { Box::new(Redis::start()) })
    }

    fn url(&self) -> String {
        self.0.url()
    }

    fn own_server(&self) -> Option<u32> {
        self.0.own_server()
    }

    fn redis_clients(&self) -> Vec<redis::Client> {
        self.0.redis_clients()
    }

    fn hold_in_a_higher_layout(&self, ms: Option<u64>) -> Box<dyn Fn() -> Vec<u8>> {
        self.0.hold_in_a_higher_layout(ms)
    }

    fn writes(&self) -> String {
        self.0.writes()
    }

    fn await_contenders(&self, key: &str, count: usize) {
        self.0.await_contenders(key, count);
    }
}
