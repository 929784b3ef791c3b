//! Limits the logins that rlock has given up, but that the server is still working on.
//!
//! Each occupies a server process, and a login cannot be cancelled. The server shows that one is over by closing its
//! connection.

use std::io::{self, ErrorKind};
use std::net::Shutdown;
use std::os::fd::AsFd as _;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use socket2::Socket;

use crate::clock::BootInstant;
use crate::net::dial::Endpoint;
use crate::net::stream::Stream;

/// The number of abandoned logins at which rlock stops starting new logins on a server.
const MOST_ABANDONED: usize = 2;
/// How long an abandoned login counts at most, since a dead server never closes the connection.
/// This is the server's default `authentication_timeout`.
const KEPT_FOR: Duration = Duration::from_secs(60);

struct AbandonedLogin {
    server: Option<Endpoint>,
    socket: Socket,
    kept_until: BootInstant,
}

impl AbandonedLogin {
    fn is_under_way(&self) -> bool {
        let drained = io::copy(&mut io::Read::take(&self.socket, u16::MAX.into()), &mut io::sink());
        drained.is_err_and(|error| error.kind() == ErrorKind::WouldBlock) && !self.kept_until.left().is_zero()
    }
}

/// The logins that rlock has given up, but that a server may still be working on. Clones share the list.
#[derive(Clone, Default)]
pub(super) struct AbandonedLogins(Arc<Mutex<Vec<AbandonedLogin>>>);

impl AbandonedLogins {
    /// Counts the failed login on `stream`, if rlock aborted it. Over TCP, the login counts only if the server has sent
    /// something, so that a network outage never keeps a holder from logging in again.
    pub(super) fn add(&self, stream: &Stream) {
        let has_arrived = stream.has_answered() || stream.peer().is_none();
        if has_arrived
            && stream.aborted.is_some()
            && let Ok(socket) = stream.as_fd().try_clone_to_owned().map(Socket::from)
            && socket.shutdown(Shutdown::Write).is_ok()
        {
            let kept_until = BootInstant::now() + KEPT_FOR;
            self.logins().push(AbandonedLogin { server: Endpoint::of_peer(stream), socket, kept_until });
        }
    }

    /// Fails if the server behind the new `stream` already has too many abandoned logins.
    pub(super) fn check_room(&self, stream: &Stream) -> io::Result<()> {
        let mut logins = self.logins();
        logins.retain(AbandonedLogin::is_under_way);
        if logins.iter().filter(|login| login.server == Endpoint::of_peer(stream)).count() < MOST_ABANDONED {
            Ok(())
        } else {
            Err(io::Error::other("it has not finished this run's earlier logins"))
        }
    }

    fn logins(&self) -> MutexGuard<'_, Vec<AbandonedLogin>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
