//! Collects the keys whose stored state or log is unreadable. A subcommand shows the other keys, reports the damaged
//! keys, and exits 78.

use std::collections::BTreeMap;

use crate::exit::{Error, Exit, ExitKind};
use crate::key::Key;
use crate::report::{Logger, Notice, ticked};
use crate::store::StoreErrorKind::Config;
use crate::store::glob;

/// The damaged keys found so far, each with the store's message.
#[derive(Default)]
pub(super) struct Damage(BTreeMap<Key, String>);

impl Damage {
    /// Calls `read` for each key, and returns the values and the damaged keys. `why_damaged` returns a message if an
    /// error may concern only one key. Fails on any other error, or if all keys fail with the same message.
    pub(super) fn read_each<'a, T, E>(
        keys: impl IntoIterator<Item = &'a Key>,
        why_damaged: impl Fn(&E) -> Option<String>,
        mut read: impl FnMut(&'a Key) -> Result<T, E>,
    ) -> Result<(Vec<T>, Self), E> {
        let mut damage = Self::default();
        let mut values = Vec::new();
        let mut last = None;
        for key in keys {
            match read(key) {
                Ok(value) => values.push(value),
                Err(error) => {
                    let Some(why) = why_damaged(&error) else { return Err(error) };
                    damage.add(key, why);
                    last = Some(error);
                }
            }
        }
        let all_fail_alike = values.is_empty() && damage.0.values().min() == damage.0.values().max();
        last.filter(|_| all_fail_alike).map_or(Ok((values, damage)), Err)
    }

    pub(super) fn add(&mut self, key: &Key, why: String) {
        self.0.insert(key.clone(), why);
    }

    pub(super) fn has(&self, key: &Key) -> bool {
        self.0.contains_key(key)
    }

    pub(super) fn has_match(&self, pattern: Option<&str>) -> bool {
        self.0.keys().any(|key| glob::selects(pattern, key.as_str()))
    }

    /// Returns each damaged key with the store's error message.
    pub(super) fn keys(&self) -> impl Iterator<Item = (&Key, &String)> {
        self.0.iter()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Names the damaged keys. Returns exit code 78 if there is one, and else `otherwise`.
    pub(super) fn report(&self, logger: &Logger, otherwise: Exit) -> Exit {
        for (key, why) in &self.0 {
            let error = Config.error(format!("{} is not shown: {why}", ticked(key.as_str())));
            logger.log(&Notice::StoreFailed(&error));
        }
        if self.is_empty() { otherwise } else { ExitKind::Config.exit() }
    }
}

/// Returns the message of `error` if it may mean that one key is damaged, rather than that the store has failed.
pub(super) fn why_damaged(error: &anyhow::Error) -> Option<String> {
    let cause = error.downcast_ref::<Error>()?;
    (cause.code == ExitKind::Config && !cause.concerns_all_keys).then(|| format!("{error:#}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::Reason;

    #[test]
    fn a_missing_command_is_no_damage_but_a_key_with_its_words_is() {
        let error = Config.error("the log of `have it enabled under its own name` is damaged");
        assert_eq!(why_damaged(&Error::from(error.clone()).into()), Some(error.text.clone()));
        assert_eq!(why_damaged(&Error::from(error.because(Reason::LacksCommand)).into()), None);
    }
}
