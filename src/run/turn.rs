//! Says which turn a nested run needs among the runs that adopt the same claim. `lock::turns` keeps the turns.

use nix::unistd::Pid;

use super::enclosing::OuterClaim;
use crate::claim::{ClaimId, Limit};
use crate::lock::claim_file::ClaimFile;
use crate::lock::turns::{Turn, Turns};

/// The turn `id` of a run that adopts `outer` with `limit`. `None` if the run needs none, or will be refused.
pub(super) fn wanted(id: ClaimId, outer: &OuterClaim, limit: Limit) -> Option<Turn> {
    Some(Turn::new(id, outer.id, outer.ancestors.first(), limits(outer.limit(), limit)?))
}

/// The limit of a turn and the limit that it passes on, for a run that wants `wanted` inside a lock with `held`.
fn limits(held: Limit, wanted: Limit) -> Option<(Limit, Limit)> {
    if held == Limit::SHARED || held.stricter(wanted) != held {
        None
    } else if held.is_exclusive() {
        Some((wanted, wanted))
    } else {
        // The runs under one permit share its slot.
        Some((Limit::EXCLUSIVE, held))
    }
}

/// The kind of lock that the rlock `pid` has under the claim `id`, whose file is `adopted`, if it has or shares a turn.
pub(super) fn limit_of(pid: Pid, id: ClaimId, adopted: &ClaimFile) -> Option<Limit> {
    let used: Vec<_> = ClaimFile::all_used_by(pid).collect();
    Some(Turns::under(id, adopted).ok()?.lineage(&[used]).ok()?.first()?.passed_on)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_turn_never_admits_more_than_the_lock_around_it() {
        let [one, three, four, any] = [Limit::EXCLUSIVE, Limit::of(3), Limit::of(4), Limit::SHARED];
        for wanted in [one, three, any] {
            assert_eq!(limits(one, wanted), Some((wanted, wanted)));
            assert_eq!(limits(any, wanted), None);
        }
        for wanted in [three, four, any] {
            assert_eq!(limits(three, wanted), Some((one, three)));
        }
        assert_eq!([limits(three, one), limits(four, three)], [None, None]);
    }
}
