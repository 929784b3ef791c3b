//! Tests that do not apply to a store. A store's own word is not enough: one that loses a capability must fail.

use std::io::{self, Write as _};

/// For each store, the only conditions of [`needs!`](crate::needs) that may be false, each by a part of its text. Redis
/// and the local store must meet all.
const MAY_LACK: &[(&str, &[&str])] = &[
    ("quorum", &["for_hours", "ordered", "has_permits", "Limits::Any", "takes(kind)", ".slots", ".supersede", ".next"]),
    ("postgres", &["speaks_redis"]),
    ("etcd", &["grant_window", "remembers", "speaks_redis", ".slots", ".next"]),
    ("zk", &["grant_window", "detached", "supports(", "remembers", "speaks_redis", ".slots", ".next"]),
    (
        "consul",
        &[
            "for_hours",
            "ordered",
            "remembers",
            "Limits::Any",
            "takes(",
            "speaks_redis",
            ".slots",
            ".supersede",
            ".next",
        ],
    ),
];

/// Ends a test that is about something which the store cannot do. Fails unless that store is known to lack it.
#[macro_export]
macro_rules! needs {
    ($capability:expr) => {
        if !$capability {
            return $crate::skip(stringify!($capability));
        }
    };
}

/// The store is the one that `RLOCK_DEPLOYMENT` or a module of the running test names.
#[track_caller]
pub fn skip(condition: &str) {
    let thread = std::thread::current();
    let test = thread.name().unwrap_or_default();
    let deployment = crate::deployment_name();
    let is_under_test = |store: &str| test.split("::").chain([&*deployment]).any(|name| name.starts_with(store));
    let mut lacking = MAY_LACK.iter().filter(|(store, _)| is_under_test(store)).flat_map(|(_, parts)| *parts);
    assert!(lacking.any(|part| condition.contains(part)), "the store has lost a capability: {condition}");
    // The harness would hide what `println!` prints. The scripts count these lines.
    io::stdout().write_all(format!("\ndoes not apply: {test} needs {condition}\n").as_bytes()).unwrap();
}
