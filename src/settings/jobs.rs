//! Selects and merges the config values that apply to a command line.

use std::collections::HashMap;

use super::file::{File, Section, SectionLevel, Value, Values};
use super::given::Given;
use super::sources::Sources;
use super::table::{
    self, COMMAND, EXPECT, NAME, NONBLOCK, ONCE_PER, OVERDUE_AFTER, PERMITS, SKIP, SettingScope, SettingSpec,
    SubcommandGroup, WAIT, WAITING,
};
use crate::cli::{Cli, TaskArgs};
use crate::exit::{Error, ExitKind};
use crate::key::Key;
use crate::lock::claim_file::ClaimFile;
use crate::lock::inherited::{self, ClaimList};
use crate::text::{LONGEST_PATH, abridged};

/// Pairs of command-line options and the other table settings that they override.
const OVERRIDES: [(&[&str], &[&SettingSpec]); 5] = [
    (&WAITING, &[WAIT.spec(), NONBLOCK.spec(), SKIP.spec()]),
    (&["once"], &[ONCE_PER.spec()]),
    (&["exclusive", "once", "once-per"], &[PERMITS.spec()]),
    (&["permits"], &[ONCE_PER.spec()]),
    // A shared run is a different job from the one that the key's table describes.
    (
        &["shared"],
        &[
            COMMAND.spec(),
            PERMITS.spec(),
            NAME.spec(),
            ONCE_PER.spec(),
            EXPECT.spec(),
            OVERDUE_AFTER.spec(),
            SKIP.spec(),
        ],
    ),
];

/// Returns the top-level config values that the subcommand uses.
pub(super) fn top_level(cli: &Cli, file: &File) -> Sources {
    let group = SubcommandGroup::of(&cli.task);
    let values = merged(&[file.top()], &|value| value.setting().is_used_by(group));
    Sources::new(values, Values::new()).dropping_invalid(file.top(), group)
}

/// Returns the config values for a run on `key` that has no command-line options.
pub(super) fn of_plain_run(file: &File, key: Option<&Key>) -> Sources {
    let tables = key.map(|key| file.tables_for(key)).unwrap_or_default();
    let values =
        merged(&[vec![file.top()], tables].concat(), &|value| value.setting().is_used_by(SubcommandGroup::Run));
    Sources::new(values, Values::new())
}

/// Returns the config values that the subcommand uses, from the top level and its keys' tables. `canonical` gives the
/// store's spelling of a key.
pub(super) fn in_force(cli: &Cli, file: &File, canonical: impl Fn(&Key) -> Option<Key>) -> Result<Sources, Error> {
    let (names, unset) = match &cli.task {
        TaskArgs::Run(args) => (&args.lock.keys[..], &args.lock.unset[..]),
        TaskArgs::Hold(args) => (&args.lock.keys[..], &args.lock.unset[..]),
        TaskArgs::Acquire(args) => (&args.lock.keys[..], &args.lock.unset[..]),
        TaskArgs::Doctor(args) => (args.key.as_slice(), &[][..]),
        _ => return Ok(top_level(cli, file)),
    };
    unset.iter().try_for_each(check_unset)?;
    // Skip invalid keys here; they are rejected later.
    let keys = names.iter().filter_map(|name| Key::parse(name.to_str()?).ok());
    let keys: Vec<_> = keys.map(|key| canonical(&key).unwrap_or(key)).collect();
    let sections: Vec<_> = [file.top()].into_iter().chain(keys.iter().flat_map(|key| file.tables_for(key))).collect();
    let group = SubcommandGroup::of(&cli.task);
    if let Some(mistake) = sections.iter().flat_map(|section| section.mistakes()).find(|_| group.takes_lock()) {
        return Err(mistake.error());
    }
    let counts = |value: &Value| {
        let is_unset = unset.iter().filter_map(|name| table::named(name)).any(|it| it.name() == value.setting().name());
        !is_unset && (value.level() == SectionLevel::Top || !is_overridden(value.setting(), &cli.global.given))
    };
    let values = for_keys(file, &keys, |value| counts(value) && value.setting().is_used_by(group))?;
    let not_taken = merged(&sections, &|value| counts(value) && !value.setting().is_used_by(group));
    Ok(Sources::new(values, not_taken).dropping_invalid(file.top(), group))
}

fn check_unset(name: &String) -> Result<(), Error> {
    let is_for_jobs = |setting: &&SettingSpec| setting.scope() != SettingScope::Top;
    let advice = match table::nearest(name).filter(is_for_jobs) {
        Some(setting) => &format!("write {}", setting.name()),
        None => "`rlock doctor -k KEY` lists those in force",
    };
    let why = format!("is no setting of a job; {advice}");
    Given::from_cli("--unset", name).parse(|name| table::named(name).filter(is_for_jobs), &why).map(drop)
}

