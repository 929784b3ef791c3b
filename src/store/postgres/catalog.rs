//! Interprets what the system catalog shows about rlock's tables and the database's other sessions. No I/O.

use std::fmt::Display;
use std::time::Duration;

use serde::Deserialize;

use super::creation::{self, OTHER_SESSIONS, TABLES};
use super::layout::Schema;
use crate::store::StoreErrorKind::{Config, Unavailable};
use crate::store::{Reason, StoreError};
use crate::suggestion;
use crate::text::{short, shown};

/// The default `application_name` of a run. Other runs take a session of this name for a possible holder.
pub(super) const HOLDER_NAME: &str = "rlock";
/// The default `application_name` of the subcommands that keep no lease alive.
pub(super) const TOOL_NAME: &str = "rlock-tool";

/// Returns what to do about missing tables.
pub(super) fn init_advice() -> String {
    format!("unless a restore is running, create them with `{}`", suggestion::command("init", &[]))
}

/// A session that runs or `init` have to wait for, and what an operator can do about it.
pub(super) struct Blocker {
    pub(super) what: String,
    pub(super) fix: &'static str,
}

impl Blocker {
    pub(super) fn error(&self, name: &impl Display) -> StoreError {
        Unavailable.error(format!("{name}: {}; {}", self.what, self.fix))
    }
}

/// The roles among which to look for one that gives a session its privileges.
#[derive(Clone, Copy)]
pub(super) enum Roles {
    /// The owners and grantees of rlock's tables and their schemas. Finding them needs no privilege.
    Entitled,
    /// Also superusers, and roles that only inherit their privileges. This needs the right to read `pg_roles`.
    All,
}

impl Roles {
    /// Returns a query for the oids of these roles.
    fn query(self) -> String {
        match self {
            Self::Entitled => format!(
                "SELECT DISTINCT unnest(ARRAY[relowner, nspowner] \
                   || ARRAY(SELECT grantee FROM aclexplode(nullif(relacl || nspacl, '{{}}')))) \
                 FROM pg_class JOIN pg_namespace n ON n.oid = relnamespace WHERE relname IN ({})",
                creation::table_names()
            ),
            Self::All => "SELECT oid FROM pg_roles".into(),
        }
    }
}

#[derive(Deserialize)]
pub(super) struct Catalog {
    has_schema: bool,
    tables: usize,
    primary_keys: usize,
    publications: Vec<String>,
    /// The other sessions of psql and `pg_restore`. Nothing shows whether one of them is in the middle of a restore.
    restorers: Vec<Session>,
    /// The other sessions of runs that cannot read all of rlock's tables in any schema. Nothing shows which role a
    /// session has set, so each of the [`Roles`] that its login may set counts.
    locked_out: Vec<Session>,
    may_list_roles: bool,
}

#[derive(Deserialize)]
struct Session {
    program: String,
    role: Option<String>,
    pid: i32,
}

impl Catalog {
    /// Returns the query that reads a `Catalog` as JSON. The query waits for no lock.
    /// It turns JIT off, since compiling it would take far longer than running it.
    pub(super) fn statement(schema: &Schema, roles: Roles) -> String {
        let existing = creation::existing(schema);
        let names = creation::table_names();
        let sessions = format!(
            "SELECT json_build_object('program', application_name, 'role', usename, 'pid', pid) FROM {OTHER_SESSIONS}"
        );
        format!(
            "SET LOCAL jit = off; SELECT to_json(facts) FROM (SELECT {} IS NOT NULL AS has_schema, \
               (SELECT count(*) FROM ({existing}) ours) AS tables, \
               (SELECT count(*) FROM pg_index WHERE indisprimary AND indrelid IN ({existing})) AS primary_keys, \
               {} AS publications, \
               ARRAY({sessions} AND application_name IN ('psql', 'pg_restore')) AS restorers, \
               ARRAY({sessions} AND application_name = '{HOLDER_NAME}' \
                 AND NOT EXISTS (SELECT FROM unnest(usesysid || ARRAY({})) candidate \
                   WHERE pg_has_role(usesysid, candidate, 'MEMBER') \
                   AND EXISTS (SELECT FROM pg_class WHERE relname IN ({names}) \
                     AND has_schema_privilege(candidate, relnamespace, 'USAGE') \
                     AND has_table_privilege(candidate, oid, 'SELECT') \
                     GROUP BY relnamespace HAVING count(*) = {}))) AS locked_out, \
               has_table_privilege('pg_roles', 'SELECT') AS may_list_roles) facts",
            creation::namespace(schema),
            creation::publications(schema),
            roles.query(),
            TABLES.len()
        )
    }

