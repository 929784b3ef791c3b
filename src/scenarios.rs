//! Tests the rules for jobs and alarms in one process, on simulated hosts and a store in memory.
//!
//! `table` plays written scenarios, and `simulator` random years. Both use `fleet`, which runs real command lines.

mod fleet;
mod memory;
mod simulator;
mod table;
