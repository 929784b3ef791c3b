//! Tells holders to stop, and waits until they release the key.

use std::cell::LazyCell;
use std::time::Duration;

use super::{Explained, Removal, Verdict, follows_job};
use crate::claim::{Entry, Op, OpResult, RenewRequest, RevokeResult, without_supersede};
use crate::clock::{BootInstant, ms};
use crate::exit::ExitKind;
use crate::job::MOST_ENTRIES;
use crate::lock::claim_file::ClaimFile;
use crate::report::{ForceReleaseNotice, HolderView, trace_status};
use crate::store::KeyStatus;
use crate::subcommand::client::RetryingClient;
use crate::subcommand::paused;
use crate::subcommand::release::is_released;
use crate::timing;

/// How long past the lease's expiry to wait by default.
const PAST_EXPIRY: Duration = Duration::from_secs(2);
/// How long to wait by default for a claim that only its expiry can end.
const LONGEST_BLIND_WAIT: Duration = Duration::from_secs(60);

const FIRST_PAUSE: Duration = Duration::from_millis(20);
const LONGEST_PAUSE: Duration = Duration::from_millis(500);

/// When a terminal gets a live line about the wait, and when the wait is explained.
const FIRST_LIVE: Duration = Duration::from_secs(1);
const FIRST_LINE: Duration = Duration::from_secs(2);

/// What a wait has done so far.
#[derive(Default)]
struct StopProgress {
    /// The store has acknowledged a revocation.
    told: bool,
    is_explained: bool,
}

/// Revokes the targets, and returns when none of them holds the key or the wait times out.
pub(super) fn stop_and_wait<'a>(
    client: &mut RetryingClient<'_>,
    removal: &'a Removal<'_>,
    targets: &[Entry],
) -> anyhow::Result<Explained<'a>> {
    let Removal { was, .. } = removal;
    let mut progress = StopProgress::default();
    let released = wait(client, removal, targets, &mut progress);
    client.flush();
    if released.as_ref().is_err_and(|error| ExitKind::of(error) == ExitKind::Interrupted) {
        client.logger.log(&removal.notice(ForceReleaseNotice::Interrupted { told: progress.told }));
    }
    let Some(status) = released? else {
        let notice = if removal.force.wait.is_none() && targets.iter().any(is_acquired_elsewhere) {
            ForceReleaseNotice::Adopted
        } else if progress.is_explained && client.logger.output().quiet == 0 {
            ForceReleaseNotice::StillHeld { was }
        } else {
            ForceReleaseNotice::NotPassed { was }
        };
        return Ok((Verdict::NotPassed, notice));
    };
    let log = LazyCell::new(|| client.history(removal.key, MOST_ENTRIES).unwrap_or_default());
    let is_unconfirmed = targets.iter().any(|held| follows_job(held) && !is_released(&log, held.id));
    let before = &removal.view.holders;
    Ok((Verdict::Passed, ForceReleaseNotice::Passed { was, before, now: Box::new(status), is_unconfirmed }))
}

/// Whether `held` comes from `rlock acquire` by another host or user, so that this process cannot see its steps end.
fn is_acquired_elsewhere(held: &Entry) -> bool {
    held.owner().is_unattended() && ClaimFile::find(held.id).is_none()
}

/// Makes the store keep the revoked claim of a CI job until its renewer has stopped the step, as it keeps a run's. Like
/// an adopter, this renews the claim as one that has a process. Until then it has none, so that `release` works
/// anywhere.
fn mark_as_running(client: &mut RetryingClient<'_>, removal: &Removal<'_>, held: &Entry) -> anyhow::Result<()> {
    let Entry { id, limit, .. } = *held;
    // The whole ttl would prolong the wait for a dead runner.
    let seen = removal.view.holders.iter().find(|holder| holder.claim == id);
    let ttl_ms = seen.map_or(held.ttl_ms, |holder| holder.left_ms.max(ms(timing::LEAST_TTL)));
    let metadata = without_supersede(&held.metadata);
    let renewal = RenewRequest { id, limit, ttl_ms, process: true, token: None, metadata };
    client.apply(removal.key, &Op::Renew(renewal)).map(drop)
}

