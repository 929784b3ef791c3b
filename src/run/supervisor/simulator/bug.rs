//! Bugs injected into the modelled parts. The checker must catch each within [`SEEDS`] seeds.

use super::plan::Plan;
use super::seeds::first_to_break;

const SEEDS: u64 = 1000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bug {
    /// A run counts its lease from the store's reply instead of from its own request.
    DeadlineFromReply,
    /// A run treats its lease as extended by a request that got no reply.
    DeadlineFromUnanswered,
    /// A claim requests the key again after its release.
    IdUsedAgain,
    /// A run gives up waiting without releasing its claim.
    NoRelease,
    /// A release frees the key no matter who holds it.
    ReleaseOfAnybody,
    /// Signals reach only the command's first process.
    SignalToOnePid,
    /// A run does not see the background work of a command that has exited by itself.
    BackgroundUnseen,
    /// The keeper never stops the command.
    NoKeeper,
    /// Waiters never expire.
    HeartbeatIgnored,
    /// A renewal follows the release.
    RenewAfterRelease,
    /// The server wakes no waiter, and no waiter polls.
    NoWakeUp,
    /// The store does not remember released claims, so a delayed request can bring one back.
    NoTombstone,
    /// A paused command is continued without a renewal.
    ResumeUnrenewed,
    /// A claim that is restored after a data loss does not get its `--permits` slot number back.
    SlotNotRestored,
    /// The store does not remember who had a slot last.
    SlotUseForgotten,
    /// The store does not remember the highest build.
    BuildForgotten,
}

/// Each bug, with a substring of the checker's failure message that must catch it.
const CAUGHT_BY: [(Bug, &str); 14] = [
    (Bug::ResumeUnrenewed, "resumed after its lease"),
    (Bug::DeadlineFromReply, "deadline later than its lease"),
    (Bug::DeadlineFromUnanswered, "deadline later than its lease"),
    (Bug::IdUsedAgain, "uses its id after its release"),
    (Bug::NoRelease, "got the key after its run ended"),
    (Bug::ReleaseOfAnybody, "was removed by Release"),
    (Bug::SignalToOnePid, "runs without a lease"),
    (Bug::BackgroundUnseen, "runs without a lease"),
    (Bug::NoKeeper, "died after its lease"),
    (Bug::HeartbeatIgnored, "was free"),
    (Bug::RenewAfterRelease, "uses its id after its release"),
    (Bug::NoWakeUp, "was free"),
    (Bug::NoTombstone, "got the key after its run ended"),
    (Bug::BuildForgotten, "is below the build"),
];

#[test]
#[ignore = "slow: takes 8 s"]
fn every_bug_is_caught() {
    for (bug, law) in CAUGHT_BY {
        let caught = first_to_break(law, SEEDS, Some(bug), Plan::of);
        let caught = caught.unwrap_or_else(|| panic!("{bug:?} was not caught by \"{law}\" in {SEEDS} seeds"));
        println!("{bug:?}: seed {} {}", caught.seed, caught.law);
    }
}
