//! The entry point; all logic is in the library.

use std::process::ExitCode;

use rlock::exit::Exit;

fn main() -> ExitCode {
    let exit = rlock::main(std::env::args_os());
    if let Exit::Signal(number) = exit {
        // This returns if the signal does not kill.
        rlock::signal::die_of(number);
    }
    ExitCode::from(exit.shown())
}
