//! The exit codes that mean the same in the help of most subcommands.

/// The help's lines for these exit codes, each after a line break, for use in `concat!`.
macro_rules! common_codes {
    (64) => { "\n  64   a usage error" };
    (69) => { "\n  69   the store is unreachable or failing" };
    (70) => { "\n  70   an internal error in rlock" };
    (71) => { "\n  71   the operating system refused something that rlock needs" };
    (77) => { "\n  77   refused by the store: login or permission" };
    ($first:tt, $($rest:tt),+) => { concat!(common_codes!($first), common_codes!($($rest),+)) };
}
pub(super) use common_codes;
