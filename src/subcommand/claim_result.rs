//! What `renew` or `release` did with one claim, and its JSON.

use serde::Serialize;

use super::client::RetryingClient;
use crate::claim::ClaimId;
use crate::exit::ExitKind;
use crate::key::Key;
use crate::report::{ClaimNotice, Notice};

#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "snake_case")]
enum ClaimEffect {
    /// The lease was extended.
    Renewed,
    /// The claim held the key, and was released, or will be when its stopped CI step has ended.
    Released,
    /// There was nothing to release, and nothing shows that another claim got the key too early.
    NotHeld,
    /// The lease had ended.
    Lost,
    /// The claim was left held, since a run has adopted it.
    InUse,
    /// An error; see the code.
    Failed,
}

#[derive(Serialize)]
struct ClaimResultView<'a> {
    /// The format version.
    v: u8,
    /// The key.
    key: &'a str,
    /// The claim's id.
    claim: ClaimId,
    /// The store, without secrets.
    store: &'a str,
    /// One of the outcomes below.
    outcome: ClaimEffect,
    /// The exit code for this claim.
    code: u8,
    /// The message that explains the outcome, if it needs one.
    why: Option<&'a str>,
    /// After a renewal, the time until the lease expires.
    left_ms: Option<u64>,
}

/// The result for one claim.
pub(super) struct ClaimResult {
    outcome: ClaimEffect,
    code: ExitKind,
    why: Option<String>,
    left_ms: Option<u64>,
}

impl ClaimResult {
    pub(super) const RELEASED: Self = Self::success(ClaimEffect::Released, None);
    pub(super) const RELEASED_BEFORE: Self = Self::success(ClaimEffect::NotHeld, None);

    const fn success(outcome: ClaimEffect, left_ms: Option<u64>) -> Self {
        Self { outcome, code: ExitKind::Ok, why: None, left_ms }
    }

    pub(super) fn renewed(left_ms: u64) -> Self {
        Self::success(ClaimEffect::Renewed, Some(left_ms))
    }

    pub(super) fn is_released(&self) -> bool {
        matches!(self.outcome, ClaimEffect::Released)
    }

    /// Logs `what` about `key` as a warning that goes with a release.
    pub(super) fn released_despite(client: &RetryingClient<'_>, key: &Key, what: ClaimNotice<'_>) -> Self {
        Self { outcome: ClaimEffect::Released, ..Self::explained(client, key, what, ExitKind::Ok) }
    }

    /// Logs `what` about `key` as the reason for `code`.
    pub(super) fn explained(client: &RetryingClient<'_>, key: &Key, what: ClaimNotice<'_>, code: ExitKind) -> Self {
        let notice = Notice::Claim(key.as_str(), what);
        client.logger.log(&notice);
        let outcome = match code {
            ExitKind::Ok => ClaimEffect::NotHeld,
            ExitKind::Lost => ClaimEffect::Lost,
            ExitKind::Busy => ClaimEffect::InUse,
            _ => ClaimEffect::Failed,
        };
        Self { outcome, code, why: Some(notice.to_string()), left_ms: None }
    }

    /// Logs `error` through [`RetryingClient::failed`], and returns it as the claim's result.
    pub(super) fn failed(
        client: &mut RetryingClient<'_>,
        subcommand: &str,
        key: &Key,
        error: anyhow::Error,
    ) -> anyhow::Result<Self> {
        let why = Some(format!("{error:#}"));
        Ok(Self { outcome: ClaimEffect::Failed, code: client.failed(subcommand, key, error)?, why, left_ms: None })
    }

    /// Prints the result if `--json` is given, and returns its exit code. A write error does not stop the other claims.
    pub(super) fn finish(self, client: &RetryingClient<'_>, key: &Key, claim: ClaimId) -> u8 {
        let code = self.code.number();
        let view = ClaimResultView {
            v: 1,
            key: key.as_str(),
            claim,
            store: &client.store.name(),
            outcome: self.outcome,
            code,
            why: self.why.as_deref(),
            left_ms: self.left_ms,
        };
        let Err(error) = client.print([view], String::new) else { return code };
        client.logger.log(&Notice::Error(&error));
        code.max(ExitKind::of(&error).number())
    }
}
