//! Turns a provisional lease into the full one, just before the command starts.
//!
//! A grant whose reply is lost blocks its key for a whole lease, so a long one is requested only by a run that is about
//! to start. The reply to that may be lost too, so the command starts even without it.

use super::EventLoop;
use crate::clock::BootInstant;
use crate::run::events::Input;
use crate::timing;

/// What a deferred start waits for.
#[derive(Clone, Copy)]
pub(super) enum Extension {
    Due,
    Requested { start_at: BootInstant },
}

impl EventLoop<'_, '_> {
    /// An adopted claim keeps its owner's ttl.
    pub(super) fn has_provisional_lease(&self) -> bool {
        self.context.is_provisional && self.context.members.own_ids().next().is_some()
    }

    /// Nothing else stands in the way of the command.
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

    /// When [`Self::drive_extension`] is due.
    pub(super) fn extension_ends_at(&self) -> Option<BootInstant> {
        if let Some(Extension::Requested { start_at }) = self.extension { Some(start_at) } else { None }
    }

    /// Call it before the supervisor learns of a renewal, which may be the first for the full ttl.
    pub(super) fn follow_ttl(&mut self) {
        if let Some(ttl) = self.resources.lock.ttl().filter(|ttl| *ttl != self.context.ttl) {
            self.context.ttl = ttl;
            self.apply_ttl();
        }
    }

    pub(super) fn apply_ttl(&mut self) {
        self.feed(Input::Ttl(self.context.ttl));
        self.supervisor.set_grace(self.context.grace());
    }

    fn start(&mut self) {
        let actions = self.supervisor.admit(BootInstant::now());
        self.perform_all(actions);
    }
}
