//! What the environment suggests to a user who has configured no store.
//!
//! rlock never chooses a store by another client's variable: jobs with and without it would not exclude each other.

use std::env;

/// How the URLs of PostgreSQL begin in the frameworks whose `DATABASE_URL` rlock takes.
const POSTGRES_SCHEMES: [&str; 4] = ["postgres", "pg", "pdo-pgsql", "ecto"];

/// sudo writes the variables of `--preserve-env=LIST` to its log, with their values.
const UNDER_SUDO: &str = "sudo drops RLOCK_URL, so set url in /etc/rlock/config.toml, or use sudo \
                          --preserve-env=RLOCK_URL if the URL has no password, since sudo logs it";

/// Returns the way to set the store, if the environment shows one that fits.
pub(crate) fn for_missing_url() -> Option<String> {
    let is_set = |name: &str| env::var_os(name).is_some_and(|value| !value.is_empty());
    if is_set("SUDO_UID") && !is_set("RLOCK_URL") {
        return Some(UNDER_SUDO.into());
    }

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
