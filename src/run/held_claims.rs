//! The claims of an `acquire` after their grant. Workers renew them for as long as this value exists.

use super::members::Members;
use crate::lock::claim_file::ClaimFile;
use crate::lock::handle::LockHandle;
use crate::lock::inherited::ClaimList;
use crate::lock::member::MemberId;
use crate::lock::message::ClaimCommand;

pub(crate) struct HeldClaims {
    lock: LockHandle,
    references: ClaimList,
    /// The claims that are still being renewed, each with the local file that shows whether `release` has ended it. The
    /// files are not locked.
    renewed: Vec<(MemberId, Option<ClaimFile>)>,
}

impl HeldClaims {
    pub(super) fn new(lock: LockHandle, members: &Members) -> Self {
        lock.mark_in_use();
        let renewed = members.ids().map(|id| (id, ClaimFile::find(members[id].claim))).collect();
        Self { lock, references: members.references(), renewed }
    }

    pub(crate) fn references(&self) -> &ClaimList {
        &self.references
    }

    /// Stops renewing the claims that `release` has ended on this host. Returns whether any other claim is left.
    pub(crate) fn drop_released(&mut self) -> bool {
        // Discard the workers' events: there is nowhere to print them, and they would pile up.
        while self.lock.next().is_some() {}
        let is_released = |file: &ClaimFile| file.kept_info().is_none();
        let released = self.renewed.extract_if(.., |(_, file)| file.as_ref().is_some_and(is_released));
        self.lock.send_to(released.map(|(id, _)| id), ClaimCommand::Leave);
        !self.renewed.is_empty()
    }

    /// Stops renewing the claims without releasing them.
    pub(crate) fn leave(mut self) {
        self.lock.send_to_all(ClaimCommand::Leave);
    }
}
