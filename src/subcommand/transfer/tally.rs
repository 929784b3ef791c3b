//! Counts the keys of an export or an import, shows the progress, and names what is left behind.

use std::collections::BTreeMap;

use crate::clock::BootInstant;
use crate::key::Key;
use crate::report::{Notice, and_more, ticked};
use crate::subcommand::client::RetryingClient;
use crate::subcommand::search::{PROGRESS_AFTER, PROGRESS_EVERY};

/// How many of the affected keys a warning names, unless `--verbose` is given.
const MOST_NAMED: usize = 5;

pub(super) struct Tally {
    /// The verb for progress messages: `exported` or `imported`.
    verb: &'static str,
    keys: usize,
    /// Each warning's text, with the keys that it applies to.
    remarks: BTreeMap<String, Vec<Key>>,
    redraw_at: BootInstant,
}

impl Tally {
    pub(super) fn new(verb: &'static str) -> Self {
        Self { verb, keys: 0, remarks: BTreeMap::new(), redraw_at: BootInstant::now() + PROGRESS_AFTER }
    }

    pub(super) fn keys(&self) -> usize {
        self.keys
    }

    pub(super) fn count_key(&mut self) {
        self.keys += 1;
    }

    /// Returns the progress so far, as in `imported 12 keys`.
    pub(super) fn so_far(&self) -> String {
        format!("{} {} {}", self.verb, self.keys, if self.keys == 1 { "key" } else { "keys" })
    }

    pub(super) fn show_progress(&mut self, client: &RetryingClient<'_>) {
        if self.redraw_at.left().is_zero() {
            self.redraw_at = BootInstant::now() + PROGRESS_EVERY;
            client.logger.live(&Notice::Warning(&self.so_far()));
        }
    }

    pub(super) fn remark(&mut self, key: &Key, text: String) {
        self.remarks.entry(text).or_default().push(key.clone());
    }

    /// Prints each collected warning once, with the keys that it applies to.
    pub(super) fn report(&self, client: &RetryingClient<'_>) {
        let most = if client.logger.output().verbose { usize::MAX } else { MOST_NAMED };
        for (text, keys) in &self.remarks {
            let named: Vec<_> = keys.iter().take(most).map(|key| ticked(key.as_str())).collect();
            let more = and_more(keys.len() - named.len());
            client.logger.log(&Notice::Warning(&format!("{}{more}: {text}", named.join(", "))));
            client.flush();
        }
    }
}
