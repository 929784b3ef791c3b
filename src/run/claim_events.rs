//! Handles the events of a run's claims, such as grants and losses: updates the run's state, has them reported, and
//! turns them into inputs for the state machine in `supervisor`.

use super::context::RunContext;
use super::events::Input;
use super::reporter::Reporter;
use crate::ci;
use crate::claim::Detail;
use crate::clock::BootInstant;
use crate::exit::{Exit, ExitKind};
use crate::job::Cause;
use crate::lock::cycle::{CycleCertainty, KeyWait};
use crate::lock::handle::LockHandle;
use crate::lock::member::MemberId;
use crate::lock::message::{AcquireFailure, ClaimCommand, ClaimEvent};
use crate::store::KeyStatus;

/// Processes the pending events of `lock` until one yields an input for the supervisor, and returns that input.
pub(super) fn next_input(
    context: &mut RunContext<'_>,
    reporter: &mut Reporter,
    lock: &mut LockHandle,
) -> Option<Input> {
    loop {
        let Ok((member, event)) = lock.next()? else {
            reporter.thread_gone(context);
            return Some(Input::ThreadGone);
        };
        reporter.begin_event(context, member, lock.unproven_reclaims());
        let input = apply(context, reporter, lock, member, event);
        if input.is_some() {
            return input;
        }
        reporter.show_progress();
    }
}

fn apply(
    context: &mut RunContext<'_>,
    reporter: &mut Reporter,
    lock: &mut LockHandle,
    member: MemberId,
    event: ClaimEvent,
) -> Option<Input> {
    match event {
        ClaimEvent::Waiting { position, held } => {
            detect_deadlock(context, reporter, member, &held);
            if is_deadlocked(context) {
                return Some(Input::SelfDeadlock);
            }
            context.has_met_freeze |= held.has_freeze();
            if held.more > 0 {
                list_all_holders(context, lock, member);
            }
            reporter.queued(context, position, held);
        }
        ClaimEvent::Silent { error, since, until } => reporter.store_silent(context, error, since, until),
        ClaimEvent::NotAdopted => {
            // A run with a claim of its own needs no turn.
            if let Some(turn) = context.members.turn_for(member) {
                lock.forget(turn, ClaimCommand::give_up(BootInstant::now()));
            }
            context.members[member].leave_outer();
            reporter.record_claims(context);
        }
        ClaimEvent::Granted { sent, left, ttl, .. } => {
            context.note_slots(|member| lock.detail(member));
            context.on_granted(lock.tokens(), ttl);
            reporter.granted(context);
            return Some(Input::Granted { sent, left });
        }
        ClaimEvent::NotObtained(failure) => {
            reporter.record_removal(lock.removal());
            if let (AcquireFailure::Removed, Some(Detail::Superseded(successor))) = (&failure, lock.detail(member)) {
                context.state.note_cause(Cause::Superseded);
                reporter.record_successor(&successor);
            }
            return Some(Input::NotObtained(not_obtained(context, reporter, member, failure)));
        }
        ClaimEvent::Cycle(CycleCertainty::Certain, waits) => return Some(break_cycle(context, reporter, &waits)),
        ClaimEvent::Cycle(CycleCertainty::Possible, waits) => reporter.possible_cycle(context, &waits),
        ClaimEvent::ShortTtl(round_trip) => reporter.short_ttl(context, round_trip),
        ClaimEvent::ClockJumped(ms) => reporter.clock_jumped(context, ms),
        ClaimEvent::Warning(text) => reporter.warning(&text),
        ClaimEvent::Renewed { sent, left, restored } => {
            reporter.renewed(context, restored, lock.is_store_slow());
            return Some(Input::Renewed { sent, left });
        }
        ClaimEvent::NotRenewed(error) => {
            reporter.not_renewed(context, error);
            return Some(Input::NotRenewed);
        }
        // The keeper has released the claim itself.
        ClaimEvent::Lost(..) if context.state.was_ended_by_keeper() => {}
        ClaimEvent::Lost(loss, status) => {
            context.state.note_status_at_loss(status);
            return Some(Input::Lost(loss));
        }
        ClaimEvent::Released(release) => {
            context.state.on_released(&release);
            reporter.released(context, &release);
            return Some(Input::Released);
        }
    }
    None
}

/// Requests a key's full list of holders, once, after the store has sent a truncated list. Only a nested run or a step
/// on GitHub does so: an omitted holder could be an enclosing run or the step's job, which would mean a deadlock.
fn list_all_holders(context: &mut RunContext<'_>, lock: &mut LockHandle, member: MemberId) {
    if context.last_crowded != Some(member) && (context.enclosing.is_nested() || ci::is_github_step()) {
        lock.send_to([member], ClaimCommand::ListHolders);
    }
    context.last_crowded = Some(member);
}

fn not_obtained(
    context: &mut RunContext<'_>,
    reporter: &mut Reporter,
    member: MemberId,
    failure: AcquireFailure,
) -> Exit {
    reporter.end_progress();
    if let AcquireFailure::Busy { held, .. } | AcquireFailure::QueueFull { held, .. } = &failure {
        detect_deadlock(context, reporter, member, held);
        if is_deadlocked(context) {
            return ExitKind::Usage.exit();
        }
    }
    let exit = context.on_not_obtained(&failure);
    reporter.not_obtained(context, failure);
    exit
}

/// Checks whether a holder is waiting for this run to end. If so, sets the outcome and reports the deadlock, once.
fn detect_deadlock(context: &mut RunContext<'_>, reporter: &mut Reporter, member: MemberId, status: &KeyStatus) {
    if is_deadlocked(context) {
        return;
    }
    if let Some(deadlock) = context.find_deadlock(member, status) {
        context.state.on_not_run(ExitKind::Usage);
        reporter.deadlock(context, deadlock);
    } else if context.is_held_by_own_job(member, status) {
        reporter.held_by_own_job(context);
    }
}

/// Ends the wait of a run that must give up in a deadlock with other runs.
fn break_cycle(context: &mut RunContext<'_>, reporter: &mut Reporter, waits: &[KeyWait]) -> Input {
    context.state.on_not_run(ExitKind::Usage);
    reporter.cycle(context, waits);
    Input::SelfDeadlock
}

/// Whether a deadlock has been detected. During a wait, only a deadlock sets the outcome to a usage error.
fn is_deadlocked(context: &RunContext<'_>) -> bool {
    context.state.outcome() == ExitKind::Usage
}
