//! The trace of the command: its start, its end, and the signals that rlock sends to it.

use std::cell::Cell;
use std::fmt::Display;

use nix::unistd::Pid;

use crate::child::{ChildStatus, Program};
use crate::keeper::KeeperEvent;
use crate::sys::proc::Stat;
use crate::{signal, sys, trace};

/// The target of a signal to the whole process tree.
pub(super) const TREE: &str = "the command's processes";
const TREE_BY_KEEPER: &str = "the command's processes, from the process that guards them";

pub(super) struct CommandTrace {
    /// The program's name without its directory; `None` for `hold`, which starts no program.
    name: Option<String>,
    /// The signal that the keeper sends if rlock does not stop the command in time.
    keepers_signal: i32,
    /// The signals that rlock or its keeper has sent, one [`sys::bit`] each.
    sent: Cell<u64>,
    is_running: Cell<bool>,
}

impl CommandTrace {
    pub(super) fn new(program: &Program, keepers_signal: i32) -> Self {
        let name = program.path().file_name().map(|name| name.to_string_lossy().into_owned());
        Self { name, keepers_signal, sent: Cell::new(0), is_running: Cell::new(false) }
    }

    pub(super) fn on_event(&self, event: &KeeperEvent) {
        match *event {
            KeeperEvent::Started { pid } => {
                self.is_running.set(true);
                self.step(|name| format!("started {name}, pid {pid}"));
            }
            KeeperEvent::Stopped { signal } => {
                self.step(|name| format!("{name} was suspended by {}", signal::name(signal)));
            }
            KeeperEvent::Continued => self.step(|name| format!("{name} was resumed")),
            KeeperEvent::Ended(status) => self.on_ended(status),
            KeeperEvent::Signalled { .. } => self.on_sent(self.keepers_signal, TREE_BY_KEEPER),
            KeeperEvent::Killed { .. } => self.on_sent(libc::SIGKILL, TREE_BY_KEEPER),
            KeeperEvent::NotStarted(_) | KeeperEvent::Pause(_) | KeeperEvent::Gone => {}
        }
    }

    pub(super) fn on_sent(&self, number: i32, target: impl Display) {
        self.sent.set(self.sent.get() | sys::bit(number));
        trace::step(|| format!("sent {} to {target}", signal::name(number)));
    }

    /// Traces the end of the process `first` if it is dead. After a kill, rlock does not wait for the keeper's event.
    pub(super) fn check_end(&self, first: Pid) {
        let Some(stat) = trace::is_on().then(|| Stat::of(first)).flatten().filter(Stat::is_dead) else { return };
        match stat.exit_status {
            // The kernel also shows 0 in place of a status that it hides.
            0 => self.step(|name| format!("{name} has ended")),
            status if libc::WIFSIGNALED(status) => self.on_ended(ChildStatus::Signal(libc::WTERMSIG(status))),
            status => self.on_ended(ChildStatus::Code(libc::WEXITSTATUS(status))),
        }
        self.is_running.set(false);
    }

    fn on_ended(&self, status: ChildStatus) {
        self.step(|name| match status {
            ChildStatus::Code(code) => format!("{name} exited with {code}"),
            ChildStatus::Signal(number) => {
                let sender = if self.sent.get() & sys::bit(number) == 0 { "rlock did not send" } else { "rlock sent" };
                format!("{name} was killed by {}, which {sender}", signal::name(number))
            }
        });
        self.is_running.set(false);
    }

    fn step(&self, text: impl FnOnce(&str) -> String) {
        if let Some(name) = self.name.as_ref().filter(|_| self.is_running.get()) {
            trace::step(|| text(name));
        }
    }
}
