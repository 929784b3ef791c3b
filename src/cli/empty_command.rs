//! Refuses a command that is there but empty. A variable may have been unset, so the config file must not stand in.

use std::ffi::OsString;

use super::{ParseExit, TaskArgs};

/// Fails if `task` is a run whose `args` end in a bare `--`, or whose `-c` is blank.
pub(super) fn refuse(args: &[OsString], task: &TaskArgs) -> Result<(), ParseExit> {
    let TaskArgs::Run(run) = task else { return Ok(()) };
    let (what, option) = match &run.shell {
        Some(line) if line.as_encoded_bytes().trim_ascii().is_empty() => ("the line of -c is empty", "-c"),
        None if run.command.is_empty() && args.last().is_some_and(|word| word == "--") => {
            ("no command follows --", "--")
        }
        _ => return Ok(()),
    };
    Err(ParseExit::Usage(format!(
        "{what}, perhaps because a variable is unset; give the command, or omit {option} to run the `command` of the \
         config file; try: rlock run --help"
    )))
}
