//! The claims of an `acquire` after their grant. Workers renew them for as long as this value exists.

use std::thread;

use super::members::Members;
use crate::claim::ClaimId;
use crate::clock::BootInstant;
use crate::job::LogEntry;
use crate::key::Key;
use crate::lock::claim_file::ClaimFile;
use crate::lock::handle::LockHandle;
use crate::lock::inherited::ClaimList;
use crate::lock::lease::{Lease, LeaseAction, LeaseConfig, Loss, OnLost};
use crate::lock::member::MemberId;
use crate::lock::message::{ClaimCommand, ClaimEvent};
use crate::store::KeyStatus;
use crate::timing;

pub(crate) struct HeldClaims {
    lock: LockHandle,
    references: ClaimList,
    /// The claims that are still being renewed, each with the local file that shows whether `release` has ended it. The
    /// files are not locked.
    renewed: Vec<(MemberId, Option<ClaimFile>)>,
    /// The lease that ends first.
    lease: Lease,
    /// The claim whose renewal failed last, and why.
    failure: Option<(MemberId, String)>,
}

/// The loss of one of the claims.
pub(crate) struct LostClaim {
    pub(crate) key: Key,
    pub(crate) loss: Loss,
    /// The key's status, if the store has confirmed the loss.
    pub(crate) status: KeyStatus,
    /// The error of the last renewal.
    pub(crate) error: Option<String>,
    /// When the work must get KILL.
    pub(crate) kill_at: BootInstant,
}

impl HeldClaims {
    /// Returns `None` unless every claim holds.
    pub(super) fn new(lock: LockHandle, members: &Members) -> Option<Self> {
        lock.mark_in_use();
        let (ttl, (sent, left)) = lock.ttl().zip(lock.last_renewal())?;
        let config = LeaseConfig { ttl, kill_delay: timing::default_kill_delay(ttl), on_lost: OnLost::Terminate };
        let renewed = members.ids().map(|id| (id, ClaimFile::find(members[id].claim))).collect();
        let lease = Lease::granted(config, sent, left);
        Some(Self { lock, references: members.references(), renewed, lease, failure: None })
    }

    pub(crate) fn references(&self) -> &ClaimList {
        &self.references
    }

    /// Stops renewing the claims that `release` has ended on this host. Returns whether any other claim is left.
    pub(crate) fn drop_released(&mut self) -> bool {
        self.forget(|_, file| file.is_some_and(|file| file.kept_info().is_none()));
        !self.renewed.is_empty()
    }

    fn forget(&mut self, is_released: impl Fn(MemberId, Option<&ClaimFile>) -> bool) {
        for (id, _) in self.renewed.extract_if(.., |(id, file)| is_released(*id, file.as_ref())) {
            self.lock.forget(id, ClaimCommand::Leave);
        }
    }

    /// Reads the workers' events, and returns the loss if a lease is lost or about to end. A release is no loss.
    /// `was_released` says whether the log shows a release of a claim, as from another host.
    pub(crate) fn check(&mut self, was_released: impl Fn(ClaimId, &Key) -> bool) -> Option<LostClaim> {
        // `release` closes the claim's file before it sends its request.
        let is_closed = |file: Option<&ClaimFile>| file.is_some_and(|file| file.info().is_none());
        while let Some(Ok((member, event))) = self.lock.next() {
            match event {
                ClaimEvent::Renewed { sent, left, .. } => self.lease.renewed(sent, left),
                ClaimEvent::NotRenewed(error) => self.failure = Some((member, error)),
                ClaimEvent::Lost(loss, status) => {
                    let (id, key) = self.references.0[member.index()].clone();
                    let status = status.map(|status| *status).unwrap_or_default();
                    self.forget(|other, file| {
                        other == member && (is_closed(file) || status.revocation.is_none() && was_released(id, &key))
                    });
                    if self.renewed.iter().any(|(other, _)| *other == member) {
                        self.lease.lost(loss, BootInstant::now());
                        return Some(LostClaim { key, loss, status, error: None, kill_at: self.kill_at() });
                    }
                }
                _ => {}
            }
        }

        let (LeaseAction::Signal(loss) | LeaseAction::Kill(loss)) = self.lease.due(BootInstant::now())? else {
            return None;
        };
        self.forget(|_, file| is_closed(file));
        let first = self.renewed.first()?.0;
        let (member, error) = self.failure.take().map_or((first, None), |(member, error)| (member, Some(error)));
        let key = self.references.0[member.index()].1.clone();
        Some(LostClaim { key, loss, status: KeyStatus::default(), error, kill_at: self.kill_at() })
    }

    fn kill_at(&self) -> BootInstant {
        self.lease.deadlines().map_or_else(BootInstant::now, |deadlines| deadlines.kill_at)
    }

    /// Whether the store may still keep the keys for these claims.
    pub(crate) fn has_lease(&self) -> bool {
        !self.lease.ends_at().left().is_zero()
    }

    /// Sleeps until `until`, or until [`Self::check`] may have something to do.
    pub(crate) fn sleep(&self, until: BootInstant) {
        self.lock.await_event(self.lease.next_at().map_or(until, |due| due.min(until)));
    }

    /// Discards the workers' events, which would pile up once [`Self::check`] is no longer called.
    pub(crate) fn discard_events(&mut self) {
        while self.lock.next().is_some() {}
    }

    fn files(&self) -> Vec<&ClaimFile> {
        self.renewed.iter().filter_map(|(_, file)| file.as_ref()).collect()
    }

    /// Keeps further runs from adopting the claims. From now on, `release` waits for this process as for an adopter.
    pub(crate) fn bar_adopters(&self) {
        for file in self.files() {
            file.enter();
            // Best effort: no other holder gets a key while a run renews its claim.
            let _ = file.begin_stopping();
        }
    }

    /// Lets the runs that have adopted the claims exit. After a loss, they wait for this in `await_renewer`.
    pub(crate) fn dismiss_adopters(&self) {
        for file in self.files() {
            // Best effort: their wait has a deadline.
            let _ = file.begin_closing();
        }
    }

    /// Releases the claims after a loss, and logs `entry`. If a run that has adopted one outlasts the lease, they are
    /// left to that run instead.
    pub(crate) fn release_lost(mut self, entry: &LogEntry) {
        while !ClaimFile::lock_all(&self.files()) {
            if !self.has_lease() {
                return self.leave();
            }
            thread::sleep(timing::LINGER);
        }
        self.lock.set_log_entry(entry);
        self.lock.give_up(BootInstant::now() + timing::BRIEF_RELEASE);
        self.files().into_iter().for_each(ClaimFile::finish_closing);
    }

    /// Stops renewing the claims without releasing them.
    pub(crate) fn leave(mut self) {
        self.lock.send_to_all(ClaimCommand::Leave);
    }
}
