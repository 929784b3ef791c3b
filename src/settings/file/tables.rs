//! The `[keys."NAME"]` tables, indexed so that looking up a key does not scan them all.

use std::collections::HashMap;
use std::path::Path;

use super::section::{IntendedSetting, Mistake, Section};
use crate::key::Key;
use crate::settings::table::COMMAND;
use crate::store::glob::{self, GlobSet};

#[derive(Default)]
pub(super) struct Tables {
    /// The tables, sorted by name length and then by file order. Later globs override earlier globs.
    sorted: Vec<(Key, Section)>,
    /// Indices into `sorted`. Two tables have one name if the store spells their keys alike.
    by_name: HashMap<Key, Vec<usize>>,
    /// The names that can match another key than themselves, each with its index into `sorted`.
    globs: GlobSet,
}

impl Tables {
    /// Sorts and indexes `tables`, which must be in file order.
    pub(super) fn new(mut tables: Vec<(Key, Section)>) -> Self {
        tables.sort_by_cached_key(|(name, _)| name.as_str().len());
        Self::indexed(tables)
    }

    fn indexed(tables: Vec<(Key, Section)>) -> Self {
        let mut by_name = HashMap::<_, Vec<_>>::new();
        let mut globs = GlobSet::default();
        for (at, (name, _)) in tables.iter().enumerate() {
            by_name.entry(name.clone()).or_default().push(at);
            if glob::literal_prefix(Some(name.as_str())) != name.as_str() {
                globs.insert(name.as_str(), at);
            }
        }
        Self { sorted: tables, by_name, globs }
    }

    pub(super) fn respelled(self, canonical: impl Fn(&Key) -> Option<Key>) -> Self {
        Self::indexed(self.sorted.into_iter().map(|(name, table)| (canonical(&name).unwrap_or(name), table)).collect())
    }

    /// Adds a mistake to each table that has another command than an earlier table of the same key.
    pub(super) fn with_one_command_each(mut self, path: &Path) -> Self {
        for pair in self.by_name.values().filter(|tables| tables.len() > 1).flat_map(|tables| tables.windows(2)) {
            let [one, other] = [pair[0], pair[1]].map(|at| self.sorted[at].1.values().get(COMMAND.name()));
            let Some((one, other)) = one.zip(other).filter(|(one, other)| !one.agrees_with(other)) else { continue };
            let why = format!("line {} has a `command` for another spelling of this key; keep one", one.line());
            let mistake = Mistake::new(path, other.line(), IntendedSetting::Job, &why);
            self.sorted[pair[1]].1.add(mistake);
        }
        self
    }

    pub(super) fn all(&self) -> impl Iterator<Item = (&Key, &Section)> {
        self.sorted.iter().map(|(name, table)| (name, table))
    }

    /// Returns the tables whose globs match `key`, followed by the key's own table.
    pub(super) fn for_key(&self, key: &Key) -> Vec<&Section> {
        let mut found = self.globs.matching(key.as_str());
        found.retain(|at| self.sorted[*at].0 != *key);
        found.sort_unstable();
        found.extend(self.by_name.get(key).into_iter().flatten());
        found.into_iter().map(|at| &self.sorted[at].1).collect()
    }

    pub(super) fn has_own(&self, key: &Key) -> bool {
        self.by_name.contains_key(key)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_index_finds_what_a_scan_finds(
            names in prop::collection::vec(r"[aé*?\[\]\\]{1,4}", 0..12),
            key in r"[aé*\\]{1,4}",
        ) {
            let tables = Tables::new(names.iter().map(|name| (Key::parse(name).unwrap(), Section::default())).collect());
            let globs = tables.all().filter(|(name, _)| name.as_str() != key && glob::selects(Some(name.as_str()), &key));
            let own = tables.all().filter(|(name, _)| name.as_str() == key);
            let scanned: Vec<_> = globs.chain(own).map(|(_, table)| std::ptr::from_ref(table)).collect();
            let found: Vec<_> = tables.for_key(&Key::parse(&key).unwrap()).into_iter().map(std::ptr::from_ref).collect();
            prop_assert_eq!(found, scanned);
        }
    }
}
