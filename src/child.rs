//! The command: its lookup in PATH, its exit status, and its process tree.

mod lookup;
pub(crate) mod mark;
pub(crate) mod pipes;
pub(crate) mod script_stderr;
pub(crate) mod shell_line;
mod shell_parser;
pub(crate) mod shell_syntax;
mod tree;

use std::ffi::{OsStr, OsString};
use std::io::Read as _;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, io};

use nix::unistd::{AccessFlags, access};
use serde::{Deserialize, Serialize};

use crate::exit::{Error, ExitKind};
use crate::file::{open_regular, read_within};

pub use tree::daemons::BackgroundProcess;
pub(crate) use tree::daemons::{Census, CommandStart};
pub(crate) use tree::family::{Family, Process, is_shell_name};
pub use tree::freeze::{BlockReason, FreezeStatus, Freezer, PauseBlocker};
pub(crate) use tree::script::{Script, ScriptOrigin};
pub(crate) use tree::services::StoppedServices;
pub(crate) use tree::survey::remote_client;
pub(crate) use tree::{HIDDEN, signal};
pub use tree::{SurvivalReason, Survivor, Tree};

const SHELL: &str = "/bin/sh";

/// The C library's search path if PATH is unset.
const DEFAULT_PATH: &str = "/bin:/usr/bin";

/// How many bytes of a script the kernel reads to find its interpreter.
const LONGEST_FIRST_LINE: u64 = 256;

/// The timeout for reading a script's `#!` line after a failed start.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(2);

const WINDOWS_LINE_ENDS: &str = "its first line ends in a carriage return (\\r), as on Windows; save it with LF line \
                                 ends, or convert it with dos2unix";

/// How a process ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChildStatus {
    /// The process exited with this code, 0 to 255.
    Code(i32),
    /// The process was killed by this signal.
    Signal(i32),
}

/// A command that was found and can probably be run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Program {
    path: PathBuf,
    argv: Vec<OsString>,
}

impl Program {
    /// Looks up the first argument as execvp(3) would. The others are passed on verbatim.
    pub fn find(argv: Vec<OsString>) -> Result<Self, Error> {
        let name = argv.first().map(OsString::as_os_str).unwrap_or_default();
        let path = lookup::find_in(name, &env::var_os("PATH").unwrap_or_else(|| DEFAULT_PATH.into()))?;
        Ok(Self { path, argv })
    }

    /// Returns the command `/bin/sh -c text`.
    pub fn shell(text: OsString) -> Result<Self, Error> {
        Self::find(vec![SHELL.into(), "-c".into(), text])
    }

    /// Returns the command `shell -c text`. The default shell is `/bin/sh`.
    pub(crate) fn in_shell(shell: Option<&Path>, text: OsString) -> Result<Self, Error> {
        match shell {
            Some(shell) => Self::find(vec![shell.into(), "-c".into(), text]),
            None => Self::shell(text),
        }
    }

    /// Returns an empty placeholder for `hold`, which starts no command.
    pub(crate) fn none() -> Self {
        Self { path: PathBuf::new(), argv: Vec::new() }
    }

    /// Returns `LINE` if the command has the form `SHELL -c LINE`.
    fn shell_line(&self) -> Option<&OsStr> {
        let [shell, option, line] = &self.argv[..] else { return None };
        (shell.as_bytes().ends_with(b"sh") && option == "-c").then_some(line)
    }

    /// The file to execute.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The arguments, starting with the command's name.
    pub fn argv(&self) -> &[OsString] {
        &self.argv
    }

    /// Returns a warning for a failed command that is a script with CRLF line endings, or a shell line that begins with
    /// such a script. The errors that `env` and the shell print do not show this cause.
    pub(crate) fn line_end_warning(&self) -> Option<String> {
        let script = match self.shell_line() {
            Some(line) => Self::find(vec![shell_line::program_in(line)?.into()]).ok()?.path,
            None => self.path.clone(),
        };
        let why = format!("`{}` may have failed because {WINDOWS_LINE_ENDS}", script.display());
        has_windows_line_ends(&script).then_some(why)
    }

    /// Fails if the command is a shell line that begins with a program which does not exist.
    pub(crate) fn check_line(&self) -> Result<(), Error> {
        match self.shell_line().and_then(shell_line::leading_program) {
            Some(name) => Self::find(vec![name.into()]).map(drop),
            None => Ok(()),
        }
    }

    /// Fails as the start would if the command is a script whose interpreter cannot be run.
    pub(crate) fn check_interpreter(&self) -> Result<(), Error> {
        let script = self.path.clone();
        let obstacle = move || {
            let line = interpreter_line(&script)?;
            let name = line.split(|byte| b" \t".contains(byte)).find(|word| !word.is_empty())?;
            access(OsStr::from_bytes(name), AccessFlags::X_OK).err()
        };
        read_within(SCRIPT_TIMEOUT, obstacle).flatten().map_or(Ok(()), |errno| Err(self.not_started(errno as i32)))
    }

    /// The error for a fork or exec that failed with `errno`.
    pub fn not_started(&self, errno: i32) -> Error {
        let path = self.path.display();
        let reason = io::Error::from_raw_os_error(errno);
        // Read the script with a timeout, so that a hung file system cannot delay the release of the lock.
        let script = self.path.clone();
        let is_from_windows =
            errno == libc::ENOENT && read_within(SCRIPT_TIMEOUT, move || has_windows_line_ends(&script)) == Some(true);
        match errno {
            libc::ENOENT if is_from_windows => {
                ExitKind::NotFound.error(format!("`{path}` cannot be run: {WINDOWS_LINE_ENDS}"))
            }
            libc::ENOENT => ExitKind::NotFound.error(format!(
                "`{path}` cannot be run: it is gone, or the interpreter that its first line names does not exist"
            )),
            libc::EAGAIN | libc::ENOMEM | libc::EMFILE | libc::ENFILE | libc::ESRCH => {
                ExitKind::Os.error(format!("cannot start a process for `{path}`: {reason}"))
            }
            _ => ExitKind::CannotRun.error(format!("`{path}` cannot be run: {reason}")),
        }
    }
}

/// Whether the file is a script whose `#!` line ends in a carriage return, which the kernel takes for part of a word.
fn has_windows_line_ends(script: &Path) -> bool {
    interpreter_line(script).is_some_and(|line| line.ends_with(b"\r"))
}

/// What follows the `#!` in the first line of a script.
fn interpreter_line(script: &Path) -> Option<Vec<u8>> {
    let mut head = Vec::new();
    open_regular(script).and_then(|file| file.take(LONGEST_FIRST_LINE).read_to_end(&mut head)).ok()?;
    Some(head.split(|byte| *byte == b'\n').next()?.strip_prefix(b"#!")?.to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shell_gets_its_text_as_one_argument() {
        let program = Program::shell("echo 'a b'; exit 3".into()).unwrap();
        assert_eq!(program.argv(), ["/bin/sh", "-c", "echo 'a b'; exit 3"]);
    }

    #[test]
    fn a_failed_start_has_the_code_that_env_gives() {
        let program = Program::shell("true".into()).unwrap();
        assert_eq!(program.not_started(libc::ENOENT).code.number(), 127);
        assert_eq!(program.not_started(libc::ENOEXEC).code.number(), 126);
        assert_eq!(program.not_started(libc::E2BIG).code.number(), 126);
        assert_eq!(program.not_started(libc::EAGAIN).code.number(), 71);
    }
}
