//! Removes another program's lock and the further keys that the user was shown, logs that, and says what stays.

use std::collections::BTreeSet;
use std::iter;

use super::{Explained, Removal, Target, Verdict};
use crate::claim::Owner;
use crate::job::{LogEntry, LogEvent, word};
use crate::key::Key;
use crate::report::job::RECENT_ENTRIES;
use crate::report::{ForceReleaseNotice, Notice, related_keys, ticked};
use crate::run::new_claim_id;
use crate::store::StoreErrorKind::Indeterminate;
use crate::store::{Certainty, Foreign, KeyRelation, RelatedKey, StoreError};
use crate::subcommand::client::RetryingClient;
use crate::text::escape;

/// Returns the keys that are named after `key`, with those of the library whose lock was `found` there.
fn related(client: &mut RetryingClient<'_>, key: &Key, found: Option<&Foreign>) -> anyhow::Result<Vec<RelatedKey>> {
    client.request(|store, deadline| {
        store.shares_keys().map_or(Ok(Vec::new()), |store| store.related_keys(key, found, deadline))
    })
}

/// Returns the further keys that go, wholly or in part, with the lock `found` at `key`.
pub(super) fn going_with(
    client: &mut RetryingClient<'_>,
    key: &Key,
    found: &Foreign,
) -> anyhow::Result<Vec<RelatedKey>> {
    let mut keys = related(client, key, Some(found))?;
    keys.retain(|related| matches!(related.relation, KeyRelation::Part | KeyRelation::Index));
    Ok(keys)
}

/// Returns the line of the prompt that says where the removal will be logged, if that is among the application's keys.
pub(super) fn where_logged(client: &mut RetryingClient<'_>, key: &Key) -> Option<String> {
    (client.settings.options.log.entries > 0 && client.store.shares_keys().is_some()).then(|| {
        format!(
            "The log goes into keys that begin with `{}:rlock1:`, unless you pass --log-entries 0.",
            escape(key.as_str())
        )
    })
}

