-- Run this as an administrator in the database app.
DO $$ DECLARE mark name; BEGIN
  FOR mark IN SELECT conname FROM pg_constraint WHERE starts_with(conname, 'rlock1_created_as_')
      AND connamespace = (SELECT oid FROM pg_namespace WHERE nspname = 'rlock') LOOP
    IF NOT EXISTS (TABLE "rlock".rlock_format) THEN
      EXECUTE format('ALTER TABLE "rlock".rlock_format DROP CONSTRAINT IF EXISTS %I', mark);
    END IF;
  END LOOP;
END $$;
DO $$ BEGIN
  PERFORM pg_advisory_xact_lock(x'726c6f636b'::bigint);
  IF NOT EXISTS (SELECT FROM pg_tables WHERE schemaname = 'rlock' AND tablename = 'rlock_format') THEN
    PERFORM set_config('rlock.role', current_setting('role'), true);
    DECLARE
      published text := array_to_string(ARRAY(SELECT pubname::text FROM pg_publication WHERE puballtables
        OR oid IN (SELECT prpubid FROM pg_publication_rel WHERE prrelid IN (
          SELECT oid FROM pg_class WHERE relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = 'rlock') AND relname IN ('rlock_format', 'rlock_epoch', 'rlock_keys', 'rlock_claims', 'rlock_records')))
        UNION SELECT (pg_identify_object_as_address(classid, objid, 0)).object_args[1] FROM pg_depend
          WHERE classid = to_regclass('pg_publication_namespace') AND refclassid = 'pg_namespace'::regclass
          AND refobjid = (SELECT oid FROM pg_namespace WHERE nspname = 'rlock') ORDER BY 1), ', ');
      owner_id oid := (SELECT datdba FROM pg_database WHERE datname = current_database());
    BEGIN
      IF published <> '' THEN
        RAISE WARNING 'the publication % sends these tables: its subscribers stop until they have run this SQL too',
          published;
      END IF;
      IF pg_has_role(owner_id, 'USAGE') AND coalesce(has_schema_privilege(owner_id, (SELECT oid FROM pg_namespace WHERE nspname = 'rlock'), 'CREATE'),
          has_database_privilege(owner_id, current_database(), 'CREATE')) THEN
        PERFORM set_config('role', pg_get_userbyid(owner_id), true);
      END IF;
    END;
    IF (SELECT oid FROM pg_namespace WHERE nspname = 'rlock') IS NULL THEN
      CREATE SCHEMA "rlock";
    END IF;
    CREATE TABLE "rlock".rlock_format (version integer PRIMARY KEY);
    CREATE TABLE "rlock".rlock_keys (key bytea PRIMARY KEY, version bigint NOT NULL,
      kept_until_ms bigint NOT NULL, value bytea NOT NULL);
    CREATE INDEX ON "rlock".rlock_keys (kept_until_ms);
    CREATE TABLE "rlock".rlock_claims (key bytea, claim text, version bigint NOT NULL, role text NOT NULL,
      arrival bigint NOT NULL, until_ms bigint NOT NULL, value bytea NOT NULL, PRIMARY KEY (key, claim));
    CREATE TABLE "rlock".rlock_records (name text COLLATE "C" PRIMARY KEY, version bigint NOT NULL,
      created bigint GENERATED ALWAYS AS IDENTITY, value bytea NOT NULL);
    CREATE UNLOGGED TABLE "rlock".rlock_epoch (id integer PRIMARY KEY, began_ms bigint NOT NULL);
    INSERT INTO "rlock".rlock_epoch SELECT 1, 0 WHERE NOT EXISTS (
      SELECT FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid()
      AND usesysid IS NOT NULL);
    EXECUTE (SELECT 'ALTER TABLE "rlock".rlock_format ADD CONSTRAINT rlock1_created_as_' || sum(oid::bigint)
      || ' CHECK (true)' FROM pg_constraint WHERE contype = 'p' AND conrelid IN (
        SELECT oid FROM pg_class WHERE relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = 'rlock') AND relname IN ('rlock_format', 'rlock_epoch', 'rlock_keys', 'rlock_claims', 'rlock_records')));
    PERFORM set_config('role', current_setting('rlock.role'), true);
  END IF;
