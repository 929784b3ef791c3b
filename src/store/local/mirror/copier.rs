//! Writes to the mirror in a process of its own, which ends when it has nothing left to do.
//!
//! A write to a frozen file system cannot be interrupted. On a thread, it would keep rlock from exiting, and so keep
//! its claims and its caller's pipes open. The process instead outlives rlock, and finishes after the thaw.

use std::os::fd::{AsFd as _, OwnedFd};

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::Pid;

use super::task::Task;
use super::writer::perform;
use crate::clock::BootInstant;
use crate::history::Retention;
use crate::net::cancel::Cancel;
use crate::net::poll::Abort;
use crate::net::stream::ready;
use crate::store::local::url::LocalUrl;
use crate::sys;
use crate::sys::socket::{message_pair, receive_message, send_message};

/// Does tasks in their order. It has at most one process.
#[derive(Default)]
pub(in crate::store::local) struct Copier {
    planned: Vec<Task>,
    process: Option<Process>,
    /// Why the last task has failed.
    fault: Option<String>,
    /// The process was too far behind to take the last tasks.
    has_dropped_task: bool,
}

struct Process {
    pid: Pid,
    socket: OwnedFd,
    started: BootInstant,
    unanswered: usize,
}

impl Copier {
    pub(super) fn plan(&mut self, task: Task) {
        self.planned.push(task);
    }

    /// Passes on the planned tasks for the store at `url`. Returns since when the copier has been busy.
    pub(super) fn submit(&mut self, url: &LocalUrl, retention: Retention) -> BootInstant {
        self.take_answers();
        // The simulated power cuts must see each sync.
        if self.process.is_none() && !self.planned.is_empty() && !cfg!(test) {
            self.process = Process::start(url, retention);
        }
        self.has_dropped_task = false;
        for task in self.planned.drain(..) {
            match &mut self.process {
                Some(process) => self.has_dropped_task |= process.send(&task).is_err(),
                // A host that is out of processes must still keep its records.
                None => self.fault = perform(&task, url, retention).err(),
            }
        }
        self.process.as_ref().map_or_else(BootInstant::now, |process| process.started)
    }

    /// Waits until all tasks are done. Returns why the last has failed, if it has.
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

    /// Reads the answers that have come, and ends the process after its last.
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
        if let Some(Process { pid, socket, .. }) = self.process.take() {
            drop(socket);
            // This fails if the main thread has reaped it first.
            let _ = waitpid(pid, Some(WaitPidFlag::WUNTRACED));
        }
    }
}

impl Process {
    fn start(url: &LocalUrl, retention: Retention) -> Option<Self> {
        let (socket, theirs) = message_pair().ok()?;
        let pid = sys::spawn::fork_helper(c"rlock-copy", &theirs, || serve(&theirs, url, retention)).ok()?;
        Some(Self { pid, socket, started: BootInstant::now(), unanswered: 0 })
    }

    fn send(&mut self, task: &Task) -> nix::Result<()> {
        send_message(&self.socket, &serde_json::to_vec(task).unwrap_or_default())?;
        self.unanswered += 1;
        Ok(())
    }
}

/// Does all tasks that were sent, even if their sender is gone.
fn serve(socket: &OwnedFd, url: &LocalUrl, retention: Retention) {
    while matches!(
        poll(&mut [PollFd::new(socket.as_fd(), PollFlags::POLLIN)], PollTimeout::NONE),
        Ok(_) | Err(Errno::EINTR)
    ) {
        let message = match receive_message(socket) {
            // A sender that has left answers unread causes one reset.
            Err(Errno::EAGAIN | Errno::ECONNRESET) => continue,
            message => message.unwrap_or_default(),
        };
        let Ok(task) = serde_json::from_slice::<Task>(&message) else { return };
        let fault = perform(&task, url, retention).err();
        let _ = send_message(socket, &serde_json::to_vec(&fault).unwrap_or_default());
    }
}
