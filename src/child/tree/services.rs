//! Remembers the programs that a stop has signalled outside the command's session, which are usually services.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use nix::unistd::{Pid, getsid};

use crate::sys::proc::{self, Stat};

/// How many names are kept: the five that a message shows, and one more to show that there were others.
const MOST_NAMES: usize = 6;

/// The distinct names of the stopped services. Clones share the list.
#[derive(Clone, Debug)]
pub(crate) struct StoppedServices {
    /// rlock's session, and the one that the command's first process may start.
    sessions_of_command: [Pid; 2],
    names: Arc<Mutex<Vec<String>>>,
}

impl StoppedServices {
    pub(crate) fn of_command(first: Pid) -> Self {
        Self { sessions_of_command: [getsid(None).unwrap_or(first), first], names: Arc::default() }
    }

    /// Notes a process that has been signalled, given its `stat` from before the signal.
    pub(super) fn note(&self, stat: Stat) {
        if self.sessions_of_command.contains(&stat.session) || stat.is_dead() || proc::is_helper_name(&stat.comm) {
            return;
        }
        let mut names = self.lock();
        if names.len() < MOST_NAMES && !names.contains(&stat.comm) {
            names.push(stat.comm);
        }
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.lock().clone()
    }

    fn lock(&self) -> MutexGuard<'_, Vec<String>> {
        self.names.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