END $$;
DO $$ BEGIN
  IF NOT EXISTS (SELECT FROM pg_subscription JOIN pg_database d ON d.oid = subdbid WHERE datname = current_database()) THEN
    INSERT INTO "rlock".rlock_format SELECT 1 WHERE NOT EXISTS (TABLE "rlock".rlock_format);
  END IF;
  IF NOT has_schema_privilege((SELECT datdba FROM pg_database WHERE datname = current_database()), 'rlock', 'USAGE') THEN
    GRANT USAGE ON SCHEMA "rlock" TO pg_database_owner;
  END IF;
  IF NOT has_sequence_privilege((SELECT datdba FROM pg_database WHERE datname = current_database()),
      '"rlock".rlock_records_created_seq', 'SELECT') THEN
    GRANT SELECT ON "rlock".rlock_format,
      "rlock".rlock_epoch,
      "rlock".rlock_keys,
      "rlock".rlock_claims,
      "rlock".rlock_records,
      "rlock".rlock_records_created_seq TO pg_database_owner;
  END IF;
END $$;
GRANT USAGE ON SCHEMA "rlock" TO "locker";
GRANT SELECT ON "rlock".rlock_format TO "locker";
GRANT SELECT, INSERT, UPDATE ON "rlock".rlock_epoch TO "locker";
GRANT SELECT, INSERT, UPDATE, DELETE ON "rlock".rlock_keys TO "locker";
GRANT SELECT, INSERT, UPDATE, DELETE ON "rlock".rlock_claims TO "locker";
GRANT SELECT, INSERT, UPDATE, DELETE ON "rlock".rlock_records TO "locker";
GRANT SELECT ON "rlock".rlock_records_created_seq TO "locker";
-- Run this as an administrator in the database app.
DO $$ DECLARE mark name; BEGIN
  FOR mark IN SELECT conname FROM pg_constraint WHERE starts_with(conname, 'rlock1_created_as_')
      AND connamespace = (SELECT oid FROM pg_namespace WHERE nspname = 'rlock') LOOP
    IF NOT EXISTS (TABLE "rlock".rlock_format) THEN
      EXECUTE format('ALTER TABLE "rlock".rlock_format DROP CONSTRAINT IF EXISTS %I', mark);
    END IF;
  END LOOP;
