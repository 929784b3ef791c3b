//! `rlock history`: the entries of a key's log.

mod fold;
mod select;
mod table;

use std::collections::{BTreeMap, HashSet};

use serde::Serialize;

use self::fold::Line;
use self::select::{SelectedLog, SelectedLogs, read};
use self::table::{table, token};
use super::client::RetryingClient;
use super::operands::NamesAndGlobs;
use crate::claim::{ClaimId, Owner};
use crate::exit::{Exit, ExitKind};
use crate::job::{Cause, LogEntry, LogEvent, RunVerdict};
use crate::report::{Notice, Screen, ticked};
use crate::settings::{Operands, Selection, Settings};
use crate::store::Scope;
use crate::text::instant;

#[derive(Serialize)]
struct EntryView<'a> {
    /// The format version.
    v: u8,
    /// The key.
    key: &'a str,
    /// When the entry was written, by the store's clock.
    logged_at: String,
    /// acquired, finished, released, restored, lost, condemned, retired, dismissed for a `retire` with an option,
    /// step for a run under an `acquire`, or outlived if a process keeps a lock after its command or CI job has ended.
    event: &'a LogEvent,
    /// What the run counts as, such as succeeded or failed. Only one entry of a run has it; see rlock-monitoring(7).
    result: Option<RunVerdict>,
    /// Why the run ended as it did, if the outcome and the exit code do not show that, as in the run's report.
    cause: Option<Cause>,
    /// The outcome of a finished run, as in its report; unproven if a claim was restored although another run may have
    /// held the key meanwhile.
    outcome: Option<&'a str>,
    /// The run's exit code.
    code: Option<u8>,
    /// The command's own exit code, if --success-codes has made `code` 0.
    command_code: Option<u8>,
    /// The number of the signal that killed the command or ended the wait.
    signal: Option<i32>,
    /// With --keep-stderr, the end of what a failed command wrote there.
    stderr: Option<&'a str>,
    /// With the cause `emptied_stdout`, the file that the shell has emptied for a run that was skipped.
    emptied: Option<&'a str>,
    /// The id of the claim that the entry is about.
    claim: Option<ClaimId>,
    /// The claim's fencing token, if it held the key exclusively.
    token: Option<u64>,
    /// How many claims may hold the key at once; 1 is exclusive, 0 shared.
    limit: Option<u32>,
    /// How long the claim held the key.
    held_ms: Option<u64>,
    /// How long the claim waited for the key.
    waited_ms: Option<u64>,
    /// How often the claim's lease was renewed.
    renewals: Option<u64>,
    /// Who force-released the claim, with host, pid, user and label as below.
    by: Option<Owner>,
    /// The text of the --reason given to force-release, the description of the event outlived, the background
    /// process that rlock has stopped, or the mistake for which it has refused the run.
    reason: Option<&'a str>,
    /// Who released the claim, in the same form as `by`, if that was not where it was acquired.
    released_by: Option<Owner>,
    /// How long after the end of the lease the last KILL was sent, if it was late.
    killed_late_ms: Option<u64>,
    /// The kind of reason for which the run lost its lease, as a message, if the run itself has logged that.
    loss: Option<&'a str>,
    /// The fields that a newer rlock has added.
    unknown: BTreeMap<&'a str, &'a serde_json::Value>,
    /// Who made the claim.
    #[serde(flatten)]
    owner: Owner,
}

/// Prints the selected log entries of the `operands`, oldest first. Without any, covers every key that has a log.
/// With a `name`, covers only that job.
pub(crate) fn history(
    settings: &Settings,
    operands: &Operands,
    name: Option<&str>,
    selection: Selection,
) -> anyhow::Result<Exit> {
    let mut client = RetryingClient::open(settings)?;
    let width = Screen::width();
    let is_folded = width.is_some() && !settings.output.json;
    let wanted = NamesAndGlobs::of(&mut client, operands, Scope::Logged)?;
    let SelectedLogs { selected: logs, mut found, damage } = read(&mut client, &wanted, name, selection, is_folded)?;
    let named: HashSet<_> = wanted.names.values().collect();
    let mut all = Vec::<Line<'_>>::new();
    let mut cut_logs = 0;
    for log @ SelectedLog { key, cut_runs, cut_skips, is_log_empty, last_success_ms, .. } in &logs {
        let is_named = named.contains(key);
        let key = key.as_str();
        let lines = log.lines(is_folded);
        let is_cut = (*cut_runs > 0 || *cut_skips > 0) && selection.lines.is_none_or(|most| most > lines.len());
        if !is_named {
            cut_logs += usize::from(is_cut);
        } else if *is_log_empty && lines.is_empty() {
            client.logger.log(&Notice::EmptyLog(key, *last_success_ms));
            client.note_default_store();
        } else if is_cut {
            client.logger.log(&Notice::LogCut(key, *cut_runs, *cut_skips));
        }
        all.extend(lines);
    }
    if cut_logs > 0 {
        let count = found.iter().filter(|key| !wanted.names.contains_key(key)).count();
        let at_least = if logs.len() < count + named.len() { "at least " } else { "" };
        let text = format!("{at_least}{cut_logs} of {count} logs no longer have all runs; name a key to see how many");
        client.logger.log(&Notice::Warning(&text));
    }
    found.extend(damage.keys().map(|(key, _)| key.clone()));
    for pattern in wanted.unmatched(&client, &found) {
        client.logger.log(&Notice::Warning(&format!("no key that matches {} has log entries", ticked(pattern))));
        client.note_default_store();
    }
    all.sort_by_cached_key(|line| line.entry.at_ms);
    let all = &all[selection.lines.map_or(0, |lines| all.len().saturating_sub(lines))..];
    if !all.is_empty() {
        client.print(all.iter().map(|line| view(line.key, &line.entry)), || table(all, width))?;
    } else if logs.iter().any(|selected| !selected.is_log_empty) {
        client.note_nothing_found("no entry matches the options");
    } else if operands.is_empty() {
        client.note_default_store();
        client.note_nothing_found("no key has entries");
        client.note_unsearched();
    }
    Ok(damage.report(&client.logger, ExitKind::Ok.exit()))
}

fn view<'a>(key: &'a str, entry: &'a LogEntry) -> EntryView<'a> {
    EntryView {
        v: 1,
        key,
        logged_at: instant(entry.at_ms),
        event: &entry.event,
        result: entry.verdict(),
        cause: entry.cause(),
        outcome: entry.outcome.as_deref(),
        code: entry.code,
        command_code: entry.command_code(),
        signal: entry.signal(),
        stderr: entry.stderr(),
        emptied: entry.emptied_file(),
        claim: entry.id,
        token: token(entry),
        limit: entry.limit.map(Into::into),
        held_ms: entry.held_ms,
        waited_ms: entry.waited_ms,
        renewals: entry.renewals,
        by: entry.by.as_deref().map(Owner::from_members),
        reason: entry.reason.as_deref(),
        released_by: entry.released_by().map(Owner::from_members),
        killed_late_ms: entry.killed_late_ms(),
        loss: entry.loss(),
        unknown: entry.newer_fields(),
        owner: Owner::from_members(&entry.metadata),
    }
}
