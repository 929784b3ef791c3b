//! Names the background process that keeps a run open, or that rlock stops.

use std::time::Duration;

use super::{EventLoop, Naming};
use crate::clock::{BootInstant, ms};
use crate::exit::ExitKind;
use crate::job::LogEntry;
use crate::report::RunNotice;
use crate::run::members::StoreLevel;
use crate::run::setup;
use crate::settings::Leftovers;

/// How often a run that stays open makes sure that the key's log says why. Newer entries can push that out, and
/// another process can take the place of the one that was named.
const LOG_EVERY: Duration = Duration::from_secs(10);

impl EventLoop<'_, '_> {
    /// Names the work on stderr if that is due, unless the run may be about to end without it.
    fn say_awaited(&mut self) {
        if self.naming != Naming::Due || self.resources.command.is_unsettled() {
            return;
        }
        let has_failed = !self.context.state.has_succeeded(self.supervisor.exit());
        self.log(RunNotice::WorkerAwaited { worker: self.resources.command.worker().as_ref(), has_failed });
        let has_log = self.context.settings.store.options.log.entries > 0;
        self.naming = if has_log { Naming::LogAt(BootInstant::now()) } else { Naming::Idle };
    }

    pub(super) fn say_leftovers_stopped(&mut self) {
        self.note_client();
        self.log(RunNotice::WorkerStopped(self.resources.command.worker().as_ref()));
    }

    /// Notes the background work that a signal to the command's processes is about to stop, and returns whether there
    /// is any.
    pub(super) fn note_stopped_work(&mut self) -> bool {
        let command = &self.resources.command;
        let has_ended = self.context.state.is_started() && command.first.is_none();
        if !has_ended || self.context.work.script().is_some() || self.context.state.outcome() == ExitKind::Lost {
            return false;
        }

        let program = &self.resources.program;
        let worker = if self.supervisor.spares_daemons() {
            command.begin_stopping_work()
        } else if self.context.run.leftovers == Leftovers::Hold || self.has_awaited_adopter {
            command.census(program).and_then(|census| census.any())
        } else {
            let Some(worker) = command.work_after_stop(program, &self.supervisor) else { return false };
            Some(worker)
        };
        self.reporter.note_stopped_work(worker.as_ref());
        true
    }

    /// When [`Self::name_worker`] is due for the log.
    pub(super) fn name_worker_at(&self) -> Option<BootInstant> {
        let Naming::LogAt(at) = self.naming else { return None };
        self.supervisor.awaits_since().map(|_| at)
    }

    /// Names the process on stderr and in the log of each key when that is due. `inspect` and `status` then show it on
    /// any host.
    pub(super) fn name_worker(&mut self) {
        let Some(since) = self.supervisor.awaits_since() else { return };
        self.say_awaited();
        let now = BootInstant::now();
        if !matches!(self.naming, Naming::LogAt(at) if now >= at) {
            return;
        }
        self.naming = Naming::LogAt(now + LOG_EVERY);
        self.context.has_logged_worker = true;

        let worker = self.resources.command.known_worker();
        let why = RunNotice::kept_open_by(worker.as_ref());
        for id in self.context.members.ids_at(StoreLevel::Configured) {
            let Ok(unused) = setup::new_claim_id() else { return };
            let entry = LogEntry::outlived(unused, self.context.owner.to_members(), why.clone());
            let holder = self.context.members[id].claim_in_force();
            self.resources.lock.keep_logged(id, entry.with_wait(holder, Some(ms(now.since(since)))));
        }
    }
}
