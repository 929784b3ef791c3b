//! `rlock retire`: writes to a key's log that a job is no longer expected, or that a failure is dismissed.

mod plan;

use std::cmp;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use self::plan::RetirePlan;
use super::client::RetryingClient;
use super::damage::{Damage, why_damaged};
use super::jobs;
use super::operands::NamesAndGlobs;
use super::read_ahead::ReadAhead;
use super::search::search;
use crate::claim::Owner;
use crate::exit::{Error, Exit, ExitKind};
use crate::job::{Configured, History, LogEntry, RetireTarget};
use crate::key::Key;
use crate::report::job::{RECENT_ENTRIES, health};
use crate::report::{KeyView, Notice, ticked};
use crate::run::new_claim_id;
use crate::settings::{Operands, Patterns, Settings};
use crate::store::bulk::MOST_KEYS;
use crate::store::{Appended, KeyStatus, Scope};
use crate::suggestion;

/// Ends `target` on each selected key. Tries all keys even if some fail, and returns the highest exit code. That is 1
/// if a named key or a whole glob has nothing to end, or if the config file expects a job.
pub(crate) fn retire(settings: &Settings, operands: &Operands, target: &RetireTarget) -> anyhow::Result<Exit> {
    let mut client = RetryingClient::open(settings)?;
    jobs::require_log(&client)?;
    let selected = NamesAndGlobs::of(&mut client, operands, Scope::Jobs)?;
    let (mut locks, damage) = match &selected.globs {
        Some(globs) => find(&mut client, globs, settings)?,
        None => Default::default(),
    };
    let keys: BTreeSet<_> = locks.keys().chain(selected.names.keys()).cloned().collect();
    let keys = Vec::from_iter(keys);

    let mut retirement = Retirement {
        client,
        settings,
        target,
        names: &selected.names,
        metadata: Owner::this_process(None).to_members(),
        unconfirmed: VecDeque::new(),
        reported: BTreeSet::new(),
        worst: ExitKind::Ok,
    };
    for (key, why) in damage.keys().filter(|(key, _)| !selected.names.contains_key(key)) {
        retirement.refuse(key, ExitKind::Config, why);
    }
    for batch in keys.chunks(MOST_KEYS) {
        retirement.end_all(batch, &mut locks).inspect_err(|_| retirement.name_unconfirmed())?;
        // Let stderr catch up, since the logger drops lines once too many wait.
        retirement.client.flush();
    }
    for pattern in selected.unmatched(&retirement.client, &retirement.reported) {
        retirement.refuse_glob(pattern);
    }
    Ok(retirement.worst.exit())
}

/// Returns the keys that `status` reads for `globs`, each with its lock if it has one, and apart from them the
/// damaged keys.
fn find(
    client: &mut RetryingClient<'_>,
    globs: &Patterns,
    settings: &Settings,
) -> anyhow::Result<(BTreeMap<Key, Option<KeyStatus>>, Damage)> {
    let expected = settings.expected.keys().filter(|key| globs.selects(key.as_str()));
    let (mut found, damage) = search(client, globs, |search| search.jobs(Scope::Jobs, expected))?;
    found.retain(|key, _| !damage.has(key));
    Ok((found, damage))
}

/// The entry for a key's log, and what was known of the key before.
struct PlannedEntry {
    key: Key,
    entry: LogEntry,
    log: History,
    lock: Option<KeyView>,
    configured: Configured,
}

struct Retirement<'a> {
    client: RetryingClient<'a>,
    settings: &'a Settings,
    target: &'a RetireTarget,
    /// The keys that the command line names. Globs have selected the others.
    names: &'a BTreeMap<Key, Key>,
    /// This process, as the author of the entries.
    metadata: String,
    /// The entries that have been sent but not read back, in the order of their keys.
    unconfirmed: VecDeque<PlannedEntry>,
    /// The keys that a message has named, as changed or not.
    reported: BTreeSet<Key>,
    worst: ExitKind,
}

