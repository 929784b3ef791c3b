//! The error classification, messages and helpers that all stores share.

use std::fmt::Display;
use std::io::{self, ErrorKind};
use std::time::Duration;

use super::StoreError;
use super::{Appended, Backend, Foreign, Intent, Locking, OpRequest, Options, Outcome, StoreResult};
use crate::claim::{AcquireResult, ClaimId, Entry, Op, OpResult, ReleaseResult, RenewResult, RevokeResult};
use crate::clock::{BootInstant, ms};
use crate::exit::{Error, ExitKind};
use crate::job::{LogEntry, LogEvent, RunResult};
use crate::key::Key;
use crate::net::cancel::Cancel;
use crate::net::extended_wait::{OverdueReason, Probe, Scout};
use crate::net::stream::Abort;
use crate::net::tls::TlsFailure;
use crate::store::StoreErrorKind::{self, Config, HostExhausted, Indeterminate, Refused, Unavailable};
use crate::text;

/// Turns an error that looks like misconfiguration into a `transient` one if the store `has_answered`: the settings
/// have worked, so a certificate or a file is probably being replaced, and a holder must keep trying.
pub(super) fn transient_once_answered(error: StoreError, has_answered: bool, transient: StoreErrorKind) -> StoreError {
    if has_answered && matches!(error.kind, Refused | Config) { StoreError { kind: transient, ..error } } else { error }
}

/// Draws an id that no claim has.
pub(super) fn unused_id() -> StoreResult<ClaimId> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).map_err(|why| HostExhausted.error(format!("cannot get random numbers: {why}")))?;
    Ok(ClaimId::from_bits(u128::from_ne_bytes(bytes)))
}

/// Appends `entry` to the log of `key` on the route of a release, which finds the store and confirms its answer. The
/// intent keeps the store from leaving a tombstone.
pub(super) fn append_by_release(
    store: &mut dyn Locking,
    key: &Key,
    entry: &LogEntry,
    deadline: BootInstant,
) -> Outcome<Appended> {
    match unused_release() {
        Ok(release) => store.apply(append_request(key, entry, &release), deadline).map(|_| Appended::Sent),
        Err(error) => Outcome::of(Err(error), store),
    }
}

/// Like [`append_by_release`] for several `entries`, in one batch. Returns whether each entry was sent.
pub(super) fn append_all_by_release(
    store: &mut dyn Backend,
    entries: &[(&Key, &LogEntry)],
    deadline: BootInstant,
) -> StoreResult<Vec<bool>> {
    let Some(store) = store.batches() else { return Ok(vec![false; entries.len()]) };
    let releases: Vec<_> = entries.iter().map(|_| unused_release()).collect::<StoreResult<_>>()?;
    let requests: Vec<_> =
        entries.iter().zip(&releases).map(|((key, entry), release)| append_request(key, entry, release)).collect();
    let outcomes = store.apply_all(&requests, deadline)?;
    Ok(outcomes.into_iter().map(|outcome| outcome.is_some_and(|outcome| outcome.result.is_ok())).collect())
}

fn unused_release() -> StoreResult<Op> {
    Ok(Op::Release { id: unused_id()?, ttl_ms: 0 })
}

fn append_request<'a>(key: &'a Key, entry: &'a LogEntry, release: &'a Op) -> OpRequest<'a> {
    OpRequest { note: Some(entry), intent: Intent::Append, ..OpRequest::new(key, release) }
}

/// Whether `entry` is what a run or a step reports of its own end.
pub(super) fn is_own_end(entry: &LogEntry) -> bool {
    matches!(entry.event, LogEvent::Finished | LogEvent::Step)
}

/// The warning of a run whose end is missing from the log of `key`.
pub(crate) fn not_logged(key: &Key, why: &dyn Display) -> String {
    format!("`{key}`: the end of this run was not logged, so `status` will not show it: {why}")
}

