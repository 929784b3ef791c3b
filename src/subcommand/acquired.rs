//! Which of the given claims `renew` and `release` may touch.

use super::claim_result::ClaimResult;
use super::client::RetryingClient;
use super::read_ahead::ReadAhead;
use crate::ci;
use crate::claim::{ClaimId, Entry, Owner};
use crate::exit::ExitKind;
use crate::key::Key;
use crate::lock::claim_file::{ClaimFile, ClaimInfo};
use crate::lock::inherited::ClaimList;
use crate::registry;
use crate::report::{ClaimNotice, Notice};
use crate::store::KeyStatus;

/// A claim that `acquire` made, and what this host knows of it.
pub(super) struct Acquired<'a> {
    pub(super) id: ClaimId,
    pub(super) key: &'a Key,
    /// The tag that a freeze has printed with the claim.
    pub(super) tag: Option<ClaimId>,
    /// The local file that runs lock while they adopt the claim. `None` if `acquire` ran on another host, as another
    /// user or in another container.
    pub(super) file: Option<ClaimFile>,
    /// Who acquired the claim; `None` if it no longer holds.
    pub(super) owner: Option<Owner>,
    /// The claim's entry among the key's holders, when it was selected.
    pub(super) held: Option<Entry>,
}

impl<'a> Acquired<'a> {
    /// Returns the claims that `acquire` made, and the highest exit code of those that it reports and omits: they
    /// cannot be inspected, or are in another store (78). Skips the claims of runs, which `RLOCK_CLAIM` also lists.
    ///
    /// Fails with 64 if all claims belong to runs, or if a claim names the wrong key.
    pub(super) fn select(
        claims: &'a ClaimList,
        subcommand: &str,
        client: &mut RetryingClient<'_>,
    ) -> anyhow::Result<(Vec<Self>, u8)> {
        let refuse = |key: &Key, why: ClaimNotice<'_>| {
            Err(ExitKind::Usage.error(Notice::Claim(key.as_str(), why).to_string()).into())
        };
        let mut acquired = Vec::new();
        let mut worst = ExitKind::Ok.number();
        let tagged = claims.tagged();
        let mut statuses = ReadAhead::new(tagged.iter().map(|(_, key, _)| *key));
        for (id, key, tag) in tagged {
            registry::require_detached(client.store.as_ref())?;
            let mut claim = Self { id, key, tag, file: ClaimFile::find(id), owner: None, held: None };
            let info = claim.info();
            if info.as_ref().is_some_and(|info| !info.acquired) {
                continue;
            }
            if ci::is_kept_for_own_step(id) {
                acquired.push(claim);
                continue;
            }
            let status = match statuses.inspect(client, key) {
                Ok(status) => status,
                Err(error) => {
                    worst = worst.max(ClaimResult::failed(client, subcommand, key, error)?.finish(client, key, id));
                    continue;
                }
            };
            claim.held = claim.entry(&status).cloned();
            claim.owner = claim.held.as_ref().map(Entry::owner);
            match (&claim.owner, &info) {
                (Some(owner), _) if !owner.acquired => {}
                (None, Some(info)) if info.key != key.as_str() => return refuse(key, ClaimNotice::OtherKey),
                (None, Some(ClaimInfo { store, .. })) if *store != client.store.name() => {
                    let result = claim.report(client, ClaimNotice::OtherStore { store }, ExitKind::Config);
                    worst = worst.max(result.finish(client, key, id));
                }
                _ => acquired.push(claim),
            }
        }
        match claims.0.last() {
            Some((_, key)) if acquired.is_empty() && worst == ExitKind::Ok.number() => {
                refuse(key, ClaimNotice::OwnedByRun)
            }
            _ => Ok((acquired, worst)),
        }
    }

    /// Reads the claim's details from the local file that `acquire` left. Returns `None` if there is no file, or once
    /// the store has answered a release from this host.
    pub(super) fn info(&self) -> Option<ClaimInfo> {
        self.file.as_ref().and_then(ClaimFile::kept_info)
    }

    pub(super) fn is_freeze(&self) -> bool {
        self.owner.as_ref().is_some_and(|owner| owner.freeze)
    }

    /// Returns the claim's entry among the key's holders.
    pub(super) fn entry<'b>(&self, status: &'b KeyStatus) -> Option<&'b Entry> {
        status.holder(self.id)
    }

    /// Logs `what` about the claim as the reason for `code`.
    pub(super) fn report(&self, client: &RetryingClient<'_>, what: ClaimNotice<'_>, code: ExitKind) -> ClaimResult {
        ClaimResult::explained(client, self.key, what, code)
    }
}
