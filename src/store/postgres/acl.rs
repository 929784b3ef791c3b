//! The minimal privileges that a role needs, as SQL for `doctor --acl`.

use postgres_protocol::escape::escape_identifier;

use super::{PostgresUrl, creation};
use crate::exit::Error;
use crate::store::policy;
use crate::text::escape;

/// The privileges that a role needs on each table to take locks. A read-only role needs only SELECT.
pub(super) const RIGHTS: [(&str, &str); 5] = [
    ("rlock_format", "SELECT"),
    ("rlock_epoch", "SELECT, INSERT, UPDATE"),
    ("rlock_keys", "SELECT, INSERT, UPDATE, DELETE"),
    ("rlock_claims", "SELECT, INSERT, UPDATE, DELETE"),
    ("rlock_records", "SELECT, INSERT, UPDATE, DELETE"),
];
const WRITERS: [&str; 10] =
    ["run", "hold", "acquire", "renew", "release", "force-release", "freeze", "unfreeze", "retire", "import"];
const READERS: [&str; 11] =
    ["inspect", "ttl", "list", "status", "history", "stats", "check", "metrics", "export", "doctor", "init"];

/// Returns SQL that creates the tables and lets the URL's user run `subcommands`. An empty list means all subcommands.
pub(super) fn statements(url: &PostgresUrl, pattern: &str, subcommands: &[String]) -> Result<String, Error> {
    policy::check_subcommands(subcommands, &[&WRITERS[..], &READERS].concat())?;
    let writes = subcommands.is_empty() || subcommands.iter().any(|name| WRITERS.contains(&name.as_str()));
    let schema = &url.schema;
    let role = escape_identifier(&url.user);
    let mut lines = vec![format!("-- Run this as an administrator in the database {}.", escape(&url.database))];
    if pattern != "*" {
        lines.push("-- These rights cover all keys. To keep some apart, give their URL another rlock-schema.".into());
    }
    lines.push(creation::by_administrator(schema));
    lines.push(format!("GRANT USAGE ON SCHEMA {schema} TO {role};"));
    for (table, rights) in RIGHTS {
        lines.push(format!("GRANT {} ON {schema}.{table} TO {role};", if writes { rights } else { "SELECT" }));
    }
    lines.push(format!("GRANT SELECT ON {schema}.{} TO {role};", creation::SEQUENCE));
    Ok(lines.join("\n"))
}
