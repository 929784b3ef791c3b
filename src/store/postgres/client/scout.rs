//! Finds out whether a request that is overdue would do better on a new connection, and what blocks it.

use super::Client;
use super::errors::ConnectionFailure;
use super::transactions::Holdup;
use crate::clock::BootInstant;
use crate::net::cancel::Cancel;
use crate::net::extended_wait::Scout;
use crate::net::stream::Abort;
use crate::store::{StoreResult, policy};

/// A query for any commit of rlock's that is stuck on a standby or a disk. A retried commit would be stuck too.
/// Only the login's own role may see what its sessions wait for.
const HELD_UP: &str = "SET LOCAL ROLE NONE; \
    SELECT 1 FROM pg_stat_activity WHERE application_name = current_setting('application_name') \
    AND lower(wait_event) IN ('syncrep', 'walsync', 'walwrite') \
    AND query_start < clock_timestamp() - interval '50 ms' LIMIT 1";

impl Client {
    /// Returns a probe that tests the store while a request is overdue. It uses its own connection, and starts at the
    /// URL's next host.
    pub(in crate::store::postgres) fn scout(&self) -> Scout {
        let mut url = self.url.clone();
        url.hosts.rotate_left(self.connector.current + 1);
        let options = self.options.clone();
        let abandoned = self.connector.abandoned.clone();
        let open = move |cancel: &Cancel| {
            let mut client = Self::new(url.clone(), &options, cancel);
            client.connector.abandoned = abandoned.clone();
            (client, false)
        };
        let holdup = self.holdup.clone();
        policy::scout(open, move |(client, was_held_up), deadline| client.probe(&holdup, was_held_up, deadline))
    }

    pub(super) fn probe(&mut self, holdup: &Holdup, was_held_up: &mut bool, deadline: BootInstant) -> StoreResult<()> {
        if std::mem::take(was_held_up) {
            // Pause after a probe that found a stuck commit, since each new probe costs the server a login.
            self.sleep(BootInstant::now() + deadline.left() / 2)?;
        }
        let reply = self.on_primary(HELD_UP, false, deadline);
        let is_held_up = reply.map(|reply| !reply.rows.is_empty());
        // A probe that fails, as the last one of a request may for lack of time, refutes no earlier finding.
        if is_held_up == Ok(true) {
            holdup.set_found(None);
        } else if is_held_up == Ok(false)
            && let Ok(blocker) = self.blocker_of(holdup, deadline)
        {
            holdup.set_found(blocker);
        }
        // A probe waits for no lock and no commit, so it ends without a cancel.
        self.unfinished.clear();
        if !is_held_up? {
            return Ok(());
        }
        *was_held_up = true;
        let error = ConnectionFailure::Io(Abort::Late.into()).of_request(&self.connector.name(), true);
        // Try the next host, since the standby may have been promoted.
        self.leave_host();
        Err(error)
    }
}
