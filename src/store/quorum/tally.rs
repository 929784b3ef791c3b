//! Combines the replies of several servers into one result. No clock, no I/O.

use crate::claim::{AcquireResult, Entry, OpResult, ReleaseResult, RenewResult, RevokeResult};
use crate::store::StoreErrorKind::{HostExhausted, Indeterminate, Unavailable};
use crate::store::{StoreError, StoreResult};

/// The reply of each server; `None` while it is outstanding.
pub type Replies<T> = [Option<StoreResult<T>>];

/// The result of asking for votes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Election {
    /// A majority voted for the claim; this is the greatest token that they proposed.
    Won(u64),
    /// Other claims hold the key. The reply of the server with this index lists them.
    Held(usize),
    /// Competing tries split the votes. Perhaps none of them wins, so this must not be reported as busy.
    Split,
    /// Somebody removed the claim.
    Gone,
}

/// More than half of the servers.
pub(super) fn majority<T>(servers: &[T]) -> usize {
    servers.len() / 2 + 1
}

pub(super) fn successes<T>(replies: &Replies<T>) -> impl Iterator<Item = &T> + Clone {
    replies.iter().flatten().flatten()
}

fn errors<T>(replies: &Replies<T>) -> impl Iterator<Item = &StoreError> + Clone {
    replies.iter().flatten().filter_map(|reply| reply.as_ref().err())
}

/// Whether a majority has answered.
pub(super) fn has_majority<T>(replies: &Replies<T>) -> bool {
    successes(replies).count() >= majority(replies)
}

/// Whether a majority has failed.
pub(super) fn has_majority_failed<T>(replies: &Replies<T>) -> bool {
    errors(replies).count() >= majority(replies)
}

/// Whether a majority is missing only because `sitting_out` restarted servers may not vote yet.
pub(super) fn is_short_by_sit_out<T>(replies: &Replies<T>, sitting_out: usize) -> bool {
    !has_majority(replies) && successes(replies).count() + sitting_out >= majority(replies)
}

/// Whether the entry is only a vote, which reserves the key briefly, rather than a granted lease.
pub(super) fn is_vote(entry: &Entry) -> bool {
    entry.ttl_ms == 0
}

/// Whether a server refused the key because of a holder or another program's value, rather than because a rival has
/// briefly reserved it while trying for a majority.
pub(super) fn is_blocked(result: &OpResult) -> bool {
    matches!(result, OpResult::Acquire(AcquireResult::Busy { holders, .. }) if holders.is_empty() || !holders.iter().all(is_vote))
}

/// Counts the votes. `None` if too few servers have answered to tell.
pub fn election(replies: &Replies<OpResult>) -> Option<Election> {
    let proposals = successes(replies).filter_map(|result| match result {
        OpResult::Acquire(AcquireResult::Granted { token, .. }) => Some(*token),
        _ => None,
    });
    let needed = majority(replies);
    let won = proposals.clone().count();
    let blocked = successes(replies).filter(|result| is_blocked(result)).count();
    let outstanding = replies.iter().filter(|reply| reply.is_none()).count();
    if successes(replies).any(|result| *result == OpResult::Acquire(AcquireResult::Gone)) {
        Some(Election::Gone)
    } else if won >= needed {
        proposals.max().map(Election::Won)
    } else if !has_majority(replies) {
        None
    } else if blocked + errors(replies).count() >= needed {
        replies.iter().position(|reply| matches!(reply, Some(Ok(result)) if is_blocked(result))).map(Election::Held)
    } else if blocked > 0 && outstanding > 0 {
        None
    } else {
        (won + outstanding < needed).then_some(Election::Split)
    }
}

/// Combines the replies to a request that sets a claim's lease. Returns `None` unless a majority agrees. A revocation
/// on a single server is enough, since it was meant for all servers.
pub fn renewal(replies: &Replies<OpResult>) -> Option<RenewResult> {
    let count = |wanted| successes(replies).filter(|result| **result == OpResult::Renew(wanted)).count();
    let leases = successes(replies).filter_map(|result| match result {
        OpResult::Renew(RenewResult::Renewed { left_ms, restored }) => Some((*left_ms, *restored)),
        _ => None,
    });
    let needed = majority(replies);
    let restored = leases.clone().filter(|(_, restored)| *restored).count() >= needed;
    if count(RenewResult::Revoked) > 0 {
        Some(RenewResult::Revoked)
    } else if leases.clone().count() >= needed {
        leases.min().map(|(left_ms, _)| RenewResult::Renewed { left_ms, restored })
    } else {
        (count(RenewResult::Gone) >= needed).then_some(RenewResult::Gone)
    }
}

/// Counts the replies to a release or a revocation. Any majority includes a server that knew the claim, if it held.
pub(super) fn removal(replies: &Replies<OpResult>) -> Option<OpResult> {
    let weight = |result: &&OpResult| match result {
        OpResult::Release(ReleaseResult::Unknown) | OpResult::Revoke(RevokeResult::Unknown) => None,
        OpResult::Revoke(RevokeResult::Revoked { left_ms }) => Some(left_ms.saturating_add(1)),
        _ => Some(0),
    };
    if has_majority(replies) { successes(replies).max_by_key(weight).cloned() } else { None }
}

/// Combines the errors of the servers with these `names`. The result is permanent only if a majority's errors are.
pub(super) fn failure<T>(names: &[String], replies: &Replies<T>) -> StoreError {
    let failed = names.iter().zip(replies).filter_map(|(name, reply)| Some((name, reply.as_ref()?.as_ref().err()?)));
    combine_errors(names, &failed.collect::<Vec<_>>())
}

