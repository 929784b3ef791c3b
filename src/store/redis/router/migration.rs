//! Follows `ASK` while a hash slot migrates.
//!
//! A lock is several keys, which migrate one by one, and some never exist. As long as one of them is on the old master,
//! neither master sees the whole lock, so requests must wait. Once none is, none can appear there again.

use redis::{Value, cmd};

use super::Router;
use super::topology::Redirect;
use crate::clock::BootInstant;
use crate::key::Key;
use crate::net::dial::Endpoint;
use crate::store::StoreResult;
use crate::store::redis::acl::rights::Purpose;
use crate::store::redis::{Redis, script};

impl Router {
    /// Runs `send` on `master`, or on the node to which the whole lock has migrated. Any other redirect stays in the
    /// client of the node used last, for the caller to follow.
    pub(super) fn try_at<T>(
        &mut self,
        master: &Endpoint,
        key: &Key,
        deadline: BootInstant,
        send: &mut dyn FnMut(&mut Redis) -> StoreResult<T>,
    ) -> StoreResult<T> {
        let source = self.node(master);
        let reply = send(source);
        if reply.is_ok() {
            return reply;
        }
        let Some(Redirect::Ask(target)) = source.client.redirect().cloned() else { return reply };
        if !has_left(source, key, deadline)? {
            source.client.set_redirect(Redirect::TryAgain);
            return reply;
        }
        let target = self.node(&target);
        target.client.begin_importing();
        let reply = send(target);
        target.client.end_importing();
        reply
    }
}

/// Whether none of the lock's keys is on `source`. `ASK` does not prove that: a read or a wait names only one key, and
/// before 7.0 one missing key of several is enough.
fn has_left(source: &mut Redis, key: &Key, deadline: BootInstant) -> StoreResult<bool> {
    let probes: Vec<_> = script::lock_keys(key).map(|name| cmd("PTTL").arg(name).clone()).collect();
    let replies =
        source.client.request((Purpose::Watch, Some(key)), deadline, |connection| connection.pipeline(&probes))?;
    Ok(replies.iter().all(|reply| matches!(reply, Value::ServerError(err) if err.code() == "ASK")))
}
