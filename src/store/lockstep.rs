//! Runs the logic for one key on many keys, whose first HTTP requests share a round trip, then their second, and so on.
//!
//! Each key's logic is [replayed](crate::net::http::Transcript) after each response. So it must make the same requests
//! when it gets the same responses, or it fails as after a timeout.

use std::mem;
use std::time::Duration;

use super::StoreErrorKind::{Cancelled, Indeterminate};
use super::{Locking, OpRequest, Outcome, StoreError, StoreResult};
use crate::claim::ClaimId;
use crate::clock::BootInstant;
use crate::key::Key;
use crate::net::http::{HttpClient, HttpError, TaskNeed, Transcript};

/// A store that sends all its requests through one HTTP client.
pub(super) trait OverHttp: Locking {
    fn http(&mut self) -> &mut HttpClient;

    fn explain(&self, error: &HttpError) -> StoreError;

    /// Drops what this process remembers of a claim.
    fn forget(&mut self, key: &Key, id: ClaimId);
}

/// Applies `batch`, each request of which has `timeout`. This process must remember nothing of the claims.
pub(super) fn apply_all(store: &mut impl OverHttp, batch: &[OpRequest<'_>], timeout: Duration) -> Vec<Option<Outcome>> {
    let results = run(store, batch, timeout, |store, request, deadline| {
        store.forget(request.key, request.op.id());
        // Keep only what a retry needs: the times that a replay notes are later than its requests.
        store.apply(*request, deadline).result.inspect(|_| store.forget(request.key, request.op.id()))
    });
    results.into_iter().map(|result| Some(Outcome::of(result, store))).collect()
}

/// Returns the result of `task` for each of `items`. Each task has `timeout`, but one that gets no reply ends them all.
pub(super) fn run<S: OverHttp, I, T>(
    store: &mut S,
    items: &[I],
    timeout: Duration,
    task: impl Fn(&mut S, &I, BootInstant) -> StoreResult<T>,
) -> Vec<StoreResult<T>> {
    let play = |store: &mut S, item: &I, transcript: &mut Transcript| {
        store.http().begin_play(mem::take(transcript));
        let result = task(store, item, BootInstant::now() + timeout);
        *transcript = store.http().end_play();
        result
    };
    let mut transcripts: Vec<_> = items.iter().map(|_| Transcript::default()).collect();
    let mut results: Vec<_> = items.iter().zip(&mut transcripts).map(|(item, it)| play(store, item, it)).collect();

    let mut failure = None;
    while failure.is_none() && transcripts.iter().any(|transcript| transcript.need == TaskNeed::Response) {
        failure = store.http().send_round(&mut transcripts, timeout).err().map(|error| store.explain(&error));
        for ((item, transcript), result) in items.iter().zip(&mut transcripts).zip(&mut results) {
            if transcript.need == TaskNeed::Play {
                *result = play(store, item, transcript);
            }
        }
    }

    for ((item, transcript), result) in items.iter().zip(&mut transcripts).zip(&mut results) {
        match (&failure, transcript.need) {
            (None, TaskNeed::Solo) => {
                *result = play(store, item, transcript);
                failure = result.as_ref().err().filter(|it| matches!(it.kind, Indeterminate | Cancelled)).cloned();
            }
            // The last play has seen its last request fail. If the task could do without it, its result stands.
            (Some(failure), TaskNeed::Solo | TaskNeed::Response) if result.is_err() => {
                let kind = if failure.kind == Cancelled { Cancelled } else { Indeterminate };
                *result = Err(StoreError { kind, ..failure.clone() });
            }
            _ => {}
        }
    }
    results
}
