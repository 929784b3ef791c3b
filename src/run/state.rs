//! How far a run has come, and how it ends as far as is known.

use crate::child::ChildStatus;
use crate::clock::BootInstant;
use crate::exit::{Error, Exit, ExitKind};
use crate::job::Cause;
use crate::lock::message::Release;
use crate::store::KeyStatus;

/// The steps up to the command's start, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum StartStage {
    SettingUp,
    /// The threads that talk to the store were started, so a request may have reached it.
    Asking,
    /// The keeper was told to start the command, which may run from then on.
    Spawned,
    /// The keeper has confirmed that the command started.
    Started,
}

pub(super) struct RunState {
    stage: StartStage,
    granted: Option<BootInstant>,
    /// When the command ended, or the run ended without starting it.
    ended: Option<BootInstant>,
    /// The release went unanswered, so the claims may hold for a while yet.
    may_still_hold: bool,
    /// The keeper has stopped the command in place of rlock, under a lasting lease, and may have released the claims.
    was_ended_by_keeper: bool,
    /// How the run ends; `None` while that is undecided.
    outcome: Option<ExitKind>,
    cause: Option<Cause>,
    /// The status of the key when the store reported the lease lost.
    status_at_loss: Option<Box<KeyStatus>>,
    /// The command's own exit code, if `--success-codes` has made it 0.
    command_code: Option<u8>,
    /// When the `--once` ID was completed, by the store's clock, if the run is skipped for that reason.
    done_at_ms: Option<u64>,
}

impl RunState {
    pub(super) fn new() -> Self {
        Self {
            stage: StartStage::SettingUp,
            granted: None,
            ended: None,
            may_still_hold: false,
            was_ended_by_keeper: false,
            outcome: None,
            cause: None,
            status_at_loss: None,
            command_code: None,
            done_at_ms: None,
        }
    }

    pub(super) fn stage(&self) -> StartStage {
        self.stage
    }

    pub(super) fn has_workers(&self) -> bool {
        self.stage >= StartStage::Asking
    }

    pub(super) fn is_spawned(&self) -> bool {
        self.stage >= StartStage::Spawned
    }

    pub(super) fn is_started(&self) -> bool {
        self.stage == StartStage::Started
    }

    pub(super) fn granted(&self) -> Option<BootInstant> {
        self.granted
    }

    pub(super) fn ended(&self) -> Option<BootInstant> {
        self.ended
    }

    pub(super) fn may_still_hold(&self) -> bool {
        self.may_still_hold
    }

    pub(super) fn was_ended_by_keeper(&self) -> bool {
        self.was_ended_by_keeper
    }

    /// How the run would end now. Ending without a decided outcome counts as an internal error.
    pub(super) fn outcome(&self) -> ExitKind {
        self.outcome.unwrap_or(ExitKind::Software)
    }

    pub(super) fn cause(&self) -> Option<Cause> {
        self.cause
    }

    pub(super) fn status_at_loss(&self) -> Option<&KeyStatus> {
        self.status_at_loss.as_deref()
    }

    pub(super) fn done_at_ms(&self) -> Option<u64> {
        self.done_at_ms
    }

    /// The command's own exit code, if `exit` is 0 only because of `--success-codes`.
    pub(super) fn remapped_code(&self, exit: Exit) -> Option<u8> {
        if exit == Exit::Code(0) { self.command_code } else { None }
    }

    /// Whether the command has run to its end, and exited with 0 under its lock.
    pub(super) fn has_succeeded(&self, exit: Exit) -> bool {
        self.is_started() && self.outcome() == ExitKind::Ok && exit == Exit::Code(0) && self.cause.is_none()
    }
}

/// The events that change the state.
impl RunState {
    pub(super) fn on_workers_started(&mut self) {
        self.stage = StartStage::Asking;
    }

    pub(super) fn on_spawned(&mut self) {
        self.stage = StartStage::Spawned;
    }

    /// Notes that the keeper will not start the command, even if it was told to.
    pub(super) fn on_start_cancelled(&mut self) {
        self.stage = StartStage::Asking;
    }

