//! The statements that create the tables, and check that they are complete and have not been replaced. No I/O.
//!
//! A restore changes the [`Origin`] of the tables. Two rows store the origin, and are dumped with the rest.
//! If they differ from the actual origin, the tables have been restored to an earlier state.

use super::first_seen::{self, FirstSeen};
use super::layout::{CONSTRAINT_ORIGIN, FORMAT, INDEX_ORIGIN, Origin, Schema};
use super::sql::{NOW_US, bytes, list};

pub(super) const TABLES: [&str; 5] = ["rlock_format", "rlock_epoch", "rlock_keys", "rlock_claims", "rlock_records"];
/// The sequence behind `rlock_records.created`. `pg_dump` needs permission to read it, as well as the tables.
pub(super) const SEQUENCE: &str = "rlock_records_created_seq";
pub(super) const DATABASE_OWNER: &str = "(SELECT datdba FROM pg_database WHERE datname = current_database())";
pub(super) const OTHER_SESSIONS: &str =
    "pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid()";
const SUBSCRIPTIONS: &str =
    "SELECT FROM pg_subscription JOIN pg_database d ON d.oid = subdbid WHERE datname = current_database()";
/// What the name of the constraint of [`creation_mark`] begins with.
const MARK: &str = "rlock1_created_as_";

/// Returns an SQL expression for the schema's oid, which is NULL if the schema is missing.
pub(super) fn namespace(schema: &Schema) -> String {
    format!("(SELECT oid FROM pg_namespace WHERE nspname = '{}')", schema.name())
}

/// The names of the tables, as a list of SQL strings.
pub(super) fn table_names() -> String {
    list(TABLES.map(|table| format!("'{table}'")))
}

/// Returns a query for the oids of rlock's existing tables.
pub(super) fn existing(schema: &Schema) -> String {
    let names = table_names();
    format!("SELECT oid FROM pg_class WHERE relnamespace = {} AND relname IN ({names})", namespace(schema))
}

/// Returns an SQL array of the publications that include the tables, or would once they are created.
/// It goes through `pg_depend`, since PostgreSQL 14 has no `pg_publication_namespace`.
pub(super) fn publications(schema: &Schema) -> String {
    format!(
        "ARRAY(SELECT pubname::text FROM pg_publication WHERE puballtables
      OR oid IN (SELECT prpubid FROM pg_publication_rel WHERE prrelid IN (
        {}))
      UNION SELECT (pg_identify_object_as_address(classid, objid, 0)).object_args[1] FROM pg_depend
        WHERE classid = to_regclass('pg_publication_namespace') AND refclassid = 'pg_namespace'::regclass
        AND refobjid = {} ORDER BY 1)",
        existing(schema),
        namespace(schema)
    )
}

/// Returns the SQL that begins each request. It selects a row with the format version and the number of format rows,
/// and a row with the tables' origin: a fingerprint of their oids, which a restore changes. That row also has the plain
/// sum of the constraints' oids.
///
/// It aborts the request by a division by zero if the format differs, or while a restore has yet to add a primary key,
/// which new rows could make fail. Aurora keeps unlogged tables through a failover, so there the origin includes the
/// server's start time.
pub(super) fn check(schema: &Schema) -> String {
    let version = format!("coalesce(max(version), {FORMAT})");
    format!(
        "SELECT {version}, count(*) FROM {schema}.rlock_format; \
         SELECT indexes + started, constraints + started, constraints, \
           1 / (keys = {} AND (SELECT {version} FROM {schema}.rlock_format) = {FORMAT})::int \
         FROM (SELECT sum(conindid::bigint) AS indexes, sum(oid::bigint) AS constraints, count(*) AS keys, \
             CASE WHEN to_regproc('aurora_version') IS NULL THEN 0 \
               ELSE (extract(epoch FROM pg_postmaster_start_time()) * 1000)::bigint END AS started \
           FROM pg_constraint WHERE contype = 'p' AND conrelid IN ({})) origin",
        TABLES.len(),
        list(TABLES.map(|table| format!("'{schema}.{table}'::regclass")))
    )
}

