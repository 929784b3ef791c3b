//! Warns of `rlock run --once-per … > FILE`, where each skipped run destroys the output of the last real run.

use std::io::{self, IsTerminal as _};

use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::sys::stat::fstat;

use super::context::RunContext;
use super::reporter::Reporter;
use crate::clock::{BootInstant, wall_ms};
use crate::file::output::descriptor_named;
use crate::job::once::ambiguity::WarningRecord;
use crate::net::cancel::Cancel;
use crate::report::ticked;
use crate::settings::{ReportTarget, RunSettings};
use crate::timing;

/// Whether the run has `--once-per`, and the shell has just emptied a file for the command's stdout alone.
pub(super) fn applies(run: &RunSettings) -> bool {
    // Do not warn if stdout receives the report or the metrics, which a skipped run writes too.
    let report = run.report.as_ref().and_then(|report| match report {
        ReportTarget::File(path) => descriptor_named(path),
        ReportTarget::Fd(number) => Some(*number),
    });
    let is_for_rlock = [report, run.metrics.as_deref().and_then(descriptor_named)].contains(&Some(libc::STDOUT_FILENO));
    run.once.as_ref().is_some_and(|once| once.period_begins_ms.is_some())
        && !is_for_rlock
        && is_emptied().unwrap_or(false)
}

fn is_emptied() -> nix::Result<bool> {
    let stdout = fstat(io::stdout())?;
    let stderr = fstat(io::stderr())?;
    let is_named_file = stdout.st_mode & libc::S_IFMT == libc::S_IFREG && stdout.st_nlink > 0;
    let is_log = (stdout.st_dev, stdout.st_ino) == (stderr.st_dev, stderr.st_ino);
    let appends = OFlag::from_bits_retain(fcntl(io::stdout(), FcntlArg::F_GETFL)?).contains(OFlag::O_APPEND);
    // A job is warned only once, so do not warn while stderr is /dev/null.
    let is_unread = stderr.st_mode & libc::S_IFMT == libc::S_IFCHR && !io::stderr().is_terminal();
    Ok(is_named_file && stdout.st_size == 0 && !appends && !is_log && !is_unread)
}

/// Warns that this skipped run has emptied its output file. Without a terminal or `--verbose`, warns once per job.
pub(super) fn warn(context: &RunContext<'_>, reporter: &Reporter) {
    let is_watched = io::stderr().is_terminal() || context.settings.output.verbose;
    if is_watched || is_first_warning(context).unwrap_or(true) {
        reporter.warning(&format!(
            "{}: this run was skipped, but the shell has emptied the file after `>`, as it will at every skip; put the \
             redirection inside the command, as in -c 'COMMAND > FILE'",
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
