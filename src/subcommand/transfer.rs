//! `rlock export` and `rlock import`. Both stream a few keys at a time, except for the keys that `spelling` buffers.

mod export;
mod file;
mod import;
mod key_sets;
mod lines;
mod refused;
mod spelling;
mod tally;

pub(crate) use self::export::export;
pub(crate) use self::import::import;
