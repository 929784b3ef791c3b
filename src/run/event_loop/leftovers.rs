//! Warns of what a run may leave behind: work behind a client such as ssh, daemons, and held keys.

use std::process;

use super::EventLoop;
use crate::child::{BackgroundProcess, remote_client};
use crate::clock::BootInstant;
use crate::exit::ExitKind;
use crate::lock::inherited::ClaimList;
use crate::lock::lease::OnLost;
use crate::report::RunNotice;
use crate::run::members::StoreLevel;

impl EventLoop<'_, '_> {
    /// Remembers a remote client, such as ssh, among the tree's first few processes. Call it before a signal that may
    /// end the client.
    pub(super) fn note_client(&mut self) {
        self.client = self.client.or_else(|| self.keeper()?.tree().survey(BootInstant::now()).client);
    }

    /// Warns of the keys that a run with several keys took, and could not release after it had failed to start. Unlike
    /// a single key, they were taken for the full ttl.
    pub(super) fn report_unreleased(&self) {
        let context = &self.context;
        if context.state.is_started() || context.run.keys.len() == 1 {
            return;
        }
        let unreleased =
            context.members.ids_at(StoreLevel::Configured).filter(|id| self.resources.lock.is_unreleased(*id));
        let claims: Vec<_> = unreleased.map(|id| &context.members[id]).map(|it| (it.claim, it.key.clone())).collect();
        self.reporter.may_stay_held(context, &ClaimList(claims));
    }

    /// Names a process of the command's session that runs on. Call it after the release, since it may wait.
    pub(super) fn report_left_running(&self) {
        // If all claims are adopted, the lock stays held.
        if self.context.members.configured().all(|member| member.outer.is_some()) {
            return;
        }
        if let Some(process) = self.left_running.iter().find_map(BackgroundProcess::if_staying) {
            self.log(RunNotice::LeftRunning { process: &process, is_doomed: process::id() == 1 });
        }
    }

    /// Warns of remote work that may still be running, and of services that a stop has ended. Call it
    /// once the command has ended.
    pub(super) fn report_leftovers(&self) {
        let context = &self.context;
        if !context.state.is_started() {
            return;
        }
        let services = self.resources.command.stopped_services();
        if !services.is_empty() {
            self.log(RunNotice::ServicesStopped(&services));
        }
        let ran_on = context.state.outcome() == ExitKind::Lost && context.run.on_lost == OnLost::Warn;
        if context.state.outcome() != ExitKind::Ok && !ran_on
            || self.supervisor.was_told_to_stop()
            || self.client.is_some() && self.supervisor.spares_daemons()
        {
            // Fall back to the command's name: the terminal or the keeper may have ended the client before the scan.
            if let Some(client) = self.client.or_else(|| remote_client(context.owner.cmd.as_deref()?)) {
                self.log(RunNotice::ClientStopped(client));
            }
        }
    }
}
