//! One server as a member of a quorum: the replies that only `vote.lua` gives, and outages that never end a run.

use std::time::Duration;

use redis::Value;

use crate::claim::{Op, OpResult};
use crate::clock::BootInstant;
use crate::key::Key;
use crate::store::StoreErrorKind::{Config, Refused, Unavailable};
use crate::store::redis::Redis;
use crate::store::redis::client::reply::{items, text};
use crate::store::redis::script::Call;
use crate::store::redis::url::RedisUrl;
use crate::store::{Ballot, Outcome, Recovery, StoreError, StoreResult};
use crate::text::{quoted, short};

/// The reply status of a server that declines to vote because it has just started.
const YOUNG: &str = "young";
const IF_DURABLE: &str = "for a trial, or with appendfsync always, add ?quorum-max-ttl=0 to a URL";

/// The error for a reply in which the server declines to vote.
pub(super) fn abstention(url: &RedisUrl, reply: &Value) -> Option<StoreError> {
    let all = items(reply);
    match (&*text(all.first()?)?, all.get(2)) {
        (YOUNG, Some(Value::Int(left_ms))) => Some(Unavailable.error(format!(
            "{url} has just started and may have forgotten locks, so it has no vote for another {} (wait; or, {IF_DURABLE})",
            short(Duration::from_millis(left_ms.unsigned_abs()))
        ))),
        ("ageless", Some(why)) if !is_denial(why) => Some(Config.error(format!(
            "{url} does not tell a script its uptime (INFO), which tells a quorum of restarts; use another server or, \
             {IF_DURABLE}"
        ))),
        ("ageless", _) => Some(Refused.error(format!(
            "{url} denies INFO, which tells a quorum of restarts ({IF_DURABLE}); grant it with: ACL SETUSER {} +info",
            // Hide the user name if the URL has no password, because the name may really be the password.
            url.user
                .as_deref()
                .map_or("default".into(), |user| { if url.password.is_some() { quoted(user) } else { "USER".into() } })
        ))),
        _ => None,
    }
}

/// Whether the text of an error inside a script says that a permission is missing.
fn is_denial(why: &Value) -> bool {
    text(why).is_some_and(|why| ["NOPERM", "ACL", "user executing the script"].iter().any(|part| why.contains(part)))
}

impl Redis {
    /// Runs `op` as one server of a quorum.
    pub(in crate::store::redis) fn operate_in_quorum(
        &mut self,
        key: &Key,
        op: &Op,
        ballot: &Ballot,
        deadline: BootInstant,
    ) -> Outcome {
        let call = self.prepare_vote(key, op, ballot);
        let value = self.call(key, op, &call, deadline);
        let sits_out = value.as_ref().is_ok_and(|value| items(value).first().and_then(text).as_deref() == Some(YOUNG));
        let result = self.conclude_vote(key, op, &call, value);
        // The votes of a try must be close together in time, so a fold waits for the write-back.
        if !matches!(op, Op::Acquire(_)) {
            self.fold_after(op, &result, deadline);
        }
        Outcome { recovery: sits_out.then_some(Recovery::SitOut), ..Outcome::new(result, self.connection()) }
    }

    pub(super) fn prepare_vote(&self, key: &Key, op: &Op, ballot: &Ballot) -> Call {
        Call::of_ballot(key, op, ballot).logging(self.retention, ballot.note.as_ref())
    }

    pub(super) fn conclude_vote(
        &mut self,
        key: &Key,
        op: &Op,
        call: &Call,
        value: StoreResult<Value>,
    ) -> StoreResult<OpResult> {
        let result = value.and_then(|value| self.decode(op, &value)).map(|(_, reply, _)| reply.result);
        self.record_result(key, op, call, &result);
        result
    }
}
