//! Warns that the shell has emptied a file for a run that was skipped.

use std::io::{self, IsTerminal as _};
use std::os::unix::fs::FileTypeExt as _;

use super::context::RunContext;
use super::emptied_stdout::{EmptiedStdout, stderr_metadata};
use super::reporter::Reporter;
use crate::clock::{BootInstant, wall_ms};
use crate::job::once::ambiguity::WarningRecord;
use crate::net::cancel::Cancel;
use crate::report::ticked;
use crate::text::shown;
use crate::timing;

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