/// Whether the options that are `given` override `setting` in a key's config table.
pub(super) fn is_overridden(setting: &SettingSpec, given: &[String]) -> bool {
    let is_given = |option: &&str| given.iter().any(|given| given == option);
    let mut rules = OVERRIDES.iter().filter(|(_, settings)| settings.iter().any(|it| it.name() == setting.name()));
    is_given(&setting.name()) || rules.any(|(options, _)| options.iter().any(is_given))
}

/// Merges the values of `sections` that `counts` accepts. Later sections override earlier sections.
fn merged(sections: &[&Section], counts: &dyn Fn(&Value) -> bool) -> Values {
    let mut ranked = HashMap::new();
    for (rank, section) in sections.iter().enumerate() {
        ranked.extend(
            section.values().iter().filter(|(_, value)| counts(value)).map(|(name, value)| (*name, (rank, value))),
        );
    }
    let closest_wait = ranked.values().filter(|(_, value)| is_way_to_wait(value)).map(|(rank, _)| *rank).max();
    ranked.retain(|_, (rank, value)| !is_way_to_wait(value) || Some(*rank) == closest_wait);
    ranked.into_iter().map(|(name, (_, value))| (name, value.clone())).collect()
}

fn is_way_to_wait(value: &Value) -> bool {
    value.is_on() && WAITING.contains(&value.setting().name())
}

/// Merges the values that `counts` accepts from the top level and the tables of all `keys`.
fn for_keys(file: &File, keys: &[Key], counts: impl Fn(&Value) -> bool) -> Result<Values, Error> {
    let mut values = merged(&[file.top()], &counts);
    let mut chosen = Vec::new();
    for key in keys {
        let mut own = merged(&file.tables_for(key), &counts);
        if own.values().any(is_way_to_wait) {
            values.retain(|_, value| value.level() != SectionLevel::Top || !is_way_to_wait(value));
        }
        if !own.is_empty() && is_inside_run_on(key) {
            // A nested run skips the key's config tables, which the enclosing run has applied or unset. Keep `permits`,
            // since the kind of lock must match, and drop the top-level values that the tables override.
            values.retain(|name, _| !own.contains_key(name));
            own.retain(|name, _| *name == PERMITS.name());
        }
        chosen.extend(own.into_values().map(|value| (key, value)));
    }
    check_agreement(file, &chosen)?;
    if chosen.iter().any(|(_, value)| is_way_to_wait(value)) {
        values.retain(|_, value| !is_way_to_wait(value));
    }
    values.extend(chosen.into_iter().map(|(_, value)| (value.setting().name(), value)));
    Ok(values)
}

/// Fails if the config tables of two keys disagree on a setting, or on how to wait.
fn check_agreement(file: &File, chosen: &[(&Key, Value)]) -> Result<(), Error> {
    let said = |value: &Value| format!("`{} = {}`", value.setting().name(), abridged(value.text(), LONGEST_PATH));
    let mut setters = HashMap::new();
    for (key, value) in chosen {
        let name = value.setting().name();
        for subject in [if is_way_to_wait(value) { WAIT.name() } else { name }, name] {
            let (other, earlier) = *setters.entry(subject).or_insert((key, value));
            if other != key && !earlier.agrees_with(value) {
                return Err(ExitKind::Config.error(format!(
                    "{}: `{other}` has {} (line {}), but `{key}` has {} (line {}); make them agree, or decide on the \
                     command line",
                    file.path().display(),
                    said(earlier),
                    earlier.line(),
                    said(value),
                    value.line()
                )));
            }
        }
    }
    Ok(())
}

fn is_inside_run_on(key: &Key) -> bool {
    ClaimList::inherited()
        .on(key)
        .any(|id| inherited::enclosing_runs().iter().any(|run| ClaimFile::is_used_by(id, *run)))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use proptest::prelude::*;
    use proptest::sample::subsequence;

    use super::*;

    const RANKED: [&str; 5] = ["other", "*", "job:*", "job:[a-z]*", "job:a"];

    fn in_force(text: &str) -> Sources {
        let file = File::parse(Path::new("f"), text).unwrap();
        Sources::new(for_keys(&file, &[Key::parse("job:a").unwrap()], |_| true).unwrap(), Values::new())
    }

    proptest! {
        #[test]
        fn the_closest_table_wins_in_any_order(names in subsequence(&RANKED[..], 0..=5).prop_shuffle()) {
            let tables = names.iter().map(|name| format!("[keys.'{name}']\nlabel = '{name}'\n")).collect::<Vec<_>>();
            let sources = in_force(&format!("label = 'top'\n{}", tables.concat()));
            let closest = RANKED[1..].iter().rfind(|name| names.contains(name));
            prop_assert_eq!(sources.value_in_file(table::LABEL).unwrap().unwrap(), *closest.unwrap_or(&"top"));
        }
    }

    #[test]
    fn turning_one_way_to_wait_off_leaves_the_closest_other() {
        let text = "wait = 1\n[keys.'*']\nwait = 2\n[keys.'job:*']\nskip = true\n[keys.'job:a']\nskip = false";
        assert_eq!(in_force(text).in_file(WAIT).unwrap().text, "2");
    }
}
