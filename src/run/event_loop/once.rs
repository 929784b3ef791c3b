//! The event loop's part in `--once`: the check between the grant and the start, and the record between the command's
//! end and the release.

use super::EventLoop;
use crate::clock::BootInstant;
use crate::exit::{Exit, ExitKind};
use crate::history::Cause;
use crate::report::{NotRecorded, OnceNotice};
use crate::run::once::{OnceAction, OnceDriver};

impl EventLoop<'_, '_> {
    /// Call it before the supervisor learns of the grant.
    pub(super) fn begin_check(&mut self) {
        if let Some(once) = &self.context.run.once {
            self.supervisor.defer_start();
            self.once = Some(OnceDriver::checking(self.context, once, BootInstant::now()));
        }
    }

    /// Returns whether there is a success to record. If so, the release follows that, and until then the lease is
    /// renewed.
    pub(super) fn begin_recording(&mut self, deadline: BootInstant) -> bool {
        let Some(once) = &mut self.once else { return false };
        once.abandon();
        let has_succeeded = self.context.has_succeeded(self.supervisor.exit());
        has_succeeded && once.begin_recording(BootInstant::now(), deadline)
    }

    pub(super) fn drive_once(&mut self) {
        let Some(once) = &mut self.once else { return };
        let now = BootInstant::now();
        let response = self.resources.lock.take_once_response();
        if let Some((error, since, until)) = response.and_then(|response| once.on_response(response, now)) {
            self.reporter.store_silent(self.context, error, since, until);
        }
        if let Some(action) = once.next(now) {
            self.perform_once(action);
        }
    }

    fn perform_once(&mut self, action: OnceAction) {
        match action {
            OnceAction::Offer(member, record) => self.resources.lock.offer_once(member, record),
            OnceAction::Admit(attempt) => {
                self.reporter.admitted(attempt);
                let actions = self.supervisor.admit(BootInstant::now());
                self.perform_all(actions);
            }
            OnceAction::AlreadyDone(record) => {
                self.reporter.not_admitted(&self.context.run.keys[0], &OnceNotice::AlreadyDone(&record));
                self.context.done_at_ms = Some(record.at_ms);
                self.decline(ExitKind::Ok, ExitKind::Ok.exit());
            }
            OnceAction::NoAttemptsLeft(member, record) => {
                self.reporter.not_admitted(&self.context.members[member].key, &OnceNotice::NoAttemptsLeft(&record));
                self.context.cause = Some(Cause::NoAttemptsLeft);
                self.decline(ExitKind::Busy, Exit::Code(self.context.run.busy_code));
            }
            OnceAction::Undecided(error, after) => {
                self.reporter.undecided(self.context, &error, after);
                self.hurry();
                self.decline(error.code(), error.code().exit());
            }
            OnceAction::Recorded => {
                self.reporter.recorded();
                self.send_release();
            }
            OnceAction::Overtaken => {
                self.reporter.not_recorded(self.context, NotRecorded::Overtaken);
                self.send_release();
            }
            OnceAction::Unconfirmed(error) => {
                self.reporter.not_recorded(self.context, NotRecorded::Unconfirmed(&error));
                self.send_release();
            }
        }
    }

    fn decline(&mut self, outcome: ExitKind, exit: Exit) {
        self.context.outcome = outcome;
        let actions = self.supervisor.decline(exit);
        self.perform_all(actions);
    }
}