    pub(super) fn on_started(&mut self) {
        self.stage = StartStage::Started;
    }

    pub(super) fn on_granted(&mut self) {
        self.granted = Some(BootInstant::now());
    }

    /// Notes that the run ends with `outcome`, without its command.
    pub(super) fn on_not_run(&mut self, outcome: ExitKind) {
        self.outcome = Some(outcome);
    }

    pub(super) fn on_found_done(&mut self, at_ms: u64) {
        self.done_at_ms = Some(at_ms);
    }

    pub(super) fn note_cause(&mut self, cause: Cause) {
        self.cause = Some(cause);
    }

    pub(super) fn note_status_at_loss(&mut self, status: Option<Box<KeyStatus>>) {
        self.status_at_loss = status;
    }

    pub(super) fn on_lost(&mut self) {
        self.outcome = Some(ExitKind::Lost);
    }

    pub(super) fn on_ended_by_keeper(&mut self) {
        self.was_ended_by_keeper = true;
    }

    pub(super) fn on_overrun(&mut self) {
        self.outcome = Some(ExitKind::MaxRuntime);
    }

    pub(super) fn on_error(&mut self, error: &Error) {
        self.outcome = Some(error.code);
    }

    /// Makes the keeper's death the outcome, unless the lease was already lost.
    pub(super) fn on_keeper_gone(&mut self) {
        if self.outcome != Some(ExitKind::Lost) {
            self.outcome = Some(ExitKind::Software);
        }
    }

    /// Notes that the command's first process has ended. Returns its status, mapped to 0 if `--success-codes` lists it.
    pub(super) fn on_command_ended(&mut self, status: ChildStatus, success_codes: &[u8]) -> ChildStatus {
        self.outcome.get_or_insert(ExitKind::Ok);
        let mut listed = success_codes.iter().copied();
        self.command_code = listed.find(|code| *code != 0 && status == ChildStatus::Code((*code).into()));
        if self.command_code.is_some() { ChildStatus::Code(0) } else { status }
    }

    /// Notes that the run no longer waits for any of the command's processes.
    pub(super) fn on_command_over(&mut self) {
        self.ended = Some(BootInstant::now());
    }

    pub(super) fn on_released(&mut self, release: &Release) {
        self.may_still_hold = matches!(release, Release::Unanswered(_));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Event = fn(&mut RunState);

    fn started_and(events: &[Event]) -> RunState {
        let mut state = RunState::new();
        state.on_started();
        for event in events {
            event(&mut state);
        }
        state
    }

    fn exits_with_0(state: &mut RunState) {
        state.on_command_ended(ChildStatus::Code(0), &[]);
    }

    #[test]
    fn an_undecided_run_succeeds_only_when_its_command_ends() {
        let running = started_and(&[]);
        assert_eq!(running.outcome(), ExitKind::Software);
        assert!(!running.has_succeeded(Exit::Code(0)));
        let ended = started_and(&[exits_with_0]);
        assert_eq!(ended.outcome(), ExitKind::Ok);
        assert!(ended.has_succeeded(Exit::Code(0)));
    }

    #[test]
    fn a_failure_counts_whether_the_command_ends_before_or_after_it() {
        let failures: [(Event, ExitKind); 4] = [
            (RunState::on_lost, ExitKind::Lost),
            (RunState::on_overrun, ExitKind::MaxRuntime),
            (RunState::on_keeper_gone, ExitKind::Software),
            (|state| state.on_error(&ExitKind::Software.error("a bug")), ExitKind::Software),
        ];
        for (failure, outcome) in failures {
            for events in [[failure, exits_with_0], [exits_with_0, failure]] {
                let state = started_and(&events);
                assert_eq!(state.outcome(), outcome);
                assert!(!state.has_succeeded(Exit::Code(0)));
            }
        }
    }

    #[test]
    fn the_keepers_death_hides_no_lost_lease() {
        assert_eq!(started_and(&[RunState::on_lost, RunState::on_keeper_gone]).outcome(), ExitKind::Lost);
        assert_eq!(started_and(&[RunState::on_keeper_gone, RunState::on_lost]).outcome(), ExitKind::Lost);
    }
}
