//! The SQL statements for keys and claims. No I/O. All user input is sent as base64.
//!
//! `pg_stat_statements` keeps an entry for each shape of a query, and for each text of any other statement.
//! So a list is sent as one array, and SET and LISTEN never contain variable text.

use std::fmt::Display;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use postgres_protocol::escape::escape_literal;
use serde::Serialize;

use super::first_seen::RECORD as FIRST_SEEN;
use super::layout::{CONSTRAINT_ORIGIN, INDEX_ORIGIN, Schema};
use super::plan::{Conditions, Plan, Put};
use crate::claim::{ClaimId, MANY_TOMBSTONES};
use crate::clock::ms;
use crate::key::Key;
use crate::timing;

pub(super) const NOW_US: &str = "(extract(epoch FROM clock_timestamp()) * 1000000)::bigint";
/// A `LIMIT` that no queue reaches.
pub(super) const ALL: usize = i32::MAX as usize;
const WAITS: &str = "role IN ('next', 'waiter')";
const HOLDS: &str = "role = 'holder'";
/// Lets a transaction end without waiting for the disk or a standby.
const WITHOUT_SYNC: &str = "SET LOCAL synchronous_commit = off; ";
/// The most unused keys that one clean-up deletes.
const SWEPT: usize = 1000;

pub(super) fn bytes(value: &[u8]) -> String {
    format!("decode('{}', 'base64')", STANDARD.encode(value))
}

fn key_of(key: &Key) -> String {
    bytes(key.as_str().as_bytes())
}

fn json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).unwrap_or_default()
}

/// Formats `items` as an SQL constant of type `kind[]`. No item may contain a double quote or a backslash.
pub(super) fn array(kind: &str, items: impl IntoIterator<Item = impl Display>) -> String {
    let items = list(items.into_iter().map(|item| format!("\"{item}\"")));
    format!("{}::{kind}[]", escape_literal(&format!("{{{items}}}")))
}

/// Formats `values` as a `text[]` constant of base64 strings, which the statement must decode.
pub(super) fn encoded(values: impl IntoIterator<Item = impl AsRef<[u8]>>) -> String {
    array("text", values.into_iter().map(|value| STANDARD.encode(value)))
}

/// Returns a query that acts as `SET LOCAL name = value`, and yields no row.
pub(super) fn set_local(name: &str, value: impl Display) -> String {
    format!("SELECT WHERE set_config('{name}', '{value}', true) IS NULL")
}

pub(super) fn list(items: impl IntoIterator<Item = String>) -> String {
    Vec::from_iter(items).join(", ")
}

pub(super) fn channel(id: ClaimId) -> String {
    format!("rlock_{id}")
}

/// Returns SQL that listens on the channels of `ids`, and yields a row if it did.
/// It skips LISTEN if `pg_stat_statements` tracks nested statements, where each channel would add an entry.
pub(super) fn listen(ids: &[ClaimId]) -> String {
    let is_unseen = "current_setting('pg_stat_statements.track', true) IS DISTINCT FROM 'all'";
    format!(
        "{}; DO $$ BEGIN IF {is_unseen} THEN EXECUTE current_setting('rlock.listen'); END IF; END $$; \
         SELECT WHERE {is_unseen}",
        set_local(
            "rlock.listen",
            ids.iter().map(|id| format!("LISTEN {}", channel(*id))).collect::<Vec<_>>().join(";")
        )
    )
}

/// Returns the query for a key's snapshot, with up to `waiter_limit` waiters.
/// As a single statement it reads atomically.
pub(super) fn snapshot(
    schema: &Schema,
    key: &Key,
    own: Option<ClaimId>,
    waiter_limit: usize,
    with_ended: bool,
) -> String {
    let key = key_of(key);
    let own = own.map(|id| id.to_string()).unwrap_or_default();
    let ended = if with_ended { MANY_TOMBSTONES } else { 0 };
    format!(
        "WITH claims AS (SELECT role, claim, version, arrival, until_ms, value \
           FROM {schema}.rlock_claims WHERE key = {key}) \
         SELECT role, claim, version, arrival, until_ms, encode(value, 'base64') FROM ( \
           SELECT * FROM claims WHERE role IN ('holder', 'newer') OR claim = '{own}' \
           UNION (SELECT * FROM claims WHERE {WAITS} ORDER BY role, arrival LIMIT {waiter_limit}) \
           UNION (SELECT * FROM claims WHERE role = 'ended' ORDER BY until_ms LIMIT {ended}) \
           UNION ALL SELECT 'key', '', version, 0, kept_until_ms, value FROM {schema}.rlock_keys WHERE key = {key} \
           UNION ALL SELECT 'epoch', '', began_ms, 0, 0, '' FROM {schema}.rlock_epoch \
           UNION ALL SELECT name, '', version, 0, 0, value FROM {schema}.rlock_records \
             WHERE name IN ('{INDEX_ORIGIN}', '{CONSTRAINT_ORIGIN}', '{FIRST_SEEN}') \
           UNION ALL SELECT 'clock', '', {NOW_US}, 0, 0, '' \
         ) excerpt ORDER BY role COLLATE \"C\", arrival"
    )
}

