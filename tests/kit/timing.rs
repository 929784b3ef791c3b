//! Assertions on results that depend on speed. Their tight bounds hold only in a long form, which is for a quiet machine.

use std::cell::Cell;
use std::iter;
use std::time::Duration;

use crate::{PROMPT, until};

/// How long a busy machine may delay a process. A lease rides out 0.4 of its ttl, so one that must last has 6 s.
const STALL: Duration = Duration::from_secs(2);

thread_local! {
    static IS_TIMED: Cell<bool> = const { Cell::new(false) };
}

/// Runs `test` as its long form.
pub fn timed(test: fn()) {
    IS_TIMED.set(true);
    test();
    IS_TIMED.set(false);
}

/// Whether the test runs as its long form.
pub fn is_timed() -> bool {
    IS_TIMED.get()
}

/// The time allowed for what takes at most `limit` on a quiet machine. Outside a long form it only tells a prompt event
/// from one that waited for a lease to expire.
pub fn allowed(limit: Duration) -> Duration {
    if is_timed() { limit } else { limit + PROMPT }
}

/// The time that a test gives to a step which takes `needed` on a quiet machine.
pub fn with_room(needed: Duration) -> Duration {
    if is_timed() { needed } else { needed + STALL }
}

/// For a result that depends on speed, such as the number of requests in a queue. The long form measures until
/// `is_quick` returns true. Otherwise it runs once and its result is ignored, so it must assert a looser bound itself.
#[track_caller]
pub fn when_quiet(what: &str, mut is_quick: impl FnMut() -> bool) {
    if is_timed() {
        until(what, is_quick);
    } else {
        is_quick();
    }
}

/// For a result that a stall may spoil now and then, and a fault always. It must hold in three of five measurements.
#[track_caller]
pub fn mostly(what: &str, holds: impl FnMut() -> bool) {
    let held = iter::repeat_with(holds).take(5).filter(|held| *held).take(3).count();
    assert!(held == 3, "only in {held} of 5 measurements: {what}");
}

/// Declares the long forms of these tests.
#[macro_export]
macro_rules! long_forms {
    ($($test:ident),* $(,)?) => {
        mod long_timed {$(
            #[test]
            #[ignore = "long: asserts speed, on a quiet machine"]
            fn $test() {
                $crate::timed(super::$test);
            }
        )*}
    };
}
