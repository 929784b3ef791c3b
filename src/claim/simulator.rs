//! Tests the locking rule on its own: every small history, many random histories, and regression cases.

mod displaced;
mod explore;
mod histories;
mod laws;
mod random;
