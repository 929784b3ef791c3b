//! The table that `history` prints.

use std::iter;

use crate::claim::Limit;
use crate::history::{LogEntry, LogEvent, word};
use crate::report::table::{Shrink, aligned, aligned_within, fits, wrapped};
use crate::report::{Owner, revoked_by};
use crate::text::{local_time, local_zone, short_ms, shown};

const HEAD: [&str; 7] = ["TIME", "KEY", "EVENT", "WAITED", "HELD", "WHO", "DETAILS"];
const TIME: usize = 0;
const KEY: usize = 1;
const WHO: usize = 5;
/// What the details begin with when they have lines of their own.
const INDENT: &str = "    ";

/// The table of entries with their keys, for a terminal of `width` columns or for a pipe.
pub(super) fn table(entries: &[(&str, LogEntry)], width: Option<usize>) -> String {
    let zone = local_zone(entries.iter().map(|(_, entry)| entry.at_ms));
    let Some(width) = width else {
        // Programs know the columns by their names, so the zone goes last.
        return aligned(&rows(entries, |_| {})).replacen('\n', &format!("  (TIME is in {zone})\n"), 1);
    };
    let labelled = |shorten: fn(&mut Owner)| {
        let mut rows = rows(entries, shorten);
        rows[0][TIME] = format!("TIME ({zone})");
        rows
    };
    let whole = labelled(|_| {});
    if fits(&whole, width) {
        return aligned(&whole);
    }
    let brief = labelled(Owner::drop_domain);
    if fits(&brief, width) {
        return aligned(&brief);
    }
    with_details_below(brief, width, entries.iter().all(|(key, _)| *key == entries[0].0))
}

/// The details say why a run ended, so they are wrapped where other cells are cut.
fn with_details_below(mut rows: Vec<Vec<String>>, width: usize, is_one_key: bool) -> String {
    let details: Vec<String> = rows.iter_mut().filter_map(Vec::pop).collect();
    let table = if is_one_key {
        for row in &mut rows {
            row.remove(KEY);
        }
        aligned_within(rows, width, &[Shrink::end(WHO - 1, 6)])
    } else {
        aligned_within(rows, width, &[Shrink::end(WHO, 14), Shrink::middle(KEY, 7), Shrink::end(WHO, 6)])
    };
    let mut text = String::new();
    for (at, (line, details)) in table.split_inclusive('\n').zip(details).enumerate() {
        text += line;
        if at > 0 && !details.is_empty() {
            text += &wrapped(&format!("{INDENT}{details}"), width, INDENT);
        }
    }
    text
}

fn rows(entries: &[(&str, LogEntry)], shorten: fn(&mut Owner)) -> Vec<Vec<String>> {
    let row = |(key, entry): &(&str, LogEntry)| {
        let mut owner = Owner::from_members(&entry.record);
        shorten(&mut owner);
        let waited = entry.waited_ms.map_or("-".into(), short_ms);
        let held = entry.held_ms.map_or("-".into(), short_ms);
        let event = shown(&word(&entry.event), 20);
        vec![local_time(entry.at_ms), shown(key, 120), event, waited, held, owner.shown(), details(entry, &owner)]
    };
    iter::once(HEAD.map(str::to_owned).to_vec()).chain(entries.iter().map(row)).collect()
}

fn details(entry: &LogEntry, owner: &Owner) -> String {
    let outcome = match (entry.outcome.as_deref(), entry.code) {
        (Some("ran"), Some(0)) if entry.cause().is_none() => Some("succeeded".into()),
        (Some("ran"), _) => Some("failed".into()),
        (outcome, _) => outcome.map(Into::into),
    };
    let once = owner.once.as_ref().map(|id| format!("once {id}"));
    let code = entry.code.filter(|code| *code != 0).map(|code| format!("exit {code}"));
    let token =
        if entry.event == LogEvent::Acquired { token(entry).map(|token| format!("token {token}")) } else { None };
    let unknown = entry.newer_fields().into_iter().map(|(name, value)| format!("{name}={value}"));
    let unproven = entry.is_unproven().then(|| "another run may have held it meanwhile".into());
    let cause = entry.cause().map(word).filter(|cause| Some(cause) != outcome.as_ref());
    let build = owner.build.map(|build| format!("build {build}"));
    let slot = owner.slot.map(|slot| format!("slot {slot}"));
    let details: Vec<String> = [outcome, code, cause, token, slot, build, once, unproven, revoked_by(entry)]
        .into_iter()
        .flatten()
        .chain(unknown)
        .collect();
    shown(&details.join(", "), 500)
}

/// The fencing token, which only an exclusive holder has.
pub(super) fn token(entry: &LogEntry) -> Option<u64> {
    entry.token.filter(|token| *token > 0 && entry.limit == Some(Limit::EXCLUSIVE))
}
