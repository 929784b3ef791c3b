//! Tests the rules for jobs and alarms in one process, on simulated hosts and an in-memory store.

mod simulator;
