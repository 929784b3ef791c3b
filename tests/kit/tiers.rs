//! How much a plain `cargo test` runs: a tenth of the random cases, and only the core tests on Redis.

use std::fs::{self, File};
use std::process::{Command, Stdio};
use std::{env, thread};

use crate::env_number;

/// Whether `redis-server` was in PATH when the tests were built.
pub const HAS_REDIS: bool = cfg!(has_redis);

/// How many cases a random test tries: `full` if `RLOCK_FULL` is set, as in the full tier, and else a tenth.
pub fn scaled(full: u64) -> u64 {
    if env::var_os("RLOCK_FULL").is_some() { full } else { full.div_ceil(10) }
}

/// How many seeds a simulator plays: `RLOCK_SEEDS`, or else [`scaled`].
pub fn seeds(full: u64) -> u64 {
    env_number("RLOCK_SEEDS").unwrap_or_else(|| scaled(full))
}

/// Declares these tests to be core tests. `cargo test` then also runs each on Redis, as `on_redis::NAME`, and
/// `scripts/deployments.sh --short` runs it on every store.
#[macro_export]
macro_rules! core_tests {
    ($($test:ident),* $(,)?) => {
        mod on_redis {$(
            $crate::test_if_redis! {
                fn $test() {
                    let _exists = super::$test;
                    $crate::run_on_redis(module_path!(), stringify!($test));
                }
            }
        )*}
    };
}

#[cfg(has_redis)]
#[macro_export]
macro_rules! test_if_redis {
    ($test:item) => {
        #[test]
        $test
    };
}

#[cfg(not(has_redis))]
#[macro_export]
macro_rules! test_if_redis {
    ($test:item) => {
        #[test]
        #[ignore = "redis-server is not installed"]
        $test
    };
}

/// Runs the test that `module::name` stands for on Redis. A variable chooses the store, so that takes a new process.
pub fn run_on_redis(module: &str, name: &str) {
    let (_program, within) = module.split_once("::").unwrap();
    let test = format!("{}{name}", within.strip_suffix("on_redis").unwrap());
    run_alone(Command::new(env::current_exe().unwrap()).env("RLOCK_DEPLOYMENT", "tcp"), &test);
}

/// Has `command`, a test program, run only `test`, which must pass.
pub(crate) fn run_alone(command: &mut Command, test: &str) {
    // Not a pipe, which a process that the test left behind would keep open.
    let log = tempfile::NamedTempFile::new().unwrap();
    let writer = File::options().append(true).open(&log).unwrap();
    command.args(["--exact", test, "--include-ignored"]);
    command.stdin(Stdio::null()).stdout(writer.try_clone().unwrap()).stderr(writer);
    let status = command.status().unwrap();
    let printed = fs::read_to_string(&log).unwrap();
    assert!(status.success() && printed.contains(" 1 passed;"), "{test}:\n{printed}");
}

/// Fails a test that starts Redis without being marked as ignored, since it would fail on a machine without Redis.
pub(crate) fn assert_marked_as_ignored() {
    // The standard harness names each thread after the path of its test.
    let is_test = thread::current().name().is_some_and(|name| name.contains("::"));
    let runs_ignored = env::args().any(|argument| argument == "--ignored" || argument == "--include-ignored");
    assert!(!is_test || runs_ignored, "mark this test as ignored because it needs Redis, or pass --include-ignored");
}
