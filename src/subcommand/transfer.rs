//! `rlock export` and `rlock import`. Both stream a few keys at a time, but an import buffers the keys of multi-key
//! jobs if the two stores may spell them differently.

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
