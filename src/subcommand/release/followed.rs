//! What `release` says about a lock that follows a CI job, since the job does not notice the release.

use std::process;

use crate::ci;
use crate::claim::Owner;
use crate::report::{Notice, ticked};
use crate::subcommand::acquired::Acquired;
use crate::subcommand::client::RetryingClient;

/// Whether `claim` follows a CI job, and this process is neither a step of that job nor the claim's renewer.
pub(super) fn is_outside_job(claim: &Acquired<'_>, owner: &Owner) -> bool {
    let is_renewer = claim.file.is_some() && owner.pid == Some(process::id());
    owner.ci_job.is_some_and(|job| !is_renewer && !ci::is_in_job(job, claim.id))
}

/// Names the `released` keys if they come from several calls of `acquire`, and one of those follows a CI job.
/// `RLOCK_CLAIM` collects all claims of a job, so the user may have meant only the last.
pub(super) fn name_separate_locks(client: &RetryingClient<'_>, released: &[&Acquired<'_>]) {
    let owners: Vec<_> = released.iter().filter_map(|claim| claim.owner.as_ref()).collect();
    let are_separate = owners.windows(2).any(|pair| (&pair[0].host, pair[0].pid) != (&pair[1].host, pair[1].pid));
    if are_separate && owners.iter().any(|owner| owner.ci_job.is_some()) {
        let keys: Vec<_> = released.iter().rev().map(|claim| ticked(claim.key.as_str())).collect();
        client.logger.log(&Notice::Warning(&format!(
            "released {}, which were acquired separately; to release only one lock, give only its claim, such as the \
             action's output `claim`",
            keys.join(" and ")
        )));
    }
}
