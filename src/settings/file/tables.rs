//! The tables `[keys."NAME"]`, and the values that they put in force for the keys of a run.

use std::collections::BTreeMap;

use toml::Spanned;
use toml::de::DeValue;

use super::{File, Scope, Values, scope_of, values_of};
use crate::exit::{Error, ExitKind};
use crate::key::Key;
use crate::store::glob;
use crate::text::{abridged, lookalike};

/// The ways to say how long to wait. One of them overrides all that rank below it.
const WAITING: [&str; 3] = ["wait", "nonblock", "skip"];

#[derive(Debug)]
pub(super) struct Table {
    /// A key or a glob.
    name: Key,
    values: Values,
}

/// The tables below `keys`, in the order in which their globs override each other: by length, and then as in the file.
pub(super) fn parse(keys: &Spanned<DeValue<'_>>, newlines: &[usize]) -> Result<Vec<Table>, (usize, String)> {
    let misnamed =
        |offset| (offset, "a table is named by a key or a glob in quotes, as in [keys.\"job:backup\"]".into());
    let mut tables = Vec::new();
    for (name, table) in keys.get_ref().as_table().ok_or_else(|| misnamed(keys.span().start))? {
        let offset = name.span().start;
        // Without quotes, a dot in the key begins another table.
        let table = table.get_ref().as_table().filter(|table| !table.values().any(|value| value.get_ref().is_table()));
        let values = values_of(table.ok_or_else(|| misnamed(offset))?, Scope::Table, newlines)?;
        if let [one, other, ..] = ways_to_wait(&values)[..] {
            return Err((offset, format!("this table has both `{one}` and `{other}`; keep one")));
        }
        let name = name.get_ref().as_ref();
        let unusable = |why: &dyn std::fmt::Display| (offset, format!("the name `{}` {why}", abridged(name, 60)));
        if let Some(what) = lookalike(name) {
            return Err(unusable(&format!("{what}; remove that, or write * in its place")));
        }
        tables.push((offset, Table { name: Key::parse(name).map_err(|why| unusable(&why))?, values }));
    }
    tables.sort_by_key(|(offset, table)| (table.name.as_str().len(), *offset));
    Ok(tables.into_iter().map(|(_, table)| table).collect())
}

fn ways_to_wait(values: &Values) -> Vec<&'static str> {
    WAITING.into_iter().filter(|name| values.get(*name).is_some_and(|(text, _)| text != "false")).collect()
}

fn override_with(values: &mut Values, higher: &Values) {
    if !ways_to_wait(higher).is_empty() {
        values.retain(|name, _| !WAITING.contains(&name.as_str()));
    }
    values.extend(higher.clone());
}

impl File {
    /// With each table's name in the store's own spelling.
    pub(in crate::settings) fn respelled(&self, canonical: impl Fn(&Key) -> Option<Key>) -> Self {
        let respelled = |Table { name, values }: &Table| Table {
            name: canonical(name).unwrap_or(name.clone()),
            values: values.clone(),
        };
        Self {
            path: self.path.clone(),
            values: self.values.clone(),
            tables: self.tables.iter().map(respelled).collect(),
        }
    }

    /// The names of the tables that are no globs.
    pub(in crate::settings) fn named_keys(&self) -> impl Iterator<Item = &Key> {
        self.tables.iter().map(|table| &table.name).filter(|name| !name.as_str().contains(['*', '?', '[']))
    }

    fn tables_for(&self, key: &Key) -> Values {
        let globs = self.tables.iter().filter(|table| glob::selects(Some(table.name.as_str()), key.as_str()));
        let mut values = Values::new();
        for table in globs.chain(self.tables.iter().filter(|table| table.name == *key)) {
            override_with(&mut values, &table.values);
        }
        values
    }

    /// The file as a run on `keys` sees it. Only the tables' settings that `apply` count, and none that is `unset`.
    pub(in crate::settings) fn for_keys(
        &self,
        keys: &[Key],
        applies: impl Fn(&Key, &str) -> bool,
        unset: &[String],
    ) -> Result<Self, Error> {
        let mut chosen = Values::new();
        let mut setters = BTreeMap::new();
        for key in keys {
            for (name, (text, line)) in
                self.tables_for(key).into_iter().filter(|(name, _)| applies(key, name) && !unset.contains(name))
            {
                let subject = if WAITING.contains(&name.as_str()) && text != "false" { WAITING[0] } else { &name };
                let own = (key, format!("`{name} = {}`", abridged(&text, 60)), line);
                for subject in [subject, &name] {
                    let (other, said, at) = setters.entry(subject.to_owned()).or_insert(own.clone());
                    if *other != key && *said != own.1 {
                        return Err(ExitKind::Config.error(format!(
                            "{}: `{other}` has {said} (line {at}), but `{key}` has {} (line {line}); make them agree, \
                             or decide on the command line",
                            self.path.display(),
                            own.1
                        )));
                    }
                }
                chosen.insert(name, (text, line));
            }
        }
        let mut values = self.values.clone();
        override_with(&mut values, &chosen);
        values.retain(|name, _| !unset.contains(name));
        Ok(Self { path: self.path.clone(), values, tables: Vec::new() })
    }

    /// The name, the value and the place of each setting that a job can have. None of those is a secret.
    pub(in crate::settings) fn of_job(&self) -> impl Iterator<Item = [String; 3]> {
        let values = self.values.iter().filter(|(name, _)| scope_of(name) != Some(Scope::TopLevel));
        values.map(|(name, (text, line))| [name.clone(), text.clone(), format!("{}:{line}", self.path.display())])
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use proptest::prelude::*;
    use proptest::sample::subsequence;

    use super::*;

    const RANKED: [&str; 5] = ["other", "*", "job:*", "job:[a-z]*", "job:a"];

    proptest! {
        #[test]
        fn the_closest_table_wins_in_any_order(names in subsequence(&RANKED[..], 0..=5).prop_shuffle()) {
            let tables = names.iter().map(|name| format!("[keys.'{name}']\nlabel = '{name}'\n")).collect::<Vec<_>>();
            let file = File::parse(Path::new("f"), &format!("label = 'top'\n{}", tables.concat())).unwrap();
            let file = file.for_keys(&[Key::parse("job:a").unwrap()], |_, _| true, &[]).unwrap();
            let closest = RANKED[1..].iter().rfind(|name| names.contains(name));
            prop_assert_eq!(file.get("label").unwrap().0, *closest.unwrap_or(&"top"));
        }

        #[test]
        fn any_table_parses_or_names_its_line(text in "((\\[{1,2}keys[.a'*]{0,5}\\]{1,2}|(keys|a|url|skip)=(1|true|\\{\\}))\n){0,4}") {
            let error = File::parse(Path::new("f"), &text).err().map(|error| error.to_string());
            let is_located = error.is_none_or(|error| (1..=4).any(|line| error.starts_with(&format!("f:{line}: "))));
            prop_assert!(is_located);
        }
    }
}
