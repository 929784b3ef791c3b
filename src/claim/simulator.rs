//! The locking rule on its own: every small history, many random ones, and those that once went wrong.

mod displaced;
mod explore;
mod histories;
mod laws;
mod random;
