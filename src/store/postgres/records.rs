//! Records on PostgreSQL: rows of `rlock_records`, keyed by name.

use postgres_protocol::escape::escape_literal;

use super::client::Row;
use super::inspect::status_of;
use super::ops::new_version;
use super::{Postgres, sql};
use crate::claim::Entry;
use crate::clock::{BootInstant, ServerClock};
use crate::key::Key;
use crate::store::bulk::BulkValues;
use crate::store::records::{ABSENT, Leaves, OwnBuilds, Record, RecordChange, RecordName, RecordStore};
use crate::store::{Batches, ClaimOutcome, KeyStatus, Obstacle, PastClaim, Recovers, SearchQuery, StoreResult, Visit};

/// How many names one request of a sweep reads.
const PAGE: usize = 10_000;
/// A character that sorts after every character of a record name, and so ends a prefix range.
pub(super) const LAST: char = '~';

pub(super) fn record(row: &Row) -> StoreResult<Record> {
    Ok(Record { version: row.parse(0)?, created: row.parse(1)?, value: row.bytes(2)? })
}

impl Postgres {
    /// Lists the direct children of `folder`, from the first `most` record names in the range `between`. All records in
    /// a subfolder yield one child, `SUBFOLDER/`. Also returns how many record names were scanned.
    fn leaves(
        &mut self,
        folder: &str,
        between: [&str; 2],
        most: usize,
        deadline: BootInstant,
    ) -> StoreResult<(Vec<String>, usize)> {
        let [first, last] = between.map(|leaf| escape_literal(&format!("{folder}/{leaf}")));
        let statement = format!(
            "SELECT split_part(rest, '/', 1) || left('/', strpos(rest, '/')), count(*) FROM ( \
               SELECT substr(name, {}) AS rest FROM {}.rlock_records \
               WHERE name BETWEEN {first} AND {last} ORDER BY name LIMIT {most} \
             ) page GROUP BY 1 ORDER BY 1",
            folder.len() + 2,
            self.schema()
        );
        let rows = self.client.read(&statement, deadline)?;
        let names = rows.iter().map(|row| row.parse::<usize>(1)).sum::<StoreResult<_>>()?;
        Ok((rows.iter().map(|row| row.text(0).into()).collect(), names))
    }
}

impl RecordStore for Postgres {
    fn read_record(&mut self, name: &RecordName, deadline: BootInstant) -> StoreResult<Record> {
        Ok(self.read_records(std::slice::from_ref(name), deadline)?.and_then(|mut one| one.pop()).unwrap_or_default())
    }

    fn read_records(&mut self, names: &[RecordName], deadline: BootInstant) -> StoreResult<Option<Vec<Record>>> {
        let statement = format!(
            "SELECT version, created, encode(value, 'base64') FROM {}.rlock_records \
             WHERE name = ANY ({}) ORDER BY name",
            self.schema(),
            sql::array("text", names)
        );
        let rows = self.client.read(&statement, deadline)?;
        (rows.len() == names.len()).then(|| rows.iter().map(record).collect()).transpose()
    }

    /// Applies all `changes` or none.
    /// A missing row cannot be locked, so the primary key decides between racing inserts.
    fn commit(&mut self, changes: &[RecordChange], deadline: BootInstant) -> StoreResult<bool> {
        if changes.is_empty() {
            return Ok(true);
        }
        let records = format!("{}.rlock_records", self.schema());
        let version = new_version()?;
        let names = sql::array("text", changes.iter().map(|change| &change.name));
        let columns = sql::list([
            names.clone(),
            sql::array("bigint", changes.iter().map(|change| change.version)),
            sql::array("bool", changes.iter().map(|change| change.value.is_some())),
            sql::encoded(changes.iter().map(|change| change.value.as_deref().unwrap_or_default())),
        ]);
        let is_named = format!("name = ANY ({names})");
        let statement = format!(
            "SELECT count(*) FROM (SELECT FROM {records} WHERE {is_named} ORDER BY name FOR UPDATE) locked; \
             WITH wanted AS (SELECT id, was, CASE WHEN stays THEN decode(encoded, 'base64') END AS content \
               FROM unnest({columns}) given (id, was, stays, encoded)), \
             ok AS (SELECT * FROM wanted WHERE NOT EXISTS (SELECT FROM wanted \
               WHERE was <> coalesce((SELECT version FROM {records} WHERE name = id), {ABSENT}))), \
             deleted AS (DELETE FROM {records} USING ok WHERE {is_named} AND name = id AND content IS NULL), \
             updated AS (UPDATE {records} SET version = {version}, value = content FROM ok \
               WHERE {is_named} AND name = id AND content IS NOT NULL), \
             inserted AS (INSERT INTO {records} (name, version, value) \
               SELECT id, {version}, content FROM ok WHERE was = {ABSENT} AND content IS NOT NULL) \
             SELECT 1 FROM ok LIMIT 1"
        );
        Ok(self.client.write(&statement, deadline)?.len() == 2)
    }

