//! The notices of `force-release`.

use std::time::Duration;

use crate::child::remote_client;
use crate::claim::{ClaimId, Owner};
use crate::report::HolderView;
use crate::report::failure::host;
use crate::report::phrases::{MOST_SHOWN, NOT_RENEWING, and_more, may_go_on, now_advice, ticked};
use crate::report::related_keys::CAUTION;
use crate::store::KeyStatus;
use crate::text::{short, short_ms, shown};

const STILL_HELD: &str = "a waiter has taken over, or a second holder remains";
const STEPS_GO_ON: &str = "rlock did not stop the holder's steps, except those under `rlock run`";

/// A progress or result message of `force-release`. The fields `is` and `was` describe the current and former holder.
#[expect(missing_docs, reason = "each case is described by its text below")]
pub enum ForceReleaseNotice<'a> {
    NotHeld,
    Declined,
    OtherClaim {
        is: &'a str,
    },
    Foreign {
        is: &'a str,
        is_removable: bool,
    },
    Unremovable {
        is: &'a str,
        by_hand: Option<String>,
    },
    ForeignRemoved {
        was: &'a str,
    },
    Changed,
    WaiterRemoved(ClaimId),
    /// The claim was revoked.
    Revoked {
        left_ms: u64,
    },
    Waiting {
        holder: &'a HolderView,
        waited: Duration,
        not_renewed: bool,
    },
    /// A run has adopted this `acquire` claim and may still be active: rlock cannot reach the local file that would
    /// tell.
    Adopted,
    Interrupted {
        told: bool,
    },
    Passed {
        was: &'a str,
        before: &'a [HolderView],
        now: Box<KeyStatus>,
        /// Whether the log lacks the release by a CI job's renewer.
        is_unconfirmed: bool,
    },
    PassedAtOnce {
        was: &'a str,
        may_run: bool,
    },
    NotPassed {
        was: &'a str,
    },
    /// Another program's lock was removed, and the key is held again or still.
    ForeignRemovedFirst {
        was: &'a str,
    },
    /// `--now` has removed a claim of `acquire`.
    AcquiredPassedAtOnce {
        was: &'a str,
    },
    /// A key of another program was deleted. `further` names what went with it, and `is_back` says that the key exists
    /// again.
    KeyRemoved {
        was: &'a str,
        may_be_data: bool,
        further: Option<String>,
        is_back: bool,
    },
    /// The holders have not released the key soon after the revocation. The lease of `holder` ends last.
    NotReleasedYet {
        holder: &'a HolderView,
        not_renewed: bool,
    },
    /// Names `--now`, for these holders.
    NowAdvice(&'a [HolderView]),
    /// Like `NotPassed`, after `--now` was named.
    StillHeld {
        was: &'a str,
    },
}

