//! `rlock status`: the state of every job, problems first.

use std::collections::BTreeSet;
use std::env;
use std::io::{self, IsTerminal as _, Write as _};

use super::client::RetryingClient;
use super::jobs::FoundJobs;
use super::{jobs, store_fault};
use crate::exit::{Exit, ExitKind};
use crate::file::output::Blocking;
use crate::job::{RunResult, word};
use crate::report::job::rows::RowView;
use crate::report::job::{JobView, hints};
use crate::report::table::{Shrink, aligned, aligned_within, wrapped};
use crate::report::{Notice, Screen};
use crate::settings::{Patterns, Settings};
use crate::text::{columns, short_ms, shown};

const HEAD: [&str; 5] = ["JOB", "STATE", "LAST OK", "RECENT", "DETAIL"];
/// The width reserved for the DETAIL column, however long the keys are.
const LEAST_DETAIL: usize = 20;

/// Prints the state of each matching job. Exits 1 if a job has a problem or none exists, and 78 if a key is damaged.
pub(crate) fn status(settings: &Settings, patterns: &Patterns) -> anyhow::Result<Exit> {
    let mut client = RetryingClient::open(settings)?;
    let FoundJobs { mut jobs, retired, damage } = read(&mut client, patterns, settings)?;
    client.note_default_store();
    if jobs.is_empty() {
        client.logger.log(&Notice::Warning(&jobs::none_found(&client.store.name(), patterns, &retired)));
    }
    let code = if jobs.first().is_none_or(|worst| worst.problem) { ExitKind::No } else { ExitKind::Ok };
    jobs.retain(|job| job.problem || settings.output.quiet == 0);
    let is_text = !settings.output.json;
    let table = if is_text { table(&jobs, settings, Screen::width()) } else { String::new() };
    if !jobs.is_empty() {
        client.print(&jobs, || table.clone())?;
    }
    if is_text {
        let mut advice = hints::below_table(&jobs, Screen::width());
        let has_key = jobs.iter().any(|job| patterns.given().contains(&job.key));
        if !has_key && io::stdout().is_terminal() && io::stderr().is_terminal() {
            advice = hints::if_it_fits(advice, &table, &jobs, Screen::size());
        }
        // A failure to write to stderr has nowhere to be reported.
        let _ = Blocking(io::stderr()).write_all(advice.as_bytes());
    }
    Ok(if damage.is_empty() { code } else { ExitKind::Config }.exit())
}

/// Returns the jobs, worst first. If one of several patterns matches no job, it is listed as missing, so that the other
/// matches do not hide it.
pub(super) fn read(
    client: &mut RetryingClient<'_>,
    patterns: &Patterns,
    settings: &Settings,
) -> anyhow::Result<FoundJobs> {
    let FoundJobs { mut jobs, retired, damage } = jobs::read(client, patterns, settings, &mut |_, _, _| {})?;
    jobs.extend(store_fault::row(client, &jobs));
    if patterns.given().len() > 1 {
        let unmatched = BTreeSet::from_iter(patterns.unmatched(jobs.iter().map(|job| job.key.as_str())));
        jobs.extend(unmatched.into_iter().map(|it| JobView::unmatched(it, jobs::is_retired(it, &retired))));
    }
    jobs.sort_by_cached_key(|job| job.state);
    Ok(FoundJobs { jobs, retired, damage })
}

/// Formats the jobs of `keys`, one per line and worst first. On a terminal of `width` columns, long details wrap within
/// their column.
pub(super) fn table(keys: &[JobView], settings: &Settings, width: Option<usize>) -> String {
    let has_symbols = width.is_some() && is_locale_utf8();
    let mut jobs: Vec<_> = keys.iter().flat_map(|key| key.jobs.iter().map(move |job| (key, job))).collect();
    jobs.retain(|(_, job)| job.problem || settings.output.quiet == 0);
    jobs.sort_by_cached_key(|(key, job)| (job.state, &key.key));
    let mut rows = vec![HEAD.map(String::from).to_vec()];
    rows.extend(jobs.iter().map(|(key, job)| row(key, job, has_symbols)));
    let Some(width) = width else { return aligned(&rows) };
    let details: Vec<_> = rows.iter_mut().filter_map(Vec::pop).collect();
    let starts = aligned_within(rows, width.saturating_sub(LEAST_DETAIL), &[Shrink::middle(0, 7)]);
    let starts = if has_symbols { starts } else { starts.replace('…', "~") };
    let margin = starts.lines().map(columns).max().unwrap_or(0) + 2;
    let mut text = String::new();
    for (mut start, detail) in starts.lines().zip(details) {
        for part in wrapped(&detail, width.saturating_sub(margin).max(LEAST_DETAIL / 2), "").lines() {
            let line = format!("{start}{}{part}", " ".repeat(margin - columns(start)));
            text.extend([line.trim_end(), "\n"]);
            start = "";
        }
    }
    text
}

fn is_locale_utf8() -> bool {
    let locale = ["LC_ALL", "LC_CTYPE", "LANG"].into_iter().flat_map(env::var).find(|name| !name.is_empty());
    locale.is_some_and(|name| name.to_lowercase().replace('-', "").contains("utf8"))
}

fn row(key: &JobView, job: &RowView, has_symbols: bool) -> Vec<String> {
    let [succeeded, released, failed] = if has_symbols { ['✓', '·', '✗'] } else { ['+', '.', 'x'] };
    let symbol = |result: &RunResult| match result {
        RunResult::Succeeded => succeeded,
        RunResult::Released => released,
        _ => failed,
    };
    // A `hold` has no name.
    let hold_age_ms = key.last_hold_age_ms.filter(|_| job.name.is_none());
    vec![
        shown(&key.key, 120),
        word(job.state),
        job.last_success_age_ms.or(hold_age_ms).map_or("never".into(), |age| short_ms(age) + " ago"),
        if job.recent.is_empty() { "-".into() } else { job.recent.iter().map(symbol).collect() },
        job.column.clone(),
    ]
}
