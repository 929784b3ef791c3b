//! The memory that rlock shares with its keeper, for state of which only the latest value matters.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use nix::unistd::Pid;

use super::{Deadlines, StopReason};
use crate::child::StoppedServices;
use crate::clock::{self, BootInstant};
use crate::sys;
use crate::sys::witness::SignalTally;

// The index of each word in the shared memory.
const DEADLINES: usize = 0;
const IS_RELOAD_PENDING: usize = 1;
const LEASE_END: usize = 2;
const IS_PAUSED: usize = 3;
const IS_EMPTY: usize = 4;
const IS_SUSPENDED: usize = 5;
const IS_CUT_SHORT: usize = 6;
const KILLED_AT: usize = 7;
const IS_LEFT: usize = 8;
const IS_SIGNALLED: usize = 9;
const WITNESS: usize = 10;
const IS_WITNESSING: usize = 11;
const SEEN_BY_KEEPER: usize = 12;
const RENEWAL_DUE: usize = 13;
const STOP_REASON: usize = 14;
const SEEN_BY_WITNESS: usize = 15;
const SERVICES: usize = SEEN_BY_WITNESS + SignalTally::WORDS;

#[derive(Clone, Copy, Debug)]
pub(super) struct SharedState(&'static [AtomicU64; SERVICES + StoppedServices::WORDS]);

impl SharedState {
    pub(super) fn new() -> io::Result<Self> {
        sys::shared_words().map(Self)
    }

    pub(super) fn services(self) -> StoppedServices {
        StoppedServices::new(&self.0[SERVICES..])
    }

    /// Publishes the deadlines. Returns whether the keeper needs a wake-up, which is false if one is already pending.
    pub(super) fn set_deadlines(self, deadlines: Option<Deadlines>) -> bool {
        self.0[DEADLINES].store(deadlines.map_or(0, pack), Ordering::SeqCst);
        self.0[IS_RELOAD_PENDING].swap(1, Ordering::SeqCst) == 0
    }

    pub(super) fn set_lease_end(self, ends_at: Option<BootInstant>) {
        self.0[LEASE_END].store(ends_at.map_or(0, whole_ms), Ordering::SeqCst);
    }

    /// What is left of the lease, going by the last end that rlock published.
    pub(super) fn lease_left(self) -> Duration {
        self.instant(LEASE_END).map(BootInstant::left).unwrap_or_default()
    }

    /// Publishes the time by which the keeper had sent KILL to the command's whole process tree.
    pub(super) fn set_killed_at(self, at: BootInstant) {
        self.0[KILLED_AT].store(whole_ms(at), Ordering::SeqCst);
    }

    /// Resets the published time of the kill to "nothing killed" if it is still the placeholder from before the first
    /// round of KILL, which then found no process.
    pub(super) fn end_first_kill(self) {
        let _ = self.0[KILLED_AT].compare_exchange(whole_ms(BootInstant::NEVER), 0, Ordering::SeqCst, Ordering::SeqCst);
    }

    pub(super) fn killed_at(self) -> Option<BootInstant> {
        self.instant(KILLED_AT)
    }

    fn instant(self, index: usize) -> Option<BootInstant> {
        let ms = self.0[index].load(Ordering::SeqCst);
        (ms != 0).then(|| BootInstant::at(Duration::from_millis(ms)))
    }

    pub(super) fn set_paused(self, is_paused: bool) {
        self.0[IS_PAUSED].store(is_paused.into(), Ordering::SeqCst);
    }

    pub(super) fn is_paused(self) -> bool {
        self.0[IS_PAUSED].load(Ordering::SeqCst) != 0
    }

    /// Publishes that the command's process tree has no live process. That is final, since no process is left to fork.
    pub(super) fn set_empty(self) {
        self.0[IS_EMPTY].store(1, Ordering::SeqCst);
    }

    pub(super) fn is_empty(self) -> bool {
        self.0[IS_EMPTY].load(Ordering::SeqCst) != 0
    }

    /// Records whether rlock has stopped itself, or is about to, because the command is stopped.
    pub(super) fn set_suspended(self, is_suspended: bool) {
        self.0[IS_SUSPENDED].store(is_suspended.into(), Ordering::SeqCst);
    }

    pub(super) fn is_suspended(self) -> bool {
        self.0[IS_SUSPENDED].load(Ordering::SeqCst) != 0
    }

    /// Records that the keeper is about to signal or kill a live process.
    pub(super) fn set_cut_short(self) {
        self.0[IS_CUT_SHORT].store(1, Ordering::SeqCst);
    }

    pub(super) fn is_cut_short(self) -> bool {
        self.0[IS_CUT_SHORT].load(Ordering::SeqCst) != 0
    }

    /// Returns true only to the first caller, which must send `--signal` to stop the command. Many programs take a
    /// second TERM as a request to exit at once.
    pub(super) fn take_first_signal(self) -> bool {
        self.0[IS_SIGNALLED].swap(1, Ordering::SeqCst) == 0
    }

    /// Publishes that rlock closes its socket to the keeper on purpose, and has already printed why the command ends.
    pub(super) fn set_left(self) {
        self.0[IS_LEFT].store(1, Ordering::SeqCst);
    }

    pub(super) fn is_left(self) -> bool {
        self.0[IS_LEFT].load(Ordering::SeqCst) != 0
    }

    pub(super) fn set_witness(self, pid: Option<Pid>) {
        self.0[WITNESS].store(pid.map_or(0, |pid| pid.as_raw().unsigned_abs().into()), Ordering::SeqCst);
    }

    /// The pid of the witness, until the keeper reaps it.
    pub(super) fn witness(self) -> Option<Pid> {
        i32::try_from(self.0[WITNESS].load(Ordering::SeqCst)).ok().filter(|pid| *pid != 0).map(Pid::from_raw)
    }

    pub(super) fn set_witnessing(self) {
        self.0[IS_WITNESSING].store(1, Ordering::SeqCst);
    }

    pub(super) fn is_witnessing(self) -> bool {
        self.0[IS_WITNESSING].load(Ordering::SeqCst) != 0
    }

    pub(super) fn seen_by_witness(self) -> SignalTally {
        SignalTally(&self.0[SEEN_BY_WITNESS..SERVICES])
    }

    pub(super) fn note_seen_by_keeper(self, signals: u64) {
        self.0[SEEN_BY_KEEPER].fetch_or(signals, Ordering::SeqCst);
    }

    pub(super) fn take_seen_by_keeper(self) -> u64 {
        self.0[SEEN_BY_KEEPER].swap(0, Ordering::SeqCst)
    }

    /// Publishes when the result of the next renewal of a lasting lease is due; `None` for any other lease.
    pub(super) fn set_renewal_due(self, at: Option<BootInstant>) {
        self.0[RENEWAL_DUE].store(at.map_or(0, whole_ms), Ordering::SeqCst);
    }

    pub(super) fn renewal_due(self) -> Option<BootInstant> {
        self.instant(RENEWAL_DUE)
    }

    /// Publishes why the keeper ends the command in place of a stopped rlock.
    pub(super) fn set_stop_reason(self, reason: StopReason) {
        let word = match reason {
            StopReason::Overrun => 1,
            StopReason::Revoked(index) => u64::from(index) + 2,
        };
        self.0[STOP_REASON].store(word, Ordering::SeqCst);
    }

    pub(super) fn stop_reason(self) -> Option<StopReason> {
        match self.0[STOP_REASON].load(Ordering::SeqCst) {
            0 => None,
            1 => Some(StopReason::Overrun),
            word => (word - 2).try_into().ok().map(StopReason::Revoked),
        }
    }

    pub(super) fn clear_reload_pending(self) {
        self.0[IS_RELOAD_PENDING].store(0, Ordering::SeqCst);
    }

    /// Reads the deadlines and clears the pending flag, so that the next change wakes the keeper again.
    pub(super) fn deadlines(self) -> Option<Deadlines> {
        self.clear_reload_pending();
        unpack(self.0[DEADLINES].load(Ordering::SeqCst))
    }
}

/// The width of the packed kill delay, in milliseconds: 25 bits hold 9 hours, and `--kill-after` is at most 8.
const KILL_DELAY_BITS: u32 = 25;
const KILL_DELAY_MAX: u64 = (1 << KILL_DELAY_BITS) - 1;
/// The latest KILL time that can be packed, in milliseconds since boot: 39 bits hold 17 years.
const KILL_MAX: u64 = (1 << (64 - KILL_DELAY_BITS)) - 1;

/// Packs the deadlines for `--signal` and KILL into one word, so that updates are atomic. The result is never 0, which
/// means no deadlines. A kill delay of 0 means that only KILL is sent.
fn pack(deadlines: Deadlines) -> u64 {
    let kill = whole_ms(deadlines.kill_at).clamp(1, KILL_MAX);
    let kill_delay = deadlines.signal_at.map_or(0, |at| kill.saturating_sub(whole_ms(at)).min(KILL_DELAY_MAX));
    (kill << KILL_DELAY_BITS) | kill_delay
}

fn whole_ms(at: BootInstant) -> u64 {
    clock::ms(at.since_boot())
}

fn unpack(word: u64) -> Option<Deadlines> {
    let kill = word >> KILL_DELAY_BITS;
    let kill_delay = word & KILL_DELAY_MAX;
    let kill_at = BootInstant::at(Duration::from_millis(kill));
    let signal_at = (kill_delay > 0).then(|| kill_at.before(Duration::from_millis(kill_delay)));
    (word != 0).then_some(Deadlines { signal_at, kill_at })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_deadlines_fit_one_word() {
        let at = |ms| BootInstant::at(Duration::from_millis(ms));
        for (signal, kill) in [(Some(1), 2), (None, 1), (Some(100_000), 105_000), (Some(0), 28_800_000)] {
            let deadlines = Deadlines { signal_at: signal.map(at), kill_at: at(kill) };
            assert_eq!(unpack(pack(deadlines)), Some(deadlines));
        }
        assert_eq!(unpack(0), None);
        let past = Deadlines { signal_at: None, kill_at: at(0) };
        assert_eq!(unpack(pack(past)).unwrap().kill_at, at(1), "instant 0 must not read as no deadlines");
        let far = Deadlines { signal_at: Some(at(0)), kill_at: BootInstant::at(Duration::MAX) };
        assert!(unpack(pack(far)).unwrap().kill_at > at(500_000_000_000));
        let same = Deadlines { signal_at: Some(at(7)), kill_at: at(7) };
        assert_eq!(unpack(pack(same)).unwrap().signal_at, None, "without a kill delay there is only KILL");
    }

    #[test]
    fn at_most_one_wake_up_is_pending() {
        let shared = SharedState::new().unwrap();
        let deadlines = Deadlines { signal_at: None, kill_at: BootInstant::at(Duration::from_secs(5)) };
        assert!(shared.set_deadlines(Some(deadlines)));
        assert!(!shared.set_deadlines(None));
        assert!(!shared.set_deadlines(Some(deadlines)));
        assert_eq!(shared.deadlines(), Some(deadlines));
        assert!(shared.set_deadlines(None));
        assert_eq!(shared.deadlines(), None);
    }
}
