//! The entry point; all logic is in the library.

/// musl's allocator maps and unmaps memory all the time, which is slow and can fail in the middle of a run.
#[cfg(target_env = "musl")]
#[global_allocator]
static ALLOCATOR: dlmalloc::GlobalDlmalloc = dlmalloc::GlobalDlmalloc;

#[cfg(target_os = "linux")]
fn main() -> std::process::ExitCode {
    let exit = rlock::main(std::env::args_os());
    if let rlock::exit::Exit::Signal(signal) = exit {
        // This returns if the signal does not kill.
        rlock::signal::die_of(signal);
    }
    exit.shown().into()
}

#[cfg(not(target_os = "linux"))]
fn main() {
    compile_error!("rlock runs only on Linux: it needs subreapers and /proc to end a command before its lease ends");
}
