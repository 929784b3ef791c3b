//! Prints the claims of a freeze, and lets the runs on this host adopt them.

use std::collections::BTreeSet;
use std::time::Duration;

use super::window::Frozen;
use crate::claim::{ClaimId, Limit};
use crate::cli::ClaimsFormat;
use crate::clock::ms;
use crate::exit::{Error, ExitKind};
use crate::file::output::to_stdout;
use crate::key::Key;
use crate::lock::claim_file::{ClaimFile, ClaimInfo};
use crate::lock::inherited::{CLAIM, ClaimList};
use crate::report::{self, Notice, and_more, ticked};
use crate::subcommand::client::RetryingClient;
use crate::timing;

/// Linux starts no program with a variable of 128 KiB. The rest is room for the claims of nested runs.
const LONGEST_LIST: usize = 120 << 10;

/// Fails with 64 if the claims on `keys` would not fit into `RLOCK_CLAIM`.
pub(super) fn check_length(keys: &BTreeSet<Key>) -> Result<(), Error> {
    check_list(&ClaimList(keys.iter().map(|key| (ClaimId::from_bits(0), key.clone())).collect()), keys.len())
}

/// Fails with 64 if `claims`, which are on so many `keys`, do not fit into `RLOCK_CLAIM`.
fn check_list(claims: &ClaimList, keys: usize) -> Result<(), Error> {
    if claims.to_string().len() <= LONGEST_LIST {
        return Ok(());
    }
    Err(ExitKind::Usage.error(format!(
        "nothing was frozen: the claims of {keys} keys do not fit into {CLAIM}; freeze them without --format, and then \
         again with it for the keys that the maintenance needs"
    )))
}

/// Prints the claims, after those of enclosing runs. Even a closed pipe is an error, since the maintenance would wait
/// for its own freeze.
pub(super) fn print(
    client: &RetryingClient<'_>,
    frozen: &[Frozen],
    format: ClaimsFormat,
    length: Duration,
) -> Result<(), Error> {
    let references = |it: &Frozen| [it.own.tag, Some(it.claim.id)].map(|id| Some((id?, it.key.clone())));
    let claims = ClaimList(frozen.iter().flat_map(references).flatten().collect());
    check_list(&claims, frozen.len())?;

    let (own, others): (Vec<_>, Vec<_>) = frozen.iter().partition(|it| it.own.has_adopters(&it.claim));
    for claim in own {
        admit_adopters(client, claim, length);
    }
    if let Some(first) = others.first() {
        let keys = ticked(first.key.as_str()) + &and_more(others.len() - 1);
        let warning = format!("{keys}: runs can use the claim only on the host and as the user that froze it first");
        client.logger.log(&Notice::Warning(&warning));
    }

    let mut inherited = ClaimList::inherited();
    inherited
        .0
        .retain(|(_, key)| format != ClaimsFormat::Word && frozen.binary_search_by_key(&key, |it| &it.key).is_err());
    let claims = ClaimList(inherited.0.into_iter().chain(claims.0).collect());
    let text = match format {
        ClaimsFormat::Sh => format!("export {CLAIM}='{claims}';\n"),
        ClaimsFormat::Env => format!("{CLAIM}={claims}\n"),
        ClaimsFormat::Word => format!("{claims}\n"),
    };
    client.flush();
    let printed = report::within(timing::LONGEST_TRY, move || to_stdout(text.as_bytes()));
    printed.map_err(|error| ExitKind::Os.error(format!("cannot print the claims: {error}")))
}

/// Creates the claim's file, or opens it again. Best effort: without it, a run under the claim exits 64.
fn admit_adopters(client: &RetryingClient<'_>, frozen: &Frozen, length: Duration) {
    let claim = &frozen.claim;
    let until_ms = frozen.others.iter().map(|other| other.until_ms).fold(frozen.own.until_ms, u64::max);
    let lease = Duration::from_millis(until_ms.saturating_sub(client.store.connection().now_ms));
    let created = if ClaimFile::exists(claim.id) { None } else { ClaimFile::create(claim.id) };
    let Some(mut file) = created else {
        if let Some(file) = ClaimFile::find(claim.id) {
            file.reopen();
            file.keep_for(lease);
        }
        return;
    };
    file.open(&ClaimInfo {
        store: client.settings.url.name(),
        key: frozen.key.to_string(),
        limit: Limit::EXCLUSIVE,
        // Adopters renew for this long, which leaves the end of the freeze where it is.
        ttl_ms: ms(timing::FREEZE_STEP_TTL.min(length).max(client.store.features().least_ttl)),
        token: claim.token,
        acquired: true,
        shell_job: None,
        metadata: None,
    });
    file.add_spare(claim.id);
    file.keep_for(lease);
}
