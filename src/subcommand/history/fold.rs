//! Builds the lines of `history`. At a terminal, consecutive skips are folded into one line, so that they do not push
//! the runs off the screen.

use std::collections::{BTreeMap, HashSet};

use crate::claim::Owner;
use crate::job::{History, LogEntry, Losses, word};

pub(super) struct Line<'a> {
    pub(super) key: &'a str,
    pub(super) entry: LogEntry,
    /// The entries of the same claim, if it was lost or revoked.
    pub(super) losses: &'a History,
    /// A summary of the consecutive skips that this line stands for. `entry` is the last of them.
    pub(super) folded: Option<Folded>,
}

pub(super) struct Folded {
    /// When the first of the folded skips was logged.
    pub(super) since_ms: u64,
    /// The number of skips for each job's name and each reason.
    pub(super) counts: BTreeMap<(Option<String>, String), usize>,
}

/// A line for each entry.
pub(super) fn unfolded<'a>(
    key: &'a str,
    entries: impl IntoIterator<Item = LogEntry>,
    losses: &'a Losses,
) -> Vec<Line<'a>> {
    entries.into_iter().map(|entry| Line { key, losses: losses.about(&entry), entry, folded: None }).collect()
}

pub(super) fn folded<'a>(key: &'a str, entries: &[LogEntry], losses: &'a Losses) -> Vec<Line<'a>> {
    // Fold a skipped run's other entries too: with `--once`, a run may be granted the key before it is skipped.
    let skipped: HashSet<_> = entries.iter().filter(|entry| entry.is_skip()).map(|entry| entry.id).collect();
    let is_of_skip = |entry: &LogEntry| entry.is_minor() && skipped.contains(&entry.id);
    let mut lines = Vec::new();
    for group in entries.chunk_by(|one, next| is_of_skip(one) && is_of_skip(next)) {
        let skips: Vec<_> = group.iter().filter(|entry| entry.is_skip()).collect();
        let [first, .., last] = skips[..] else {
            lines.extend(unfolded(key, group.iter().cloned(), losses));
            continue;
        };
        let mut counts = BTreeMap::new();
        for skip in skips {
            let reason = skip.cause().map_or_else(|| word(skip.verdict()), word);
            *counts.entry((Owner::from_members(&skip.metadata).once_name, reason)).or_default() += 1;
        }
        let folded = Some(Folded { since_ms: first.at_ms, counts });
        lines.push(Line { key, entry: last.clone(), losses: losses.about(last), folded });
    }
    lines
}
