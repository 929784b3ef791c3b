//! When the keeper pauses, resumes or kills a process tree under `--on-lost pause`, as a pure state machine.
//!
//! The keeper alone stops and continues, so a stop cannot race with a continue. It takes no commands, which could be
//! stale: **the tree may run exactly while the first deadline in shared memory lies ahead**.
//!
//! A stop by Ctrl-Z may therefore outlast the lease, and `fg` resumes the command only once the store has renewed it.

use std::time::Duration;

use crate::child::FreezeStatus;
use crate::clock::BootInstant;
use crate::keeper::Deadlines;
use crate::timing;

/// The time between scans of a process tree that is stopping.
const SCAN_WHILE_STOPPING: Duration = Duration::from_millis(2);
/// The time between scans of a process tree that has stopped. SIGCHLD reports a continued first process at once.
const SCAN_WHILE_STOPPED: Duration = Duration::from_millis(50);

/// What the keeper must do to the command's process tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PauseStep {
    /// Let the command's process tree run, continuing it if necessary.
    Run,
    /// Stop whatever runs and call [`PauseRule::saw`]. The pause was due at this instant.
    Stop(BootInstant),
    /// Leave the command's process tree as it is.
    Wait,
    /// Kill the command's process tree.
    Kill,
}

#[derive(Clone, Copy, Debug)]
enum PauseState {
    Running,
    /// The command's process tree is stopping or stopped. It is killed if any process still runs at `deadline`.
    Pausing {
        since: BootInstant,
        deadline: BootInstant,
        scan_at: BootInstant,
    },
    /// The pause has failed, so the command's process tree is treated as with `--on-lost kill`.
    Failed,
}

/// The state machine that decides when the keeper pauses, resumes or kills the command's process tree.
#[derive(Clone, Copy, Debug)]
pub struct PauseRule {
    at_most: Duration,
    state: PauseState,
}

impl PauseRule {
    /// The rule for a process tree that runs, and may be paused for `at_most` at a time.
    pub fn new(at_most: Duration) -> Self {
        Self { at_most, state: PauseState::Running }
    }

    /// Advances the state to `now`, and returns what the keeper must do to the command's process tree.
    pub fn next(&mut self, Deadlines { signal_at, kill_at }: Deadlines, now: BootInstant) -> PauseStep {
        let is_due = |at: BootInstant| now >= at + timing::KEEPER_LATER;
        match (signal_at, self.state) {
            (Some(stop_at), _) if now < stop_at => {
                self.state = PauseState::Running;
                PauseStep::Run
            }
            // Without a time to pause at (`signal_at`), the lease is lost for good, so only KILL remains.
            (None, _) | (_, PauseState::Failed) if is_due(kill_at) => PauseStep::Kill,
            (None, _) | (_, PauseState::Failed) => PauseStep::Wait,
            (Some(since), PauseState::Running) => {
                // Give up on the pause just before rlock's KILL is due, so that rlock can print the reason. Allow a
                // minimum time even if a host suspend has outlasted both deadlines: SIGSTOP is as quick as KILL.
                let deadline = kill_at.before(timing::KEEPER_LATER).max(now + timing::slack(timing::LEAST_TTL, 0));
                self.state = PauseState::Pausing { since, deadline, scan_at: now };
                PauseStep::Stop(since)
            }
            (_, PauseState::Pausing { since, .. }) if is_due(since + self.at_most) => PauseStep::Kill,
            (_, PauseState::Pausing { since, .. }) => PauseStep::Stop(since),
        }
    }

    /// Takes the result of a scan of the command's process tree that ran from `began` to `now`. Returns false if the
    /// pause has failed.
    pub fn saw(&mut self, status: &FreezeStatus, began: BootInstant, now: BootInstant) -> bool {
        let PauseState::Pausing { since, deadline, scan_at } = &mut self.state else { return false };
        let scan_time = now.since(began);
        // Space the scans so that they use at most half of a CPU while the command's process tree is stopping, and a
        // tenth afterwards.
        match status {
            FreezeStatus::Halted => {
                let gap = SCAN_WHILE_STOPPED.max(scan_time * 9);
                *scan_at = (now + gap).min(*since + self.at_most + timing::KEEPER_LATER);
            }
            FreezeStatus::Moving(_) if now < *deadline => {
                let gap = SCAN_WHILE_STOPPING.max(scan_time);
                *scan_at = (now + gap).min(*deadline);
            }
            FreezeStatus::Moving(_) | FreezeStatus::Unfit(_) => self.state = PauseState::Failed,
        }
        !matches!(self.state, PauseState::Failed)
    }

    /// When to call [`PauseRule::next`] again, unless the deadlines change first.
    pub fn next_at(&self, deadlines: Deadlines) -> BootInstant {
        match (deadlines.signal_at, self.state) {
            (None, _) | (_, PauseState::Failed) => deadlines.kill_at + timing::KEEPER_LATER,
            (Some(stop_at), PauseState::Running) => stop_at,
            (_, PauseState::Pausing { scan_at, .. }) => scan_at,
        }
    }
}
