//! The keys and patterns of `retire` and `history`.

use std::ffi::OsString;

use super::patterns::pattern;
use super::values;
use crate::exit::Error;
use crate::key::Key;
use crate::store::glob;

/// What a command line selects. Only the store can tell whether a pattern is the name of a key.
#[derive(Clone, Debug)]
pub struct Operands {
    /// The values of `-k`, and the arguments that have no wildcard and no backslash.
    pub(crate) keys: Vec<Key>,
    /// The other arguments.
    pub(crate) patterns: Vec<String>,
}

impl Operands {
    /// Parses the values of `-k` and the positional `arguments`.
    pub(super) fn parse(keys: &[OsString], arguments: &[OsString]) -> Result<Self, Error> {
        let mut operands = Self { keys: values::keys(keys)?, patterns: Vec::new() };
        for argument in arguments {
            if argument.to_str().is_none_or(glob::is_plain) {
                operands.keys.push(values::key(argument)?);
            } else {
                operands.patterns.push(pattern(argument)?);
            }
        }
        Ok(operands)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.patterns.is_empty()
    }
}
