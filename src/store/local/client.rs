//! Access to the store's directories: opening the root, and locking a key's directory.

pub(super) mod host;
pub(super) mod key_dir;
pub(super) mod path;
mod resume;
pub(super) mod root;
pub(super) mod sharing;
