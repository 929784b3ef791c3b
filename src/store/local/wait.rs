//! Waits for wake-ups, and for the death of the claims ahead.

pub(super) mod fifo;
