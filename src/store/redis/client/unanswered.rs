//! The connections that owe a reply. The server may still execute their requests, so a release is sent behind them.

use super::connection::Connection;
use crate::clock::BootInstant;
use crate::key::Key;
use crate::net::stream::Abort;
use crate::store::{StoreError, StoreResult};

/// How many unanswered connections are kept: enough for an outage as long as the default store timeout.
const MOST_UNANSWERED: usize = 64;

/// The connections, newest first, each with its request's key.
#[derive(Default)]
pub(super) struct Unanswered(Vec<(Option<Key>, Connection)>);

impl Unanswered {
    /// Keeps a connection whose request about `key` was aborted.
    pub(super) fn park(&mut self, key: Option<&Key>, connection: Connection) {
        // A closed connection cannot carry a release, and an answered one needs none. But a cancel precedes the
        // release, for which an answered one may be the last that is usable.
        if connection.aborted() == Some(Abort::Late) {
            self.0.retain(|(_, connection)| !connection.is_stale());
        }
        self.0.insert(0, (key.cloned(), connection));
        self.0.truncate(MOST_UNANSWERED);
    }

    /// Keeps a connection whose request names no key, as the oldest.
    pub(super) fn push(&mut self, connection: Connection) {
        self.0.push((None, connection));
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
                Some(Abort::Cancelled) => return Err(StoreError::Cancelled),
            }
        }
        Ok(None)
    }

    /// Sends `request` behind every request that may be about `key`, and closes those connections.
    pub(super) fn post_and_close(&mut self, key: &Key, request: &[u8]) {
        for (_, connection) in self.0.extract_if(.., |(about, _)| about.as_ref().is_none_or(|about| about == key)) {
            connection.post_and_close(request);
        }
    }

    /// Keeps only the newest and the oldest unanswered connection about `key`. A run outlasts a frozen member, and
    /// would fill its descriptors with them; a release on any one leaves a tombstone for the requests on all.
    pub(super) fn thin(&mut self, key: &Key) {
        let is_about = |(about, _): &(Option<Key>, _)| about.as_ref() == Some(key);
        let count = self.0.iter().filter(|one| is_about(one)).count();
        let mut seen = 0;
        self.0.retain(|one| {
            seen += usize::from(is_about(one));
            !is_about(one) || seen == 1 || seen == count
        });
    }
}
