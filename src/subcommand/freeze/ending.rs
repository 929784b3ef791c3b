//! Ends some of the freezes that share a claim, for `unfreeze` and `release`.

use super::amend::{Amended, amend};
use super::notes;
use crate::claim::freeze::{Freeze, FreezeChange};
use crate::claim::{ClaimId, Owner};
use crate::exit::{Error, ExitKind};
use crate::key::Key;
use crate::lock::claim_file::ClaimFile;
use crate::store::KeyStatus;
use crate::subcommand::client::RetryingClient;

/// Removes the freezes `ended` from the claim `id`, and lets their alarms resume. `None` if the claim has ended.
/// `status` must be fresh.
///
/// `file` is the claim's file, if the caller has locked it against adopters. It stays open only for another freeze that
/// has printed the claim. Otherwise a script could go on to run its commands during somebody else's maintenance.
pub(in crate::subcommand) fn remove(
    client: &mut RetryingClient<'_>,
    key: &Key,
    id: ClaimId,
    status: KeyStatus,
    ended: &[Freeze],
    file: Option<&ClaimFile>,
) -> anyhow::Result<Option<Amended>> {
    // Close the file first, since a freeze that joins after the amendment opens it again.
    file.map_or(Ok(()), close_file)?;
    let change = FreezeChange::Remove(ended.iter().map(|freeze| freeze.id).collect());
    let amended = amend(client, key, id, status, &change);
    let stays_open = match &amended {
        Ok(Ok(amended)) => amended.freezes.all.iter().any(|freeze| freeze.has_adopters(&amended.held)),
        Ok(Err(_)) => false,
        Err(_) => true,
    };
    if stays_open {
        file.inspect(|file| file.reopen());
    }

    let Ok(amended) = amended? else { return Ok(None) };
    if ended.iter().any(|freeze| !freeze.is_waiting) {
        notes::note_end(client, key, &amended, &Owner::this_process(None).to_members())?;
    }
    Ok(Some(amended))
}

/// Keeps new runs from adopting a claim, whose `file` the caller has locked.
pub(in crate::subcommand) fn close_file(file: &ClaimFile) -> Result<(), Error> {
    let cannot = |error| ExitKind::Os.error(format!("cannot close the claim's file in /dev/shm or /tmp: {error}"));
    file.begin_closing().map_err(cannot)
}
