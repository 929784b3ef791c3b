//! What each server of a quorum says about a key.

use serde::Serialize;

use super::phrases::{self, and_more};
use crate::claim::ClaimId;
use crate::clock::ms;
use crate::store::{KeyStatus, StoreResult};
use crate::text::{escape, short_ms};

/// One server's view of a key.
#[derive(Clone, Debug, Serialize)]
pub struct ServerView {
    /// The server, without secrets.
    pub server: String,
    /// One of: held, foreign, free, unknown.
    pub state: &'static str,
    /// The claims that hold the key there.
    pub claims: Vec<ClaimId>,
    /// Time until the key expires there; null if it is free, unknown or never expires.
    pub left_ms: Option<u64>,
    /// Why the state is unknown.
    pub error: Option<String>,
    /// The server and its state, as one line of text.
    #[serde(skip)]
    pub line: String,
}

impl ServerView {
    pub(super) fn new((server, reply): &(String, StoreResult<KeyStatus>)) -> Self {
        let nothing = KeyStatus::default();
        let status = reply.as_ref().unwrap_or(&nothing);
        let error = reply.as_ref().err().map(ToString::to_string);
        let left_ms = status.left().map(ms);
        let (state, text) = match (&error, &status.holders[..], &status.foreign) {
            (Some(error), ..) => ("unknown", error.trim_start_matches(server).trim_start_matches([':', ' ']).into()),
            (_, [first, more @ ..], _) => {
                let owner = first.owner().shown() + &and_more(more.len());
                ("held", format!("{owner}, {} left", short_ms(left_ms.unwrap_or_default())))
            }
            (.., Some(foreign)) => ("foreign", phrases::foreign(foreign)),
            (.., None) => ("free", "free".into()),
        };
        let mut claims: Vec<_> = status.holders.iter().map(|held| held.id).collect();
        claims.sort();
        let line = escape(&format!("{server}: {text}"));
        Self { server: server.clone(), state, claims, left_ms, error, line }
    }
}
