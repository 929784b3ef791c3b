//! Removes another program's lock, and logs that.

use std::collections::BTreeSet;
use std::iter;

use super::{Explained, Removal, Verdict};
use crate::claim::Op;
use crate::history::{LogEntry, LogEvent, word};
use crate::report::job::RECENT_ENTRIES;
use crate::report::{ForceReleaseNotice, Notice, Owner, ticked};
use crate::run::new_claim_id;
use crate::store::{Foreign, OpRequest, StoreError};
use crate::subcommand::client::Client;

impl Removal<'_> {
    pub(super) fn remove_foreign(&self, client: &mut Client<'_>, found: &Foreign) -> anyhow::Result<Explained<'_>> {
        let Self { key, is, was, .. } = self;
        let is_removable = !found.seen.is_empty();
        if !self.force.now {
            return Ok((Verdict::LeftAlone, ForceReleaseNotice::Foreign { is, is_removable }));
        }
        if !is_removable {
            let by_hand = client.settings.url.backend().removal_command(key, &client.settings.options);
            return Ok((Verdict::LeftAlone, ForceReleaseNotice::Unremovable { is, by_hand }));
        }
        // An unanswered attempt may have removed the lock, in which case the retry finds nothing.
        let mut is_unsure = false;
        let removed = client.request(|store, deadline| {
            let reply = store.remove_foreign(key, found, deadline);
            is_unsure |= matches!(reply, Err(StoreError::Indeterminate(_)));
            reply
        })?;
        // Deduplicate the warnings, since each server of a quorum reports its own copy.
        let left_undone: BTreeSet<_> = iter::from_fn(|| client.store.take_warning()).collect();
        if removed || is_unsure && client.inspect(key)?.foreign.is_none() {
            let not_logged = self.log_removal(client).err().map(|why| format!("the removal is not on record: {why}"));
            for warning in left_undone.into_iter().chain(not_logged) {
                client.logger.log(&Notice::Warning(&format!("{}: {warning}", ticked(key.as_str()))));
            }
            let has_more = !self.view.holders.is_empty() || client.inspect(key).is_ok_and(|now| now.foreign.is_some());
            let notice = if has_more {
                ForceReleaseNotice::ForeignRemovedFirst { was }
            } else {
                ForceReleaseNotice::ForeignRemoved { was }
            };
            return Ok((Verdict::ForeignRemoved, notice));
        }
        Ok((Verdict::LeftAlone, ForceReleaseNotice::Changed))
    }

    /// Logs the removal by sending the entry with the release of an unused claim ID, so that no run counts as failed.
    fn log_removal(&self, client: &mut Client<'_>) -> anyhow::Result<()> {
        if client.settings.options.log.entries == 0 {
            return Ok(());
        }
        let id = new_claim_id()?;
        let record = Owner { label: Some(self.was.clone()), ..Owner::default() }.to_members();
        let outcome = Some(word(Verdict::ForeignRemoved));
        let entry =
            self.signed(LogEntry { event: LogEvent::Condemned, id: Some(id), record, outcome, ..LogEntry::default() });
        let carrier = Op::Drop { id, ttl_ms: 0 };
        let request = OpRequest::of_owner(self.key, &carrier, Some(&entry));
        client.request(|store, deadline| store.apply(request, deadline).result)?;
        // Read the entry back, because log writes are best effort.
        let is_logged = client.history(self.key, RECENT_ENTRIES)?.entries.iter().any(|entry| entry.id == Some(id));
        anyhow::ensure!(is_logged, "the store has not kept the entry; see `rlock doctor`");
        Ok(())
    }
}