    pub(super) fn has_tables(&self) -> bool {
        self.tables > 0
    }

    pub(super) fn has_pg_restore(&self) -> bool {
        self.restorers.iter().any(|session| session.program == "pg_restore")
    }

    pub(super) fn is_whole(&self) -> bool {
        self.primary_keys == TABLES.len()
    }

    pub(super) fn publication_names(&self) -> Option<String> {
        (!self.publications.is_empty()).then(|| format!("`{}`", shown(&self.publications.join(", "), 200)))
    }

    /// Returns the error for missing tables. It is transient if the caller `waits`, or a restore may be running.
    pub(super) fn missing(&self, name: &impl Display, waits: bool) -> StoreError {
        let kind = if waits || self.possible_restore().is_some() { Unavailable } else { Config };
        kind.error(format!("{name}: rlock's tables are missing; {}", init_advice())).because(Reason::NoTables)
    }

    /// Returns the error for tables that exist but are incomplete. It is transient if a restore may be running.
    pub(super) fn incomplete(&self, name: &impl Display) -> StoreError {
        let fix = "let their restore finish, or drop all five and run `rlock init`";
        let text = format!("{name}: rlock's tables are incomplete; {fix}");
        if self.restorers.is_empty() { Config.error(text) } else { Unavailable.error(text) }
    }

    /// Whether a session looks locked out, and [`Roles::All`] could show otherwise.
    pub(super) fn should_try_all_roles(&self) -> bool {
        !self.locked_out.is_empty() && self.may_list_roles
    }

    /// Finds a session that may hold a lock, but lacks the privileges to reclaim it in the new tables.
    /// This happens because a restore grants privileges last. Runs wait for the session for the time `left` at most.
    pub(super) fn locked_out_session(&self, left: Duration) -> Option<Blocker> {
        let Session { role, pid, .. } = self.locked_out.first()?;
        let role = shown(role.as_deref().unwrap_or_default(), 64);
        Some(Blocker {
            what: format!(
                "rlock's tables are new, and the role {role} (server process {pid}) may not use them yet, so nothing \
                 is granted for up to {}",
                short(left)
            ),
            fix: "let the restore finish, give that role its rights back, or end that session if it holds no lock",
        })
    }

    /// Finds a psql or `pg_restore` session that may be about to restore the missing tables.
    fn possible_restore(&self) -> Option<Blocker> {
        // Ignore psql if the schema is missing: it has probably just created the database.
        let is_suspect = |session: &&Session| session.program == "pg_restore" || self.has_schema;
        if self.has_tables() {
            return None;
        }
        let Session { program, pid, .. } = self.restorers.iter().find(is_suspect)?;
        Some(Blocker {
            what: format!("rlock's tables are missing, and {program} (server process {pid}) may be in a restore"),
            fix: "if there is no restore, end that session, or run the SQL that `rlock doctor --acl '*'` prints",
        })
    }

    /// Returns an error if the missing tables must not be created now.
    pub(super) fn creation_error(&self, name: &impl Display) -> Option<StoreError> {
        if let Some(blocker) = self.possible_restore() {
            return Some(blocker.error(name));
        }
        Some(Config.error(format!(
            "{name}: rlock's tables would join the publication {}, and stop its subscribers; give rlock a database of \
             its own, or run what `rlock doctor --acl '*'` prints on each subscriber and then here",
            self.publication_names()?
        )))
    }
}