impl Retirement<'_> {
    /// Writes an entry to each of `keys` that needs one. Then reads the logs back, because log writes are best effort.
    fn end_all(&mut self, keys: &[Key], locks: &mut BTreeMap<Key, Option<KeyStatus>>) -> anyhow::Result<()> {
        let mut logs = ReadAhead::new(keys);
        let mut other_locks = ReadAhead::new(keys.iter().filter(|key| !locks.contains_key(key)));
        let mut planned = Vec::new();
        for key in keys {
            let entry = logs.history(&mut self.client, key, RECENT_ENTRIES).and_then(|log| {
                // The lock is the only sign of a job whose first run is still going. Ignore errors: the user may lack
                // permission.
                let status = locks.remove(key).unwrap_or_else(|| other_locks.inspect(&mut self.client, key).ok());
                let lock = status.map(|status| self.client.view(key, &status));
                self.plan(key, log, lock)
            });
            match entry {
                Ok(entry) => planned.extend(entry),
                Err(error) => self.fail(key, error)?,
            }
        }
        self.send(planned)?;

        let mut logs = ReadAhead::new(self.unconfirmed.iter().map(|sent| &sent.key));
        while let Some(sent) = self.unconfirmed.pop_front() {
            match logs.history(&mut self.client, &sent.key, RECENT_ENTRIES) {
                Ok(later) => self.confirm(&sent, &later),
                Err(error) => self.fail(&sent.key, error).inspect_err(|_| self.unconfirmed.push_front(sent))?,
            }
        }
        Ok(())
    }

    /// Returns the entry that ends the target on `key`, if there is something to end.
    fn plan(&mut self, key: &Key, log: History, lock: Option<KeyView>) -> anyhow::Result<Option<PlannedEntry>> {
        let configured = self.settings.audit.configured(key);
        let before = health(&log, lock.as_ref(), &configured);
        let is_named = self.names.contains_key(key);
        if !is_named && plan::is_repeated(self.target, &log, &before) {
            return Ok(None);
        }
        match RetirePlan::new(self.target, &log, &before, self.settings.expected.contains_key(key)) {
            RetirePlan::End(ends) => {
                let new_entry = if self.target.is_whole_key() { LogEntry::retirement } else { LogEntry::dismissal };
                let entry = new_entry(new_claim_id()?, self.metadata.clone()).with_ends(&ends);
                drop(before);
                return Ok(Some(PlannedEntry { key: key.clone(), entry, log, lock, configured }));
            }
            RetirePlan::Nothing(why) if is_named => self.refuse(key, ExitKind::No, &why),
            RetirePlan::Nothing(_) => {}
            RetirePlan::Expected => {
                let why = "the config file expects this job; first remove the job's section from that file";
                self.refuse(key, ExitKind::No, why);
            }
        }
        Ok(None)
    }

    /// Writes the `planned` entries: together if the store can do that, and otherwise one by one.
    fn send(&mut self, planned: Vec<PlannedEntry>) -> anyhow::Result<()> {
        let mut were_sent = Vec::new();
        if planned.len() > 1 && self.client.may_use_bulk() {
            let entries: Vec<_> = planned.iter().map(|it| (&it.key, &it.entry)).collect();
            let sent = self.client.try_in_bulk(|store, deadline| store.append_all(&entries, deadline));
            were_sent = sent.unwrap_or_default();
        }
        were_sent.resize(planned.len(), false);

        let (sent, unsent): (Vec<_>, Vec<_>) = planned.into_iter().zip(were_sent).partition(|(_, was_sent)| *was_sent);
        self.unconfirmed.extend(sent.into_iter().map(|(it, _)| it));
        for (it, _) in unsent {
            match self.client.append(&it.key, &it.entry) {
                Ok(Appended::Sent) => {
                    let at = self.unconfirmed.partition_point(|other| other.key < it.key);
                    self.unconfirmed.insert(at, it);
                }
                Ok(Appended::Refused(error)) => self.fail(&it.key, Error::from(error).into())?,
                Err(error) => self.fail(&it.key, error)?,
            }
        }
        Ok(())
    }

    /// Says what an entry has changed, given the key's `later` log.
    fn confirm(&mut self, PlannedEntry { key, entry, log, lock, configured }: &PlannedEntry, later: &History) {
        let target = self.target;
        let after = health(later, lock.as_ref(), configured);
        let has_ended =
            if target.is_whole_key() { later.totals.expected.retired } else { after.ends(target).is_empty() };
        if !has_ended {
            let why = if later.entries.iter().any(|logged| logged.id == entry.id) {
                "it has just run again"
            } else if later.entries == log.entries {
                "the store did not write to its log; this user may lack the permission"
            } else {
                "it has just run again, or this user cannot write its log"
            };
            return self.refuse(key, ExitKind::No, why);
        }
        self.reported.insert(key.clone());
        if self.settings.output.quiet == 0 {
            for change in plan::changes(target, log, &health(log, lock.as_ref(), configured), &after) {
                self.warn(&format!("{}: {change}", ticked(key.as_str())));
            }
        }
    }

    /// Reports an `error` that may concern only `key`. Passes on any other, since each further key would get it too.
    fn fail(&mut self, key: &Key, error: anyhow::Error) -> anyhow::Result<()> {
        let code = ExitKind::of(&error);
        if code != ExitKind::Refused && why_damaged(&error).is_none() {
            return Err(error);
        }
        self.refuse(key, code, &format!("{error:#}"));
        Ok(())
    }

    fn refuse(&mut self, key: &Key, code: ExitKind, why: &str) {
        self.warn(&format!("{} is not {}: {why}", ticked(key.as_str()), self.verb()));
        self.reported.insert(key.clone());
        self.raise(code);
    }

    fn refuse_glob(&mut self, pattern: &str) {
        let (verb, needed) = (self.verb(), plan::needed(self.target));
        let see = suggestion::command("status", &[pattern]);
        let (pattern, store) = (ticked(pattern), self.client.store.name());
        self.warn(&format!("nothing was {verb} for {pattern}: no matching key {needed} in {store} (see: {see})"));
        self.raise(ExitKind::No);
    }

    /// Names the keys whose entries cannot be read back, because the store has failed.
    fn name_unconfirmed(&self) {
        for PlannedEntry { key, .. } in &self.unconfirmed {
            self.warn(&format!("{} is probably {}, but rlock could not check that", ticked(key.as_str()), self.verb()));
        }
    }

    fn verb(&self) -> &'static str {
        if self.target.dismiss || self.target.host.is_some() { "dismissed" } else { "retired" }
    }

    fn raise(&mut self, code: ExitKind) {
        self.worst = cmp::max_by_key(self.worst, code, |code| code.number());
    }

    fn warn(&self, text: &str) {
        self.client.logger.log(&Notice::Warning(text));
    }
}
