//! Ends the requests that rlock has given up on a connection that may lead to a pooler.
//!
//! Closing the connection is not enough: a server process that waits for a standby does not notice, and no timeout
//! ends a commit. The protocol's cancel request is not safe either, since PgBouncer 1.18 to 1.20 exits if its
//! sender hangs up before it is forwarded. So each request carries a tag, and the next connection cancels it by SQL.

use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, RandomState};

use super::{Client, SETTINGS};
use crate::clock::BootInstant;
use crate::net::cancel::Cancel;
use crate::net::extended_wait;
use crate::store::StoreResult;
use crate::timing;

/// The hosts on which a request of this client may still be running.
pub(super) struct Unfinished {
    /// The SQL comment that identifies this client's requests in `pg_stat_activity`.
    tag: String,
    /// Indexes into the URL's hosts.
    hosts: BTreeSet<usize>,
}

impl Unfinished {
    pub(super) fn new() -> Self {
        Self { tag: format!("/* rlock {:016x} */", RandomState::new().hash_one(())), hosts: BTreeSet::new() }
    }

    pub(super) fn tag(&self) -> &str {
        &self.tag
    }

    pub(super) fn add(&mut self, host: usize) {
        self.hosts.insert(host);
    }

    pub(super) fn remove(&mut self, host: usize) {
        self.hosts.remove(&host);
    }

    pub(super) fn clear(&mut self) {
        self.hosts.clear();
    }

    /// Returns the SQL that cancels this client's requests in other sessions.
    fn cancel_statement(&self) -> String {
        // Only the login's own role may see and cancel its sessions, and the login may have set another role.
        format!(
            "SET LOCAL ROLE NONE; SELECT pg_cancel_backend(pid) FROM pg_stat_activity \
             WHERE usename = session_user AND state = 'active' AND pid <> pg_backend_pid() AND strpos(query, '{}') > 0",
            self.tag
        )
    }
}

impl Client {
    /// Cancels any unfinished request on the current host, through the new connection. Ignores an error of the server.
    pub(super) fn cancel_unfinished(&mut self, deadline: BootInstant) -> StoreResult<()> {
        let host = self.connector.current;
        if self.unfinished.hosts.contains(&host) {
            let statement = self.unfinished.cancel_statement();
            self.with_connection(false, |connection| connection.request(SETTINGS, &statement, deadline))?;
            self.unfinished.remove(host);
        }
        Ok(())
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