END $$;
DO $$ BEGIN
  PERFORM pg_advisory_xact_lock(x'726c6f636b'::bigint);
  IF NOT EXISTS (SELECT FROM pg_tables WHERE schemaname = 'rlock' AND tablename = 'rlock_format') THEN
    PERFORM set_config('rlock.role', current_setting('role'), true);
    DECLARE
      published text := array_to_string(ARRAY(SELECT pubname::text FROM pg_publication WHERE puballtables
        OR oid IN (SELECT prpubid FROM pg_publication_rel WHERE prrelid IN (
          SELECT oid FROM pg_class WHERE relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = 'rlock') AND relname IN ('rlock_format', 'rlock_epoch', 'rlock_keys', 'rlock_claims', 'rlock_records')))
        UNION SELECT (pg_identify_object_as_address(classid, objid, 0)).object_args[1] FROM pg_depend
          WHERE classid = to_regclass('pg_publication_namespace') AND refclassid = 'pg_namespace'::regclass
          AND refobjid = (SELECT oid FROM pg_namespace WHERE nspname = 'rlock') ORDER BY 1), ', ');
      owner_id oid := (SELECT datdba FROM pg_database WHERE datname = current_database());
    BEGIN
      IF published <> '' THEN
        RAISE WARNING 'the publication % sends these tables: its subscribers stop until they have run this SQL too',
          published;
      END IF;
      IF pg_has_role(owner_id, 'USAGE') AND coalesce(has_schema_privilege(owner_id, (SELECT oid FROM pg_namespace WHERE nspname = 'rlock'), 'CREATE'),
          has_database_privilege(owner_id, current_database(), 'CREATE')) THEN
        PERFORM set_config('role', pg_get_userbyid(owner_id), true);
      END IF;
    END;
    IF (SELECT oid FROM pg_namespace WHERE nspname = 'rlock') IS NULL THEN
      CREATE SCHEMA "rlock";
    END IF;
    CREATE TABLE "rlock".rlock_format (version integer PRIMARY KEY);
    CREATE TABLE "rlock".rlock_keys (key bytea PRIMARY KEY, version bigint NOT NULL,
      kept_until_ms bigint NOT NULL, value bytea NOT NULL);
    CREATE INDEX ON "rlock".rlock_keys (kept_until_ms);
    CREATE TABLE "rlock".rlock_claims (key bytea, claim text, version bigint NOT NULL, role text NOT NULL,
      arrival bigint NOT NULL, until_ms bigint NOT NULL, value bytea NOT NULL, PRIMARY KEY (key, claim));
    CREATE TABLE "rlock".rlock_records (name text COLLATE "C" PRIMARY KEY, version bigint NOT NULL,
      created bigint GENERATED ALWAYS AS IDENTITY, value bytea NOT NULL);
    CREATE UNLOGGED TABLE "rlock".rlock_epoch (id integer PRIMARY KEY, began_ms bigint NOT NULL);
    INSERT INTO "rlock".rlock_epoch SELECT 1, 0 WHERE NOT EXISTS (
      SELECT FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid()
      AND usesysid IS NOT NULL);
    EXECUTE (SELECT 'ALTER TABLE "rlock".rlock_format ADD CONSTRAINT rlock1_created_as_' || sum(oid::bigint)
      || ' CHECK (true)' FROM pg_constraint WHERE contype = 'p' AND conrelid IN (
        SELECT oid FROM pg_class WHERE relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = 'rlock') AND relname IN ('rlock_format', 'rlock_epoch', 'rlock_keys', 'rlock_claims', 'rlock_records')));
    PERFORM set_config('role', current_setting('rlock.role'), true);
  END IF;
END $$;
DO $$ BEGIN
  IF NOT EXISTS (SELECT FROM pg_subscription JOIN pg_database d ON d.oid = subdbid WHERE datname = current_database()) THEN
    INSERT INTO "rlock".rlock_format SELECT 1 WHERE NOT EXISTS (TABLE "rlock".rlock_format);
  END IF;
  IF NOT has_schema_privilege((SELECT datdba FROM pg_database WHERE datname = current_database()), 'rlock', 'USAGE') THEN
    GRANT USAGE ON SCHEMA "rlock" TO pg_database_owner;
  END IF;
  IF NOT has_sequence_privilege((SELECT datdba FROM pg_database WHERE datname = current_database()),
      '"rlock".rlock_records_created_seq', 'SELECT') THEN
    GRANT SELECT ON "rlock".rlock_format,
      "rlock".rlock_epoch,
      "rlock".rlock_keys,
      "rlock".rlock_claims,
      "rlock".rlock_records,
      "rlock".rlock_records_created_seq TO pg_database_owner;
  END IF;
END $$;
GRANT USAGE ON SCHEMA "rlock" TO "reader";
GRANT SELECT ON "rlock".rlock_format TO "reader";
GRANT SELECT ON "rlock".rlock_epoch TO "reader";
GRANT SELECT ON "rlock".rlock_keys TO "reader";
GRANT SELECT ON "rlock".rlock_claims TO "reader";
GRANT SELECT ON "rlock".rlock_records TO "reader";
GRANT SELECT ON "rlock".rlock_records_created_seq TO "reader";
