//! Runs `--password-command` for each login. No message repeats the command or anything that it printed.

use std::ffi::OsString;
use std::io::{self, ErrorKind, Read as _};
use std::process::{ChildStdout, Command, Stdio};
use std::time::Duration;

use nix::poll::PollFlags;

use super::cancel::Cancel;
use super::loader::{LoadFailure, Loader};
use super::poll::{self, Abort, Woken};
use crate::clock::BootInstant;
use crate::file::{LONGEST_PASSWORD, LoadError, without_blank_lines};
use crate::text::short;
use crate::{sys, trace};

/// A shell script that runs the line in `$1` and prints its exit code between two [`SEPARATOR`]s, because rlock's main
/// thread reaps every child. When stdin closes, at the timeout or at rlock's death, it kills its process group.
const WRAPPER: &str = r#"{ /bin/sh -c "$1"; printf '\036%d\036' "$?"; } </dev/null &
exec >/dev/null
read -r _
kill -9 "-$$""#;
const SEPARATOR: u8 = 0o36;
/// The most bytes that the shell script around `--password-command` appends to the output: the exit code and its two
/// separators.
const LONGEST_EXIT_CODE: usize = 5;
const SUBJECT: &str = "the password command";
const BY_HAND: &str = "run it manually to see why";

/// A shell line that prints a password.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct PasswordCommand {
    pub(crate) line: OsString,
    /// The timeout after which the command is killed.
    pub(crate) limit: Duration,
}

impl std::fmt::Debug for PasswordCommand {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("PasswordCommand")
    }
}

/// Runs the password command for each login, on a thread, since it may take longer than one try of a request.
pub(crate) struct PasswordFetcher {
    command: PasswordCommand,
    loader: Loader<String>,
    last_used: Option<String>,
    /// A password that this client's server has refused. It may still suit other servers.
    refused: Option<String>,
}

impl PasswordFetcher {
    pub(crate) fn new(command: PasswordCommand, cancel: &Cancel) -> Self {
        let loader = Loader::new("password", &command.line.to_string_lossy(), cancel);
        Self { command, loader, last_used: None, refused: None }
    }

    /// Returns a new password, or the last good password if the command is slow or fails. The error is `InvalidInput`
    /// or `QuotaExceeded` if the command fails, `TimedOut` at `deadline`, or a cancellation.
    pub(crate) fn password(&mut self, deadline: BootInstant) -> io::Result<String> {
        let fallback = self.loader.last_good().filter(|password| Some(password) != self.refused.as_ref());
        let command = self.command.clone();
        let password = match self.loader.load(fallback.is_some(), deadline, move || Ok(command.run()?)) {
            Ok(password) => password,
            Err(LoadFailure::Aborted(Abort::Cancelled)) => return Err(Abort::Cancelled.into()),
            Err(LoadFailure::Aborted(Abort::Late)) => fallback
                .ok_or_else(|| io::Error::new(ErrorKind::TimedOut, format!("{SUBJECT} has not finished; {BY_HAND}")))?,
            Err(LoadFailure::NoThread(error)) => fallback.ok_or_else(|| not_started(&error))?,
            Err(LoadFailure::Failed(error)) => fallback.ok_or(error)?,
        };
        self.refused = None;
        Ok(self.last_used.insert(password).clone())
    }

    /// Stops using the last password as a fallback. Call it when the server has refused that password.
    pub(crate) fn forget(&mut self) {
        self.refused.clone_from(&self.last_used);
    }
}

impl PasswordCommand {
    fn run(&self) -> Result<String, LoadError> {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", WRAPPER, "password-command"]).arg(&self.line);
        shell.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        sys::start_in_own_session(&mut shell);
        let never = Cancel::new().map_err(|error| not_started(&error))?;
        let began = BootInstant::now();
        let mut child = shell.spawn().map_err(|error| not_started(&error))?;
        let password = child.stdout.take().map_or(Err("has no output".into()), |out| self.read(out, &never));
        // `wait` closes the stdin of the shell around the password command, which ends that shell. It fails if the main
        // thread has reaped the child first.
        let _ = child.wait();
        match &password {
            Ok(_) => trace::success_if_new(SUBJECT, || format!("{SUBJECT} took {}", trace::since(began))),
            Err(what) => trace::step_if_new(SUBJECT, what, || format!("{SUBJECT} {what} ({})", trace::since(began))),
        }
        password.map_err(|what| format!("{SUBJECT} {what}; {BY_HAND}").into())
    }

