//! Waits for wake-ups, and for the death of the claims ahead.

pub(super) mod fifo;

use std::collections::VecDeque;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::Duration;

use nix::poll::PollFlags;

use self::fifo::{ClaimLiveness, Fifos, OwnFifo, is_ready, is_unlinked};
use super::claim_state::ClaimState;
use super::client::key_dir::{self, KeyDir};
use super::{Local, RECHECK};
use crate::claim::ClaimId;
use crate::clock::BootInstant;
use crate::key::Key;
use crate::net::poll::Woken;
use crate::store::StoreResult;
use crate::timing;

/// Each position in the queue adds this to the time between a waiter's requests,
/// so that a long queue does not hog the directory lock.
const REFRESH_PER_POSITION: Duration = Duration::from_millis(20);
/// The longest time between a waiter's requests. It leaves time for the request itself within the 10 s after which a
/// silent waiter is dropped.
const LONGEST_REFRESH: Duration = Duration::from_secs(6);

impl Local {
    /// Creates the claim's FIFO, and returns the descriptor that keeps the claim alive.
    pub(super) fn create_fifo(&mut self, id: ClaimId) -> Option<BorrowedFd<'_>> {
        // The first acquire request will report any problem with the directory.
        let root = self.root(true).ok()??;
        let claim = self.claim_state_mut(id);
        claim.fifo = OwnFifo::create(&root, id).ok().or(claim.fifo.take());
        claim.hint.is_owner = claim.fifo.is_some();
        claim.fifo.as_ref().map(|fifo| fifo.0.as_fd())
    }

    /// Opens the FIFO of an adopted claim, to keep that claim alive too.
    pub(super) fn join_fifo(&mut self, id: ClaimId) -> Option<BorrowedFd<'_>> {
        let fd = Fifos::new(&self.root(false).ok()??).join(id)?;
        Some(OwnedFd::as_fd(self.claim_state_mut(id).joined.insert(fd)))
    }

    /// Blocks until one of these claims is woken, and returns its id. Returns `None` at `until`.
    pub(super) fn await_wake_up(
        &mut self,
        claims: &[(&Key, ClaimId)],
        until: BootInstant,
    ) -> StoreResult<Option<ClaimId>> {
        self.pending.retain(|pending| claims.iter().any(|(_, id)| id == pending));
        if self.pending.is_empty() {
            self.pending = self.listen(claims, until)?;
        }
        let woken = self.pending.pop_front();
        if let Some(fifo) = woken.and_then(|id| self.claim_state(id)?.fifo.as_ref()) {
            fifo.drain();
        } else {
            self.root = None;
        }
        Ok(woken)
    }

    /// Blocks until some of `claims` should check their key, or until `until`. Returns every claim that is due: a claim
    /// whose FIFO was deleted is due every time, and must not starve the others.
    fn listen(&mut self, claims: &[(&Key, ClaimId)], until: BootInstant) -> StoreResult<VecDeque<ClaimId>> {
        let fifos = self.root(false)?.as_ref().map(Fifos::new);
        let mut fds = Vec::new();
        let mut watched = Vec::new();
        for (id, claim) in claims.iter().filter_map(|(_, id)| Some((*id, self.claim_state(*id)?))) {
            fds.extend(claim.fifo.as_ref().map(|fifo| (id, fifo.0.as_fd())));
            for ahead in &claim.watched {
                match fifos.as_ref().map_or(ClaimLiveness::Unknown, |fifos| fifos.liveness(*ahead)) {
                    ClaimLiveness::Dead => return Ok([id].into()),
                    ClaimLiveness::Alive(fd) => watched.push((id, fd)),
                    ClaimLiveness::Unknown => {}
                }
            }
        }
        drop(fifos);
        // The write end of a FIFO is never readable; it reports an error once the last reader is gone.
        fds.extend(watched.iter().map(|(id, fd)| (*id, fd.as_fd())));
        let polled: Vec<_> = fds.iter().map(|(_, fd)| (fd as &dyn AsFd, PollFlags::POLLIN)).collect();
        let is_woken = |id| fds.iter().any(|(owner, fd)| *owner == id && is_ready(*fd));
        loop {
            let is_any = key_dir::wait(&polled, &self.cancel, until.min(BootInstant::now() + RECHECK))? == Woken::Ready;
            if is_any && let [(_, id)] = claims {
                return Ok([*id].into());
            }
            let due = claims.iter().filter(|(key, id)| is_woken(*id) || !self.can_be_woken(key, *id));
            let due: VecDeque<_> = due.map(|(_, id)| *id).collect();
            if !due.is_empty() || until.left().is_zero() {
                return Ok(due);
            }
        }
    }

    /// Whether other processes can still find the claim's FIFO, and the key's directory has not been replaced.
    fn can_be_woken(&self, key: &Key, id: ClaimId) -> bool {
        let Some(ClaimState { fifo: Some(fifo), directory, .. }) = self.claim_state(id) else { return false };
        let current = || KeyDir::identity_of(self.root.as_ref().filter(|root| root.is_at(&self.url))?, key);
        !is_unlinked(&fifo.0) && (directory.is_none() || current() == *directory)
    }
}

/// Returns how long the waiter at `position` sleeps between requests. Only the first waiter wakes when the next lease
/// expires, after `lapse`: the others learn of deaths from the kernel.
pub(super) fn refresh_interval(position: usize, next_expiry: Option<Duration>) -> Duration {
    let behind = u32::try_from(position.saturating_sub(1)).unwrap_or(u32::MAX);
    let refresh = (timing::REFRESH + REFRESH_PER_POSITION.saturating_mul(behind)).min(LONGEST_REFRESH);
    match next_expiry {
        Some(next_expiry) if behind == 0 => next_expiry.min(refresh),
        _ => refresh,
    }
}
