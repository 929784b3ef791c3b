//! The table that `history` prints.

use std::iter;

use super::fold::{Folded, Line};
use crate::claim::{Limit, Owner};
use crate::job::{History, LogEntry, LogEvent, word};
use crate::report::local_time::{local_time, local_zone};
use crate::report::table::{Shrink, aligned, aligned_within, drop_domains, fits, wrapped};
use crate::report::{Explanation, revoked_by};
use crate::signal;
use crate::text::{escape, short_ms, shown};

const HEAD: [&str; 7] = ["TIME", "KEY", "EVENT", "WAITED", "HELD", "WHO", "DETAILS"];
const TIME: usize = 0;
const KEY: usize = 1;
const WHO: usize = 5;
const DETAILS: usize = 6;
/// The indentation of details that are printed below their row.
const INDENT: &str = "    ";
/// The prefix for each line of a command's stderr.
const QUOTE: &str = "    > ";

/// The table, for a terminal of `width` columns or for a pipe.
pub(super) fn table(lines: &[Line<'_>], width: Option<usize>) -> String {
    // An expiry is logged late, so the order of the times that are shown may differ from that of the log.
    let mut lines = Vec::from_iter(lines);
    lines.sort_by_cached_key(|line| line.losses.happened_ms(&line.entry));
    let zone = local_zone(lines.iter().map(|line| line.losses.happened_ms(&line.entry)));
    let mut rows = rows(&lines);
    let Some(width) = width else {
        // In a pipe, put stderr into the row, because scripts expect one line per entry.
        for (row, line) in rows[1..].iter_mut().zip(lines) {
            row[DETAILS].extend(line.entry.stderr().map(|text| format!(", stderr: {}", escape(text.trim_end()))));
        }
        // Put the time zone at the end of the header, because scripts find the columns by name.
        return aligned(&rows).replacen('\n', &format!("  (TIME is in {zone})\n"), 1);
    };
    rows[0][TIME] = format!("TIME ({zone})");
    if !fits(&rows, width) {
        drop_domains(&mut rows, WHO);
    }
    let (table, details) = if fits(&rows, width) {
        (aligned(&rows), Vec::new())
    } else {
        without_details(rows, width, lines.iter().all(|line| line.key == lines[0].key))
    };
    let mut rows = table.split_inclusive('\n');
    let mut text = rows.next().unwrap_or_default().to_owned();
    for (at, (row, line)) in rows.zip(lines).enumerate() {
        text += row;
        let details = details.get(at + 1).filter(|details| !details.is_empty());
        text.extend(details.map(|details| wrapped(&format!("{INDENT}{details}"), width, INDENT)));
        let stderr = line.entry.stderr().unwrap_or_default().lines();
        text.extend(stderr.map(|line| wrapped(&format!("{QUOTE}{}", escape(line)), width, QUOTE)));
    }
    text
}

/// Returns the table without its DETAILS column, and each row's details separately. The details say why a run ended, so
/// the caller wraps them instead of truncating them.
fn without_details(mut rows: Vec<Vec<String>>, width: usize, is_one_key: bool) -> (String, Vec<String>) {
    let details: Vec<String> = rows.iter_mut().filter_map(Vec::pop).collect();
    let table = if is_one_key {
        for row in &mut rows {
            row.remove(KEY);
        }
        aligned_within(rows, width, &[Shrink::owner(WHO - 1, 6)])
    } else {
        aligned_within(rows, width, &[Shrink::owner(WHO, 14), Shrink::middle(KEY, 7), Shrink::owner(WHO, 6)])
    };
    (table, details)
}

fn rows(lines: &[&Line<'_>]) -> Vec<Vec<String>> {
    let row = |Line { key, entry, losses, folded }: &&Line<'_>| {
        let owner = Owner::from_members(&entry.metadata);
        let waited = entry.waited_ms.map_or("-".into(), short_ms);
        let held = entry.held_ms.map_or("-".into(), short_ms);
        let (event, details) = match folded {
            Some(folded) => ("skipped".into(), skips(folded)),
            None => (event(entry), details(entry, &owner, losses)),
        };
        vec![local_time(losses.happened_ms(entry)), shown(key, 120), event, waited, held, owner.shown(), details]
    };
    iter::once(HEAD.map(str::to_owned).to_vec()).chain(lines.iter().map(row)).collect()
}

/// The EVENT column. It has the stored name, unless that would mislead.
fn event(entry: &LogEntry) -> String {
    match entry.event {
        _ if entry.is_skip() => "skipped".into(),
        LogEvent::Revoked => "revoked".into(),
        _ => shown(&word(&entry.event), 20),
    }
}

/// Summarizes folded skips, as in `28 already done (name dump), 2 busy since 2026-03-01 14:05:09`.
fn skips(Folded { since_ms, counts }: &Folded) -> String {
    let count = |((name, reason), count): (&(Option<String>, String), &usize)| {
        let name = name.as_ref().map(|name| format!(" (name {})", escape(name))).unwrap_or_default();
        format!("{count} {}{name}", in_words(reason))
    };
    let counts: Vec<_> = counts.iter().map(count).collect();
    format!("{} since {}", counts.join(", "), local_time(*since_ms))
}

/// Turns a stored outcome or cause into plain words.
fn in_words(name: &str) -> String {
    match name {
        "foreign_removed" => "another program's key".into(),
        "stopped" => "interrupted".into(),
        name => name.replace('_', " "),
    }
}

/// Says what has happened to the entry's run, and why.
fn what_happened(entry: &LogEntry, losses: &History) -> Vec<String> {
    if entry.event == LogEvent::Restored {
        let what = "the holder got the lock back after its lease had expired or the store had lost it";
        let unproven = if entry.is_unproven() { "; another run may have held it meanwhile" } else { "" };
        return vec![format!("{what}{unproven}")];
    }
    if let Some(explanation) = Explanation::of(entry, losses) {
        let foreign = entry.outcome.as_deref().filter(|_| entry.event == LogEvent::Revoked).map(in_words);
        return iter::once(explanation.to_string()).chain(foreign).collect();
    }
    let outcome = match entry.outcome.as_deref() {
        Some("ran") => Some(if entry.has_run_well() { "succeeded" } else { "failed" }.into()),
        outcome => outcome.map(in_words),
    };
    let cause = entry.cause().map(|cause| in_words(&word(cause))).filter(|cause| Some(cause) != outcome.as_ref());
    outcome.into_iter().chain(cause).collect()
}

fn details(entry: &LogEntry, owner: &Owner, losses: &History) -> String {
    let once = owner.once.as_ref().map(|id| format!("once {id}"));
    let name = owner.once_name.as_ref().map(|name| format!("name {name}"));
    let code = entry.command_code().or(entry.code).filter(|code| *code != 0).map(|code| format!("exit {code}"));
    let signal = entry.signal().map(|number| format!("killed by {}", signal::name(number)));
    let token =
        if entry.event == LogEvent::Acquired { token(entry).map(|token| format!("token {token}")) } else { None };
    let unknown = entry.newer_fields().into_iter().map(|(name, value)| format!("{name}={value}"));
    let build = owner.build.map(|build| format!("build {build}{}", if owner.again { " (--again)" } else { "" }));
    let slot = owner.slot.map(|slot| format!("slot {slot}"));
    let by = revoked_by(entry).or_else(|| Some(format!("by {}", Owner::from_members(entry.released_by()?).shown())));
    let late = entry.killed_late_ms().map(|late_ms| format!("killed {} late", short_ms(late_ms)));
    let ends = entry.ends();
    let details: Vec<String> = what_happened(entry, losses)
        .into_iter()
        .chain([code, signal, late, token, slot, build, name, once, by].into_iter().flatten())
        .chain(ends.jobs.iter().map(|line| format!("job {}", line.label())))
        .chain(ends.excused.keys().map(|job| format!("missed runs of {job}")))
        .chain(ends.host.map(|host| format!("failures on {host}")))
        .chain(entry.why_outlived().map(Into::into))
        .chain(entry.left_ms().map(|ms| if ms == 0 { "no longer".into() } else { format!("for {}", short_ms(ms)) }))
        .chain(unknown)
        .collect();
    shown(&details.join(", "), 500)
}

/// The fencing token, which only an exclusive holder has.
pub(super) fn token(entry: &LogEntry) -> Option<u64> {
    entry.token.filter(|token| *token > 0 && entry.limit == Some(Limit::EXCLUSIVE))
}
