//! Reads and searches keys on all servers.

pub(super) mod merge;
