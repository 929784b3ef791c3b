//! The entry point; all logic is in the library.

use std::process::ExitCode;

use rlock::exit::Exit;

/// musl's allocator maps and unmaps memory all the time, which is slow and can fail in the middle of a run.
#[cfg(target_env = "musl")]
#[global_allocator]
static ALLOCATOR: dlmalloc::GlobalDlmalloc = dlmalloc::GlobalDlmalloc;

fn main() -> ExitCode {
    let exit = rlock::main(std::env::args_os());
    if let Exit::Signal(signal) = exit {
        // This returns if the signal does not kill.
        rlock::signal::die_of(signal);
    }
    ExitCode::from(exit.shown())
}
