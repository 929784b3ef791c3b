//! Tells holders to stop, and waits until they release the key.

use std::time::Duration;

use super::{Explained, Removal, Verdict};
use crate::claim::{Entry, Op, OpResult, RevokeResult};
use crate::clock::{BootInstant, ms};
use crate::exit::ExitKind;
use crate::lock::claim_file::ClaimFile;
use crate::report::{ForceReleaseNotice, HolderView, Owner, trace_status};
use crate::store::KeyStatus;
use crate::subcommand::client::Client;
use crate::subcommand::paused;
use crate::timing;

/// How long past the lease's expiry to wait by default.
const PAST_EXPIRY: Duration = Duration::from_secs(2);
/// How long to wait by default for a claim that only its expiry can end.
const LONGEST_BLIND_WAIT: Duration = Duration::from_secs(60);

const FIRST_PAUSE: Duration = Duration::from_millis(20);
const LONGEST_PAUSE: Duration = Duration::from_millis(500);

/// When to report the wait: with a live line on a terminal, otherwise with a single line.
const FIRST_LIVE: Duration = Duration::from_secs(1);
const FIRST_LINE: Duration = Duration::from_secs(2);

/// Revokes the targets, and returns when none of them holds the key or the wait times out.
pub(super) fn stop_and_wait<'a>(
    client: &mut Client<'_>,
    removal: &'a Removal<'_>,
    targets: &[Entry],
) -> anyhow::Result<Explained<'a>> {
    let Removal { was, .. } = removal;
    let mut told = false;
    let released = wait(client, removal, targets, &mut told);
    client.flush();
    if released.as_ref().is_err_and(|error| ExitKind::of(error) == ExitKind::Interrupted) {
        client.logger.log(&removal.notice(ForceReleaseNotice::Interrupted { told }));
    }
    let Some(status) = released? else {
        let has_given_up = removal.force.wait.is_none() && targets.iter().any(is_acquired_elsewhere);
        let notice = if has_given_up { ForceReleaseNotice::Adopted } else { ForceReleaseNotice::NotPassed { was } };
        return Ok((Verdict::NotPassed, notice));
    };
    Ok((Verdict::Passed, ForceReleaseNotice::Passed { was, before: &removal.view.holders, now: Box::new(status) }))
}

/// Whether `held` comes from `rlock acquire` by another host or user, so that this process cannot see its steps end.
fn is_acquired_elsewhere(held: &Entry) -> bool {
    Owner::from_members(&held.record).acquired && ClaimFile::find(held.id).is_none()
}

/// Revokes the targets and polls until none holds the key. Returns the key's status, or `None` on timeout. Sets `told`
/// once the store acknowledges a revocation.
fn wait(
    client: &mut Client<'_>,
    removal: &Removal<'_>,
    targets: &[Entry],
    told: &mut bool,
) -> anyhow::Result<Option<KeyStatus>> {
    let start = BootInstant::now();
    let mut end = start + removal.force.wait.unwrap_or(PAST_EXPIRY);
    let mut unrevoked = targets.to_vec();
    let mut pause = FIRST_PAUSE;
    let mut is_reported = false;
    let mut is_advised = false;
    loop {
        for held in &unrevoked {
            let (id, ttl_ms) = paused::renewable_for(held);
            let sent = BootInstant::now();
            let result = client.apply_forced(removal.key, &Op::Condemn { id, ttl_ms }, &removal.log_entry(held))?;
            *told = true;
            if removal.force.wait.is_none()
                && let OpResult::Condemn(RevokeResult::Marked { left_ms }) = result
            {
                end = end.max(sent + Duration::from_millis(left_ms) + PAST_EXPIRY);
                client.logger.log(&removal.notice(ForceReleaseNotice::Condemned { left_ms }));
            }
        }
        let timeout = client.settings.timeout.min(end.left().max(Duration::from_secs(1)));
        let status = client.request_within(timeout, |store, deadline| store.inspect(removal.key, deadline))?.status;
        trace_status(removal.key.as_str(), &status, None);
        let remaining = status.holders.iter().filter(|held| targets.iter().any(|target| target.id == held.id));
        let Some(first) = remaining.clone().next() else { return Ok(Some(status)) };
        if end.left().is_zero() {
            return Ok(None);
        }
        // Release a revoked claim of `rlock acquire` once its local lock file shows that all its steps have ended,
        // which the store cannot tell. No new step can start: its renewal would find the claim revoked.
        for &Entry { id, ttl_ms, .. } in remaining.clone().filter(|held| Owner::from_members(&held.record).acquired) {
            if status.condemned.contains(&id) && ClaimFile::find(id).is_some_and(ClaimFile::is_vacant) {
                client.apply(removal.key, &Op::Drop { id, ttl_ms })?;
            }
        }
        // Detect missed renewals from the status before the revocation, since a revoked holder stops renewing anyway.
        let was_late = removal.view.holders.iter().any(|held| held.claim == first.id && held.not_renewed_ms.is_some());
        let holder = HolderView::new(first, true, status.now_ms);
        let waited = BootInstant::now().since(start);
        if holder.left_ms > ms(LONGEST_BLIND_WAIT) && removal.force.wait.is_none() && is_acquired_elsewhere(first) {
            return Ok(None);
        }
        if !is_advised && waited >= FIRST_LINE && is_acquired_elsewhere(first) {
            is_advised = true;
            client.logger.log(&removal.notice(ForceReleaseNotice::Adopted));
        }
        let line = removal.notice(ForceReleaseNotice::Waiting { holder: &holder, waited, not_renewed: was_late });
        if waited >= FIRST_LIVE && client.logger.can_be_live() {
            client.logger.live(&line);
        } else if waited >= FIRST_LINE && !is_reported {
            is_reported = true;
            client.logger.log(&line);
        }
        // Repeat any revocation that the store has lost, as in a failover.
        unrevoked = remaining.filter(|held| !status.condemned.contains(&held.id)).cloned().collect();
        client.sleep(pause.min(end.left()))?;
        pause = timing::backoff(pause, LONGEST_PAUSE);
    }
}
