//! Faults of the network and of the server, met by the binary as users run it: cut off, slow, frozen, started again,
//! emptied, full, and changed under its feet. Every test has a server, and where it needs one a proxy, of its own.

#![allow(clippy::unwrap_used, reason = "a test ends where something is not as it must be")]

type Stage = kit::Stage<kit::Redis>;

/// What the server counts for each hand-over.
mod costs;
/// Cut off from the server: both ways or one, for longer and for less than the tolerance.
mod cut;
/// Messages that arrive after whoever sent them has given up.
mod late;
/// A server that is emptied, started again, frozen, full, demoted, or that changes who may do what.
mod upheaval;
