//! Says which argument of `freeze` or `unfreeze` stands for a key.

use crate::key::Key;
use crate::settings::Patterns;
use crate::store::policy::fnv1a;
use crate::text::cut;

/// An argument of more bytes is stored as its beginning and a checksum.
const LONGEST_ARGUMENT: usize = 64;

/// Returns the argument that selects `key`, as a freeze stores it. Of several, it is the first in sorted order, so
/// that the order on the command line does not matter.
pub(in crate::subcommand) fn of_key(patterns: &Patterns, key: &Key) -> String {
    let argument = patterns.selecting(key.as_str()).min().unwrap_or_default();
    if argument.len() <= LONGEST_ARGUMENT {
        return argument.into();
    }
    format!("{}…{:016x}", cut(argument, LONGEST_ARGUMENT / 2), fnv1a(argument.bytes().map(u64::from)))
}
