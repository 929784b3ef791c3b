//! Checks the config file as the runs of each job would, for `doctor` and the subcommands that judge jobs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::file::{File, Mistake, Section, Value};
use super::refusal::Refusal;
use super::sources::Sources;
use super::table::{self, SettingSpec};
use super::{RunSettings, declaration, jobs, run, timetable};
use crate::cli::{LockArgs, OnLostArg, RunArgs};
use crate::exit::Error;
use crate::job::Configured;
use crate::key::Key;
use crate::store::glob;
use crate::timing;

/// Validates the config file, and looks up what it says about each job. Clones share the parsed file.
#[derive(Clone)]
pub(crate) struct Audit {
    file: Arc<File>,
    /// The wall clock at rlock's start.
    started: Duration,
}

/// Omits the config file, which may contain a password.
impl fmt::Debug for Audit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Audit")
    }
}

impl Audit {
    pub(super) fn new(file: File, started: Duration) -> Self {
        Self { file: Arc::new(file), started }
    }

    /// The names of the tables, which are keys or globs.
    pub(crate) fn table_names(&self) -> impl Iterator<Item = &Key> {
        self.file.tables().map(|(name, _)| name)
    }

    /// The keys whose own table expects a job, each with the longest time between two successes.
    pub(super) fn expected(&self) -> BTreeMap<Key, Duration> {
        let every = |key| timetable::configured(&jobs::of_plain_run(&self.file, Some(key)), true, self.started).every;
        let keys = self.table_names().filter(|name| !glob::has_wildcard(name.as_str()));
        keys.filter_map(|key| Some((key.clone(), every(key)?))).collect()
    }

    /// What the file says about the health of the job on `key`.
    pub(crate) fn configured(&self, key: &Key) -> Configured {
        let is_named = !glob::has_wildcard(key.as_str()) && self.file.has_table(key);
        let sources = jobs::of_plain_run(&self.file, Some(key));
        let trial = self.trial(Some(key));
        Configured {
            present_id: trial.as_ref().ok().and_then(|run| Some(run.once.as_ref()?.work.id.clone())),
            refusal: trial.err(),
            ttl_refusal: run::ttl(None, &sources).err(),
            declaration: sources.command().and_then(|_| declaration::without_run(&self.file)),
            ..timetable::configured(&sources, is_named, self.started)
        }
    }

    /// What the file says about a retry on `key`. It omits the schedule, since the time zone's file may hang.
    pub(crate) fn configured_for_retry(&self, key: &Key) -> Configured {
        timetable::configured(&jobs::of_plain_run(&self.file, Some(key)), false, self.started)
    }

    /// The settings of `rlock run -k KEY` and the file's path, if the table of `key` has a command and no mistake.
    pub(crate) fn declared_run(&self, key: &Key) -> Option<(RunSettings, &Path)> {
        let sources = jobs::of_plain_run(&self.file, Some(key));
        let run = sources.command().and_then(|_| self.trial(Some(key)).ok())?;
        Some((RunSettings { refusal: Refusal::of_line(&run, &sources), ..run }, self.file.path()))
    }

    /// Returns an error for each config line that could not be read as a setting.
    pub(super) fn unreadable(&self) -> impl Iterator<Item = Error> {
        self.file.sections().flat_map(unreadable)
    }

    /// Returns every error in the config file, without duplicates.
    pub(crate) fn mistakes(&self) -> Vec<Error> {
        let invalid = self.file.sections().flat_map(|section| section.values().values()).filter_map(Value::error);
        let refusals = self.subjects().filter_map(|key| self.trial(key).err());
        let mut seen = BTreeSet::new();
        self.unreadable().chain(invalid).chain(refusals).filter(|error| seen.insert(error.to_string())).collect()
    }

    /// Returns the run settings that each valid table produces, with the table's name (`None` for the top level).
    pub(crate) fn runs(&self) -> impl Iterator<Item = (Option<&Key>, RunSettings)> {
        self.subjects().filter_map(|key| Some((key, self.trial(key).ok()?)))
    }

    /// Returns a message for each valid setting in a table that a run without options does not use.
    pub(crate) fn idle_settings(&self) -> Vec<String> {
        let mut sentences = Vec::new();
        for (name, section) in self.file.tables() {
            let sources = jobs::of_plain_run(&self.file, Some(name));
            let mut note = |setting: &SettingSpec, why: &str| {
                let given = section.values().get(setting.name()).and_then(Value::given);
                sentences.extend(given.map(|given| format!("{} {why}", given.name)));
            };
            if is_only_for_acquire(&sources) {
                note(table::TTL, "suits only acquire; run and hold take at most 24h, so without --ttl they exit 78");
            }
            if sources.is_on(table::SKIP) {
                note(table::CONFLICT_EXIT_CODE, "has no effect beside `skip`");
            }
            // Skip the remaining checks for a glob: a matching key's own table may supply the missing setting.
            if glob::has_wildcard(name.as_str()) {
                continue;
            }
            if sources.in_file(table::ONCE_PER).is_none() {
                note(table::ATTEMPTS, "has no effect without `once-per` or --once");
            }
            if timetable::configured(&sources, true, self.started).timetable.is_none() {
                note(table::OVERDUE_AFTER, "has no effect without --once-per, or a cron expression for --expect");
            }
            if sources.value_in_file(table::ON_LOST) != Ok(Some(OnLostArg::Pause)) {
                note(table::PAUSE_AT_MOST, "has no effect unless `on-lost` is pause");
            }
        }
        sentences
    }

    /// Returns the keys to validate: `None` for the top level, then each table's name. A glob stands for the keys that
    /// have no more specific table.
    fn subjects(&self) -> impl Iterator<Item = Option<&Key>> {
        [None].into_iter().chain(self.table_names().map(Some))
    }

    fn trial(&self, key: Option<&Key>) -> Result<RunSettings, Error> {
        let tables = key.map(|key| self.file.tables_for(key)).unwrap_or_default();
        let sources = jobs::of_plain_run(&self.file, key);
        let mut errors = [self.file.top()].into_iter().chain(tables).flat_map(unreadable).chain(sources.errors());
        if let Some(error) = errors.next() {
            return Err(error);
        }
        // A ttl that is too long for `run` is not an error, because the key may be used only by `acquire`.
        let ttl = is_only_for_acquire(&sources).then(|| timing::GREATEST_TTL.as_secs().to_string());
        run::run(&RunArgs { ttl, ..RunArgs::with_only(LockArgs::none()) }, &sources, self.started, &mut Vec::new())
    }
}

fn unreadable(section: &Section) -> impl Iterator<Item = Error> {
    section.mistakes().iter().map(Mistake::error)
}

fn is_only_for_acquire(sources: &Sources) -> bool {
    matches!(sources.value_in_file(table::TTL), Ok(Some(ttl)) if ttl > timing::GREATEST_TTL)
}
