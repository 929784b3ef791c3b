//! The operations on a claim.

mod acquire;
pub(super) mod listing;
mod release;
mod renew;
