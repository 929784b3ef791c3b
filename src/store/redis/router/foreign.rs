//! Removes another program's lock, and wakes its library's waiters.

use redis::{RedisResult, Value, cmd};

use super::Router;
use crate::clock::{BootInstant, ms};
use crate::key::Key;
use crate::store::redis::acl::rights::Purpose;
use crate::store::redis::client::connection::Connection;
use crate::store::redis::libraries::release::FollowUp;
use crate::store::{Foreign, StoreResult};

/// How many waiters of a Redisson fair lock are woken. The first alone is not enough, since it may be dead.
const MOST_WOKEN: usize = 100;

/// The script that wakes a waiter that sleeps on a missing list. KEYS: the list, and then any lock that must be free.
/// ARGV: for how many milliseconds the list lasts.
const SIGNAL: &str = "
for _, key in ipairs(KEYS) do
  if redis.call('TYPE', key).ok ~= 'none' then
    return
  end
end
redis.call('RPUSH', KEYS[1], 1)
redis.call('PEXPIRE', KEYS[1], ARGV[1])
";

const NOT_WOKEN: &str = "any waiters that listen for its release were not woken, so restart them if they hang";
const DEAD_WAITER: &str = "the first waiter of this fair lock seems to be gone, and Redisson keeps its place until its \
                           wait times out";

impl Router {
    /// Removes the lock if it still equals `shown`, and wakes its library's waiters. Warns of steps that fail.
    pub(super) fn delete_foreign(&mut self, key: &Key, shown: &Foreign, deadline: BootInstant) -> StoreResult<bool> {
        let is_removed = self.route(key, deadline, |node| node.client.remove_if_unchanged(key, shown, deadline))?;
        // Run the follow-ups even if nothing was removed: an earlier try may have removed the key and lost its reply.
        for follow_up in FollowUp::after(key, shown) {
            let routed_by = if let FollowUp::Signal { list, .. } = &follow_up { list } else { key };
            let result = self.route(routed_by, deadline, |node| {
                node.client.request((Purpose::Wake, Some(routed_by)), deadline, |connection| {
                    perform(connection, key, &follow_up)
                })
            });
            match result {
                Ok(None) => {}
                Ok(Some(remark)) => self.warn(remark),
                Err(error) => self.warn(&format!("{NOT_WOKEN}: {error}")),
            }
        }
        Ok(is_removed)
    }
}

/// Performs one step of a library's release. Returns a warning for the user, if any.
fn perform(connection: &mut Connection, key: &Key, follow_up: &FollowUp) -> RedisResult<Option<&'static str>> {
    match follow_up {
        FollowUp::Publish { channels, message } => {
            publish(connection, channels, message)?;
        }
        FollowUp::Redisson { channel, queue } => {
            publish(connection, std::slice::from_ref(channel), "0")?;
            let waiters: Vec<String> = cmd("LRANGE").arg(queue).arg(0).arg(MOST_WOKEN - 1).query(connection)?;
            let channels: Vec<_> = waiters.iter().map(|waiter| format!("{channel}:{waiter}")).collect();
            let is_heard = publish(connection, &channels, "0")?;
            return Ok((!waiters.is_empty() && !is_heard).then_some(DEAD_WAITER));
        }
        FollowUp::Signal { list, lasts, only_if_free } => {
            let keys: Vec<_> = [list].into_iter().chain(only_if_free.then_some(key)).map(Key::as_str).collect();
            cmd("EVAL").arg(SIGNAL).arg(keys.len()).arg(keys).arg(ms(*lasts)).exec(connection)?;
        }
        FollowUp::Unsupported(remark) => return Ok(Some(remark)),
    }
    Ok(None)
}

/// Sends both PUBLISH and SPUBLISH, since clients of a cluster may use sharded channels. Returns whether the first
/// channel has a listener on this server.
fn publish(connection: &mut Connection, channels: &[String], message: &str) -> RedisResult<bool> {
    let both = |channel| ["PUBLISH", "SPUBLISH"].map(|name| cmd(name).arg(channel).arg(message).clone());
    let commands: Vec<_> = channels.iter().flat_map(both).collect();
    let replies = connection.pipeline(&commands)?;
    for (at, reply) in replies.iter().enumerate() {
        // Ignore SPUBLISH errors except NOPERM: it is unknown before Redis 7, and redirected for unsharded channels.
        if let Value::ServerError(error) = reply
            && (at.is_multiple_of(2) || error.code() == "NOPERM")
        {
            return Err(error.clone().into());
        }
    }
    Ok(replies.iter().take(2).any(|reply| matches!(reply, Value::Int(1..))))
}
