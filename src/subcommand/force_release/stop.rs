//! Tells holders to stop, and waits until they release the key.

use std::time::Duration;

use super::{Case, Explained, Verdict};
use crate::claim::{Entry, Op, OpResult, RevokeResult};
use crate::clock::BootInstant;
use crate::exit::ExitKind;
use crate::lock::claim_file::ClaimFile;
use crate::report::{ForceReleaseNotice, HolderView, Owner};
use crate::store::KeyStatus;
use crate::subcommand::client::Client;
use crate::subcommand::paused;
use crate::timing;

/// How long past the lease's expiry to wait by default.
const PAST_EXPIRY: Duration = Duration::from_secs(2);

const FIRST_PAUSE: Duration = Duration::from_millis(20);
const LONGEST_PAUSE: Duration = Duration::from_millis(500);

/// When to report the wait: with a live line on a terminal, otherwise with a single line.
const FIRST_LIVE: Duration = Duration::from_secs(1);
const FIRST_LINE: Duration = Duration::from_secs(2);

/// Condemns the targets, and returns when none of them holds the key or the wait times out.
pub(super) fn stop_and_wait<'a>(
    client: &mut Client<'_>,
    case: &'a Case<'_>,
    targets: &[Entry],
) -> anyhow::Result<Explained<'a>> {
    let Case { was, .. } = case;
    let mut told = false;
    let released = wait(client, case, targets, &mut told);
    client.flush();
    if released.as_ref().is_err_and(|error| ExitKind::of(error) == ExitKind::Interrupted) {
        client.voice.say(&case.notice(ForceReleaseNotice::Interrupted { told }));
    }
    let Some(look) = released? else { return Ok((Verdict::NotPassed, ForceReleaseNotice::NotPassed { was })) };
    Ok((Verdict::Passed, ForceReleaseNotice::Passed { was, before: &case.view.holders, now: Box::new(look) }))
}

/// Returns the first look without any target, or `None` on timeout. Sets `told` once the store acknowledges a condemn.
fn wait(
    client: &mut Client<'_>,
    case: &Case<'_>,
    targets: &[Entry],
    told: &mut bool,
) -> anyhow::Result<Option<KeyStatus>> {
    let start = BootInstant::now();
    let mut end = start + case.force.wait.unwrap_or(PAST_EXPIRY);
    let mut unmarked = targets.to_vec();
    let mut pause = FIRST_PAUSE;
    let mut is_reported = false;
    loop {
        for held in &unmarked {
            let (id, ttl_ms) = paused::reach(held);
            let sent = BootInstant::now();
            let said = client.obey_noted(case.key, &Op::Condemn { id, ttl_ms }, &case.note(held))?;
            *told = true;
            if let (OpResult::Condemn(RevokeResult::Marked { left_ms }), None) = (said, case.force.wait) {
                end = end.max(sent + Duration::from_millis(left_ms) + PAST_EXPIRY);
                client.voice.say(&case.notice(ForceReleaseNotice::Condemned { left_ms }));
            }
        }
        let timeout = client.settings.timeout.min(end.left().max(Duration::from_secs(1)));
        let look = client.request_within(timeout, |store, by| store.look(case.key, by))?;
        let remaining = look.holders.iter().filter(|held| targets.iter().any(|target| target.id == held.id));
        let Some(first) = remaining.clone().next() else { return Ok(Some(look)) };
        if end.left().is_zero() {
            return Ok(None);
        }
        // The store cannot tell when the adopters of an acquired claim have ended, but a gate on this host can.
        // No new adopter can start: its renewal would find the claim condemned.
        for &Entry { id, ttl_ms, .. } in remaining.clone().filter(|held| Owner::from_members(&held.record).acquired) {
            if ClaimFile::find(id).is_some_and(ClaimFile::is_vacant) && look.condemned.contains(&id) {
                client.obey(case.key, &Op::Drop { id, ttl_ms })?;
            }
        }
        // Judge missed renewals by the first look: a condemned holder stops renewing anyway.
        let was_late = case.view.holders.iter().any(|held| held.claim == first.id && held.not_renewed_ms.is_some());
        let holder = HolderView::new(first, true, look.now_ms);
        let waited = BootInstant::now().since(start);
        let line = case.notice(ForceReleaseNotice::Waiting { holder: &holder, waited, not_renewed: was_late });
        if waited >= FIRST_LIVE && client.voice.can_be_live() {
            client.voice.live(&line);
        } else if waited >= FIRST_LINE && !is_reported {
            is_reported = true;
            client.voice.say(&line);
        }
        // The store may have lost a mark through data loss or a failover.
        unmarked = remaining.filter(|held| !look.condemned.contains(&held.id)).cloned().collect();
        client.sleep(pause.min(end.left()))?;
        pause = timing::backoff(pause, LONGEST_PAUSE);
    }
}
