//! `flock` with a deadline: a process that is frozen in the middle of an operation keeps the lock.
//!
//! The lock is usually free within moments. For a longer wait a thread joins the kernel's queue, which is fair and
//! wakes one waiter at a time: a thousand polling waiters would starve the lock's holder of CPU. The thread outlives a
//! try that times out, and serves the next. Otherwise no try would reach the head of a long queue.

use std::collections::HashMap;
use std::os::fd::OwnedFd;
use std::sync::mpsc::{self, Sender};
use std::time::Duration;
use std::{io, thread};

use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use nix::poll::PollFlags;

use super::key_dir::{DirAccess, Locked, wait};
use super::path::{FileId, KEYS};
use super::resume;
use crate::clock::BootInstant;
use crate::net::cancel::Cancel;
use crate::store::local::layout::state_file::StateFile;
use crate::store::local::url::LocalUrl;
use crate::store::{StoreError, StoreResult};
use crate::{sys, timing};

/// The pauses between non-blocking attempts to lock. Another process's operation takes a fraction of a millisecond.
const PAUSES_US: [u64; 6] = [20, 40, 80, 160, 320, 640];
/// During a longer wait: the first and the longest interval between checks that other processes make progress.
const FIRST_CHECK: Duration = Duration::from_millis(20);
const LONGEST_CHECK: Duration = Duration::from_secs(1);
/// Enough stack for a thread that only calls `flock`, in bytes.
const STACK: usize = 64 * 1024;

/// Where a try gets its lock from the thread. Once the try has given up, sending drops the lock and so releases it.
type Taker = Sender<nix::Result<Locked>>;

/// A thread that waits in the kernel's queue.
pub(in crate::store::local) struct QueuedThread {
    kind: FlockArg,
    /// The thread hands the lock to the last taker that was sent here.
    takers: Sender<Taker>,
    /// Fires when the thread ends.
    done: Cancel,
}

/// At most one thread for each directory.
pub(in crate::store::local) type QueuedThreads = HashMap<FileId, QueuedThread>;

impl QueuedThread {
    fn start(fd: &OwnedFd, kind: FlockArg, taker: Taker) -> io::Result<Self> {
        let fd = fd.try_clone()?;
        let done = Cancel::new()?;
        let (takers, later_takers) = mpsc::channel();
        let notifier = done.clone();
        thread::Builder::new().name("lock".into()).stack_size(STACK).spawn(move || {
            let locked = Flock::lock(fd, kind).map_err(|(_, errno)| errno);
            let _ = later_takers.try_iter().last().unwrap_or(taker).send(locked);
            notifier.fire();
        })?;
        Ok(Self { kind, takers, done })
    }
}

/// Locks the directory `fd`, whose device and inode are `identity`.
pub(super) fn flock(
    url: &LocalUrl,
    mut fd: OwnedFd,
    identity: FileId,
    access: DirAccess,
    deadline: BootInstant,
    cancel: &Cancel,
    queued: &mut QueuedThreads,
) -> StoreResult<Locked> {
    let failed = url.cannot("lock a key's directory");
    let (nonblocking, blocking) = match access {
        DirAccess::Read => (FlockArg::LockSharedNonblock, FlockArg::LockShared),
        DirAccess::Write => (FlockArg::LockExclusiveNonblock, FlockArg::LockExclusive),
    };

    let (taker, result) = mpsc::channel();
    queued.retain(|_, thread| !thread.done.is_fired());
    if let Some(thread) = queued.get(&identity).filter(|thread| thread.kind == blocking) {
        // If the thread has just ended, the loop below starts another.
        let _ = thread.takers.send(taker.clone());
    } else {
        for pause in PAUSES_US.map(Duration::from_micros) {
            match Flock::lock(fd, nonblocking) {
                Err((back, Errno::EWOULDBLOCK | Errno::EINTR)) => fd = back,
                locked => return locked.map_err(|(_, errno)| failed(errno)),
            }
            wait(&[], cancel, deadline.min(BootInstant::now() + pause))?;
        }
    }

    let first_write = StateFile::written_at(&fd);
    let mut last_write = first_write;
    let mut interval = FIRST_CHECK;
    loop {
        let is_queued = queued.get(&identity).is_some_and(|thread| !thread.done.is_fired());
        if let Ok(locked) = result.try_recv() {
            queued.remove(&identity);
            return locked.map_err(failed);
        }
        if !is_queued {
            queued.remove(&identity);
            let thread = QueuedThread::start(&fd, blocking, taker.clone());
            queued.insert(identity, thread.map_err(|error| failed(sys::errno_of(&error)))?);
        }

        let done = &queued[&identity].done;
        wait(&[(done, PollFlags::POLLIN)], cancel, deadline.min(BootInstant::now() + interval))?;
        if done.is_fired() {
            continue;
        }
        let written = StateFile::written_at(&fd);
        if deadline.left().is_zero() {
            return Err(timed_out(url, written != first_write));
        }
        if written == last_write && resume::take_turn(&fd, written.into_iter().flatten().max()) {
            resume::holders_of(identity, || StateFile::written_at(&fd) == written && !done.is_fired());
        }
        last_write = written;
        interval = timing::backoff(interval, LONGEST_CHECK);
    }
}

/// The error of a try that has timed out. `has_moved` is whether others have written the key's state meanwhile.
fn timed_out(url: &LocalUrl, has_moved: bool) -> StoreError {
    if has_moved {
        return url.unavailable("too many runs are using the key at once");
    }
    let why = "another rlock is stuck in the middle of an operation; was it stopped or frozen?";
    url.unavailable(format!("{why} (fuser -v {}/*)", url.quoted(KEYS)))
}
