//! The `[keys."NAME"]` tables, indexed by prefix so that looking up a key does not scan them all.

use std::collections::HashMap;

use super::section::Section;
use crate::key::Key;
use crate::store::glob;

#[derive(Default)]
pub(super) struct Tables {
    /// The tables, sorted by name length and then by file order. Later globs override earlier globs.
    tables: Vec<(Key, Section)>,
    /// Indices into `tables`, keyed by the part of the name before the first wildcard.
    by_prefix: HashMap<String, Vec<usize>>,
}

impl Tables {
    /// Sorts and indexes `tables`, which must be in file order.
    pub(super) fn new(mut tables: Vec<(Key, Section)>) -> Self {
        tables.sort_by_cached_key(|(name, _)| name.as_str().len());
        Self::indexed(tables)
    }

    fn indexed(tables: Vec<(Key, Section)>) -> Self {
        let mut by_prefix = HashMap::<_, Vec<_>>::new();
        for (at, (name, _)) in tables.iter().enumerate() {
            by_prefix.entry(glob::literal_prefix(Some(name.as_str())).to_owned()).or_default().push(at);
        }
        Self { tables, by_prefix }
    }

    pub(super) fn respelled(self, canonical: impl Fn(&Key) -> Option<Key>) -> Self {
        Self::indexed(self.tables.into_iter().map(|(name, table)| (canonical(&name).unwrap_or(name), table)).collect())
    }

    pub(super) fn all(&self) -> impl Iterator<Item = (&Key, &Section)> {
        self.tables.iter().map(|(name, table)| (name, table))
    }

    /// Returns the tables whose globs match `key`, followed by the key's own table.
    pub(super) fn for_key(&self, key: &Key) -> Vec<&Section> {
        self.positions(key).into_iter().map(|at| &self.tables[at].1).collect()
    }

    pub(super) fn has_own(&self, key: &Key) -> bool {
        self.positions(key).last().is_some_and(|at| self.tables[*at].0 == *key)
    }

    fn positions(&self, key: &Key) -> Vec<usize> {
        let text = key.as_str();
        let prefixes = (0..=text.len()).filter_map(|end| text.get(..end));
        let mut found: Vec<_> = prefixes.filter_map(|prefix| self.by_prefix.get(prefix)).flatten().copied().collect();
        let is_own = |at: usize| self.tables[at].0 == *key;
        found.retain(|at| is_own(*at) || glob::selects(Some(self.tables[*at].0.as_str()), text));
        found.sort_unstable_by_key(|at| (is_own(*at), *at));
        found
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
