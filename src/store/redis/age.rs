//! How long a server has been up, whatever its wall clock has done. Like `lua/vote.lua`, this uses jemalloc's
//! statistics and a stored earlier reading.

use std::time::Duration;

use redis::{Cmd, Value, cmd};

use super::client::reply::text;

/// The name of the helper key in which rlock's Lua script stores the server's uptime.
pub(super) const AGE_KEY: &str = "age";

/// Returns the command that reads the allocator's statistics, which include a monotonic uptime.
pub(super) fn query() -> Cmd {
    cmd("MEMORY").arg("MALLOC-STATS").clone()
}

/// Parses the monotonic uptime from the reply to [`query`]. Only jemalloc reports it.
pub(super) fn steady(reply: &Value) -> Option<Duration> {
    text(reply)?.lines().find_map(|line| line.strip_prefix("uptime: ")?.parse().ok()).map(Duration::from_nanos)
}

/// Computes the server's uptime at `now_ms` from `value`, an earlier reading that rlock's Lua script has stored.
/// Returns `None` if the reading is for another `run_id`, and so from before a restart.
pub(super) fn stored(value: &str, run_id: &str, now_ms: u64) -> Option<Duration> {
    let (age_ms, at_ms) = value.strip_prefix(run_id)?.strip_prefix(' ')?.split_once(' ')?;
    Some(Duration::from_millis(now_ms.saturating_sub(at_ms.parse().ok()?).saturating_add(age_ms.parse().ok()?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn an_age_reads_back_and_never_shrinks(age: u64, at_ms: u64, now_ms: u64, noise in "[^:]*") {
            let value = format!("ab {age} {at_ms}");
            assert!(stored(&value, "ab", now_ms) >= Some(Duration::from_millis(age)));
            assert_eq!(stored(&value, "a", now_ms), None);
            let stats = Value::BulkString(format!("{noise}\nuptime: {age}\nuptime: 1\n").into());
            assert_eq!(steady(&stats), Some(Duration::from_nanos(age)));
        }
    }
}