impl ForceReleaseNotice<'_> {
    pub(super) fn points_to_inspect(&self) -> bool {
        matches!(
            self,
            Self::ForeignRemovedFirst { .. }
                | Self::KeyRemoved { is_back: true, .. }
                | Self::Changed
                | Self::Interrupted { told: false }
                | Self::StillHeld { .. }
        )
    }

    pub(super) fn text(&self, key: &str) -> String {
        let key = ticked(key);
        match *self {
            Self::NotHeld => format!("{key} was not held"),
            Self::Declined => format!("{key} was left alone"),
            Self::OtherClaim { is } => format!("left alone: {key} is held by {is}, not by that claim"),
            Self::Foreign { is, is_removable: false } => format!("left alone: {key} is held by {is}"),
            Self::Foreign { is, .. } => {
                format!(
                    "left alone: {key} is held by {is}; if you know that it is a lock and its holder is gone, \
                     --now removes it"
                )
            }
            Self::Unremovable { is, ref by_hand } => {
                let by_hand = by_hand.as_ref().map(|command| format!(" (to remove it: {command})")).unwrap_or_default();
                format!("left alone: {key} is held by {is}, which rlock does not remove{by_hand}")
            }
            Self::ForeignRemoved { was } => format!("removed: {key} was held by {was}"),
            Self::ForeignRemovedFirst { was } => format!("removed: {key} was held by {was}; {STILL_HELD}"),
            Self::KeyRemoved { was, may_be_data, ref further, is_back } => {
                let back = if is_back { "; the key is in use again" } else { "" };
                removal(&key, was, may_be_data, further.as_deref()) + back
            }
            Self::Changed => format!("left alone: {key} has changed since it was shown"),
            Self::WaiterRemoved(id) => format!("removed: claim {id} waited for {key}"),
            Self::Revoked { left_ms } => format!("asked to stop; its lease has {} left", short_ms(left_ms)),
            Self::Waiting { holder, waited, not_renewed } => waiting(&key, holder, waited) + overdue(not_renewed),
            Self::NotReleasedYet { holder, not_renewed } => not_released_yet(&key, holder) + overdue(not_renewed),
            Self::NowAdvice(holders) => now_advice(holders.iter().map(|holder| holder.who.clone())),
            Self::Adopted => format!(
                "a command has run under the lock on {key}, and only its host and user can see if it ended; if you \
                 know that it has, --now frees the key"
            ),
            Self::Interrupted { told: true } => {
                format!("stopped waiting; the holder of {key} has already been asked to stop")
            }
            Self::Interrupted { told: false } => {
                format!("stopped waiting; whether the holder of {key} was asked to stop is not known")
            }
            Self::Passed { was, before, ref now, is_unconfirmed } => {
                let (then, warning) = (successor(before, now), unstopped(before, now, is_unconfirmed));
                format!("released: {key} was held by {was}; it {then}{warning}")
            }
            Self::PassedAtOnce { was, may_run } => format!(
                "released: {key} was held by {was}; freed at once{}",
                if may_run {
                    ", so two commands may run side by side until that command has stopped"
                } else {
                    ", since no command was running"
                }
            ),
            Self::AcquiredPassedAtOnce { was } => {
                format!("released: {key} was held by {was}; freed at once; {STEPS_GO_ON}")
            }
            Self::NotPassed { was } => {
                format!("{key} is still held by {was}; wait for its lease to end; {}", now_advice([]))
            }
            Self::StillHeld { was } => format!("{key} is still held by {was}; it was asked to stop"),
        }
    }
}

/// The holder and its lease come first, so that they fit in 80 columns.
fn waiting(key: &str, holder: &HolderView, waited: Duration) -> String {
    let left = short_ms(holder.left_ms);
    format!("waited {} for {} to stop, lease {left} left, holds {key}", short(waited), holder.who.shown())
}

fn not_released_yet(key: &str, holder: &HolderView) -> String {
    format!("{} has not released {key} yet; its lease ends in {}", host(holder.who.clone()), short_ms(holder.left_ms))
}

fn overdue(was_overdue: bool) -> &'static str {
    if was_overdue { NOT_RENEWING } else { "" }
}

/// Says that the `key` of another program is gone, what it `was`, and which `further` keys went with it.
fn removal(key: &str, was: &str, may_be_data: bool, further: Option<&str>) -> String {
    let what = if may_be_data { format!("which was {was}; {CAUTION}") } else { format!("which looks like {was}") };
    let further = further.map(|names| format!("; also removed {names}")).unwrap_or_default();
    format!("removed {key}, {what}{further}")
}

fn successor(before: &[HolderView], status: &KeyStatus) -> String {
    match (&status.holders[..], &status.foreign) {
        ([next, more @ ..], _) => {
            let how =
                if before.iter().any(|held| held.claim == next.id) { "is still held by" } else { "has passed to" };
            format!("{how} {}{}", next.owner().without_pid().shown(), and_more(more.len()))
        }
        ([], Some(foreign)) => format!("is now {}", shown(&foreign.what, MOST_SHOWN)),
        ([], None) => "is free".into(),
    }
}

/// Returns a clause that warns of removed holders' work which rlock cannot stop: CI steps or remote commands.
fn unstopped(before: &[HolderView], status: &KeyStatus, is_unconfirmed: bool) -> String {
    let mut removed =
        before.iter().filter(|held| !held.ended && status.holders.iter().all(|left| left.id != held.claim));
    let work = |who: &Owner| {
        // The renewer of a CI job releases once it has stopped the step.
        let is_unstopped = who.is_unattended() || who.acquired && is_unconfirmed;
        if is_unstopped { Some(STEPS_GO_ON.into()) } else { remote_client(who.cmd.as_deref()?).map(may_go_on) }
    };
    removed.find_map(|held| work(&held.who)).map(|text| format!("; {text}")).unwrap_or_default()
}
