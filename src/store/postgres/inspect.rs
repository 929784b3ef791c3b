//! Reads the rows of one key, and finds the keys that are in use.

use std::time::Duration;

use super::client::Row;
use super::first_seen::{self, FirstSeen};
use super::layout::{CONSTRAINT_ORIGIN, Claim, ClaimRow, Header, INDEX_ORIGIN, Lineup, NUMBER_LIMIT, Snapshot};
use super::{Postgres, recovery, sql};
use crate::claim::{ClaimId, Op, State};
use crate::clock::BootInstant;
use crate::key::Key;
use crate::store::StoreErrorKind::Config;
use crate::store::records::RecordStore as _;
use crate::store::{
    Foreign, ForeignKind, Found, KeyStatus, Obstacle, SearchQuery, StoreError, StoreResult, Visit, bulk, glob,
};
use crate::timing;

/// Adds a row of [`sql::snapshot`] to `snapshot`. The row with the server's time must come first.
/// Returns `None` if the row is damaged.
pub(super) fn add(snapshot: &mut Snapshot, row: &Row) -> Option<()> {
    let number = row.parse(2).ok()?;
    let value = row.bytes(5).ok()?;
    match row.text(0) {
        "clock" => snapshot.now_us = number,
        "lineup" => snapshot.lineup = Some(lineup(row)).filter(|_| number > 0),
        "epoch" => snapshot.epoch = Some(number).filter(|began_ms| *began_ms <= snapshot.now_ms()),
        INDEX_ORIGIN => snapshot.origin.indexes = Some(number),
        CONSTRAINT_ORIGIN => snapshot.origin.constraints = Some(number),
        first_seen::RECORD => snapshot.first_seen = Some(FirstSeen::parse(number, &value)),
        "key" => {
            snapshot.version = number;
            snapshot.header = serde_json::from_slice(&value).ok().filter(|it: &Header| it.token < NUMBER_LIMIT)?;
        }
        "newer" => {
            let until_ms: u64 = row.parse(4).ok()?;
            let newer = until_ms.checked_sub(snapshot.now_ms()).map(|left_ms| Foreign {
                kind: ForeignKind::Value("row".into()),
                what: "a newer rlock's lock".into(),
                value: Vec::new(),
                left: (until_ms < NUMBER_LIMIT).then(|| Duration::from_millis(left_ms)),
                seen: vec![row.text(2).into()],
            });
            snapshot.newer = newer.or(snapshot.newer.take());
        }
        role => {
            let id = ClaimId::parse(row.text(1))?;
            let claim =
                serde_json::from_slice(&value).ok().filter(|it: &Claim| it.is_valid(id) && it.role() == role)?;
            snapshot.rows.push(ClaimRow { id, version: number, arrival: row.parse(3).ok()?, claim });
        }
    }
    Some(())
}

/// Reads the row of `sql::lineup`. A claim that has been granted the key since its request counts as the first waiter.
pub(super) fn lineup(row: &Row) -> Lineup {
    let until_ms = row.text(3).split(' ').map(|until_ms| until_ms.parse().unwrap_or(0)).collect();
    Lineup { position: row.parse(2).unwrap_or(0).max(1), until_ms }
}

pub(super) fn status_of(snapshot: Snapshot) -> KeyStatus {
    let now_ms = snapshot.now_ms();
    let State { last_token, mut holders, mut queue, tombstones } = snapshot.state();
    holders.retain(|held| held.until_ms > now_ms);
    queue.retain(|waiter| waiter.until_ms > now_ms);
    let revoked = tombstones.iter().filter(|it| it.revoked).map(|it| it.id);
    let revoked = revoked.filter(|id| holders.iter().any(|held| held.id == *id)).collect();
    KeyStatus { holders, queue, revoked, last_token, foreign: snapshot.newer, now_ms, ..KeyStatus::default() }
}

impl Postgres {
    /// Returns the query for the rows that `op` needs, with up to `waiter_limit` waiters.
    pub(super) fn snapshot_query(&self, key: &Key, op: Option<&Op>, waiter_limit: usize) -> String {
        // An operation that ends a claim also reads the oldest rows of ended claims, to delete any that have expired.
        let with_ended = matches!(op, Some(Op::Release { .. } | Op::Finish { .. } | Op::Revoke { .. }));
        sql::snapshot(self.schema(), key, op.map(Op::id), waiter_limit, with_ended)
    }

    /// Reads the rows that `op` needs, with up to `waiter_limit` waiters.
    pub(super) fn snapshot(
        &mut self,
        key: &Key,
        op: Option<&Op>,
        waiter_limit: usize,
        deadline: BootInstant,
    ) -> StoreResult<Snapshot> {
        let statements = self.heartbeat(key, op) + &self.snapshot_query(key, op, waiter_limit);
        let rows = self.client.read(&statements, deadline)?;
        let mut snapshot = Snapshot::default();
        for row in rows {
            add(&mut snapshot, &row).ok_or_else(|| {
                let removal = sql::remove_damaged(self.schema(), key, row.text(1));
                let name = &self.client.url;
                Config.error(format!("{name}: a row of `{key}` is damaged; once no job has the key, run: {removal}"))
            })?;
        }
        if self.client.tables.are_restored(&snapshot) {
            snapshot.epoch = None;
        }
        Ok(snapshot)
    }

    pub(super) fn key_status(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<KeyStatus> {
        self.snapshot(key, None, sql::ALL, deadline).map(status_of)
    }

    /// Runs `statement`, which selects keys in base64, and returns the decoded keys.
    pub(super) fn read_keys(&mut self, statement: &str, deadline: BootInstant) -> StoreResult<Vec<Key>> {
        let rows = self.client.read(statement, deadline)?;
        Ok(rows.iter().filter_map(|row| Key::parse(&String::from_utf8(row.bytes(0).ok()?).ok()?).ok()).collect())
    }

    pub(super) fn key_obstacles(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Vec<Obstacle>> {
        let snapshot = self.snapshot(key, None, 0, deadline)?;
        let now_ms = snapshot.now_ms();
        let grace = self.grace_for(&snapshot, deadline)?;
        let left = Some(recovery::grace_left(&snapshot, grace)).filter(|left| !left.is_zero());
        let grace = left.map(if snapshot.epoch.is_some() { Obstacle::Grace } else { Obstacle::PendingGrace });
        let build = snapshot.header.memory.highest.map(|highest| {
            let age = Duration::from_millis(now_ms.saturating_sub(highest.at_ms));
            Obstacle::Build(highest.metadata, Some(timing::BUILD_KEPT_FOR.saturating_sub(age)))
        });
        Ok(grace.into_iter().chain(build).collect())
    }

    pub(super) fn find_keys(&mut self, query: SearchQuery<'_>, visit: Visit<'_>) -> StoreResult<()> {
        let deadline = || BootInstant::now() + query.request_timeout;
        let mut keys = self.read_keys(&sql::keys_in_use(self.schema()), deadline())?;
        keys.retain(|key| glob::selects(query.pattern, key.as_str()));
        for keys in keys.chunks(bulk::MOST_KEYS) {
            for (key, status) in bulk::attempt(keys, || self.statuses(keys, deadline())) {
                let found = match status.map_or_else(|| self.key_status(key, deadline()), Ok) {
                    Ok(status) if status.is_unknown() => continue,
                    Ok(status) => Found::Key(key.clone(), status),
                    Err(StoreError { kind: Config, reason: None, text: why }) => Found::Damaged(key.clone(), why),
                    Err(error) => return Err(error),
                };
                if !visit(found) {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}
