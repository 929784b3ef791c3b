//! What a server's replies have shown about it.

use std::mem;

use crate::clock::{self, BootInstant, ms};

/// A peer that closes the connection on this many SCANs in a row does not support SCAN.
const MOST_CLOSED: u32 = 3;

/// What is known of one server.
#[derive(Default)]
pub(super) struct ServerFacts {
    /// How many SCANs in a row ended in a closed connection.
    scans_closed: u32,
    /// The server has refused one BLPOP for several hash slots.
    is_sharded: bool,
    /// Whether rlock's Lua script has reported cluster mode since this flag was last read.
    /// The cluster node may be behind a proxy.
    is_in_cluster_mode: bool,
    /// The server turned out to be older than Redis 6.0.
    is_old: bool,
    /// The server's clock in its last reply, in milliseconds, and when that reply arrived.
    clock: Option<(u64, BootInstant)>,
}

impl ServerFacts {
    /// Counts consecutive SCANs that ended in a closed connection. An answered SCAN resets the count.
    pub(super) fn note_scan(&mut self, is_answered: bool, is_closed: bool) {
        self.scans_closed = if is_answered { 0 } else { self.scans_closed + u32::from(is_closed) };
    }

    /// Whether a SCAN has ended in a closed connection since the last one that was answered.
    pub(super) fn has_closed_on_scan(&self) -> bool {
        self.scans_closed > 0
    }

    pub(super) fn lacks_scan(&self) -> bool {
        self.scans_closed >= MOST_CLOSED
    }

    pub(super) fn note_sharded(&mut self) {
        self.is_sharded = true;
    }

    pub(super) fn is_sharded(&self) -> bool {
        self.is_sharded
    }

    pub(super) fn note_cluster_mode(&mut self, is_in_cluster_mode: bool) {
        self.is_in_cluster_mode |= is_in_cluster_mode;
    }

    pub(super) fn take_cluster_mode(&mut self) -> bool {
        mem::take(&mut self.is_in_cluster_mode)
    }

    pub(super) fn note_old(&mut self) {
        self.is_old = true;
    }

    pub(super) fn is_old(&self) -> bool {
        self.is_old
    }

    /// Stores the server's time from a reply that has just arrived.
    pub(super) fn note_clock(&mut self, now_ms: u64) {
        self.clock = Some((now_ms, BootInstant::now()));
    }

    pub(super) fn clock(&self) -> Option<(u64, BootInstant)> {
        self.clock
    }

    /// Estimates the server's current time. Uses this host's clock before the first reply.
    pub(super) fn now_ms(&self) -> u64 {
        let advanced =
            |(then_ms, received): (u64, BootInstant)| then_ms.saturating_add(ms(BootInstant::now().since(received)));
        self.clock.map_or_else(clock::wall_ms, advanced)
    }
}