/// Returns SQL that stores `origin`, the tables' fingerprint, and sets the start of the grace to now if it is unset, or
/// if the origin changed and `is_loss`. A start in the future is reset too, since the clock was set back.
pub(super) fn begin_epoch(schema: &Schema, origin: Origin, is_loss: bool) -> String {
    let [indexes, constraints] = [origin.indexes, origin.constraints].map(Option::unwrap_or_default);
    format!(
        "WITH moved AS (INSERT INTO {schema}.rlock_records AS stored (name, version, value) \
           VALUES ('{INDEX_ORIGIN}', '{indexes}', ''), ('{CONSTRAINT_ORIGIN}', '{constraints}', '') \
           ON CONFLICT (name) DO UPDATE SET version = excluded.version \
           WHERE stored.version <> excluded.version RETURNING 1) \
         INSERT INTO {schema}.rlock_epoch AS stored VALUES (1, {NOW_US} / 1000) \
         ON CONFLICT (id) DO UPDATE SET began_ms = excluded.began_ms \
           WHERE stored.began_ms > {NOW_US} / 1000 OR {is_loss} AND EXISTS (TABLE moved)"
    )
}

/// Returns SQL that makes the tables look restored again, so that the grace begins anew.
pub(super) fn forget_origin(schema: &Schema) -> String {
    format!("UPDATE {schema}.rlock_records SET version = 0 WHERE name IN ('{INDEX_ORIGIN}', '{CONSTRAINT_ORIGIN}')")
}

/// Returns SQL that replaces the row `before` with `after`, unless another run has changed it meanwhile.
pub(super) fn store_first_seen(schema: &Schema, before: Option<FirstSeen>, after: FirstSeen) -> String {
    format!(
        "INSERT INTO {schema}.rlock_records AS stored (name, version, value) VALUES ('{}', '{}', {}) \
         ON CONFLICT (name) DO UPDATE SET version = excluded.version, value = excluded.value \
           WHERE stored.version = '{}'",
        first_seen::RECORD,
        after.version(),
        bytes(&after.value()),
        before.map_or(0, FirstSeen::version)
    )
}

fn format_row(schema: &Schema) -> String {
    format!("INSERT INTO {schema}.rlock_format SELECT {FORMAT} WHERE NOT EXISTS (TABLE {schema}.rlock_format)")
}

/// Returns the SQL with which `init` creates the tables.
/// With `need_grace` it leaves `rlock_epoch` empty, as a crash does, so the first request starts a grace.
pub(super) fn by_init(schema: &Schema, need_grace: bool) -> String {
    let epoch = if need_grace { String::new() } else { first_epoch(schema) };
    let after = format!("{epoch} {} {}; {}", creation_mark(schema), format_row(schema), owners_rights(schema));
    create_if_missing(schema, "", &after)
}

/// Returns the SQL with which an administrator creates the tables.
/// Where possible the database's owner owns them, and so can restore them.
///
/// A replication subscriber gets no format row, which would conflict with the publisher's.
pub(super) fn by_administrator(schema: &Schema) -> String {
    let before = format!(
        "
    PERFORM set_config('rlock.role', current_setting('role'), true);
    DECLARE
      published text := array_to_string({}, ', ');
      owner_id oid := {DATABASE_OWNER};
    BEGIN
      IF published <> '' THEN
        RAISE WARNING 'the publication % sends these tables: its subscribers stop until they have run this SQL too',
          published;
      END IF;
      IF pg_has_role(owner_id, 'USAGE') AND coalesce(has_schema_privilege(owner_id, {}, 'CREATE'),
          has_database_privilege(owner_id, current_database(), 'CREATE')) THEN
        PERFORM set_config('role', pg_get_userbyid(owner_id), true);
      END IF;
    END;",
        publications(schema).replace('\n', "\n  "),
        namespace(schema)
    );
    let after = format!(
        "{}\n    {}\n    PERFORM set_config('role', current_setting('rlock.role'), true);",
        first_epoch(schema),
        creation_mark(schema)
    );
    format!(
        "{};
{};
DO $$ BEGIN
  IF NOT EXISTS ({SUBSCRIPTIONS}) THEN
    {};
  END IF;
  {}
END $$;",
        unmark_empty_copy(schema),
        create_if_missing(schema, &before, &after),
        format_row(schema),
        owners_rights(schema).replace("\n  ", "\n")
    )
}