    fn read_in_bulk(&mut self, starts: &[RecordName], deadline: BootInstant) -> StoreResult<BulkValues<Leaves>> {
        self.records_by_prefix(starts, deadline)
    }

    fn statuses(&mut self, keys: &[Key], deadline: BootInstant) -> StoreResult<BulkValues<KeyStatus>> {
        Ok(self.snapshots(keys, sql::ALL, deadline)?.into_iter().map(|snapshot| snapshot.map(status_of)).collect())
    }

    fn list_records(&mut self, start: &RecordName, deadline: BootInstant) -> StoreResult<Vec<String>> {
        Ok(self.leaves(&start.folder, [&start.leaf, &format!("{}{LAST}", start.leaf)], sql::ALL, deadline)?.0)
    }

    fn list_after(&mut self, after: &RecordName, deadline: BootInstant) -> StoreResult<(Vec<String>, bool)> {
        let first = format!("{}{}", after.leaf, if after.leaf.ends_with('/') { LAST } else { ' ' });
        let (leaves, names) = self.leaves(&after.folder, [&first, &LAST.to_string()], PAGE, deadline)?;
        Ok((leaves, names == PAGE))
    }

    /// Does nothing, since `doctor` writes nothing here. It reads the role's privileges instead.
    fn check_record(&mut self, _: &RecordName, _: BootInstant) -> StoreResult<()> {
        Ok(())
    }

    /// Confirms the primary by inserting and deleting a row: only a commit that writes waits for synchronous standbys.
    fn confirm(&mut self, deadline: BootInstant) -> StoreResult<()> {
        let records = format!("{}.rlock_records", self.schema());
        let name = format!("'probe/{}'", new_version()?);
        let statements = format!(
            "INSERT INTO {records} (name, version, value) VALUES ({name}, 1, ''); DELETE FROM {records} WHERE name = {name}"
        );
        self.client.write(&statements, deadline).map(drop)
    }

    fn clock(&self) -> ServerClock {
        self.client.clock
    }

    fn may_share_clock(&self) -> bool {
        false
    }

    fn search_keys(&mut self, query: SearchQuery<'_>, visit: Visit<'_>) -> StoreResult<()> {
        self.find_keys(query, visit)
    }

    fn trace(&mut self, _: PastClaim<'_>, _: BootInstant) -> StoreResult<Option<ClaimOutcome>> {
        Ok(None)
    }

    fn record_path(&self, name: &RecordName) -> String {
        format!("in {}.rlock_records, {name}", self.schema().name())
    }

    fn obstacles(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Vec<Obstacle>> {
        self.key_obstacles(key, deadline)
    }

    fn own_builds(&mut self) -> Option<&mut dyn OwnBuilds> {
        Some(self)
    }

    fn has_clock_tokens(&self) -> bool {
        true
    }

    fn find_losses(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<()> {
        let snapshot = self.snapshot(key, None, 0, deadline)?;
        self.losses = snapshot.state().holders;
        self.losses.retain(|held| snapshot.has_lost(held));
        Ok(())
    }

    fn take_losses(&mut self) -> Vec<Entry> {
        std::mem::take(&mut self.losses)
    }

    fn batches(&mut self) -> Option<&mut dyn Batches> {
        Some(self)
    }

    fn recovers(&mut self) -> Option<&mut dyn Recovers> {
        Some(self)
    }
}
