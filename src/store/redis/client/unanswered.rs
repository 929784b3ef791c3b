//! Connections with a reply outstanding. The server may still execute their requests, so a release is sent after them
//! on the same connections.

use super::connection::Connection;
use crate::clock::BootInstant;
use crate::key::Key;
use crate::net::stream::Abort;
use crate::store::{StoreError, StoreResult};

/// How many connections with an unanswered request are kept: the newest and the oldest. Closing the others cancels
/// their requests if the server has deferred them. Otherwise they are harmless, as the server remembers a release.
const MOST_UNANSWERED: usize = 2;

/// The connections whose last request got no reply, newest first, each with that request's key.
#[derive(Default)]
pub(super) struct Unanswered(Vec<(Option<Key>, Connection)>);

impl Unanswered {
    /// Keeps a connection whose request about `key` was aborted.
    pub(super) fn park(&mut self, key: Option<&Key>, connection: Connection) {
        // After a timeout, drop the kept connections that were closed (they cannot carry a release) or answered (they
        // need no release). After a cancel, keep them: the release follows, and may have no other usable connection.
        if connection.aborted() == Some(Abort::Late) {
            self.0.retain(|(_, connection)| !connection.is_stale());
        }
        self.0.insert(0, (key.cloned(), connection));
        self.close_excess();
    }

    /// Keeps a connection whose request names no key, as the oldest.
    pub(super) fn push(&mut self, connection: Connection) {
        self.0.push((None, connection));
        self.close_excess();
    }

    fn close_excess(&mut self) {
        if self.0.len() > MOST_UNANSWERED {
            self.0.remove(1);
        }
    }

    /// Returns the newest unanswered connection whose overdue reply arrives before `deadline`.
    pub(super) fn recover(&mut self, deadline: BootInstant) -> StoreResult<Option<Connection>> {
        while let Some((_, connection)) = self.0.first_mut() {
            let is_usable = connection.until(deadline).late_replies().is_some();
            if is_usable {
                return Ok(Some(self.0.remove(0).1));
            }
            match connection.aborted() {
                None => {
                    self.0.remove(0);
                }
                // Keep the connection: the reply may still come.
                Some(Abort::Late) => break,
                Some(Abort::Cancelled) => return Err(StoreError::cancelled()),
            }
        }
        Ok(None)
    }

    /// Sends `request` on every connection whose unanswered request may concern `key`, and closes those connections.
    pub(super) fn post_and_close(&mut self, key: &Key, request: &[u8]) {
        for (_, connection) in self.0.extract_if(.., |(about, _)| about.as_ref().is_none_or(|about| about == key)) {
            connection.post_and_close(request);
        }
    }
}
