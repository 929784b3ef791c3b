//! When the keeper pauses, resumes or kills a tree under `--on-lost pause`, as a pure state machine.
//!
//! The keeper alone stops and continues, so a stop cannot race with a continue. It takes no commands, which could be
//! stale: **the tree may run exactly while the first deadline in shared memory lies ahead**.

use std::time::Duration;

use crate::child::FreezeStatus;
use crate::clock::BootInstant;
use crate::keeper::Deadlines;
use crate::timing;

/// The time between scans of a tree that is stopping.
const SCAN_WHILE_STOPPING: Duration = Duration::from_millis(2);
/// The time between scans of a tree that has stopped. SIGCHLD reports a continued first process at once.
const SCAN_WHILE_STOPPED: Duration = Duration::from_millis(50);

/// What the keeper must do to the tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PauseStep {
    /// Let it run, continuing it if necessary.
    Run,
    /// Stop whatever runs and call [`PauseRule::saw`]. The pause was due at this instant.
    Stop(BootInstant),
    /// Leave it as it is.
    Wait,
    /// Kill it.
    Kill,
}

#[derive(Clone, Copy, Debug)]
enum PauseState {
    Running,
    /// Whatever still runs at `deadline` gets the tree killed.
    Pausing {
        since: BootInstant,
        deadline: BootInstant,
        scan_at: BootInstant,
    },
    /// The tree is treated as with `--on-lost kill`.
    Failed,
}

/// The state of the keeper's decisions.
#[derive(Clone, Copy, Debug)]
pub struct PauseRule {
    at_most: Duration,
    state: PauseState,
}

impl PauseRule {
    /// The rule for a tree that runs, and may be paused for `at_most` at a time.
    pub fn new(at_most: Duration) -> Self {
        Self { at_most, state: PauseState::Running }
    }

    /// What is due at `now`.
    pub fn next(&mut self, Deadlines { signal_at, kill_at }: Deadlines, now: BootInstant) -> PauseStep {
        let is_due = |at: BootInstant| now >= at + timing::KEEPER_LATER;
        match (signal_at, self.state) {
            (Some(stop_at), _) if now < stop_at => {
                self.state = PauseState::Running;
                PauseStep::Run
            }
            // Without a first deadline the lease is lost for good.
            (None, _) | (_, PauseState::Failed) if is_due(kill_at) => PauseStep::Kill,
            (None, _) | (_, PauseState::Failed) => PauseStep::Wait,
            (Some(since), PauseState::Running) => {
                // Give up just before rlock checks, so that it can say why. After a suspend both deadlines have
                // passed, and SIGSTOP is as quick as KILL.
                let deadline = kill_at.before(timing::KEEPER_LATER).max(now + timing::slack(timing::LEAST_TTL, 0));
                self.state = PauseState::Pausing { since, deadline, scan_at: now };
                PauseStep::Stop(since)
            }
            (_, PauseState::Pausing { since, .. }) if is_due(since + self.at_most) => PauseStep::Kill,
            (_, PauseState::Pausing { since, .. }) => PauseStep::Stop(since),
        }
    }

    /// Records the result of a scan that `began` then and ended `now`. Returns false if the pause has failed.
    pub fn saw(&mut self, status: &FreezeStatus, began: BootInstant, now: BootInstant) -> bool {
        let PauseState::Pausing { since, deadline, scan_at } = &mut self.state else { return false };
        let scan_time = now.since(began);
        // Scanning takes at most half of a CPU from a large tree that is stopping, and a tenth afterwards.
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
