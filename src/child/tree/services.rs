//! Remembers the programs that a stop has signalled outside the command's session, which are usually services.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

use nix::unistd::{Pid, getsid};

use crate::sys::proc::{self, Stat};

/// The names of the stopped services. They are in shared memory, since either rlock or its keeper may signal first.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StoppedServices {
    session: Option<Pid>,
    /// The command's first process, which may start a session of its own.
    first: Option<Pid>,
    /// Two words for each name, padded with zeros.
    words: &'static [AtomicU64],
    /// The sessions that have had a terminal, padded with zeros. They lose it as soon as their leader is stopped.
    terminals: &'static [AtomicU64],
}

/// Room for the five names that a message shows, and for one more to show that there were others.
const NAME_WORDS: usize = 2 * 6;
const MOST_TERMINALS: usize = 8;

impl StoppedServices {
    pub(crate) const WORDS: usize = NAME_WORDS + MOST_TERMINALS;

    /// Call it in the session in which the command starts.
    pub(crate) fn new(words: &'static [AtomicU64]) -> Self {
        let (words, terminals) = words.split_at(NAME_WORDS);
        Self { session: getsid(None).ok(), first: None, words, terminals }
    }

    pub(crate) fn of_command(self, first: Pid) -> Self {
        Self { first: Some(first), ..self }
    }

    /// Returns whether the process's session has a terminal, or has had one at an earlier call. sudo gives its command
    /// such a session, and no service has one.
    pub(super) fn note_terminal(self, stat: &Stat) -> bool {
        let session = u64::from(stat.session.as_raw().unsigned_abs());
        let is_stored = |slot: &AtomicU64| match slot.load(SeqCst) {
            0 => stat.has_terminal && slot.compare_exchange(0, session, SeqCst, SeqCst).is_ok(),
            stored => stored == session,
        };
        self.terminals.iter().any(is_stored) || stat.has_terminal
    }

    /// Notes a process that has been signalled, given its `stat` from before. It never blocks or allocates.
    pub(super) fn note(self, stat: &Stat) {
        let is_in_session = [self.session, self.first].contains(&Some(stat.session));
        if is_in_session || self.note_terminal(stat) || stat.is_dead() || proc::is_helper_name(&stat.comm) {
            return;
        }
        let mut bytes = stat.comm.bytes();
        let [head, tail] = [(); 2].map(|()| u64::from_ne_bytes([(); 8].map(|()| bytes.next().unwrap_or(0))));
        for slot in self.words.chunks_exact(2) {
            match slot[0].compare_exchange(0, head, SeqCst, SeqCst) {
                Ok(_) => return slot[1].store(tail, SeqCst),
                Err(taken) if taken == head && slot[1].load(SeqCst) == tail => return,
                Err(_) => {}
            }
        }
    }

    pub(crate) fn names(self) -> Vec<String> {
        let name = |slot: &[AtomicU64]| {
            let bytes = slot.iter().flat_map(|word| word.load(SeqCst).to_ne_bytes()).take_while(|byte| *byte != 0);
            String::from_utf8_lossy(&bytes.collect::<Vec<_>>()).into_owned()
        };
        self.words.chunks_exact(2).map(name).take_while(|name| !name.is_empty()).collect()
    }
}
