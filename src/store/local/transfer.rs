//! Export and import in a directory. A merge has the key's directory locked, like any writer.

use std::collections::BTreeSet;
use std::time::Duration;

use super::builds::BUILDS;
use super::client::key_dir::KeyDir;
use super::once::ONCE;
use super::synced::SyncedFiles;
use super::{Local, history};
use crate::clock::BootInstant;
use crate::key::Key;
use crate::store::transfer::{Merge, Transfers, Work};
use crate::store::{Backend as _, Found, KeyStatus, Obstacle, StoreResult, Visit, glob};

impl Transfers for Local {
    fn read_work(&mut self, keys: &[Key], deadline: BootInstant) -> StoreResult<Vec<Work>> {
        let allowed = deadline.left();
        let read = |key| {
            let deadline = BootInstant::now() + allowed;
            let build = self.obstacles(key, deadline)?.into_iter().find_map(Obstacle::into_build);
            Ok(Work { once: self.read_once_records(key, deadline)?, build })
        };
        keys.iter().map(read).collect()
    }

    fn merge(&mut self, merges: &[(Key, Merge)], deadline: BootInstant) -> StoreResult<()> {
        let allowed = deadline.left();
        merges.iter().try_for_each(|(key, merge)| {
            let deadline = BootInstant::now() + allowed;
            self.retry_if_full(key, deadline, |store| match merge {
                Merge::Once(records) => store.import_once(key, records, deadline),
                Merge::Build(metadata) => store.import_build(key, metadata, deadline),
                Merge::Totals(totals) => store.import_totals(key, totals, deadline),
            })
        })
    }

    fn has_clock_tokens(&self) -> bool {
        true
    }
}

impl Local {
    /// Finds the keys that may have `--once` records or a build. Up to 0.3.0, the build is only in the state file.
    pub(super) fn search_work(&mut self, pattern: Option<&str>, step: Duration, each: Visit<'_>) -> StoreResult<()> {
        // A pattern without wildcards needs no search, since the caller reads that key directly.
        if pattern.and_then(glob::literal).is_some() {
            return Ok(());
        }
        let mut names = BTreeSet::from_iter(KeyDir::names(self.root(false)?.as_deref(), &self.url)?);
        names.extend(self.list_with_mirror(BootInstant::now() + step, |url, root| {
            let list = |files: SyncedFiles| files.list(root).map_err(url.cannot("list the records"));
            Ok([list(ONCE)?, list(BUILDS)?].concat())
        })?);
        for name in names {
            let in_log = history::key_named(&self.url, &name).ok().filter(|key| !key.is_empty());
            let key = in_log.or_else(|| Some(self.inspect_dir(&name, None, BootInstant::now() + step).ok()??.0));
            let found = match key.and_then(|key| Key::parse(&key).ok()) {
                Some(key) => glob::selects(pattern, key.as_str()).then(|| Found::Key(key, KeyStatus::default())),
                None => Key::parse(&name).ok().map(|name| {
                    Found::Damaged(name, "only the start of this long key is known; export it by its whole name".into())
                }),
            };
            let goes_on = found.is_none_or(&mut *each);
            if !goes_on {
                break;
            }
        }
        Ok(())
    }
}
