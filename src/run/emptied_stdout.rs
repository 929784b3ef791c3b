//! Notices `rlock run … > FILE`, where a skipped run destroys the output of the last real run.

use std::fs::{File, Metadata};
use std::io::{self, Seek as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use nix::fcntl::{FcntlArg, OFlag, fcntl};

use crate::file::output::descriptor_named;
use crate::job::LogEntry;
use crate::settings::{ReportTarget, RunSettings};
use crate::sys;
use crate::text::abridged;

/// For how long after its birth a file is new. A wrapper may create it with `mktemp`, and then open it with `>`.
const NEW_FOR: Duration = Duration::from_secs(1);
/// How long before rlock's start a file was emptied at most, if the shell of this run has done so.
const JUST_NOW: Duration = Duration::from_secs(60);
/// How many characters of the file's path are logged.
const LONGEST_PATH: usize = 160;

/// A file that was emptied for the command's stdout alone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum EmptiedStdout {
    /// It has probably had the output of an earlier run. Contains its path.
    Output(String),
    /// It is a log, or nothing shows what it was.
    Doubtful,
}

/// A regular file that was opened for stdout alone, and has got nothing from there yet.
struct Redirection {
    is_empty: bool,
    path: Option<PathBuf>,
    born: Option<SystemTime>,
    changed: SystemTime,
}

impl Redirection {
    fn of_stdout() -> io::Result<Option<Self>> {
        let mut file = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        let stdout = file.metadata()?;
        let stderr = stderr_metadata()?;
        let flags = OFlag::from_bits_retain(fcntl(&file, FcntlArg::F_GETFL)?);

        // `> log 2>&1` and `>> log` lose no output that anybody wants, and neither does the deleted file of a wrapper.
        let is_log = (stdout.dev(), stdout.ino()) == (stderr.dev(), stderr.ino()) || flags.contains(OFlag::O_APPEND);
        if !stdout.is_file() || stdout.nlink() == 0 || is_log {
            return Ok(None);
        }

        // The run that holds the key may go on writing at its own offset, so that the file is not empty for long.
        let is_unwritten = flags & OFlag::O_ACCMODE == OFlag::O_WRONLY && file.stream_position()? == 0;
        if stdout.len() > 0 && !is_unwritten {
            return Ok(None);
        }
        Ok(Some(Self {
            is_empty: stdout.len() == 0,
            path: sys::proc::path_of(libc::STDOUT_FILENO).ok(),
            born: sys::fs::birth_time(&file),
            changed: stdout.modified()?,
        }))
    }

    fn judge(&self, now: SystemTime) -> Option<EmptiedStdout> {
        let since_change = now.duration_since(self.changed).unwrap_or_default();
        if !self.is_empty && since_change > NEW_FOR {
            // systemd's `StandardOutput=file:` opens a file without emptying it, and no other run is writing.
            return None;
        }
        let (Some(path), Some(born)) = (&self.path, self.born) else { return Some(EmptiedStdout::Doubtful) };

        if self.changed.duration_since(born).unwrap_or_default() < NEW_FOR {
            // `cronic rlock run …`, or the first `> dump`.
            None
        } else if is_named_like_log(path) {
            // `> /var/log/dump`, or `> dump.log`.
            Some(EmptiedStdout::Doubtful)
        } else if since_change > JUST_NOW {
            // `scheduler > file` has run for days without printing, and its jobs inherit the file.
            Some(EmptiedStdout::Doubtful)
        } else {
            Some(EmptiedStdout::Output(abridged(&path.to_string_lossy(), LONGEST_PATH)))
        }
    }
}

pub(super) fn stderr_metadata() -> io::Result<Metadata> {
    File::from(io::stderr().as_fd().try_clone_to_owned()?).metadata()
}

fn is_named_like_log(path: &Path) -> bool {
    path.starts_with("/var/log") || path.extension().is_some_and(|extension| extension == "log" || extension == "out")
}

/// Looks at stdout. Call it first, before another run can write to the same file.
pub(super) fn find(run: &RunSettings) -> Option<EmptiedStdout> {
    // A skipped run writes its report and its metrics too. The stdout of a `hold` is its script's.
    let report = run.report.as_ref().and_then(|report| match report {
        ReportTarget::File(path) => descriptor_named(path),
        ReportTarget::Fd(number) => Some(*number),
    });
    let is_for_rlock = [report, run.metrics.as_deref().and_then(descriptor_named)].contains(&Some(libc::STDOUT_FILENO));
    if is_for_rlock || run.command_line().is_empty() {
        return None;
    }
    Redirection::of_stdout().ok()??.judge(SystemTime::now())
}

impl EmptiedStdout {
    /// The failure to log after `summary`, if that is a skip which has destroyed an earlier run's output.
    pub(super) fn failure(&self, summary: &LogEntry) -> Option<LogEntry> {
        match self {
            Self::Output(file) if summary.is_skip() => Some(summary.emptying(file)),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_older_file_that_was_just_emptied_has_lost_output() {
        let now = SystemTime::now();
        let ago = |ms| now - Duration::from_millis(ms);
        let doubtful = Some(EmptiedStdout::Doubtful);
        let output = |path: &str| Some(EmptiedStdout::Output(path.into()));
        for (path, born_ms, changed_ms, verdict) in [
            (Some("/srv/dump"), Some(86_400_000), 5, output("/srv/dump")),
            (Some("/var/logs.out/log"), Some(86_400_000), 5, output("/var/logs.out/log")),
            (Some("/srv/dump"), Some(5), 5, None),
            (Some("/tmp/tmp.Xa3"), Some(300), 5, None),
            (Some("/srv/dump.log"), Some(5), 5, None),
            (Some("/srv/dump.log"), Some(86_400_000), 5, doubtful.clone()),
            (Some("/srv/nohup.out"), Some(86_400_000), 5, doubtful.clone()),
            (Some("/var/log/app/dump"), Some(86_400_000), 5, doubtful.clone()),
            (Some("/srv/dump"), Some(86_400_000), 3_600_000, doubtful.clone()),
            (Some("/srv/dump"), None, 5, doubtful.clone()),
            (None, Some(86_400_000), 5, doubtful.clone()),
        ] {
            let file = Redirection {
                is_empty: true,
                path: path.map(Into::into),
                born: born_ms.map(ago),
                changed: ago(changed_ms),
            };
            assert_eq!(file.judge(now), verdict, "{path:?} {born_ms:?} {changed_ms}");
            // A file with content was emptied only if another run is writing it.
            let verdict = verdict.filter(|_| changed_ms < 1000);
            assert_eq!(Redirection { is_empty: false, ..file }.judge(now), verdict, "{path:?} {changed_ms}");
        }
    }
}
