//! The terminal's alternate screen, for `--watch`.

use std::io::{self, IsTerminal as _};

use nix::unistd::{getpgrp, tcgetpgrp};

use super::print;
use super::terminal::has_escapes;
use crate::exit::Error;
use crate::text::fitted;

/// The alternate screen on stdout. It is entered by the first drawing, and left on drop.
#[derive(Default)]
pub struct Screen {
    is_entered: bool,
}

impl Screen {
    /// Whether stdout is a terminal that understands escape sequences.
    pub fn is_available() -> bool {
        io::stdout().is_terminal() && has_escapes()
    }

    /// The terminal's columns and lines.
    pub fn size() -> (usize, usize) {
        terminal_size::terminal_size_of(io::stdout())
            .map_or((80, 24), |(width, height)| (width.0.into(), height.0.into()))
    }

    /// The columns of stdout; `None` unless it is a terminal.
    pub(crate) fn width() -> Option<usize> {
        io::stdout().is_terminal().then(|| Self::size().0)
    }

    /// Shows as much of `text` as fits. A background job draws nothing. Fails if the terminal is gone.
    pub fn draw(&mut self, text: &str) -> Result<(), Error> {
        if tcgetpgrp(io::stdout()).is_ok_and(|front| front != getpgrp()) {
            return Ok(());
        }
        let (width, height) = Self::size();
        let mut lines: Vec<String> = text.lines().map(Into::into).collect();
        if lines.len() > height {
            lines[height - 1] = format!("… and {} more lines", lines.len() - height + 1);
        }
        lines.resize(height, String::new());
        // Switch screens and hide the cursor; then go home and replace line by line, which does not flicker.
        let enter = if self.is_entered { "" } else { "\x1b[?1049h\x1b[?25l" };
        self.is_entered = true;
        let lines: Vec<_> = lines.iter().map(|line| format!("\x1b[K{}", fitted(line, width))).collect();
        print(&format!("{enter}\x1b[H{}", lines.join("\r\n")))
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        if self.is_entered {
            // A terminal that has hung up needs no restoring.
            let _ = print("\x1b[?25h\x1b[?1049l");
        }
    }
}