/// Returns SQL that marks new tables with the sum of their constraints' oids, so that a dump from before the first run
/// shows its restore. The mark is a constraint's name: a row could collide with a dump's, and a dump may omit comments.
fn creation_mark(schema: &Schema) -> String {
    format!(
        "EXECUTE (SELECT 'ALTER TABLE {schema}.rlock_format ADD CONSTRAINT {MARK}' || sum(oid::bigint)
      || ' CHECK (true)' FROM pg_constraint WHERE contype = 'p' AND conrelid IN (
        {}));",
        existing(schema)
    )
}

/// Returns a query for the sum in the [`creation_mark`]. It has no row for tables without a mark.
pub(super) fn created_as(schema: &Schema) -> String {
    format!(
        "SELECT substr(conname, {}) FROM pg_constraint WHERE conrelid IN ({}) AND conname LIKE '{MARK}%'",
        MARK.len() + 1,
        existing(schema)
    )
}

/// Returns SQL that takes the [`creation_mark`] from a copy of only the schema. With the mark, the copy would look
/// restored once it has a format row.
fn unmark_empty_copy(schema: &Schema) -> String {
    format!(
        "DO $$ DECLARE mark name; BEGIN
  FOR mark IN SELECT conname FROM pg_constraint WHERE starts_with(conname, '{MARK}')
      AND connamespace = {} LOOP
    IF NOT EXISTS (TABLE {schema}.rlock_format) THEN
      EXECUTE format('ALTER TABLE {schema}.rlock_format DROP CONSTRAINT IF EXISTS %I', mark);
    END IF;
  END LOOP;
END $$",
        namespace(schema)
    )
}

/// Returns SQL that skips the grace for new tables if the database has no other client.
/// Any other session may hold a lock from dropped tables, or be that holder's pooler.
fn first_epoch(schema: &Schema) -> String {
    format!(
        "INSERT INTO {schema}.rlock_epoch SELECT 1, 0 WHERE NOT EXISTS (
      SELECT FROM {OTHER_SESSIONS}
      AND usesysid IS NOT NULL);"
    )
}

/// Returns SQL that lets the database's owner dump the tables even if another role owns them.
fn owners_rights(schema: &Schema) -> String {
    let relations = TABLES.iter().chain([&SEQUENCE]).map(|name| format!("{schema}.{name}"));
    format!(
        "IF NOT has_schema_privilege({DATABASE_OWNER}, '{}', 'USAGE') THEN
      GRANT USAGE ON SCHEMA {schema} TO pg_database_owner;
    END IF;
    IF NOT has_sequence_privilege({DATABASE_OWNER},
        '{schema}.{SEQUENCE}', 'SELECT') THEN
      GRANT SELECT ON {} TO pg_database_owner;
    END IF;",
        schema.name(),
        relations.collect::<Vec<_>>().join(",\n        ")
    )
}

/// Returns SQL that creates the schema and tables if they are missing.
/// `CREATE … IF NOT EXISTS` would fail in a race, and without the CREATE privilege.
fn create_if_missing(schema: &Schema, before: &str, after: &str) -> String {
    format!(
        "DO $$ BEGIN
  PERFORM pg_advisory_xact_lock(x'726c6f636b'::bigint);
  IF NOT EXISTS (SELECT FROM pg_tables WHERE schemaname = '{}' AND tablename = 'rlock_format') THEN{before}
    IF {} IS NULL THEN
      CREATE SCHEMA {schema};
    END IF;
    CREATE TABLE {schema}.rlock_format (version integer PRIMARY KEY);
    CREATE TABLE {schema}.rlock_keys (key bytea PRIMARY KEY, version bigint NOT NULL,
      kept_until_ms bigint NOT NULL, value bytea NOT NULL);
    CREATE INDEX ON {schema}.rlock_keys (kept_until_ms);
    CREATE TABLE {schema}.rlock_claims (key bytea, claim text, version bigint NOT NULL, role text NOT NULL,
      arrival bigint NOT NULL, until_ms bigint NOT NULL, value bytea NOT NULL, PRIMARY KEY (key, claim));
    CREATE TABLE {schema}.rlock_records (name text COLLATE \"C\" PRIMARY KEY, version bigint NOT NULL,
      created bigint GENERATED ALWAYS AS IDENTITY, value bytea NOT NULL);
    CREATE UNLOGGED TABLE {schema}.rlock_epoch (id integer PRIMARY KEY, began_ms bigint NOT NULL);
    {after}
  END IF;
END $$",
        schema.name(),
        namespace(schema)
    )
}
