//! Notices `rlock run … > FILE`, where a skipped run destroys the output of the last real run.

use std::fs::{File, Metadata};
use std::io::{self, IsTerminal as _, Seek as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use nix::fcntl::{FcntlArg, OFlag, fcntl};

use super::context::RunContext;
use super::reporter::Reporter;
use crate::clock::{BootInstant, wall_ms};
use crate::file::output::descriptor_named;
use crate::job::LogEntry;
use crate::job::once::ambiguity::WarningRecord;
use crate::net::cancel::Cancel;
use crate::report::ticked;
use crate::settings::{ReportTarget, RunSettings};
use crate::text::{abridged, shown};
use crate::{sys, timing};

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
            born: stdout.created().ok(),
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

fn stderr_metadata() -> io::Result<Metadata> {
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

/// The failure to log after `summary`, if that is a skip which has destroyed an earlier run's output.
pub(super) fn failure(context: &RunContext<'_>, summary: &LogEntry) -> Option<LogEntry> {
    match &context.emptied_stdout {
        Some(EmptiedStdout::Output(file)) if summary.is_skip() => Some(summary.emptying(file)),
        _ => None,
    }
}

/// Warns that this skipped run has emptied its output file. Without a terminal or `--verbose`, a job with an ID warns
/// only once.
pub(super) fn warn(context: &RunContext<'_>, reporter: &Reporter) {
    let has_periods = context.run.once.as_ref().is_some_and(|once| once.period_begins_ms.is_some());
    let file = match &context.emptied_stdout {
        Some(EmptiedStdout::Output(file)) => format!(" ({})", shown(file, usize::MAX)),
        // `--once-per day … > dump.log` is skipped at most ticks, so even a log is nearly always empty.
        Some(EmptiedStdout::Doubtful) if has_periods => String::new(),
        _ => return,
    };

    let is_terminal = io::stderr().is_terminal();
    // Do not use up the only warning while stderr is /dev/null.
    if !is_terminal && stderr_metadata().is_ok_and(|stderr| stderr.file_type().is_char_device()) {
        return;
    }
    if is_terminal || context.settings.output.verbose || is_first_warning(context).unwrap_or(true) {
        reporter.warning(&format!(
            "{}: this run was skipped, but the shell has emptied the file after `>`{file}, as it will at every skip; put \
             the redirection inside the command, as in -c 'COMMAND > FILE'",
            ticked(context.run.keys[0].as_str())
        ));
    }
}

/// Writes a warning record to the store, and returns whether this run is the first to warn. `None` if unknown.
fn is_first_warning(context: &RunContext<'_>) -> Option<bool> {
    let RunContext { run, owner, .. } = context;
    let member = context.members.configured().next()?;
    let once = run.once.as_ref()?;
    let job = context.job_note(once);
    let words = [&job.keys, run.once_name.as_deref().unwrap_or_default(), &job.cmd, "emptied stdout"];
    let host = owner.host.as_deref().unwrap_or_default();
    let warning_record = WarningRecord::new(&words, member.claim, host, wall_ms(), once.work.keep);
    let mut store = context.settings.store.open(&Cancel::new().ok()?);
    let deadline = BootInstant::now() + timing::LONGEST_TRY;
    let earlier = store.read_once(&member.key, &warning_record.record.id, deadline).ok()?;
    let stored = store.offer_once(&member.key, &warning_record.record, deadline).ok()?;
    Some(stored.claim == member.claim && !earlier.is_some_and(|earlier| warning_record.is_known_from(&earlier)))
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
