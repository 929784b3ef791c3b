//! The keys beside another program's lock: finds them, and removes those whose content shows that they belong to it.

use std::time::Duration;

use redis::{Cmd, Value, cmd};

use super::Router;
use super::topology::slot;
use crate::clock::BootInstant;
use crate::key::Key;
use crate::store::StoreErrorKind::{Config, Refused};
use crate::store::redis::acl::rights::Purpose;
use crate::store::redis::client::reads::read;
use crate::store::redis::libraries::release::{self, Evidence};
use crate::store::redis::script;
use crate::store::{Foreign, KeyRelation, RelatedKey, SharesKeys, StoreError, StoreResult, Unsearched};

/// Deletes a string, or a member of a sorted set, unless the lock is held again. Returns 1 if it did.
/// KEYS: the lock, and the further key. ARGV: that key's type, then the values that the string may have, or the member.
const REMOVE_RELATED: &str = "
if redis.call('TYPE', KEYS[1]).ok ~= 'none' or redis.call('TYPE', KEYS[2]).ok ~= ARGV[1] then
  return 0
end
if ARGV[1] == 'zset' then
  return redis.call('ZREM', KEYS[2], ARGV[2])
end
for i = 2, #ARGV do
  if redis.call('STRLEN', KEYS[2]) == #ARGV[i] and redis.call('GET', KEYS[2]) == ARGV[i] then
    return redis.call('DEL', KEYS[2])
  end
end
return 0
";
/// How many bytes of a further key's string are read. That is more than any value that could show whose it is.
const MOST_READ: usize = 256;

impl SharesKeys for Router {
    fn related_keys(
        &mut self,
        key: &Key,
        shown: Option<&Foreign>,
        deadline: BootInstant,
    ) -> StoreResult<Vec<RelatedKey>> {
        let mut found = Vec::new();
        for (name, evidence) in shown.map(|shown| release::related(key, shown)).unwrap_or_default() {
            let content = match &evidence {
                Evidence::Value(_) => Some(cmd("GETRANGE").arg(name.as_str()).arg(0).arg(MOST_READ).clone()),
                Evidence::Member(member) => Some(cmd("ZSCORE").arg(name.as_str()).arg(member).clone()),
                Evidence::Queue => Some(cmd("TYPE").arg(name.as_str()).clone()),
                Evidence::None => None,
            };
            let replies = self.read_beside(&name, [time_left(name.as_str())].into_iter().chain(content), deadline)?;
            let relation = match (evidence, replies.get(1)) {
                (Evidence::Value(values), Some(Value::BulkString(value))) if values.contains(value) => {
                    KeyRelation::Part
                }
                (Evidence::Member(_), Some(Value::BulkString(_) | Value::Double(_))) => KeyRelation::Index,
                (Evidence::Member(_), _) => continue,
                (Evidence::Queue, Some(Value::SimpleString(kind))) if kind == "list" => KeyRelation::Queue,
                _ => KeyRelation::Namesake,
            };
            // No script can check the lock and change a key of another slot in one step.
            let is_elsewhere = self.is_cluster() && slot(&name) != slot(key);
            let relation =
                if is_elsewhere && relation != KeyRelation::Queue { KeyRelation::Namesake } else { relation };
            found.extend(replies.first().and_then(|reply| existing(name.to_string(), relation, reply)));
        }
        let own: Vec<_> = script::lock_keys(key).filter(|name| name != key.as_str()).collect();
        let replies = self.read_beside(key, own.iter().map(|name| time_left(name)), deadline)?;
        found.extend(own.into_iter().zip(&replies).filter_map(|(name, reply)| existing(name, KeyRelation::Own, reply)));
        Ok(found)
    }

    fn remove_related(&mut self, key: &Key, shown: &Foreign, name: &str, deadline: BootInstant) -> StoreResult<bool> {
        let mut call = cmd("EVAL");
        call.arg(REMOVE_RELATED).arg(2).arg(key.as_str()).arg(name);
        match release::related(key, shown).into_iter().find(|(related, _)| related.as_str() == name) {
            Some((_, Evidence::Value(values))) => call.arg("string").arg(values),
            Some((_, Evidence::Member(member))) => call.arg("zset").arg(member),
            _ => return Ok(false),
        };
        self.route(key, deadline, |node| {
            node.client.request((Purpose::Wake, Some(key)), deadline, |connection| call.query(connection))
        })
    }

    fn unsearched(&mut self, deadline: BootInstant) -> StoreResult<Unsearched> {
        Ok(Unsearched { databases: self.other_databases(deadline)?, side_key: self.unlisted_side_key.take() })
    }
}

impl Router {
    /// Runs `reads` on the server that has `key`. Returns error replies as values.
    fn read_beside(
        &mut self,
        key: &Key,
        reads: impl Iterator<Item = Cmd>,
        deadline: BootInstant,
    ) -> StoreResult<Vec<Value>> {
        let requests = [(key, reads.collect())];
        self.route(key, deadline, |node| {
            node.client.read_keys((Purpose::Inspect, Some(key)), deadline, |connection, mode| {
                read(connection, *mode, &requests)
            })
        })
    }

    /// Returns the server's other databases that have keys, or `None` if it does not say.
    fn other_databases(&mut self, deadline: BootInstant) -> StoreResult<Option<Vec<u32>>> {
        let master = if self.is_cluster() { None } else { self.topology.masters().into_iter().next() };
        let Some(master) = master else { return Ok(Some(Vec::new())) };
        let own = self.deployment.data.db;
        let info = self.node(&master).client.request((Purpose::Diagnose, None), deadline, |connection| {
            cmd("INFO").arg("keyspace").query::<String>(connection)
        });
        let number = |line: &str| line.strip_prefix("db")?.split_once(':')?.0.parse().ok();
        match info {
            Err(StoreError { kind: Refused | Config, .. }) => Ok(None),
            info => Ok(Some(info?.lines().filter_map(number).filter(|database| *database != own).collect())),
        }
    }
}

fn time_left(name: &str) -> Cmd {
    cmd("PTTL").arg(name).clone()
}

/// Describes the key `name`, if the reply to PTTL shows that it exists.
fn existing(name: String, relation: KeyRelation, reply: &Value) -> Option<RelatedKey> {
    let Value::Int(left_ms @ -1..) = reply else { return None };
    Some(RelatedKey { name, relation, left: u64::try_from(*left_ms).ok().map(Duration::from_millis) })
}
