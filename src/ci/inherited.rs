//! What this process has inherited: its variables and its ancestors.

use std::ffi::OsStr;
use std::{env, iter};

use nix::unistd::Pid;

use crate::sys::proc;

pub(super) fn is_on(variable: &str) -> bool {
    env::var_os(variable).is_some_and(|value| means_on(&value))
}

pub(super) fn means_on(value: &OsStr) -> bool {
    !["", "0", "false"].iter().any(|off| value.eq_ignore_ascii_case(off))
}

/// This process, and then its ancestors in this PID namespace.
pub(crate) fn lineage() -> impl Iterator<Item = Pid> {
    lineage_of(Pid::this())
}

pub(super) fn lineage_of(pid: Pid) -> impl Iterator<Item = Pid> {
    iter::successors(Some(pid), |pid| proc::parent_of(*pid).filter(|parent| parent.as_raw() > 0))
}

/// Returns the oldest of this process and its ancestors that was started with our value of `variable`.
pub(super) fn first_started_with(variable: &str) -> Option<Pid> {
    let value = env::var_os(variable)?;
    lineage().filter(|pid| proc::was_started_with(*pid, variable, &value) == Some(true)).last()
}
