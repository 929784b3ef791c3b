//! Writes to the store's mirror in a process of its own, which ends when it has nothing left to do.
//!
//! A write to a frozen file system cannot be interrupted. On a thread, it would keep rlock from exiting, and so keep
//! its claims and its caller's pipes open. The process instead outlives rlock, and finishes after the thaw.

use std::os::fd::{AsFd as _, OwnedFd};

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::Pid;

use super::task::MirrorTask;
use super::writer::perform;
use crate::clock::BootInstant;
use crate::job::Retention;
use crate::net::cancel::Cancel;
use crate::net::poll::Abort;
use crate::net::stream::ready;
use crate::store::local::url::LocalUrl;
use crate::sys;
use crate::sys::socket::{message_pair, receive_message, send_message};

/// Runs the writes to the store's mirror in order, in at most one helper process.
#[derive(Default)]
pub(in crate::store::local) struct Copier {
    planned: Vec<MirrorTask>,
    process: Option<CopierProcess>,
    /// Why the last task has failed.
    fault: Option<String>,
    /// Whether a task was dropped because the helper process was too far behind to accept it.
    has_dropped_task: bool,
}

struct CopierProcess {
    pid: Pid,
    socket: OwnedFd,
    started: BootInstant,
    unanswered: usize,
}

impl Copier {
    pub(super) fn plan(&mut self, task: MirrorTask) {
        self.planned.push(task);
    }

    /// Sends the queued writes for the mirror of the store at `url` to the helper process. Returns the instant
    /// since which that process has been busy.
    pub(super) fn submit(&mut self, url: &LocalUrl, retention: Retention) -> BootInstant {
        self.take_answers();
        // Unit tests start no helper process, because the power cut simulation must see each sync.
        if self.process.is_none() && !self.planned.is_empty() && !cfg!(test) {
            self.process = CopierProcess::start(url, retention);
        }
        self.has_dropped_task = false;
        for task in self.planned.drain(..) {
            match &mut self.process {
                Some(process) => self.has_dropped_task |= process.send(&task).is_err(),
                // Run the task inline if the fork failed: a host that is out of processes must still keep its records.
                None => self.fault = perform(&task, url, retention).err(),
            }
        }
        self.process.as_ref().map_or_else(BootInstant::now, |process| process.started)
    }

    /// Waits until all tasks are done. Returns the last task's error message, if it failed.
    pub(super) fn finish(&mut self, cancel: &Cancel, deadline: BootInstant) -> Result<Option<String>, Abort> {
        self.take_answers();
        while let Some(process) = &self.process {
            if !ready(&[(&process.socket, PollFlags::POLLIN)], cancel, deadline)? {
                return Err(Abort::Late);
            }
            self.take_answers();
        }
        if self.has_dropped_task { Err(Abort::Late) } else { Ok(self.fault.take()) }
    }

    /// Reads the helper process's replies without blocking, and ends the process once all tasks are answered.
    fn take_answers(&mut self) {
        while let Some(process) = self.process.as_mut().filter(|process| process.unanswered > 0) {
            let answer = receive_message(&process.socket);
            if answer == Err(Errno::EAGAIN) {
                return;
            }
            let killed = |_| Some("the process that copies it was killed".into());
            self.fault = serde_json::from_slice(&answer.unwrap_or_default()).unwrap_or_else(killed);
            process.unanswered -= 1;
        }
        if let Some(CopierProcess { pid, socket, .. }) = self.process.take() {
            drop(socket);
            // Ignore errors: the main thread may have reaped the process first.
            let _ = waitpid(pid, Some(WaitPidFlag::WUNTRACED));
        }
    }
}

impl CopierProcess {
    fn start(url: &LocalUrl, retention: Retention) -> Option<Self> {
        let (socket, theirs) = message_pair().ok()?;
        let pid = sys::spawn::fork_helper(sys::proc::COPIER_NAME, &theirs, || serve(&theirs, url, retention)).ok()?;
        Some(Self { pid, socket, started: BootInstant::now(), unanswered: 0 })
    }

    fn send(&mut self, task: &MirrorTask) -> nix::Result<()> {
        send_message(&self.socket, &serde_json::to_vec(task).unwrap_or_default())?;
        self.unanswered += 1;
        Ok(())
    }
}

/// The helper process's main loop. Runs every task that was sent, even if the sender has exited.
fn serve(socket: &OwnedFd, url: &LocalUrl, retention: Retention) {
    while matches!(
        poll(&mut [PollFd::new(socket.as_fd(), PollFlags::POLLIN)], PollTimeout::NONE),
        Ok(_) | Err(Errno::EINTR)
    ) {
        let message = match receive_message(socket) {
            // A sender that exits with unread replies causes one `ECONNRESET`, but tasks may still be queued.
            Err(Errno::EAGAIN | Errno::ECONNRESET) => continue,
            message => message.unwrap_or_default(),
        };
        let Ok(task) = serde_json::from_slice::<MirrorTask>(&message) else { return };
        let fault = perform(&task, url, retention).err();
        let _ = send_message(socket, &serde_json::to_vec(&fault).unwrap_or_default());
    }
}