/// Revokes the targets and polls until none holds the key. Returns the key's status, or `None` on timeout.
fn wait(
    client: &mut RetryingClient<'_>,
    removal: &Removal<'_>,
    targets: &[Entry],
    progress: &mut StopProgress,
) -> anyhow::Result<Option<KeyStatus>> {
    let start = BootInstant::now();
    let mut end = start + removal.force.wait.unwrap_or(PAST_EXPIRY);
    let mut unrevoked = targets.to_vec();
    let mut pause = FIRST_PAUSE;

    loop {
        for held in &unrevoked {
            if follows_job(held) && !held.process {
                mark_as_running(client, removal, held)?;
            }
            let (id, ttl_ms) = paused::renewable_for(held);
            let sent = BootInstant::now();
            let result = client.apply_forced(removal.key, &Op::Revoke { id, ttl_ms }, &removal.log_entry(held))?;
            progress.told = true;
            if removal.force.wait.is_none()
                && let OpResult::Revoke(RevokeResult::Revoked { left_ms }) = result
            {
                end = end.max(sent + Duration::from_millis(left_ms) + PAST_EXPIRY);
                client.logger.log(&removal.notice(ForceReleaseNotice::Revoked { left_ms }));
            }
        }

        let timeout = client.settings.timeout.min(end.left().max(Duration::from_secs(1)));
        let status = client.request_within(timeout, |store, deadline| store.inspect(removal.key, deadline))?;
        trace_status(removal.key.as_str(), &status, None);
        let remaining = status.holders.iter().filter(|held| targets.iter().any(|target| target.id == held.id));
        let Some(first) = remaining.clone().next() else { return Ok(Some(status)) };
        if end.left().is_zero() {
            return Ok(None);
        }

        // Release a revoked claim of `rlock acquire` once its local lock file shows that all its steps have ended,
        // which the store cannot tell. No new step can start: its renewal would find the claim revoked.
        let is_unattended = |held: &&Entry| held.owner().is_unattended();
        for &Entry { id, ttl_ms, .. } in remaining.clone().filter(is_unattended) {
            if status.revoked.contains(&id) && ClaimFile::find(id).is_some_and(ClaimFile::is_vacant) {
                client.apply(removal.key, &Op::Release { id, ttl_ms })?;
            }
        }

        let holder = HolderView::new(first, true, status.now_ms);
        let waited = BootInstant::now().since(start);
        if holder.left_ms > ms(LONGEST_BLIND_WAIT) && removal.force.wait.is_none() && is_acquired_elsewhere(first) {
            return Ok(None);
        }
        if !progress.is_explained && waited >= FIRST_LINE {
            progress.is_explained = true;
            let holders: Vec<_> = remaining.clone().map(|held| HolderView::new(held, true, status.now_ms)).collect();
            explain(client, removal, &holders, is_acquired_elsewhere(first));
        }
        if waited >= FIRST_LIVE {
            let not_renewed = was_overdue(removal, &holder);
            client.logger.live(&removal.notice(ForceReleaseNotice::Waiting { holder: &holder, waited, not_renewed }));
        }

        // Repeat any revocation that the store has lost, as in a failover.
        unrevoked = remaining.filter(|held| !status.revoked.contains(&held.id)).cloned().collect();
        client.sleep(pause.min(end.left()))?;
        pause = timing::backoff(pause, LONGEST_PAUSE);
    }
}

/// Says when the lease of the remaining `holders` ends, and when `--now` is safe. A live holder may look the same as a
/// dead one, so only the user can know.
fn explain(client: &RetryingClient<'_>, removal: &Removal<'_>, holders: &[HolderView], is_acquired_elsewhere: bool) {
    let Some(holder) = holders.iter().max_by_key(|holder| holder.left_ms) else { return };
    let not_renewed = was_overdue(removal, holder);
    client.logger.log(&removal.notice(ForceReleaseNotice::NotReleasedYet { holder, not_renewed }));
    let advice =
        if is_acquired_elsewhere { ForceReleaseNotice::Adopted } else { ForceReleaseNotice::NowAdvice(holders) };
    client.logger.log(&removal.notice(advice));
}

/// Whether the renewal of `holder` was overdue before the revocation. No revoked holder renews.
fn was_overdue(removal: &Removal<'_>, holder: &HolderView) -> bool {
    removal.view.holders.iter().any(|held| held.claim == holder.claim && held.not_renewed_ms.is_some())
}
