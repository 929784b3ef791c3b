//! Reads a key's remaining grace, its highest `--supersede` build and the server's role, without changing anything.

use std::str::FromStr;
use std::time::Duration;

use redis::{Value, cmd};

use crate::clock::BootInstant;
use crate::key::Key;
use crate::store::redis::acl::rights::Purpose;
use crate::store::redis::age;
use crate::store::redis::client::Client;
use crate::store::redis::client::reads::{malformed, read};
use crate::store::redis::client::reply::text;
use crate::store::redis::layout::side_key;
use crate::store::redis::promotion::{GraceLengths, Promotion};
use crate::store::{Obstacle, StoreResult};

/// The lowest write rate, in bytes per second, assumed when estimating a promotion's age. Must match `server.lua`.
const LEAST_RATE: f64 = 100_000.0;
const RATE_MARGIN: f64 = 4.0;

/// A reply to INFO. Empty if the server refused the command.
struct Info(String);

impl Info {
    fn field<T: FromStr>(&self, name: &str) -> Option<T> {
        self.0.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')?.parse().ok())
    }

    fn is_replica(&self) -> bool {
        matches!(self.field::<String>("role").as_deref(), Some("slave" | "replica"))
    }

    /// When the server started, at the latest.
    fn started_ms(&self, now_ms: u64) -> Option<u64> {
        Some((now_ms / 1000 + 1).saturating_sub(self.field("uptime_in_seconds")?).saturating_mul(1000))
    }

    /// Whether the server was promoted or has loaded keys, given the stored `totals` of a key. Mirrors `server.lua`.
    fn has_past(&self, totals: &str, now_ms: u64) -> bool {
        let is_positive = |name| self.field::<i64>(name).is_some_and(|count| count > 0);
        let totals: serde_json::Value = serde_json::from_slice(totals.as_bytes()).unwrap_or_default();
        let ran_before = |(ran_ms, started_ms): (u64, u64)| ran_ms.saturating_add(2000) < started_ms;
        ["second_repl_offset", "rdb_last_load_keys_loaded", "rdb_last_load_keys_expired"].into_iter().any(is_positive)
            || totals["last_run_ms"].as_u64().zip(self.started_ms(now_ms)).is_some_and(ran_before)
    }

    /// Parses when a key's grace began from `stored`, the value of its helper key `promoted`. Returns `None` if the
    /// value is from another promotion.
    fn promoted_ms(&self, stored: &str) -> Option<u64> {
        stored.strip_prefix(&self.field::<String>("master_replid")?)?.trim().parse().ok()
    }

    fn recent_promotion(&self, grace: Duration) -> Option<Promotion> {
        let offset = self.field::<f64>("second_repl_offset").filter(|offset| *offset >= 0.0)?;
        let written = self.field::<f64>("master_repl_offset")? - offset;
        let rate = self.field::<f64>("instantaneous_input_kbps")? * 1024.0;
        let may_be_recent = written <= LEAST_RATE.max(rate * RATE_MARGIN) * grace.as_secs_f64();
        if may_be_recent { Promotion::new(&self.field::<String>("master_replid")?, Duration::ZERO) } else { None }
    }
}

impl Client {
    pub(in crate::store::redis) fn obstacles(
        &mut self,
        key: &Key,
        lengths: GraceLengths,
        deadline: BootInstant,
    ) -> StoreResult<Vec<Obstacle>> {
        let side = |command, name| cmd(command).arg(side_key(key, name)).clone();
        let reads = [
            side("GET", "build"),
            side("PTTL", "build"),
            side("GET", "promoted"),
            side("GET", "log-totals"),
            cmd("TIME"),
        ];
        let [build, pttl, promoted, totals, time] = self.read_each(key, &reads, deadline)?;
        let left =
            redis::from_redis_value::<i64>(pttl).ok().and_then(|ms| ms.try_into().ok()).map(Duration::from_millis);
        let build = text(&build).map(|tail| Obstacle::Build(tail.trim_start_matches(',').into(), left));

        // Without a grace, INFO only tells the role, which is not worth an error.
        let now_ms = super::now(&time).filter(|_| !lengths.new.is_zero());
        let info = match self.info(key, deadline) {
            Err(_) if now_ms.is_none() => Info(String::new()),
            info => info?,
        };
        let promoted = text(&promoted).unwrap_or_default();
        let grace = now_ms.and_then(|now_ms| {
            let has_past = self.is_remote() || info.has_past(&text(&totals).unwrap_or_default(), now_ms);
            let length = if has_past { lengths.longest() } else { lengths.new };
            self.grace_of(key, length, &info, &promoted, now_ms, deadline)
        });
        let replica = info.is_replica().then_some(Obstacle::Replica);
        Ok(grace.into_iter().chain(replica).chain(build).collect())
    }

