//! URL parameters of other Redis clients. Known tuning parameters are ignored. All others are refused, because they may
//! affect security or which keys are used.

use crate::net::url::unknown;

/// The ignored tuning parameters of redis-py, go-redis, ioredis, Lettuce and Celery, in that order. Every name that
/// ends in `timeout` is tuning too.
const TUNING: &str = "\
    client_name decode_responses encoding encoding_errors health_check_interval lib_name lib_version max_connections
    retry_on_error socket_keepalive socket_keepalive_options socket_read_size
    conn_max_idle_time conn_max_lifetime conn_max_lifetime_jitter context_timeout_enabled dialer_retries
    disable_identity failing_timeout_seconds identity_suffix idle_check_frequency max_active_conns max_concurrent_dials
    max_conn_age max_idle_conns max_redirects max_retries max_retry_backoff min_idle_conns min_retry_backoff pool_fifo
    pool_size read_buffer_size route_by_latency route_randomly write_buffer_size
    autoResendUnfulfilledCommands autoResubscribe connectionName enableAutoPipelining enableOfflineQueue
    enableReadyCheck family keepAlive lazyConnect maxLoadingRetryTime maxRetriesPerRequest noDelay stringNumbers
    libraryName libraryVersion
    heartbeat";

/// Other clients' parameters that cannot be ignored, each with advice on rlock's equivalent.
const REPLACEMENTS: [(&str, &str); 7] = [
    ("ssl tls", "write rediss:// for TLS"),
    ("ssl_ca_path", "write tls-ca=FILE"),
    ("skip_verify ssl_check_hostname verifyPeer", "write tls-server-name=NAME or tls-insecure=yes if need be"),
    ("user username", "write redis://USER@HOST or unix:///PATH?user=USER"),
    ("database", "write db=NUMBER"),
    ("keyPrefix prefix namespace", "make the prefix part of the key"),
    ("master_name sentinelMasterId", "write redis+sentinel://HOSTS/SERVICE"),
];

/// Returns rlock's form of a parameter of Celery that means the same.
pub(super) fn translated<'a>((name, value): (&'a str, &'a str)) -> (&'a str, &'a str) {
    match name {
        "virtual_host" => ("db", value.strip_prefix('/').unwrap_or(value)),
        "ssl_ca_certs" => ("tls-ca", value),
        "ssl_certfile" => ("tls-cert", value),
        "ssl_keyfile" => ("tls-key", value),
        _ => (name, value),
    }
}

/// Accepts a parameter that is only tuning. The error completes the sentence "the URL …".
pub(super) fn check_ignorable(name: &str, value: &str) -> Result<(), String> {
    let wanted = normalized(name);
    let is_in = |names: &str| names.split_whitespace().any(|known| normalized(known) == wanted);
    let is_timeout = wanted.ends_with("timeout") && wanted.bytes().all(|byte| byte.is_ascii_lowercase());
    if is_timeout || is_in(TUNING) {
        // Reject `=` in the value, or `timeout=5;db=3` would silently drop the database.
        let why = "has a `=` in the value of a parameter; put `&` between parameters";
        return if value.contains('=') { Err(why.into()) } else { Ok(()) };
    }
    Err(match REPLACEMENTS.iter().find(|(names, _)| is_in(names)) {
        Some((_, advice)) => format!("has another client's parameter `?{name}=`; remove it, and {advice}"),
        None => unknown(name),
    })
}

/// Normalises a parameter's name, so that `pool_size`, `pool-size` and `poolSize` compare equal.
fn normalized(name: &str) -> String {
    name.replace(['_', '-'], "").to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::store::redis::RedisUrl;

    proptest! {
        #[test]
        fn tuning_changes_nothing(
            name in prop::sample::select(TUNING.split_whitespace().collect::<Vec<_>>()),
            value in "[a-zA-Z0-9.%-]{0,6}",
        ) {
            let tuned = RedisUrl::parse_tls(&format!("a?password=p&{name}={value}&db=2"));
            prop_assert_eq!(tuned, RedisUrl::parse_tls(":p@a/2"));
        }

        #[test]
        fn what_may_matter_is_refused_without_its_value(
            name in ".{0,4}(ssl|tls|cert|verify|auth|pass|user|db|database|prefix|host|port|addr).{0,4}",
        ) {
            prop_assert!(check_ignorable(&name, "hunter2").is_err_and(|why| !why.contains("hunter2")));
        }
    }
}
