//! The entry point; all logic is in the library.

/// Replaces musl's allocator, which maps and unmaps memory constantly. That is slow and can fail during a run.
#[cfg(target_env = "musl")]
#[global_allocator]
static ALLOCATOR: dlmalloc::GlobalDlmalloc = dlmalloc::GlobalDlmalloc;

#[cfg(target_os = "linux")]
fn main() -> std::process::ExitCode {
    let exit = rlock::main(std::env::args_os());
    if let rlock::exit::Exit::Signal(signal) = exit {
        // `die_of` returns if the signal does not kill.
        rlock::signal::die_of(signal);
    }
    exit.shown().into()
}

#[cfg(not(target_os = "linux"))]
fn main() {
    compile_error!("rlock runs only on Linux: it needs subreapers and /proc to end a command before its lease ends");
}
