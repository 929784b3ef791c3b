//! Extends a provisional lease to the full ttl, just before the command starts.
//!
//! A grant whose reply is lost blocks its key for a whole lease, so only a run that is about to start requests a long
//! lease. If the extension gets no reply within [`timing::LONGEST_TRY`], the command starts on the short lease, and the
//! next successful renewal extends it.

use super::EventLoop;
use crate::clock::BootInstant;
use crate::run::events::Input;
use crate::timing;

/// The progress of the lease extension that the command's start waits for.
#[derive(Clone, Copy)]
pub(super) enum Extension {
    Due,
    Requested { start_at: BootInstant },
}

impl EventLoop<'_, '_> {
    /// Whether the run has a short lease to extend. Adopted claims do not count, since they keep their owner's ttl.
    pub(super) fn has_provisional_lease(&self) -> bool {
        self.context.is_provisional && self.context.members.own_ids().next().is_some()
    }

    /// Starts the command, or first extends a short initial lease to the full ttl. Call it once any checks of `--once`
    /// and `--supersede=N` have passed.
    pub(super) fn extend_and_start(&mut self) {
        if !self.has_provisional_lease() {
            return self.start();
        }
        if self.supervisor.is_deferred() {
            self.context.requested_ttl = Some(self.context.run.ttl);
            self.resources.lock.extend(self.context.members.own_ids(), self.context.run.ttl);
            self.extension = Some(Extension::Requested { start_at: BootInstant::now() + timing::LONGEST_TRY });
        }
    }

    pub(super) fn drive_extension(&mut self) {
        match self.extension {
            Some(Extension::Due) => {
                self.extension = None;
                self.extend_and_start();
            }
            Some(Extension::Requested { start_at })
                if self.resources.lock.is_extended() || start_at.left().is_zero() =>
            {
                self.extension = None;
                self.start();
            }
            _ => {}
        }
    }

    /// When to stop waiting for the lease to be extended to the full ttl, and start the command anyway.
    pub(super) fn extension_ends_at(&self) -> Option<BootInstant> {
        if let Some(Extension::Requested { start_at }) = self.extension { Some(start_at) } else { None }
    }

    /// Picks up a changed ttl. Call it before passing a renewal to the supervisor, since the renewal may be the first
    /// with the full ttl.
    pub(super) fn follow_ttl(&mut self) {
        if let Some(ttl) = self.resources.lock.ttl().filter(|ttl| *ttl != self.context.ttl) {
            self.context.ttl = ttl;
            self.apply_ttl();
        }
    }

    pub(super) fn apply_ttl(&mut self) {
        self.feed(Input::Ttl(self.context.ttl));
        self.supervisor.set_kill_delay(self.context.kill_delay());
    }

    fn start(&mut self) {
        let actions = self.supervisor.admit(BootInstant::now());
        self.perform_all(actions);
    }
}
