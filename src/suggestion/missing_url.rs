//! What the environment suggests to a user who has configured no store.
//!
//! rlock never chooses a store by another client's variable: jobs with and without it would not exclude each other.

use std::env;

/// How the URLs of PostgreSQL begin in the frameworks whose `DATABASE_URL` rlock takes.
const POSTGRES_SCHEMES: [&str; 6] = ["postg", "pg", "psql", "pdo-pgsql", "ecto", "timescale"];

/// Returns how to use the server that another client's variable names, if there is one.
pub(crate) fn for_missing_url() -> Option<String> {
    let is_set = |name: &str| env::var_os(name).is_some_and(|value| !value.is_empty());
    let is_postgres = |url: String| POSTGRES_SCHEMES.iter().any(|start| url.starts_with(start));
    let (store, url) = if is_set("REDIS_URL") {
        ("Redis", r#""$REDIS_URL""#)
    } else if is_set("ETCDCTL_ENDPOINTS") {
        ("etcd", "etcd:")
    } else if is_set("CONSUL_HTTP_ADDR") {
        ("Consul", "consul:")
    } else if env::var("DATABASE_URL").is_ok_and(is_postgres) {
        ("PostgreSQL", r#""$DATABASE_URL""#)
    } else {
        return None;
    };
    Some(format!("to use your {store}, set RLOCK_URL={url}"))
}
