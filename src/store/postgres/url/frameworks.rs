//! What Symfony, `SQLAlchemy`, Django, Rails, Ecto, pgx and golang-migrate add to libpq's URLs.

use super::security::MODES;

/// The parameters that affect neither the server's address, the database nor TLS. `search_path` is the application's;
/// if it moved the locks, two URLs of one database would not exclude each other. See also [`is_tuning`].
const IGNORED: &str = "charset persistent serverVersion \
    async_fallback prepared_statement_cache_size \
    atomic_requests autocommit conn_health_checks conn_max_age currentSchema disable_server_side_cursors \
    isolation_level prepare_threshold server_side_binding \
    advisory_locks connection_retries encoding keepalive max_age max_connections min_connections min_messages \
    prepared_statements query_cache reaping_frequency reconnect retry_deadline schema_order schema_search_path \
    statement_limit \
    idle_interval prepare queue_interval queue_target \
    default_query_exec_mode description_cache_capacity prefer_simple_protocol statement_cache_capacity \
    statement_cache_mode timezone \
    search_path x-lock-strategy x-lock-table x-migrations-table x-migrations-table-quoted x-multi-statement \
    x-multi-statement-max-size x-statement-timeout";
/// The parameters with which Ecto and pg8000 name a Unix socket.
const SOCKETS: [&str; 3] = ["socket", "socket_dir", "unix_sock"];

/// Whether a parameter only tunes the application's pool or sessions.
fn is_tuning(name: &str) -> bool {
    let is_listed = IGNORED.split(' ').any(|ignored| ignored.eq_ignore_ascii_case(name));
    is_listed || name == "timeout" || name.ends_with("_timeout") || name.starts_with("pool_")
}

/// Whose meaning a URL has where a framework differs from libpq.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dialect {
    Libpq,
    /// A `+` in the query is a blank. In `SQLAlchemy`, a repeated `host` is a list, where libpq takes only the last.
    Python,
    /// `ssl=true` verifies the server, where libpq only encrypts.
    Ecto,
}

impl Dialect {
    /// Replaces each `+` that stands for a blank in the still encoded `value` of the query's parameter `name`.
    pub(super) fn with_blanks(self, name: &str, value: &str) -> String {
        if self == Self::Python && name != "password" { value.replace('+', " ") } else { value.into() }
    }

    /// Rewrites the decoded `parameters` of a URL's query as libpq's. The error completes the sentence "the URL …".
    pub(super) fn translate(self, mut parameters: Vec<(String, String)>) -> Result<Vec<(String, String)>, String> {
        parameters.retain(|(name, _)| !is_tuning(name));
        let values = |wanted| parameters.iter().filter(move |(name, _)| name == wanted).map(|(_, value)| value.clone());
        let has_port = |host: String| host.matches(':').count() == 1 && !host.starts_with(['/', '@']);
        if self == Self::Python && (values("host").count() > 1 || values("host").any(has_port)) {
            return Err(
                "lists hosts or their ports in `host=`; write postgres://USER@HOST:PORT,HOST:PORT/DATABASE".into()
            );
        }
        if SOCKETS.into_iter().any(|name| values(name).next().is_some()) {
            return Err("names a socket as only its framework does; write ?host=DIRECTORY&port=PORT instead".into());
        }
        let sslmode = values("sslmode").next_back();
        for (name, value) in parameters.iter_mut().filter(|(name, _)| name == "ssl") {
            *name = "sslmode".into();
            *value = self.mode_of_ssl(value, sslmode.as_deref())?;
        }
        Ok(parameters)
    }

    /// Returns the `sslmode` for the parameter `ssl`, beside which the URL may have an `sslmode`.
    fn mode_of_ssl(self, ssl: &str, sslmode: Option<&str>) -> Result<String, String> {
        let mode = match (ssl, self) {
            ("true", Self::Ecto) => {
                sslmode.filter(|mode| ["require", "verify-ca"].contains(mode)).unwrap_or("verify-full")
            }
            // As in libpq, the later of the two parameters counts.
            ("true", Self::Libpq) => return Ok("require".into()),
            ("true", _) => "require",
            ("false", _) => "disable",
            // asyncpg takes the values of `sslmode`.
            _ if MODES.iter().any(|(mode, _)| *mode == ssl) => ssl,
            _ => return Err("has a value for ssl that rlock cannot use; give true, false or a value of sslmode".into()),
        };
        if sslmode.is_some_and(|sslmode| sslmode != mode) {
            return Err("has values for ssl and sslmode that differ; remove one of them".into());
        }
        Ok(mode.into())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::store::postgres::url::parameters::VARIABLES;

    proptest! {
        #[test]
        fn what_may_matter_is_no_tuning(name in "[a-z_]{0,3}(ssl|tls|cert|pass|user|role|host|port|database|dbname)") {
            prop_assert!(!is_tuning(&name));
        }
    }

    #[test]
    fn no_parameter_of_rlock_is_tuning() {
        assert!(!VARIABLES.iter().any(|(name, _)| is_tuning(name)));
    }
}
