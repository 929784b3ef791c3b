//! `rlock export`: prints a store's `--once` records, build numbers and totals, for a move or a backup.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io::{self, IsTerminal as _};

use super::file::{self, Exported};
use super::key_sets::KeySets;
use super::tally::Tally;
use crate::clock::wall_ms;
use crate::exit::{Exit, ExitKind};
use crate::job::{History, KEPT_FAILURES};
use crate::key::Key;
use crate::report::{self, KeyView, Notice};
use crate::settings::{Patterns, Settings};
use crate::store::transfer::Work;
use crate::store::{Scope, glob};
use crate::subcommand::client::RetryingClient;
use crate::subcommand::damage::why_damaged;
use crate::subcommand::read_ahead::ReadAhead;
use crate::subcommand::search::search;
use crate::text::instant;

const REFUSED: &str = "this user may not read the records (-v says why); give a pattern, or more rights \
                       (see: man rlock-stores, A backup)";

struct Export<'a> {
    client: RetryingClient<'a>,
    /// For each key that was found, a warning that its lock is not exported, if it is held.
    held: BTreeMap<Key, Option<String>>,
    /// The error message for each key that the search found damaged.
    damaged: HashMap<Key, String>,
    /// The keys that a pattern names literally, and that have not been exported yet.
    named: BTreeSet<Key>,
    key_sets: KeySets,
    tally: Tally,
    code: ExitKind,
}

pub(crate) fn export(settings: &Settings, patterns: &Patterns) -> anyhow::Result<Exit> {
    let mut client = RetryingClient::open(settings)?;
    let ((held, refusal), damage) = search(&mut client, patterns, |search| {
        let mut find = |scope| search.recorded(scope, |lock| holder_of(&lock));
        match find(Scope::RecordedOrInUse) {
            // Export even if listing the held keys is not permitted: the recently locked keys may all be other users'.
            Err(error) if ExitKind::of(&error) == ExitKind::Refused => Ok((find(Scope::Recorded)?, Some(error))),
            found => Ok((found?, None)),
        }
    })?;
    if let Some(error) = &refusal {
        client.logger.log(&Notice::Error(error));
    }
    let code = if refusal.is_some() { ExitKind::Refused } else { ExitKind::Ok };
    let damaged: HashMap<_, _> = damage.keys().map(|(key, why)| (key.clone(), why.clone())).collect();
    let named = patterns.given().iter().filter_map(|pattern| Key::parse(&glob::literal(pattern)?).ok());
    let named: BTreeSet<_> = named.map(|key| settings.store.url.canonical(&key).unwrap_or(key)).collect();
    let keys = held.keys().chain(damaged.keys()).chain(&named).cloned().collect();

    let mut export =
        Export { client, held, damaged, named, key_sets: KeySets::default(), tally: Tally::new("exported"), code };
    let written = export.write(&keys);
    if written.is_ok() && !patterns.given().is_empty() {
        export.check_patterns();
    }
    export.tally.report(&export.client);
    written.map(|()| export.conclude())
}

fn holder_of(lock: &KeyView) -> Option<String> {
    let holder = lock.oldest_running().or(lock.holders.first())?;
    let who = holder.who.shown();
    let end = instant(wall_ms().saturating_add(holder.left_ms));
    Some(if holder.who.is_unattended() {
        format!("{who} keeps it until {end}; locks do not move, so take any freeze again in the new store")
    } else if holder.ended {
        format!("{who} keeps it until {end} (--hold-at-least); locks do not move, so the job may run again sooner")
    } else {
        format!("{who} holds it; locks do not move, so export again after that run has ended")
    })
}

impl Export<'_> {
    fn write(&mut self, keys: &BTreeSet<Key>) -> anyhow::Result<()> {
        report::print(&file::header(&self.client.store.name(), wall_ms()))?;
        let mut logs = ReadAhead::new(keys);
        let mut work = ReadAhead::new(keys);
        for key in keys {
            let exported = self.read(key, &mut logs, &mut work)?;
            if exported != Exported::default() {
                report::print(&file::key_line(key, &exported))?;
                self.note(key, exported);
            }
        }
        Ok(report::print(&file::end(self.tally.keys()))?)
    }

    /// Reads everything to export for `key`.
    fn read(
        &mut self,
        key: &Key,
        logs: &mut ReadAhead<History>,
        work: &mut ReadAhead<Work>,
    ) -> anyhow::Result<Exported> {
        let mut unread = self.damaged.remove(key);
        if unread.is_some() {
            self.code = ExitKind::Config;
        }
        let log = logs.history(&mut self.client, key, KEPT_FAILURES);
        let History { entries, totals, .. } = self.or_unread(log, &mut unread)?;
        let work = work.work(&mut self.client, key);
        let mut work = self.or_unread(work, &mut unread)?;
        work.once.sort_by(|a, b| (a.at_ms, &a.id).cmp(&(b.at_ms, &b.id)));
        Ok(Exported {
            work,
            totals: (totals.count() > 0 || totals.last_failure_ms().is_some()).then(|| totals.for_export()),
            token: entries.iter().filter_map(|entry| entry.token).max(),
            limits: entries.iter().filter_map(|entry| entry.limit).map(u32::from).collect(),
            held: self.held.remove(key).flatten(),
            unread,
        })
    }

    /// Turns an error about one key into an empty value and a reason in `unread`, so that the other keys are still
    /// exported.
    fn or_unread<T: Default>(&mut self, read: anyhow::Result<T>, unread: &mut Option<String>) -> anyhow::Result<T> {
        match read {
            Err(error) if is_about_a_key(&error) => {
                self.code = ExitKind::of(&error);
                // Use one generic message for permission errors. The store's text differs per key, so it cannot be
                // grouped.
                let is_brief = self.code == ExitKind::Refused && !self.client.logger.output().verbose;
                *unread = Some(if is_brief { REFUSED.into() } else { format!("{error:#}") });
                Ok(T::default())
            }
            read => read,
        }
    }

    fn note(&mut self, key: &Key, exported: Exported) {
        self.named.remove(key);
        self.key_sets.add(key, &exported.work.once);
        let held = if self.client.logger.output().quiet == 0 { exported.held } else { None };
        for text in held.into_iter().chain(exported.unread.map(|why| format!("not fully exported: {why}"))) {
            self.tally.remark(key, text);
        }
        self.tally.count_key();
        if !io::stdout().is_terminal() {
            self.tally.show_progress(&self.client);
        }
    }

    fn check_patterns(&mut self) {
        for key in &self.named {
            self.tally.remark(key, "has no records; check the spelling".into());
        }
        for key in self.key_sets.incomplete() {
            let text =
                "a job locks it with other keys, and would repeat its work without them; export all keys of that job";
            self.tally.remark(key, text.into());
        }
    }

    fn conclude(&self) -> Exit {
        let Self { client, tally, .. } = self;
        let store = client.store.name();
        if tally.keys() == 0 {
            let text = format!("found nothing to export in {store}; check the store, the user and the pattern");
            client.logger.log(&Notice::Warning(&text));
            return if self.code == ExitKind::Ok { ExitKind::No } else { self.code }.exit();
        }
        if client.logger.output().quiet == 0 {
            let text = format!("{} from {store}, without locks, tokens and most log entries", tally.so_far());
            client.logger.log(&Notice::Warning(&text));
        }
        self.code.exit()
    }
}

fn is_about_a_key(error: &anyhow::Error) -> bool {
    ExitKind::of(error) == ExitKind::Refused || why_damaged(error).is_some()
}
