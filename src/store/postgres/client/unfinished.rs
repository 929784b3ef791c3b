//! Ends the requests that rlock has given up on a connection that may lead to a pooler.
//!
//! Closing the connection is not enough: a server process that waits for a standby does not notice, and no timeout
//! ends a commit. The protocol's cancel request is not safe either, since PgBouncer 1.18 to 1.20 exits if its
//! sender hangs up before it is forwarded. So each request carries a tag, and the next connection cancels it by SQL.

use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, RandomState};

use super::connection::{Connection, Reply};
use super::{Client, SETTINGS, errors};
use crate::clock::BootInstant;
use crate::net::cancel::Cancel;
use crate::net::extended_wait;
use crate::store::StoreResult;
use crate::timing;

/// Makes the server end a request soon after its connection is closed. Windows rejects this setting, as do a few other
/// systems that no setting identifies.
const WATCH_CONNECTION: &str = "SELECT WHERE CASE WHEN current_setting('shared_memory_type', true) <> 'windows' \
    AND current_setting('client_connection_check_interval', true) IS NOT NULL \
    THEN set_config('client_connection_check_interval', '100', true) IS NULL END";

/// The hosts on which a request of this client may still be running.
pub(super) struct Unfinished {
    /// The SQL comment that identifies this client's requests in `pg_stat_activity`.
    tag: String,
    /// Indexes into the URL's hosts.
    hosts: BTreeSet<usize>,
    /// Whether a server has rejected [`WATCH_CONNECTION`].
    is_watch_rejected: bool,
}

impl Unfinished {
    pub(super) fn new() -> Self {
        let tag = format!("/* rlock {:016x} */", RandomState::new().hash_one(()));
        Self { tag, hosts: BTreeSet::new(), is_watch_rejected: false }
    }

    pub(super) fn remove(&mut self, host: usize) {
        self.hosts.remove(&host);
    }

    pub(super) fn clear(&mut self) {
        self.hosts.clear();
    }

    /// Returns the SQL that cancels this client's requests in other sessions. It selects no row.
    fn cancel_statement(&self) -> String {
        // Only the login's own role may see and cancel its sessions, and the login may have set another role.
        format!(
            "SET LOCAL ROLE NONE; SELECT FROM pg_stat_activity \
             WHERE usename = session_user AND state = 'active' AND pid <> pg_backend_pid() AND strpos(query, '{}') > 0 \
             HAVING count(pg_cancel_backend(pid)) < 0",
            self.tag
        )
    }

    /// Returns the cancel as a transaction of its own, after which the session has its role again. BEGIN includes the
    /// statements before it. It comes last, so that a refused cancel leaves no transaction open.
    fn cancel_transaction(&self) -> String {
        format!("{SETTINGS}; {}; BEGIN; COMMIT; ", self.cancel_statement())
    }
}

impl Client {
    /// Sends a request so that it can be cancelled later. On a new connection, the same message first cancels any
    /// unfinished request, since a pooler would make a second message queue again.
    pub(super) fn request_cancellably(
        &mut self,
        settings: &str,
        statements: &str,
        writes: bool,
        deadline: BootInstant,
    ) -> StoreResult<Reply> {
        // A direct connection cancels its own request when it is closed.
        if self.connection().is_some_and(|connection| connection.is_direct) {
            return self.with_connection(writes, |connection| connection.request(settings, statements, deadline));
        }
        let was_unfinished = !self.unfinished.hosts.insert(self.connector.current);
        let request_after = |client: &mut Self, before: &str| {
            let watch = if client.unfinished.is_watch_rejected { "" } else { WATCH_CONNECTION };
            let settings = format!("{before}{settings}; {watch} {}", client.unfinished.tag);
            client.with_connection(writes, |connection| connection.request(&settings, statements, deadline))
        };
        let must_cancel = was_unfinished && self.connection().is_some_and(Connection::is_unused);
        let before = if must_cancel { self.unfinished.cancel_transaction() } else { String::new() };
        let mut reply = request_after(self, &before)?;
        // The request must also run where the server refuses the cancel or the watch.
        if must_cancel && reply.error_in_settings().is_some() {
            // An interrupt just after BEGIN would have left the transaction open.
            reply = request_after(self, "ROLLBACK; ")?;
        }
        if reply.error_in_settings().is_some_and(|error| error.code == errors::INVALID_VALUE) {
            self.unfinished.is_watch_rejected = true;
            reply = request_after(self, "")?;
        }
        Ok(reply)
    }

    /// Logs in once more to each host that has an unfinished request, and cancels it. Best effort.
    fn cancel_at_the_end(&self) {
        let deadline = BootInstant::now() + timing::LAST_CANCEL_TIMEOUT;
        for &host in &self.unfinished.hosts {
            // The client's own flag has usually been fired, to end its work.
            let Ok(cancel) = Cancel::new() else { return };
            if let Ok(mut connection) = self.connector.reopened(host, &self.options, &cancel).connect(deadline) {
                let _ = connection.request(SETTINGS, &self.unfinished.cancel_statement(), deadline);
            }
        }
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.disconnect();
        extended_wait::without(|| self.cancel_at_the_end());
    }
}
