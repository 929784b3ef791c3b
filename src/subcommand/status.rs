//! `rlock status`: the state of every job, problems first.

use std::collections::BTreeSet;
use std::env;
use std::io::{self, Write as _};

use super::client::RetryingClient;
use super::damage::Damage;
use super::jobs;
use crate::exit::{Exit, ExitKind};
use crate::file::output::Blocking;
use crate::history::{History, RunResult, word};
use crate::report::job::{JobView, hints};
use crate::report::table::{Shrink, aligned, aligned_within, wrapped};
use crate::report::{Notice, Screen};
use crate::settings::{Configured, Patterns, Settings};
use crate::store::glob;
use crate::text::{columns, short_ms, shown};

const HEAD: [&str; 5] = ["JOB", "STATE", "LAST OK", "RECENT", "DETAIL"];
/// The width reserved for the DETAIL column, however long the keys are.
const LEAST_DETAIL: usize = 20;

/// Prints the state of each matching job. Exits 1 if a job has a problem or none exists, and 78 if a key is damaged.
pub(crate) fn status(settings: &Settings, patterns: &Patterns) -> anyhow::Result<Exit> {
    let mut client = RetryingClient::open(settings)?;
    let (mut jobs, damage) = read(&mut client, patterns, settings)?;
    client.note_default_store();
    if jobs.is_empty() {
        client.logger.log(&Notice::Warning(&jobs::none_found(&client.store.name(), patterns)));
    }
    let code = if jobs.first().is_none_or(|worst| worst.problem) { ExitKind::No } else { ExitKind::Ok };
    jobs.retain(|job| job.problem || settings.output.quiet == 0);
    if !jobs.is_empty() {
        client.print(&jobs, || table(&jobs, Screen::width()))?;
    }
    if !settings.output.json {
        // A failure to write to stderr has nowhere to be reported.
        let _ = Blocking(io::stderr()).write_all(hints::below_table(&jobs, Screen::width()).as_bytes());
    }
    Ok(if damage.is_empty() { code } else { ExitKind::Config }.exit())
}

/// Returns the jobs, worst first. If one of several patterns matches no job, it is listed as missing, so that the other
/// matches do not hide it.
pub(super) fn read(
    client: &mut RetryingClient<'_>,
    patterns: &Patterns,
    settings: &Settings,
) -> anyhow::Result<(Vec<JobView>, Damage)> {
    let (mut jobs, damage) = jobs::read(client, patterns, settings)?;
    let several = patterns.given().iter().filter(|_| patterns.given().len() > 1);
    let is_matched = |it: &str| jobs.iter().any(|job| glob::selects(Some(it), &job.key));
    let unmatched: BTreeSet<_> = several.filter(|pattern| !is_matched(pattern)).collect();
    for pattern in unmatched {
        let mut job = JobView::new(pattern, &History::default(), None, &Configured::default());
        job.detail = "no such job is on record, or it is retired".into();
        jobs.push(job);
    }
    jobs.sort_by_cached_key(|job| job.state);
    Ok((jobs, damage))
}

/// Formats the jobs, one per line. On a terminal of `width` columns, long details wrap within their column.
pub(super) fn table(jobs: &[JobView], width: Option<usize>) -> String {
    let has_symbols = width.is_some() && is_locale_utf8();
    let mut rows = vec![HEAD.map(String::from).to_vec()];
    rows.extend(jobs.iter().map(|job| row(job, has_symbols)));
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

fn row(job: &JobView, has_symbols: bool) -> Vec<String> {
    let [succeeded, released, failed] = if has_symbols { ['✓', '·', '✗'] } else { ['+', '.', 'x'] };
    let symbol = |result: &RunResult| match result {
        RunResult::Succeeded => succeeded,
        RunResult::Released => released,
        _ => failed,
    };
    vec![
        shown(&job.key, 120),
        word(job.state),
        job.last_success_age_ms.or(job.last_hold_age_ms).map_or("never".into(), |age| short_ms(age) + " ago"),
        if job.recent.is_empty() { "-".into() } else { job.recent.iter().map(symbol).collect() },
        job.row().into(),
    ]
}
