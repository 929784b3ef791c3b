//! Shows rlock which signals the command has got from somebody else.
//!
//! The *witness* is an idle sibling of the command, in the same process group, session and cgroup. The keeper notes its
//! own signals too. `run/command/direct.rs` draws the conclusions.

use super::KeeperProcess;
use crate::keeper::{KeeperEvent, StartFailure};
use crate::signal;
use crate::sys::witness::{SignalWitness, WitnessSpec};
use crate::sys::{self, bit};

impl KeeperProcess {
    /// Call it just before the command starts: a signal to every process then reaches the witness first. Without a
    /// witness, rlock forwards every signal.
    pub(super) fn start_witness(&mut self) {
        let exits_on = if self.spec.witness_exits_on_term { bit(libc::SIGTERM) } else { 0 };
        let tally = self.shared.seen_by_witness();
        let spec = WitnessSpec { signals: signal::witnessed(), exits_on, tally, to_wake: self.rlock };
        self.witness = SignalWitness::start(spec).ok();
        self.shared.set_witness(self.witness.as_ref().map(|witness| witness.pid));
    }

    /// Lets rlock rely on what is noted from now on. Call it once the keeper has left the command's process group.
    pub(super) fn begin_witnessing(&mut self) {
        // The witness has got any signal that the keeper has so far, but the command may have started too late for it.
        if self.read_signals() == 0 {
            self.shared.set_witnessing();
        }
    }

    pub(super) fn reap_witness(&mut self) {
        if let Some(witness) = self.witness.take_if(|witness| witness.has_exited()) {
            self.shared.set_witness(None);
            self.tree.include(witness.pid);
            witness.reap();
        }
    }

    /// Exits without leaving the witness behind as a zombie.
    pub(super) fn exit(&mut self) -> ! {
        if let Some(witness) = self.witness.take() {
            witness.kill();
            witness.reap();
        }
        sys::exit_now(0)
    }

    /// Reads the keeper's pending signals, and returns those that it has noted for rlock. The others are only wake-ups,
    /// since every iteration checks everything.
    pub(super) fn read_signals(&mut self) -> u64 {
        let all = std::iter::from_fn(|| self.signals.read()).fold(0, |all, received| all | bit(received.signal));
        let noted = all & signal::witnessed();
        if self.first.is_some() && noted != 0 {
            self.shared.note_seen_by_keeper(noted);
            // This fails only if rlock is dead.
            let _ = (!self.is_orphaned).then(|| sys::kill(self.rlock, libc::SIGCHLD));
        } else if self.spec.cancels_on_term && noted & bit(libc::SIGTERM) != 0 && !self.is_cancelled {
            self.is_cancelled = true;
            self.emit(KeeperEvent::NotStarted(StartFailure::Cancelled));
        }
        noted
    }
}
