//! The ways to a server: directly, and through PgBouncer in each mode, in the host's version and in a current one.

use kit::{Killed, PgServer, postgres_url};

use super::session::Session;
use super::{Fixture, used};

pub(super) type StartPooler = fn(&PgServer, &str) -> (Killed, u16);

/// A server that has rlock's tables, and the URL of one way to it.
pub(super) struct Route {
    pooler: Option<Killed>,
    port: u16,
    pub(super) url: String,
    pub(super) fixture: Fixture,
}

impl Route {
    /// Runs `test` directly, or through a pooler in this mode. The pooler and another client of it must survive.
    pub(super) fn try_out(pooler: Option<(StartPooler, &str)>, test: fn(&Self)) {
        let fixture = used("");
        // The pool is so large that it limits nothing.
        let settings = |mode| format!("pool_mode = {mode}\ndefault_pool_size = 50");
        let (pooler, port) = pooler.map(|(start, mode)| start(&fixture.store, &settings(mode))).unzip();
        let port = port.unwrap_or(fixture.store.port);
        let mut route = Self { pooler, port, url: postgres_url(&[port]), fixture };
        let mut neighbour = route.session();
        neighbour.run("SELECT");
        test(&route);
        neighbour.run("SELECT");
        assert_eq!(route.pooler.as_mut().and_then(|pooler| pooler.0.try_wait().unwrap()), None);
    }

    pub(super) fn is_pooled(&self) -> bool {
        self.pooler.is_some()
    }

    /// A session of the application.
    pub(super) fn session(&self) -> Session {
        Session::at(self.port, "app", "shop")
    }
}

/// Makes a test for each route out of each of these functions.
macro_rules! on_every_route {
    (@ $test:ident, $route:ident, $pooler:expr) => {
        #[test]
        #[ignore = "needs PostgreSQL and PgBouncer; slow: up to 25 s"]
        fn $route() {
            super::Route::try_out($pooler, super::$test);
        }
    };
    ($($test:ident,)*) => {$(
        mod $test {
            use kit::PgServer;

            super::on_every_route!(@ $test, direct, None);
            super::on_every_route!(@ $test, session, Some((PgServer::pooler_with, "session")));
            super::on_every_route!(@ $test, transaction, Some((PgServer::pooler_with, "transaction")));
            super::on_every_route!(@ $test, newer_session, Some((PgServer::current_pooler_with, "session")));
            super::on_every_route!(@ $test, newer_transaction, Some((PgServer::current_pooler_with, "transaction")));
        }
    )*};
}

pub(super) use on_every_route;