    fn read(&self, mut stdout: ChildStdout, cancel: &Cancel) -> Result<String, String> {
        let deadline = BootInstant::now() + self.limit;
        let mut output = Vec::new();
        let mut buffer = [0; 4096];
        while poll::wait(&[(&stdout, PollFlags::POLLIN)], cancel, deadline) == Woken::Ready {
            let Ok(count @ 1..) = stdout.read(&mut buffer) else { return Err("was killed".into()) };
            output.extend(&buffer[..count]);
            if let Some(result) = password_in(&output) {
                return result;
            }
        }
        Err(format!("was killed after {} (--store-timeout)", short(self.limit)))
    }
}

fn not_started(error: &io::Error) -> LoadError {
    let what = format!("cannot start the password command: {error}");
    match error.kind() {
        ErrorKind::NotFound | ErrorKind::PermissionDenied => format!("{what}; it needs /bin/sh").into(),
        _ => LoadError::HostExhausted(format!("{what} (see ulimit -n and -u)")),
    }
}

/// Parses the `output` of the shell script around `--password-command` into a password or an error; `None` while the
/// output is incomplete.
fn password_in(output: &[u8]) -> Option<Result<String, String>> {
    if output.len() as u64 > LONGEST_PASSWORD + LONGEST_EXIT_CODE as u64 {
        return Some(Err(format!("prints more than {LONGEST_PASSWORD} bytes")));
    }
    let output = output.strip_suffix(&[SEPARATOR])?;
    let (printed, code) = output.split_at(output.iter().rposition(|byte| *byte == SEPARATOR)?);
    let code: u8 = str::from_utf8(&code[1..]).ok()?.parse().ok()?;
    Some(match (code, str::from_utf8(printed).map(without_blank_lines)) {
        (127, _) => Err("was not found (exit 127)".into()),
        (1.., _) => Err(format!("failed with exit code {code}")),
        (_, Err(_)) => Err("prints something that is not UTF-8".into()),
        (_, Ok("")) => Err("prints no password".into()),
        (_, Ok(password)) if password.contains('\n') => Err("prints several lines, not only the password".into()),
        (_, Ok(password)) => Ok(password.to_owned()),
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_password_counts_only_with_the_whole_exit_code_0(password in "[!-~]{8,40}", end in "(\r?\n)?", code: u8) {
            for code in [0, code] {
                let output = format!("{password}{end}\x1e{code}\x1e").into_bytes();
                prop_assert!((0..output.len()).all(|length| password_in(&output[..length]).is_none()));
                match password_in(&output) {
                    Some(Ok(found)) => prop_assert!(code == 0 && found == password),
                    Some(Err(why)) => prop_assert!(code != 0 && !why.contains(&password)),
                    None => prop_assert!(false, "incomplete"),
                }
            }
        }
    }

    #[test]
    fn the_last_password_serves_while_the_command_fails_until_it_is_refused() {
        let dir = kit::tempdir();
        let file = dir.path().join("token");
        std::fs::write(&file, "one\n").unwrap();
        let command = PasswordCommand { line: format!("cat {}", kit::quoted(&file)).into(), limit: kit::PATIENCE };
        let mut fetcher = PasswordFetcher::new(command, &Cancel::new().unwrap());
        let deadline = BootInstant::now() + kit::PATIENCE;
        assert_eq!(fetcher.password(deadline).unwrap(), "one");
        std::fs::remove_file(&file).unwrap();
        assert_eq!(fetcher.password(deadline).unwrap(), "one");
        fetcher.forget();
        assert!(fetcher.password(deadline).unwrap_err().to_string().contains("failed with exit code 1"));
    }
}
