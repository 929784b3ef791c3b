//! Single keystrokes from the terminal, for `--watch`.

use std::fs::File;
use std::io::Read as _;

use nix::sys::termios::{LocalFlags, SetArg, SpecialCharacterIndices, Termios, tcgetattr, tcsetattr};

use super::terminal::{is_foreground, open_terminal};

/// The terminal's input. Its modes are changed by the first [`Keyboard::listen`], and restored on drop.
#[derive(Default)]
pub(crate) struct Keyboard {
    /// The terminal, and its modes before the change.
    changed: Option<(File, Termios)>,
}

impl Keyboard {
    /// Makes keystrokes arrive at once and without echo. Returns what to poll for them; `None` in the background.
    pub(crate) fn listen(&mut self) -> Option<&File> {
        if self.changed.is_none() {
            let file = open_terminal().filter(is_foreground)?;
            let modes = tcgetattr(&file).ok()?;
            self.changed = Some((file, modes));
        }
        let (file, modes) = self.changed.as_ref().filter(|(file, _)| is_foreground(file))?;
        // Set the modes on every call, because a shell sets its own while this process is stopped.
        let mut modes = modes.clone();
        modes.local_flags -= LocalFlags::ICANON | LocalFlags::ECHO;
        modes.control_chars[SpecialCharacterIndices::VMIN as usize] = 1;
        tcsetattr(file, SetArg::TCSANOW, &modes).ok().map(|()| file)
    }

    /// Reads what has been typed, and returns whether it has a `q`.
    pub(crate) fn wants_to_quit(&self) -> bool {
        let Some((file, _)) = self.changed.as_ref().filter(|(file, _)| is_foreground(file)) else { return false };
        // One byte at a time, so that what is typed after the `q` is left for the shell.
        let mut key = [0];
        while matches!((&*file).read(&mut key), Ok(1)) {
            if key[0].eq_ignore_ascii_case(&b'q') {
                return true;
            }
        }
        false
    }
}

impl Drop for Keyboard {
    fn drop(&mut self) {
        if let Some((file, modes)) = self.changed.as_ref().filter(|(file, _)| is_foreground(file)) {
            // A terminal that has hung up needs no restoring.
            let _ = tcsetattr(file, SetArg::TCSANOW, modes);
        }
    }
}