/// Creates a probe that tests the store while a request is overdue: it `open`s a second client and sends the harmless
/// request `ask`. The wait for the overdue request continues only while the store is silent or unavailable: after any
/// other error, a retry reveals more.
pub(super) fn scout<C: 'static>(
    open: impl Fn(&Cancel) -> C + Sync + 'static,
    ask: impl Fn(&mut C, BootInstant) -> StoreResult<()> + Clone + Sync + 'static,
) -> Scout {
    Box::new(move |cancel| -> Probe {
        let mut client = open(cancel);
        let ask = ask.clone();
        Box::new(move |deadline| match ask(&mut client, deadline) {
            Err(error @ StoreError { kind: Indeterminate | Unavailable, .. }) => {
                Err(OverdueReason { is_unconfirmed: error.is_unconfirmed(), text: error.text })
            }
            _ => Ok(()),
        })
    })
}

/// The error for a TLS failure with the server `name`. `without_tls` says how to turn TLS off.
pub(super) fn tls_error(name: &impl Display, failure: &TlsFailure, without_tls: &str) -> StoreError {
    match failure {
        TlsFailure::Refused(_) => Refused.error(format!("{name} {failure}")),
        TlsFailure::Untrusted(_) | TlsFailure::Unsupported(_) => Config.error(format!("{name} {failure}")),
        TlsFailure::NotTls => {
            Config.error(format!("{name} {failure}; name its TLS port, or {without_tls} for plain text"))
        }
    }
}

/// Classifies the failure to get a password or to read a TLS file.
pub(super) fn file_error(error: &io::Error, has_answered: bool) -> StoreError {
    if Abort::of(error) == Some(Abort::Cancelled) {
        StoreError::cancelled()
    } else if error.kind() == ErrorKind::InvalidInput {
        transient_once_answered(Config.error(error.to_string()), has_answered, Unavailable)
    } else if error.kind() == ErrorKind::QuotaExceeded {
        HostExhausted.error(error.to_string())
    } else {
        Unavailable.error(error.to_string())
    }
}

/// The result of `op` on a key that a `newer` rlock holds. Nothing can be written, so there is no queue: every waiter
/// polls as if it were the first.
pub(super) fn result_if_held_by(newer: &Foreign, op: &Op) -> OpResult {
    let next_expiry_ms = newer.left.map(ms);
    let holders = Vec::new();
    match op {
        Op::Acquire(request) if request.wait => {
            OpResult::Acquire(AcquireResult::Waiting { position: 1, next_expiry_ms, count: 0, holders })
        }
        Op::Acquire(_) => OpResult::Acquire(AcquireResult::Busy { count: 0, holders }),
        Op::Renew(_) | Op::Amend(_) | Op::Finish { .. } => OpResult::Renew(RenewResult::Gone),
        Op::Release { .. } => OpResult::Release(ReleaseResult::Unknown),
        Op::Revoke { .. } => OpResult::Revoke(RevokeResult::Unknown),
    }
}

/// Returns the error for a request that is declined during the recovery grace, of which `left` remains.
pub(super) fn in_grace(name: &impl Display, left: Duration) -> StoreError {
    in_grace_with_hint(name, left, "--recovery-grace, which must fit in --store-timeout")
}

/// The same with another `hint`, for a grace that does not count against `--store-timeout`.
pub(super) fn in_grace_with_hint(name: &impl Display, left: Duration, hint: &str) -> StoreError {
    let why = "has just started, been promoted or lost data, so holders get to reclaim their locks first";
    Unavailable.error(format!("{name} {why}, for another {} ({hint})", text::short(left)))
}

/// Refuses a name after `doctor --acl --for` that is not `known`.
pub(super) fn check_subcommands(subcommands: &[String], known: &[&str]) -> Result<(), Error> {
    let Some(unknown) = subcommands.iter().find(|name| !known.contains(&name.as_str())) else { return Ok(()) };
    let unknown = text::shown(unknown, 40);
    let known = known.join(",");
    Err(ExitKind::Usage
        .error(format!("--for `{unknown}` is not a subcommand that uses this store; give any of {known}")))
}

