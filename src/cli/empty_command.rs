//! Refuses a `--` that no command follows. A variable may have been unset, so the config file must not stand in.

use std::ffi::OsString;

use super::{ParseExit, TaskArgs};

/// Fails if `task` is a run whose `args` end in a bare `--`.
pub(super) fn refuse(args: &[OsString], task: &TaskArgs) -> Result<(), ParseExit> {
    let lacks_command = matches!(task, TaskArgs::Run(run) if run.shell.is_none() && run.command.is_empty());
    if lacks_command && args.last().is_some_and(|word| word == "--") {
        return Err(ParseExit::Usage("no command follows --; add one, or omit --; try: rlock run --help".into()));
    }
    Ok(())
}