    pub(in crate::store::redis) fn uptime(
        &mut self,
        key: &Key,
        deadline: BootInstant,
    ) -> StoreResult<Option<Duration>> {
        let info = self.info(key, deadline)?;
        let commands = [age::query(), cmd("GET").arg(side_key(key, age::AGE_KEY)).clone(), cmd("TIME")];
        let replies = self.follow_up(key, &commands, deadline);
        let stored =
            || age::stored(&text(replies.get(1)?)?, &info.field::<String>("run_id")?, super::now(replies.get(2)?)?);
        // Subtract a second: INFO's uptime is a difference of whole seconds, so it may be up to 1 s too large.
        let by_wall_clock =
            || Some(Duration::from_secs(info.field::<i64>("uptime_in_seconds")?.max(1).unsigned_abs() - 1));
        Ok(replies.first().and_then(age::steady).or_else(stored).or_else(by_wall_clock))
    }

    fn grace_of(
        &mut self,
        key: &Key,
        grace: Duration,
        info: &Info,
        promoted: &str,
        now_ms: u64,
        deadline: BootInstant,
    ) -> Option<Obstacle> {
        let mut promoted_ms = info.promoted_ms(promoted).filter(|at| *at <= now_ms);
        if let Some(promotion) = info.recent_promotion(grace) {
            let shared = GraceLengths { new: grace, with_past: grace }.shared();
            let lookups = shared.map(|grace| promotion.lookup(grace, &[key.as_str()]));
            if self.follow_up(key, &lookups, deadline).contains(&Value::Int(1)) {
                promoted_ms = None;
            } else if promoted_ms.is_none() {
                return Some(Obstacle::PendingGrace(grace));
            }
        }
        let began = Duration::from_millis(promoted_ms.max(info.started_ms(now_ms)).unwrap_or(0));
        (began + grace).checked_sub(Duration::from_millis(now_ms)).map(Obstacle::Grace)
    }

    fn info(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Info> {
        let [reply] = self.read_each(key, &[cmd("INFO")], deadline)?;
        Ok(Info(text(&reply).unwrap_or_default().into()))
    }

    /// Runs `reads` on the server that has `key`. Returns error replies as values.
    fn read_each<const N: usize>(
        &mut self,
        key: &Key,
        reads: &[redis::Cmd; N],
        deadline: BootInstant,
    ) -> StoreResult<[Value; N]> {
        self.read_keys((Purpose::Inspect, Some(key)), deadline, |connection, mode| {
            read(connection, *mode, &[(key, reads.to_vec())])?.try_into().map_err(|_| malformed())
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::store::redis::script::SOURCE;

    #[test]
    fn the_script_assumes_the_same_rates() {
        assert!(SOURCE.contains(&format!("local LEAST_RATE = {LEAST_RATE}\n  local RATE_MARGIN = {RATE_MARGIN}\n")));
    }

    proptest! {
        #[test]
        fn a_promotion_counts_only_with_its_replication_id(id in "[0-9a-f]{40}", other in "[0-9a-f]{40}", at: u64) {
            let info = Info(format!("master_replid2:{other}\r\nmaster_replid:{id}\r\n"));
            prop_assert_eq!(info.promoted_ms(&format!("{id} {at}")), Some(at));
            prop_assert_eq!(info.promoted_ms(&format!("{other} {at}")), (id == other).then_some(at));
        }
    }
}