/// Returns a suffix for the message about a missing login, which names the settings that were ignored.
pub(super) fn login_hint(options: &Options) -> String {
    options.login_hint.as_ref().map(|hint| format!("; {hint}")).unwrap_or_default()
}

/// Returns a suffix for the message about a refused login, which points out stray characters in the password.
pub(super) fn password_hint(password: Option<&str>) -> String {
    password.and_then(text::stray).map(|what| format!("; the password {what}")).unwrap_or_default()
}

/// Whether the holder's lease has expired by `now_ms`, and its run can no longer be merely paused and resume.
pub(super) fn is_lost(held: &Entry, now_ms: u64) -> bool {
    lost_at_ms(held) <= now_ms
}

pub(super) fn lost_at_ms(held: &Entry) -> u64 {
    let pause_ms = held.owner().pause_at_most_ms.unwrap_or(0);
    held.until_ms.saturating_add(pause_ms)
}

/// The log entry for the expiry of a holder's lease.
pub(super) fn loss(held: &Entry) -> LogEntry {
    let held_ms = Some(held.until_ms.saturating_sub(held.since_ms));
    LogEntry { at_ms: held.until_ms, held_ms, result: Some(RunResult::Lost), ..LogEntry::about(LogEvent::Lost, held) }
}

/// Whether the holder's command is over, and only `--hold-at-least` keeps the key.
pub(super) fn has_ended(held: &Entry) -> bool {
    !held.process && !held.owner().acquired
}

/// Whether this many bytes can be allocated. Check first: a failed allocation aborts the process, which may hold a
/// lock.
pub(super) fn has_memory(bytes: usize) -> bool {
    std::hint::black_box(&mut Vec::<u8>::new()).try_reserve_exact(bytes).is_ok()
}

/// The 64-bit FNV-1a hash.
pub(crate) fn fnv1a(words: impl Iterator<Item = u64>) -> u64 {
    words.fold(0xcbf2_9ce4_8422_2325, |sum, word| (sum ^ word).wrapping_mul(0x0100_0000_01b3))
}

/// A random time between half of `most` and all of it, so that clients that retry do not stay in step.
pub(super) fn jittered(most: Duration) -> Duration {
    most / 2 + most / 2 * getrandom::u32().unwrap_or(0) / u32::MAX
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::Reason;
    use crate::store::StoreErrorKind::ProcessLimit;

    #[test]
    fn misconfiguration_is_final_only_before_the_first_answer() {
        for error in [Refused.error("why"), Config.error("why")] {
            assert_eq!(transient_once_answered(error.clone(), false, Indeterminate), error);
            assert_eq!(transient_once_answered(error, true, Indeterminate), Indeterminate.error("why"));
        }
        for error in [StoreError::cancelled(), Unavailable.error("why"), ProcessLimit.error("why")] {
            assert_eq!(transient_once_answered(error.clone(), true, Indeterminate), error);
        }
    }

    #[test]
    fn a_tls_failure_says_which_side_objects() {
        let error = |failure| tls_error(&"zks://a", &failure, "write zk://");
        assert_eq!(error(TlsFailure::Refused("objects".into())), Refused.error("zks://a objects"));
        assert_eq!(error(TlsFailure::Untrusted("is unknown".into())), Config.error("zks://a is unknown"));
        assert!(
            matches!(error(TlsFailure::NotTls), StoreError { kind: Config, text, .. } if text.contains("write zk://"))
        );
    }

    #[test]
    fn a_reason_outlasts_a_change_of_kind_and_a_scout() {
        let failed = Config.error("why").because(Reason::PasswordCommand);
        assert_eq!(transient_once_answered(failed, true, Unavailable).reason, Some(Reason::PasswordCommand));

        let unconfirmed = Indeterminate.error("why").because(Reason::Unconfirmed);
        for error in [unconfirmed, Indeterminate.error("cannot confirm the primary")] {
            let found = error.clone();
            let mut probe = scout(|_| (), move |(), _| Err(found.clone()))(&Cancel::new().unwrap());
            assert_eq!(probe(BootInstant::NEVER).map_err(StoreError::from), Err(error));
        }
    }
}
