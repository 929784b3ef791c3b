//! Stalls the main thread of a waiting run, as a busy host can. Its other threads go on, and may get the lock.

use kit::{Killed, send, until};
use nix::sys::signal::Signal;

use crate::cli::Fixture;

/// Stalls the run `pid` after it has looked for a cancel, and before it reads the store's events. The stall lasts
/// until the result is dropped. Needs strace and root.
pub(crate) fn stall_before_events(fixture: &Fixture, pid: &str) -> Killed {
    // The main thread reads an eventfd just before it reads those events.
    let options = ["-qo", "stall", "-P", "anon_inode:[eventfd]", "--trace=read", "--inject=read:delay_enter=600s"];
    let tracer = kit::isolated("strace").args(options).args(["-p", pid]).current_dir(fixture.dir.path()).spawn();
    let tracer = Killed(tracer.unwrap());

    until("the run stalls", || {
        // This signal only wakes the run.
        send(pid, Signal::SIGCHLD);
        std::fs::read_to_string(fixture.path("stall")).is_ok_and(|calls| calls.contains("read("))
    });
    tracer
}