fn combine_errors(names: &[String], failed: &[(&String, &StoreError)]) -> StoreError {
    let errors = || failed.iter().map(|(_, error)| *error);
    let mut lasting = errors().filter(|error| !error.is_transient());
    if lasting.clone().count() >= majority(names)
        && let Some(error) = lasting.next()
    {
        return error.clone();
    }
    // Group the servers whose error messages are equal apart from names and numbers.
    let mut groups: Vec<(String, &StoreError, Vec<&str>)> = Vec::new();
    for &(name, error) in failed {
        let text = error.to_string().replace(name, "");
        let wording = text.split(' ').filter(|word| !word.starts_with(char::is_numeric)).collect();
        match groups.iter_mut().find(|(known, ..)| *known == wording) {
            Some((.., alike)) => alike.push(name),
            None => groups.push((wording, error, vec![name])),
        }
    }
    let reasons = groups.iter().map(|(_, error, alike)| {
        let others = match alike.len() {
            1 => return error.to_string(),
            all if all == names.len() => "all others".into(),
            _ => alike[1..].join(" and "),
        };
        error.to_string().replacen(alike[0], &format!("{} (like {others})", alike[0]), 1)
    });
    let text = format!("no majority of {} servers: {}", names.len(), reasons.collect::<Vec<_>>().join("; "));
    let count = |is: fn(&&StoreError) -> bool| errors().filter(is).count();
    if count(|error| error.kind == Unavailable) == names.len() {
        Unavailable.error(text)
    } else if count(|error| error.kind == HostExhausted) >= majority(names) {
        HostExhausted.error(text)
    } else {
        Indeterminate.error(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::claim::{ClaimId, Limit};
    use crate::store::StoreErrorKind::Refused;

    /// Builds replies from a letter for each server: `.` is outstanding, `x` is down, `!` refuses the login, and `y`
    /// may not vote yet after a restart.
    fn replies(letters: &str) -> Vec<Option<StoreResult<OpResult>>> {
        let busy = |ttl_ms| {
            let id = ClaimId::from_bits(1);
            let limit = Limit::EXCLUSIVE;
            let metadata = String::new();
            let held = Entry { id, limit, process: true, token: 1, since_ms: 0, until_ms: 9, ttl_ms, metadata };
            OpResult::Acquire(AcquireResult::Busy { count: 1, holders: vec![held] })
        };
        let one = |(at, letter): (usize, char)| match letter {
            'x' => Err(Indeterminate.error(format!("s{at} is down"))),
            '!' => Err(Refused.error(format!("s{at} refuses"))),
            'y' => Err(Unavailable.error(format!("s{at} has just started, so it has no vote for another 5m"))),
            'h' => Ok(busy(9)),
            'v' => Ok(busy(0)),
            't' => Ok(OpResult::Acquire(AcquireResult::Gone)),
            'g' => Ok(OpResult::Renew(RenewResult::Gone)),
            'c' => Ok(OpResult::Renew(RenewResult::Revoked)),
            'r' | 'R' => Ok(OpResult::Renew(RenewResult::Renewed { left_ms: 9, restored: letter == 'R' })),
            digit => {
                Ok(OpResult::Acquire(AcquireResult::Granted { token: digit.to_digit(10).unwrap().into(), left_ms: 9 }))
            }
        };
        letters.char_indices().map(|letter| (letter.1 != '.').then(|| one(letter))).collect()
    }

    #[test]
    fn only_holders_make_a_key_busy() {
        use Election::{Gone, Held, Split, Won};
        for (letters, result) in [
            ("37.", Won(7)),
            ("h21", Won(2)),
            (".hh", Held(1)),
            ("1xh", Held(2)),
            ("vv.", Split),
            ("1vx", Split),
            ("11t", Gone),
        ] {
            assert_eq!(election(&replies(letters)), Some(result), "{letters}");
        }
        for letters in ["1..", "1h.", "hv.", "hxx", "11xxx", "11vh."] {
            assert_eq!(election(&replies(letters)), None, "{letters}");
        }
    }

    #[test]
    fn a_sit_out_is_the_cause_only_if_its_end_brings_a_majority() {
        let blamed = ["yyy", "yyx", "1yx", "yxx", "1xx", "11y", "yy!xx"]
            .map(|all| is_short_by_sit_out(&replies(all), all.matches('y').count()));
        assert_eq!(blamed, [true, true, true, false, false, false, false]);
    }

    #[test]
    fn only_a_majority_renews_restores_or_loses() {
        let renewed = |restored| Some(RenewResult::Renewed { left_ms: 9, restored });
        let results = ["rR.", "RRg", "gg.", "rrc", "rgx", "rr..."].map(|letters| renewal(&replies(letters)));
        assert_eq!(
            results,
            [renewed(false), renewed(true), Some(RenewResult::Gone), Some(RenewResult::Revoked), None, None]
        );
    }

    #[test]
    fn a_failure_names_every_server_and_is_final_only_by_majority() {
        let failed = |letters| failure(&["s0", "s1", "s2"].map(String::from), &replies(letters));
        assert_eq!(failed("x!!"), Refused.error("s1 refuses"));
        let text = "no majority of 3 servers: s0 (like s2) is down; s1 refuses";
        assert_eq!(failed("x!x"), Indeterminate.error(text));
    }
}
