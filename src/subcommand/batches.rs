//! Reads many keys in few requests, although one damaged or forbidden key fails its whole request.

use crate::key::Key;

/// The number of smaller batches into which a failed batch is split.
const PARTS: usize = 8;

/// The batches of keys that have yet to be read, in the order of the keys.
pub(super) struct KeyBatches<'a> {
    /// The next batch is the last element.
    stack: Vec<&'a [Key]>,
}

impl<'a> KeyBatches<'a> {
    pub(super) fn new(keys: &'a [Key], size: usize) -> Self {
        Self { stack: keys.chunks(size).rev().collect() }
    }

    pub(super) fn take_next(&mut self) -> Option<&'a [Key]> {
        self.stack.pop()
    }

    /// Makes the parts of `failed` the next batches. It must have several keys.
    pub(super) fn retry_in_parts(&mut self, failed: &'a [Key]) {
        self.stack.extend(failed.chunks(failed.len().div_ceil(PARTS)).rev());
    }
}
