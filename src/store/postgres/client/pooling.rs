//! Finds out whether an idle connection takes one of a pooler's few connections to the server.
//!
//! In session mode it does, and the holders' own commands could wait for ever for what the holders keep. A pooler does
//! not name its mode. But only in transaction mode do clients change their server process, or share one.

use std::time::Duration;

use super::Client;
use super::connection::Connection;
use crate::clock::BootInstant;
use crate::net::extended_wait;
use crate::timing;

/// A run that is shorter than this needs no second login.
const FIRST_PROBE_AFTER: Duration = timing::REFRESH;
/// A busy pool may have failed the last probe.
const PROBE_EVERY: Duration = Duration::from_secs(30);
/// A probe's time, beyond its round trips. In a full pool it gets no answer.
const LEAST_TIMEOUT: Duration = Duration::from_millis(500);
const PROBE_ROUND_TRIPS: u32 = 10;

/// What is known of the pooler.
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

    /// Closes the connection if it may keep others waiting.
    pub(in crate::store::postgres) fn make_room(&mut self) {
        if self.may_block_others() {
            self.disconnect();
        }
    }

    /// Like [`Self::make_room`], for a claim that pauses again and again. It first finds out whether that is needed.
    pub(in crate::store::postgres) fn pause(&mut self) {
        if !self.may_block_others() {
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

    /// Probes the pooler, if there is one. `None` if it does not answer, as when its pool is full.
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

    /// Lets a second connection take turns with the first.
    fn shares_backend(&mut self, deadline: BootInstant) -> Option<bool> {
        let backend = |connection: &mut Connection| connection.request("", "", deadline).ok().and(connection.backend);
        let mut first = self.connection.take()?;
        let mut second = self.connector.connect(deadline).ok()?;
        let turns = [first.backend?, backend(&mut second)?, backend(&mut first)?, backend(&mut second)?];
        self.connection = Some(first);
        Some(turns[0] == turns[1] || turns[..2] != turns[2..])
    }
}
