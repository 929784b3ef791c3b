//! The records of `--once`: one hash for each key, which `lua/once.lua` writes.

use redis::{Cmd, Value, cmd};

use super::acl::rights::Purpose;
use super::client::Client;
use super::client::reads::{malformed, read};
use super::client::reply::{items, text};
use super::layout::{ONCE_KEY, side_key};
use super::{Redis, inspect, script};
use crate::clock::{BootInstant, ms};
use crate::job::once::{KEPT_FOR, KEPT_RECORDS, OnceRecord, SPARE_RECORDS};
use crate::key::Key;
use crate::store::StoreErrorKind::Config;
use crate::store::StoreResult;
use crate::text::quoted;

/// The script that reads and writes `--once` records. It is short, so it is sent whole instead of by its digest.
pub(super) const SOURCE: &str = include_str!("lua/once.lua");

fn readable(records: &Value) -> Vec<OnceRecord> {
    items(records).iter().filter_map(|one| OnceRecord::parse(&text(one)?)).collect()
}

impl Redis {
    pub(super) fn read_once_record(
        &mut self,
        key: &Key,
        id: &str,
        deadline: BootInstant,
    ) -> StoreResult<Option<OnceRecord>> {
        match self.call_once(key, id, "", deadline)? {
            Value::Nil => Ok(None),
            reply => self.client.parse_once(key, id, &reply).map(Some),
        }
    }

    /// Reads a record and the server's clock with the commands of `inspect`, which include no script and no HGET.
    pub(super) fn peek_once_record(
        &mut self,
        key: &Key,
        id: &str,
        deadline: BootInstant,
    ) -> StoreResult<Option<OnceRecord>> {
        let hash = side_key(key, ONCE_KEY);
        let [time, all] = self.client.read_all_of(key, &[cmd("TIME"), cmd("HVALS").arg(&hash).clone()], deadline)?;
        if let Some(now_ms) = inspect::now(&time) {
            self.facts.note_clock(now_ms);
        }
        let records = readable(&all);
        if records.len() == items(&all).len() {
            return Ok(records.into_iter().find(|record| record.id == id));
        }

        // Only its field shows whose record is damaged.
        match self.client.read_all_of(key, &[cmd("HGET").arg(&hash).arg(id).clone()], deadline)? {
            [Value::Nil] => Ok(None),
            [stored] => self.client.parse_once(key, id, &stored).map(Some),
        }
    }

    pub(super) fn offer(&mut self, key: &Key, offer: &OnceRecord, deadline: BootInstant) -> StoreResult<OnceRecord> {
        let reply = self.call_once(key, &offer.id, &offer.to_json(), deadline)?;
        let stored = self.client.parse_once(key, &offer.id, &reply)?;
        if stored.claim == offer.claim {
            self.client.replicate(key, deadline)?;
        }
        Ok(stored)
    }

    pub(super) fn list_once_records(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Vec<OnceRecord>> {
        self.call_once(key, "", "", deadline).map(|reply| readable(&reply))
    }

    fn call_once(&mut self, key: &Key, id: &str, offer: &str, deadline: BootInstant) -> StoreResult<Value> {
        let mut command = cmd("EVAL");
        command.arg(SOURCE).arg(2).arg(key.as_str()).arg(side_key(key, ONCE_KEY));
        command.arg(id).arg(offer).arg(KEPT_RECORDS).arg(SPARE_RECORDS).arg(ms(KEPT_FOR));
        if self.client.is_importing() {
            command = script::for_importing(SOURCE, key.as_str(), &command);
        }
        let (now_ms, reply) = self.client.request((Purpose::Change, Some(key)), deadline, |it| command.query(it))?;
        self.facts.note_clock(now_ms);
        Ok(reply)
    }
}

impl Client {
    fn parse_once(&self, key: &Key, id: &str, reply: &Value) -> StoreResult<OnceRecord> {
        text(reply).and_then(|text| OnceRecord::parse(&text)).filter(|stored| stored.id == id).ok_or_else(|| {
            let what = "the record of this --once is damaged, or that of a newer rlock";
            // Quote an ID that contains a tab as JSON, whose escapes redis-cli understands.
            let field = if id.contains('\t') { serde_json::Value::from(id).to_string() } else { quoted(id) };
            let removal = format!("HDEL {} {field}", quoted(&side_key(key, ONCE_KEY)));
            Config.error(format!("{}: {what}; upgrade, or remove it: {removal}", self.name()))
        })
    }

    pub(super) fn read_once_records(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Vec<OnceRecord>> {
        let [records] = self.read_all_of(key, &[cmd("HVALS").arg(side_key(key, ONCE_KEY)).clone()], deadline)?;
        Ok(readable(&records))
    }

    /// Runs `reads` on the server that has `key`. Fails if one of them does.
    fn read_all_of<const N: usize>(
        &mut self,
        key: &Key,
        reads: &[Cmd; N],
        deadline: BootInstant,
    ) -> StoreResult<[Value; N]> {
        let request = [(key, reads.to_vec())];
        self.read_keys((Purpose::Inspect, Some(key)), deadline, |connection, mode| {
            let replies = read(connection, *mode, &request)?.into_iter().map(Value::extract_error);
            replies.collect::<Result<Vec<_>, _>>()?.try_into().map_err(|_| malformed())
        })
    }
}
