//! The operations on a claim.

mod acquire;
mod renew;