/// Returns SQL that extends the place of the waiter `own`, which sends its next request after `absence`.
///
/// It needs no lock on the key. Like any heartbeat it keeps the row's version, so no commit depends on it, and it finds
/// no row once a commit has granted or ended the claim.
pub(super) fn extend_place(schema: &Schema, key: &Key, own: ClaimId, absence: Duration) -> String {
    format!(
        "{WITHOUT_SYNC}UPDATE {schema}.rlock_claims SET until_ms = later_ms, value = decode(replace( \
           encode(value, 'escape'), '\"until_ms\":' || until_ms::text, '\"until_ms\":' || later_ms::text), 'escape') \
         FROM (SELECT {NOW_US} / 1000 + {}) heartbeat (later_ms) WHERE key = {} AND {WAITS} AND claim = '{own}'",
        ms(absence + timing::HEARTBEAT),
        key_of(key)
    )
}

/// Returns SQL that extends the place of the waiter `own`, and yields its [`lineup`] as a row of a [`snapshot`].
pub(super) fn heartbeat(schema: &Schema, key: &Key, own: ClaimId) -> String {
    format!("{}; {}; ", extend_place(schema, key, own, Duration::ZERO), lineup(schema, key, own))
}

/// Returns a query for one row with the position of claim `own`, and the end of each place in the queue.
/// The position is 0 if the claim does not wait.
fn lineup(schema: &Schema, key: &Key, own: ClaimId) -> String {
    let waiters = format!("{schema}.rlock_claims WHERE key = {} AND {WAITS}", key_of(key));
    format!(
        "WITH own AS (SELECT role, arrival FROM {waiters} AND claim = '{own}') \
         SELECT 'lineup', '', count(*) FILTER (WHERE (role, arrival) <= (SELECT role, arrival FROM own)), \
           string_agg(until_ms::text, ' ' ORDER BY role, arrival) FROM {waiters} AND EXISTS (TABLE own)"
    )
}

/// Returns SQL that commits `plan` unless the server's time is past `by_us`.
/// It yields a row on success, and then the [`lineup`] of claim `own`.
///
/// The first statement locks the key, so the second sees all earlier commits.
/// A conflict raises no error, since the server would log it.
pub(super) fn commit(schema: &Schema, key: &Key, plan: &Plan, own: ClaimId, woken: &[ClaimId], by_us: u64) -> String {
    let lineup = lineup(schema, key, own);
    let key = key_of(key);
    let claims = format!("{schema}.rlock_claims WHERE key = {key}");
    let mut parts =
        vec![format!("ok AS (SELECT WHERE {NOW_US} <= {by_us} AND {})", conditions(schema, &key, &plan.conditions))];
    if let Some((version, header)) = &plan.header {
        let value = bytes(&json(header));
        parts.push(format!(
            "header AS (UPDATE {schema}.rlock_keys SET version = {version}, value = {value} FROM ok WHERE key = {key})"
        ));
    }
    if !plan.deletions.is_empty() {
        let rows = versions(&plan.deletions);
        parts.push(format!(
            "deleted AS (DELETE FROM {claims} AND (claim, version) IN (SELECT * FROM {rows}) AND EXISTS (TABLE ok))"
        ));
    }
    if !plan.puts.is_empty() {
        parts.push(format!(
            "put AS (INSERT INTO {schema}.rlock_claims (key, claim, version, role, arrival, until_ms, value) \
               SELECT {key}, claim, version, role, \
                 coalesce(nullif(kept, 0), (SELECT coalesce(max(arrival), 0) FROM {claims}) + nth), \
                 until_ms, decode(value, 'base64') \
               FROM ok, {} WITH ORDINALITY put (claim, version, role, kept, until_ms, value, nth) \
               ON CONFLICT (key, claim) DO UPDATE SET version = excluded.version, role = excluded.role, \
                 arrival = excluded.arrival, until_ms = excluded.until_ms, value = excluded.value)",
            values(&plan.puts)
        ));
    }
    format!(
        "{}INSERT INTO {schema}.rlock_keys AS stored VALUES ({key}, 0, {kept}, '{{}}') \
           ON CONFLICT (key) DO UPDATE SET kept_until_ms = {kept} WHERE stored.kept_until_ms < {kept}; \
         WITH {} SELECT (SELECT count(pg_notify(name, '')) FROM unnest('{{{}}}'::text[]) name) FROM ok; \
         {lineup}",
        if plan.is_durable { "" } else { WITHOUT_SYNC },
        list(parts),
        list(woken.iter().copied().map(channel)),
        kept = plan.kept_until_ms,
    )
}

