//! Detects whether an idle connection occupies one of a pooler's few server connections.
//!
//! In session mode it does, and the holders' own commands could wait for ever for the connections that the holders
//! keep. A pooler does not report its mode, but only in transaction mode do clients switch or share server processes.
//! So a claim briefly opens a second connection to probe for that. Until a probe shows transaction mode, the claim then
//! closes its connection between requests.

use std::time::Duration;

use super::Client;
use super::connection::Connection;
use crate::clock::BootInstant;
use crate::net::extended_wait;
use crate::timing;

/// The delay before the first probe of the pooler, which spares short runs a second login.
const FIRST_PROBE_AFTER: Duration = timing::REFRESH;
/// The time between probes of the pooler. They are repeated because a busy pool can make a probe fail.
const PROBE_EVERY: Duration = Duration::from_secs(30);
/// The timeout of a probe for the pooler's mode, in addition to its round trips. A full pool never replies to a probe.
const LEAST_TIMEOUT: Duration = Duration::from_millis(500);
const PROBE_ROUND_TRIPS: u32 = 10;

/// What is known about the pooler's mode, and when to probe it next.
#[derive(Default)]
pub(super) struct Pooling {
    is_by_transaction: bool,
    has_probed: bool,
    probe_at: Option<BootInstant>,
}

impl Client {
    /// Whether the last answer on the present connection came through a pooler.
    pub(in crate::store::postgres) fn is_pooled(&self) -> bool {
        self.connection.as_ref().is_some_and(|connection| connection.backend.is_some() && !connection.is_direct)
    }

    /// Whether the connection may keep another client of the pooler waiting.
    fn may_block_others(&mut self) -> bool {
        self.pooling.is_by_transaction |= self.connection.as_ref().is_some_and(|connection| connection.has_moved);
        self.is_pooled() && !self.pooling.is_by_transaction
    }

    /// Closes the connection if it may keep a pooler's other clients waiting.
    pub(in crate::store::postgres) fn make_room(&mut self) {
        if self.may_block_others() {
            self.disconnect();
        }
    }

    /// Closes the idle connection if it may block the pooler's other clients, once a probe has failed to rule that out.
    /// For a claim that idles repeatedly; [`Self::make_room`] closes without probing.
    pub(in crate::store::postgres) fn pause(&mut self) {
        // A run that is locked out of restored tables stays connected, since other runs wait only for sessions they see.
        if !self.may_block_others() || self.tables.is_locked_out() {
            return;
        }
        let now = BootInstant::now();
        if now >= *self.pooling.probe_at.get_or_insert(now + FIRST_PROBE_AFTER) {
            self.pooling.probe_at = Some(now + PROBE_EVERY);
            self.pooling.has_probed = true;
            self.pooling.is_by_transaction = self.probe_pooler().unwrap_or(false);
        }
        if self.pooling.has_probed {
            self.make_room();
        }
    }

    /// Returns whether there is a pooler in session mode, or `None` if the probe gets no reply, as in a full pool.
    pub(in crate::store::postgres) fn pools_sessions(&mut self) -> Option<bool> {
        if !self.may_block_others() {
            return Some(false);
        }
        self.probe_pooler().map(|is_by_transaction| !is_by_transaction)
    }

    /// Whether the pooler is in transaction mode.
    fn probe_pooler(&mut self) -> Option<bool> {
        let round_trips = self.state().round_trip.unwrap_or_default() * PROBE_ROUND_TRIPS;
        let deadline = BootInstant::now() + (LEAST_TIMEOUT + round_trips).min(timing::LONGEST_TRY);
        extended_wait::without(|| self.shares_backend(deadline))
    }

    /// Alternates requests between two connections, and returns whether they share or switch server processes.
    fn shares_backend(&mut self, deadline: BootInstant) -> Option<bool> {
        let backend = |connection: &mut Connection| connection.request("", "", deadline).ok().and(connection.backend);
        let mut first = self.connection.take()?;
        let mut second = self.connector.connect(deadline).ok()?;
        let turns = [first.backend?, backend(&mut second)?, backend(&mut first)?, backend(&mut second)?];
        self.connection = Some(first);
        Some(turns[0] == turns[1] || turns[..2] != turns[2..])
    }
}
