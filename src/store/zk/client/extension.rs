//! How long a session is certain to live.
//!
//! Only the leader expires sessions. A follower tells it of its clients' activity twice a tick, and a forwarded write
//! does not count as activity. So an answer from a follower, even to a write, does not prove that the session was
//! extended: the follower may be cut off before its next report. Resuming the session on a new connection does reach
//! the leader at once, and a write that commits on that connection proves that it still was the leader. A later leader
//! starts every timeout afresh.
//!
//! A member allows a host only so many connections. So only a holder stays on the last one, and no run gives up its
//! connection before it has the next.

use std::io::{Read as _, Write as _};
use std::time::Duration;

use super::Session;
use crate::clock::BootInstant;
use crate::net::poll::{self, Abort};
use crate::store::{StoreError, StoreResult, policy};
use crate::timing;

/// The bounds of a holder's pause between two connections that fail. Other runs take the last one for milliseconds.
const FIRST_PAUSE: Duration = Duration::from_millis(2);
const LONGEST_PAUSE: Duration = Duration::from_millis(32);

/// How much a session needs its extension.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Urgency {
    /// It tries once, and otherwise goes on with the connection that it has.
    Waiter,
    Holder,
}

impl Session {
    /// Connects, and returns an instant that is at most `age` ago for a holder. Once a write has succeeded on this
    /// connection, the session is certain to live for its timeout from that instant.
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

    /// Whether the instant from [`Self::extend`] is certain without a further write, once a request is answered.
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
            // The member of the old connection may be the one that has used up the time.
            if deadline.left() <= pause {
                return Err(error);
            }
            if urgency == Urgency::Waiter || !error.is_transient() {
                self.connection = old;
                return if self.connection.is_some() && error.is_transient() { Ok(()) } else { Err(error) };
            }
            // Other programs have taken the room that rlock leaves.
            if BootInstant::now() > half_time && old.take().is_some() {
                pause = FIRST_PAUSE;
            }
            poll::wait(&[], &self.cancel, BootInstant::now() + policy::jittered(pause));
            pause = timing::backoff(pause, LONGEST_PAUSE);
        }
    }

    /// Fails unless the member would take a further connection of this host, or none is ever needed. It asks only once
    /// for a connection and its replacements.
    pub(crate) fn check_room(&mut self, deadline: BootInstant) -> StoreResult<()> {
        if self.is_standalone == Some(true) || self.connection.as_ref().is_some_and(|open| open.leaves_room) {
            return Ok(());
        }
        // A member answers this even if it does not allow the command.
        let answer = self.dial(deadline).and_then(|mut stream| {
            stream.write_all(b"ruok")?;
            stream.read_exact(&mut [0])
        });
        match answer {
            Err(error) if Abort::of(&error) == Some(Abort::Cancelled) => Err(StoreError::Cancelled),
            // A run that is short of descriptors replaces its connection by closing it first.
            Err(error) if error.raw_os_error() != Some(libc::EMFILE) => Err(StoreError::Unavailable(format!(
                "{} takes no further connection of this host; raise maxClientCnxns, or give --local-first",
                self.url
            ))),
            _ => self.with_connection(|open| {
                open.leaves_room = true;
                Ok(())
            }),
        }
    }
}