fn values(puts: &[Put]) -> String {
    let columns = [
        array("text", puts.iter().map(|put| put.id)),
        array("bigint", puts.iter().map(|put| put.version)),
        array("text", puts.iter().map(|put| put.claim.role())),
        array("bigint", puts.iter().map(|put| put.arrival.unwrap_or(0))),
        array("bigint", puts.iter().map(|put| put.claim.until_ms())),
        encoded(puts.iter().map(|put| json(&put.claim))),
    ];
    format!("unnest({})", list(columns))
}

fn versions(rows: &[(ClaimId, u64)]) -> String {
    format!(
        "unnest({}, {})",
        array("text", rows.iter().map(|row| row.0)),
        array("bigint", rows.iter().map(|row| row.1))
    )
}

fn conditions(schema: &Schema, key: &str, conditions: &Conditions) -> String {
    let claims = format!("{schema}.rlock_claims WHERE key = {key}");
    let count = |role, relation, bound| format!("(SELECT count(*) FROM {claims} AND {role}) {relation} {bound}");
    let all = [
        Some(format!("(SELECT began_ms FROM {schema}.rlock_epoch) = '{}'", conditions.epoch)),
        conditions
            .key_version
            .map(|it| format!("(SELECT version FROM {schema}.rlock_keys WHERE key = {key}) = '{it}'")),
        (!conditions.row_versions.is_empty()).then(|| {
            format!(
                "NOT EXISTS (SELECT FROM {} seen (id, was) \
                   WHERE was <> coalesce((SELECT version FROM {claims} AND claim = id), 0))",
                versions(&conditions.row_versions)
            )
        }),
        conditions.most_holders.map(|most| count(HOLDS, "<=", most)),
        conditions.least_holders.map(|least| count(HOLDS, ">=", least)),
        conditions.most_waiters.map(|most| count(WAITS, "<=", most)),
    ];
    all.into_iter().flatten().collect::<Vec<_>>().join(" AND ")
}

/// Returns a query for the id and version of each of `claims` that has a row.
pub(super) fn row_versions(schema: &Schema, claims: &[(&Key, ClaimId)]) -> String {
    format!(
        "SELECT claim, version FROM {schema}.rlock_claims WHERE (key, claim) IN ( \
           SELECT decode(name, 'base64'), id FROM unnest({}, {}) own (name, id))",
        encoded(claims.iter().map(|(key, _)| key.as_str())),
        array("text", claims.iter().map(|(_, id)| id))
    )
}

pub(super) fn keys_in_use(schema: &Schema) -> String {
    format!(
        "SELECT DISTINCT encode(key, 'base64') FROM {schema}.rlock_claims \
         WHERE role <> 'ended' AND until_ms > (SELECT {NOW_US} / 1000)"
    )
}

pub(super) fn remove_newer(schema: &Schema, key: &Key, version: &str) -> String {
    format!(
        "DELETE FROM {schema}.rlock_claims WHERE key = {} AND role = 'newer' AND version = {} RETURNING 1",
        key_of(key),
        escape_literal(version)
    )
}

/// Returns SQL with which an operator deletes a damaged row: the row of `claim`, or the key's if `claim` is empty.
pub(super) fn remove_damaged(schema: &Schema, key: &Key, claim: &str) -> String {
    let key = key_of(key);
    if claim.is_empty() {
        format!("DELETE FROM {schema}.rlock_keys WHERE key = {key}")
    } else {
        format!("DELETE FROM {schema}.rlock_claims WHERE key = {key} AND claim = {}", escape_literal(claim))
    }
}

pub(super) fn sweep(schema: &Schema, now_ms: u64) -> String {
    format!(
        "WITH swept AS (DELETE FROM {schema}.rlock_keys WHERE key IN (SELECT key FROM {schema}.rlock_keys \
           WHERE kept_until_ms < {now_ms} LIMIT {SWEPT} FOR UPDATE SKIP LOCKED) RETURNING key) \
         DELETE FROM {schema}.rlock_claims WHERE key IN (TABLE swept) AND until_ms < {now_ms}"
    )
}
