//! Extends a session, and works out how long it is certain to live.
//!
//! Only the leader expires sessions. A follower reports its clients' activity twice a tick, and a forwarded write does
//! not count as activity. So a reply from a follower, even to a write, does not prove that the session was extended:
//! the follower may be cut off before its next report. Resuming the session on a new connection does reach the leader
//! at once, and a write that commits on that connection proves that it still was the leader. A later leader restarts
//! every timeout.
//!
//! On an ensemble, a run therefore replaces its connection three or four times per ttl, at the cost of a write each,
//! also while it waits. A hand-over then takes only the release and one read, not counting rlock's log.
//!
//! A server limits the connections of each host.
//! So only a holder may keep the last free connection, and a run opens its new connection before it closes the old.

use std::io::{Read as _, Write as _};
use std::time::Duration;

use super::ZkSession;
use crate::clock::BootInstant;
use crate::net::poll::{self, Abort};
use crate::store::StoreErrorKind::Unavailable;
use crate::store::{StoreError, StoreResult, policy};
use crate::timing;

/// A holder's first backoff after failing to connect. It is short because other runs occupy the last connection that
/// the server allows this host only for milliseconds.
const FIRST_PAUSE: Duration = Duration::from_millis(2);
const LONGEST_PAUSE: Duration = Duration::from_millis(32);

/// How hard to try when extending a session needs a new connection.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Urgency {
    /// Try to connect once, and keep the old connection if that fails.
    Waiter,
    Holder,
}

impl ZkSession {
    /// Extends the session, and returns the instant from which its timeout counts: for a holder, at most `age` ago.
    /// That instant is certain only once a write has succeeded on this connection.
    pub(crate) fn extend(
        &mut self,
        age: Duration,
        urgency: Urgency,
        deadline: BootInstant,
    ) -> StoreResult<BootInstant> {
        let now = BootInstant::now();
        if self.is_standalone == Some(false) && now.since(self.resumed) > age {
            self.replace_connection(urgency, deadline)?;
        }
        self.connect(deadline)?;
        Ok(if self.is_standalone == Some(true) { now } else { self.resumed })
    }

    /// Whether any reply now proves that [`Self::extend`] has extended the session. On an ensemble, a write must first
    /// succeed on this connection.
    pub(crate) fn is_proven(&self) -> bool {
        self.is_standalone == Some(true) || self.connection.as_ref().is_some_and(|connection| connection.has_written)
    }

    fn replace_connection(&mut self, urgency: Urgency, deadline: BootInstant) -> StoreResult<()> {
        let mut old = self.connection.take();
        let half_time = BootInstant::now() + deadline.left() / 2;
        let mut pause = FIRST_PAUSE;
        loop {
            let Err(error) = self.connect(deadline) else {
                if let Some((new, old)) = self.connection.as_mut().zip(old) {
                    new.leaves_room = old.leaves_room;
                }
                return Ok(());
            };
            // Out of time: drop the old connection too, since its server may be the one that hangs.
            if deadline.left() <= pause {
                return Err(error);
            }
            if urgency == Urgency::Waiter || !error.is_transient() {
                self.connection = old;
                return if self.connection.is_some() && error.is_transient() { Ok(()) } else { Err(error) };
            }
            // After half the time, close the old connection to make room: other programs have used up the connections
            // that the server allows this host.
            if BootInstant::now() > half_time && old.take().is_some() {
                pause = FIRST_PAUSE;
            }
            poll::wait(&[], &self.cancel, BootInstant::now() + policy::jittered(pause));
            pause = timing::backoff(pause, LONGEST_PAUSE);
        }
    }

    /// Fails unless the server would accept another connection from this host.
    /// A standalone server needs no check. A success is cached for the connection and its replacements.
    pub(crate) fn check_room(&mut self, deadline: BootInstant) -> StoreResult<()> {
        if self.is_standalone == Some(true) || self.connection.as_ref().is_some_and(|open| open.leaves_room) {
            return Ok(());
        }
        // Probe with `ruok`: a server replies even if that command is disabled.
        let answer = self.dial(deadline).and_then(|mut stream| {
            stream.write_all(b"ruok")?;
            stream.read_exact(&mut [0])
        });
        match answer {
            Err(error) if Abort::of(&error) == Some(Abort::Cancelled) => Err(StoreError::cancelled()),
            // Ignore EMFILE: a run that is short of descriptors closes its connection before it opens the next.
            Err(error) if error.raw_os_error() != Some(libc::EMFILE) => Err(Unavailable.error(format!(
                "{} takes no further connection of this host; raise maxClientCnxns, or pass --local-first",
                self.url
            ))),
            _ => self.with_connection(|open| {
                open.leaves_room = true;
                Ok(())
            }),
        }
    }
}
