//! Restores the terminal, which a killed program leaves in whatever mode it had set.

use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::fd::AsFd;
use std::os::unix::fs::OpenOptionsExt as _;

use nix::fcntl::OFlag;
use nix::sys::termios::{LocalFlags, SetArg, Termios, tcgetattr, tcsetattr};
use nix::unistd::{getpgrp, tcgetpgrp};

/// Leaves the alternate screen, saving the cursor first so that it stays put if that screen was not active. Then shows
/// the cursor and turns off application keys, mouse and focus reporting, bracketed paste and colours.
const LEAVE: &str = "\x1b7\x1b[?1049l\x1b[?25h\x1b[?1l\x1b>\
     \x1b[?1000l\x1b[?1002l\x1b[?1003l\x1b[?1005l\x1b[?1006l\x1b[?1015l\x1b[?1004l\x1b[?2004l\x1b[0m";

/// The controlling terminal and a snapshot of its modes.
pub struct Terminal {
    file: File,
    modes: Termios,
}

impl Terminal {
    /// Takes the snapshot; `None` without a terminal or in the background.
    pub fn now() -> Option<Self> {
        let file = open_terminal().filter(is_foreground)?;
        let modes = tcgetattr(&file).ok()?;
        Some(Self { file, modes })
    }

    /// Whether the modes have changed and rlock is still in the foreground.
    pub fn is_changed(&self) -> bool {
        is_foreground(&self.file) && tcgetattr(&self.file).is_ok_and(|modes| modes != self.modes)
    }

    /// Undoes the settings of a full-screen program.
    pub fn restore(&self) {
        if !self.is_changed() {
            return;
        }
        // A terminal that has hung up needs no restoring.
        let _ = tcsetattr(&self.file, SetArg::TCSANOW, &self.modes);
        if has_escapes() {
            let _ = (&self.file).write_all(LEAVE.as_bytes());
        }
    }
}

/// A snapshot of the modes of the terminal on stderr. It is empty without a terminal, and in the background, where the
/// modes are those of the shell's prompt.
pub(super) struct StderrModes(Option<Termios>);

impl StderrModes {
    pub(super) fn now() -> Self {
        Self(is_foreground(&io::stderr()).then(|| tcgetattr(io::stderr()).ok()).flatten())
    }

    /// Whether rlock is in the foreground, and a program such as an editor has changed the modes. Without a snapshot to
    /// compare with, as after `fg`, that is assumed while line editing is off.
    pub(super) fn are_changed(&self) -> bool {
        match (&self.0, Self::now().0) {
            (_, None) => false,
            (Some(before), Some(now)) => now != *before,
            (None, Some(now)) => !now.local_flags.contains(LocalFlags::ICANON),
        }
    }
}

/// Opens the controlling terminal in non-blocking mode.
pub(super) fn open_terminal() -> Option<File> {
    let flags = (OFlag::O_NOCTTY | OFlag::O_NONBLOCK).bits();
    OpenOptions::new().read(true).write(true).custom_flags(flags).open("/dev/tty").ok()
}

pub(super) fn is_foreground(file: &impl AsFd) -> bool {
    tcgetpgrp(file).is_ok_and(|front| front == getpgrp())
}

/// Whether `TERM` names a terminal that understands escape sequences.
pub(super) fn has_escapes() -> bool {
    let named = std::env::var_os("TERM").unwrap_or_default();
    !named.is_empty() && named != "dumb"
}
