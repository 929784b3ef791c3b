//! One FIFO per claim, which shows whether the claim's processes are alive and wakes them.
//!
//! rlock opens the FIFO read-write and shares it with its keeper; the kernel closes it when both are gone, however they
//! exit. Other processes open it for writing: the open fails if no reader remains, `poll` reports an error when the
//! last reader exits, and writing a byte wakes the owner. So nothing busy-waits and no pid is ever trusted. A file lock
//! would also report the death, but only to a thread that blocks on it.

use std::cell::{OnceCell, RefCell};
use std::collections::BTreeSet;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::sync::Arc;

use nix::errno::Errno;
use nix::fcntl::{AtFlags, OFlag};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::stat::{fstat, fstatat};
use nix::unistd::{UnlinkatFlags, read, unlinkat, write};

use crate::claim::ClaimId;
use crate::store::local::client::path::{CLAIMS, is_stale, names_in};
use crate::store::local::client::root::Root;

/// The state of a claim's processes according to the kernel.
pub(in crate::store::local) enum ClaimLiveness {
    Dead,
    /// At least one process is alive. `poll` reports an error on the descriptor when the last one exits.
    Alive(OwnedFd),
    /// The claim never had a FIFO, or it was deleted.
    /// The claim counts as alive until its lease or its place in the queue expires.
    Unknown,
}

/// A claim's FIFO, as opened by the process that made the claim. It shows the claim to be alive and receives wake-ups.
pub(in crate::store::local) struct OwnFifo(pub(in crate::store::local) OwnedFd);

impl OwnFifo {
    pub(in crate::store::local) fn create(root: &Root, id: ClaimId) -> nix::Result<Self> {
        root.sharing.create_fifo(&root.create_dir(CLAIMS)?, &id.to_string()).map(Self)
    }

    /// Discards the wake-ups received so far.
    pub(in crate::store::local) fn drain(&self) {
        while let Ok(64) = read(&self.0, &mut [0; 64]) {}
    }
}

pub(in crate::store::local) fn is_unlinked(fifo: &OwnedFd) -> bool {
    fstat(fifo).is_ok_and(|stat| stat.st_nlink == 0)
}

/// Whether a descriptor is readable or has an error. Never blocks.
pub(super) fn is_ready(fd: BorrowedFd<'_>) -> bool {
    matches!(poll(&mut [PollFd::new(fd, PollFlags::POLLIN)], PollTimeout::ZERO), Ok(1..))
}

/// The FIFOs of all claims, for the length of one operation.
pub(in crate::store::local) struct Fifos {
    root: Arc<Root>,
    /// The directory of the FIFOs, opened on first use. An acquire request for a free key never needs it.
    dir: OnceCell<OwnedFd>,
    /// The claims that were not found dead, so that each is checked once. If a claim dies during the operation, the
    /// waiter behind it is still woken.
    alive: RefCell<BTreeSet<ClaimId>>,
}

impl Fifos {
    pub(in crate::store::local) fn new(root: &Arc<Root>) -> Self {
        Self { root: Arc::clone(root), dir: OnceCell::new(), alive: RefCell::default() }
    }

    fn dir(&self) -> Option<&OwnedFd> {
        // Do not cache a failure: a descriptor may be free by the time of the wake-up.
        self.dir.get().or_else(|| self.root.dir(CLAIMS).ok().map(|fd| self.dir.get_or_init(|| fd)))
    }

    /// Treats claim `id` as alive without a system call. For a claim whose FIFO this process has open.
    pub(in crate::store::local) fn assume_alive(&self, id: Option<ClaimId>) {
        self.alive.borrow_mut().extend(id);
    }

    pub(in crate::store::local) fn liveness(&self, id: ClaimId) -> ClaimLiveness {
        match self.dir().map(|dir| self.root.sharing.open_fifo(dir, &id.to_string(), OFlag::O_WRONLY)) {
            Some(Ok(fd)) => ClaimLiveness::Alive(fd),
            Some(Err(Errno::ENXIO)) => ClaimLiveness::Dead,
            _ => ClaimLiveness::Unknown,
        }
    }

    pub(in crate::store::local) fn is_alive(&self, id: ClaimId) -> bool {
        matches!(self.liveness(id), ClaimLiveness::Alive(_))
    }

    pub(in crate::store::local) fn is_dead(&self, id: ClaimId) -> bool {
        let is_dead = !self.alive.borrow().contains(&id) && matches!(self.liveness(id), ClaimLiveness::Dead);
        if !is_dead {
            self.assume_alive(Some(id));
        }
        is_dead
    }

    /// Whether the claim certainly has no FIFO. [`ClaimLiveness::Unknown`] may only mean a lack of descriptors.
    pub(in crate::store::local) fn is_missing(&self, id: ClaimId) -> bool {
        fstatat(&self.root.fd, format!("{CLAIMS}/{id}").as_str(), AtFlags::AT_SYMLINK_NOFOLLOW) == Err(Errno::ENOENT)
    }

    /// Opens a claim's FIFO, so that this process also keeps the claim alive. Returns `None` if the claim is dead.
    pub(in crate::store::local) fn join(&self, id: ClaimId) -> Option<OwnedFd> {
        let dir = self.dir()?;
        if self.is_dead(id) {
            return None;
        }
        self.root.sharing.open_fifo(dir, &id.to_string(), OFlag::O_RDWR).ok()
    }

    /// Wakes the process that made claim `id`, by writing to the claim's FIFO.
    pub(in crate::store::local) fn wake(&self, id: ClaimId) {
        if let ClaimLiveness::Alive(fd) = self.liveness(id) {
            // If the FIFO is full, a wake-up is already pending.
            let _ = write(fd, b"!");
        }
    }

    /// Removes the FIFOs of claims that have ended.
    pub(in crate::store::local) fn remove(&self, ids: impl IntoIterator<Item = ClaimId>) {
        for id in ids {
            let Some(dir) = self.dir() else { return };
            // Ignore errors: a claim that outlives its process, as with `rlock acquire`, has a FIFO only while it
            // waits.
            let _ = unlinkat(dir, id.to_string().as_str(), UnlinkatFlags::NoRemoveDir);
        }
    }

    /// Removes the FIFOs of processes that were killed before their first acquire request or after their lease had
    /// expired, except for those of the `listed` holders.
    pub(in crate::store::local) fn sweep(&self, listed: &BTreeSet<ClaimId>) {
        let Some(dir) = self.dir() else { return };
        let stale = names_in(dir, ".").unwrap_or_default().into_iter().filter(|name| is_stale(dir, name));
        let ids = stale.filter_map(|name| ClaimId::parse(&name));
        self.remove(ids.filter(|id| !listed.contains(id) && self.is_dead(*id)));
    }
}