impl Removal<'_> {
    pub(super) fn remove_foreign(
        &self,
        client: &mut RetryingClient<'_>,
        found: &Foreign,
    ) -> anyhow::Result<Explained<'_>> {
        let Self { key, is, was, .. } = self;
        let is_removable = !found.seen.is_empty();
        if !self.force.now {
            return Ok((Verdict::LeftAlone, ForceReleaseNotice::Foreign { is, is_removable }));
        }
        if !is_removable {
            let by_hand = client.settings.url.removal_command(key.as_str(), &client.settings.options);
            return Ok((Verdict::LeftAlone, ForceReleaseNotice::Unremovable { is, by_hand }));
        }

        // An unanswered attempt may have removed the lock, in which case the retry finds nothing.
        let mut is_unsure = false;
        let removed = client.request(|store, deadline| {
            let reply = store.remove_foreign(key, found, deadline);
            is_unsure |= matches!(reply, Err(StoreError { kind: Indeterminate, .. }));
            reply
        })?;

        // Deduplicate the warnings, since each server of a quorum reports its own copy.
        let mut left_undone: BTreeSet<_> = iter::from_fn(|| client.store.take_warning()).collect();
        if !(removed || is_unsure && client.inspect(key)?.foreign.is_none()) {
            return Ok((Verdict::LeftAlone, ForceReleaseNotice::Changed));
        }

        let further = self.remove_further(client, found, &mut left_undone);
        let not_logged = self.log_removal(client).err().map(|why| format!("the removal is not in the log: {why}"));
        for warning in left_undone.into_iter().chain(not_logged) {
            client.logger.log(&Notice::Warning(&format!("{}: {warning}", ticked(key.as_str()))));
        }

        let has_more = !self.view.holders.is_empty() || client.inspect(key).is_ok_and(|now| now.foreign.is_some());
        let notice = match self.certainty {
            Certainty::Known if has_more => ForceReleaseNotice::ForeignRemovedFirst { was },
            Certainty::Known => ForceReleaseNotice::ForeignRemoved { was },
            certainty => ForceReleaseNotice::KeyRemoved {
                was,
                may_be_data: certainty == Certainty::MayBeData,
                further: related_keys::removed(&further),
                is_back: has_more,
            },
        };
        Ok((Verdict::ForeignRemoved, notice))
    }

    /// Removes the further keys that the user was shown, and returns those that went. Adds each error to `warnings`.
    fn remove_further(
        &self,
        client: &mut RetryingClient<'_>,
        found: &Foreign,
        warnings: &mut BTreeSet<String>,
    ) -> Vec<RelatedKey> {
        let mut gone = Vec::new();
        for further in &self.further {
            // An unanswered attempt may have removed it.
            let mut is_unsure = false;
            let removed = client.request(|store, deadline| {
                let Some(store) = store.shares_keys() else { return Ok(false) };
                let reply = store.remove_related(self.key, found, &further.name, deadline);
                is_unsure |= matches!(reply, Err(StoreError { kind: Indeterminate, .. }));
                reply
            });

            let is_there = |keys: Vec<RelatedKey>| keys.iter().any(|key| key.name == further.name);
            match removed {
                Ok(true) => gone.push(further.clone()),
                Ok(false) if is_unsure && !related(client, self.key, Some(found)).is_ok_and(is_there) => {
                    gone.push(further.clone());
                }
                Ok(false) => {}
                Err(error) => _ = warnings.insert(format!("cannot clear `{}`: {error}", escape(&further.name))),
            }
        }
        gone
    }

    /// Says what the `outcome` leaves among other programs' keys, and where a missing key may be instead.
    pub(super) fn note_other_keys(&self, client: &mut RetryingClient<'_>, outcome: Verdict) {
        match &self.target {
            Target::Foreign(found) if outcome == Verdict::ForeignRemoved && self.certainty != Certainty::Known => {
                self.note_left(client, Some(found));
            }
            Target::Nothing if self.view.token.is_none() => {
                // These options leave a note for any holder that the store has lost.
                if self.force.now && self.force.yes {
                    self.note_left(client, None);
                }
                client.note_unsearched();
            }
            _ => {}
        }
    }

    /// Names the keys that stay beside the key, from which the lock `found`, if any, was removed.
    fn note_left(&self, client: &mut RetryingClient<'_>, found: Option<&Foreign>) {
        let sentences: Vec<_> = match related(client, self.key, found) {
            Ok(keys) => {
                let removal = |name: &str| client.settings.url.removal_command(name, &client.settings.options);
                let advice = related_keys::stuck_queue(&keys, removal);
                related_keys::left(&keys, self.is_unused_by_rlock()).chain(advice).collect()
            }
            Err(error) => vec![format!("cannot tell which keys stay beside it: {error}")],
        };
        for sentence in sentences {
            client.logger.log(&Notice::Warning(&format!("{}: {sentence}", ticked(self.key.as_str()))));
        }
    }

    /// Whether the key has another program's value, and nothing shows that a run has ever used it.
    pub(super) fn is_unused_by_rlock(&self) -> bool {
        self.certainty != Certainty::Known && self.view.token.is_none() && self.view.queue.is_empty()
    }

    /// Logs the removal under an unused claim ID, so that no run counts as failed.
    fn log_removal(&self, client: &mut RetryingClient<'_>) -> anyhow::Result<()> {
        if client.settings.options.log.entries == 0 {
            return Ok(());
        }
        let id = new_claim_id()?;
        let metadata = Owner { label: Some(self.was.clone()), ..Owner::default() }.to_members();
        let outcome = Some(word(Verdict::ForeignRemoved));
        let entry =
            self.signed(LogEntry { event: LogEvent::Revoked, id: Some(id), metadata, outcome, ..LogEntry::default() });
        client.append(self.key, &entry)?;
        // Read the entry back, because log writes are best effort.
        let is_logged = client.history(self.key, RECENT_ENTRIES)?.entries.iter().any(|entry| entry.id == Some(id));
        anyhow::ensure!(is_logged, "the store has not kept the entry; see `rlock doctor`");
        Ok(())
    }
}
