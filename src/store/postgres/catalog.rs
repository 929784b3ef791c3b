//! What the catalog says of the tables and of the database's other users, and what follows from that. No I/O.

use std::fmt::Display;
use std::time::Duration;

use serde::Deserialize;

use super::creation::{self, OTHER_SESSIONS, TABLES};
use super::layout::Schema;
use crate::store::StoreError::{self, Config, Unavailable};
use crate::text::shown;

/// How long tables that were there must be gone before they are made anew: a restore may be about to begin.
const LEAST_ABSENCE: Duration = Duration::from_secs(2);

#[derive(Deserialize)]
pub(super) struct Catalog {
    has_schema: bool,
    tables: usize,
    primary_keys: usize,
    publications: Vec<String>,
    sessions: Vec<Session>,
}

/// Another connection to the database.
#[derive(Deserialize)]
struct Session {
    program: String,
    /// In milliseconds. Only a role's own sessions show it.
    began: Option<u64>,
}

impl Catalog {
    /// It needs no rights, and waits for no lock. A psql that waits for its user is left out.
    pub(super) fn statement(schema: &Schema) -> String {
        let existing = creation::existing(schema);
        format!(
            "SELECT to_json(facts) FROM (SELECT {} IS NOT NULL AS has_schema, \
               (SELECT count(*) FROM ({existing}) ours) AS tables, \
               (SELECT count(*) FROM pg_index WHERE indisprimary AND indrelid IN ({existing})) AS primary_keys, \
               {} AS publications, \
               ARRAY(SELECT json_build_object('program', application_name, \
                   'began', (extract(epoch FROM backend_start) * 1000)::bigint) \
                 FROM {OTHER_SESSIONS} AND application_name IN ('rlock', 'psql', 'pg_restore') \
                 AND (application_name = 'psql' AND state = 'idle' AND state_change < now() - interval '10 s') \
                   IS NOT TRUE) AS sessions) facts",
            creation::namespace(schema),
            creation::publications(schema)
        )
    }

    pub(super) fn has_tables(&self) -> bool {
        self.tables > 0
    }

    pub(super) fn is_whole(&self) -> bool {
        self.primary_keys == TABLES.len()
    }

    pub(super) fn publication_names(&self) -> Option<String> {
        (!self.publications.is_empty()).then(|| format!("`{}`", shown(&self.publications.join(", "), 200)))
    }

    fn has_session(&self, program: &str) -> bool {
        self.sessions.iter().any(|session| session.program == program)
    }

    /// Whether a psql is younger than another rlock, and so may be its command.
    fn has_psql_under_run(&self) -> bool {
        let starts = |program| self.sessions.iter().filter(move |it| it.program == program).filter_map(|it| it.began);
        starts("rlock").min().zip(starts("psql").max()).is_some_and(|(rlock, psql)| rlock < psql)
    }

    /// For tables that exist, but are not whole.
    pub(super) fn incomplete(&self, name: &impl Display) -> StoreError {
        let text = format!("{name}: rlock's tables are incomplete; let their restore finish, or drop all five");
        if self.has_session("pg_restore") || self.has_session("psql") { Unavailable(text) } else { Config(text) }
    }

    /// Why the missing tables must not be created now. `absence`: for how long, if this process has seen them before.
    pub(super) fn objection(&self, name: &impl Display, absence: Option<Duration>) -> Option<StoreError> {
        // A dump creates the schema at once, and the tables in their turn.
        let has_psql = if absence.is_some() { self.has_session("psql") } else { self.has_psql_under_run() };
        let is_restoring = self.has_session("pg_restore") || self.has_schema && has_psql;
        if is_restoring || absence.is_some_and(|absence| absence < LEAST_ABSENCE) {
            return Some(Unavailable(format!("{name}: rlock's tables are missing, and a restore may bring them")));
        }
        Some(Config(format!(
            "{name}: rlock's tables would join the publication {}, and stop its subscribers; give rlock a database of \
             its own, or run what `rlock doctor --acl '*'` prints on each subscriber and then here",
            self.publication_names()?
        )))
    }
}
