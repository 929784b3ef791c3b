//! The command of a run, from the command line or from the key's table. Its arguments may be secret, so no text here
//! has them.

use std::ffi::OsString;
use std::fmt;
use std::path::Path;

use super::DEFAULT_PATH;
use super::file::File;
use super::sources::Sources;
use super::table::COMMAND;
use super::{RunSettings, jobs};
use crate::child::shell_line;
use crate::cli::RunArgs;
use crate::exit::{Error, ExitKind};
use crate::text::{is_plain_path, shown};

/// The most characters of a key that an error shows.
const MOST_SHOWN: usize = 120;

/// The command to run.
#[derive(Clone, PartialEq, Eq)]
pub enum Command {
    /// A line for the shell.
    Shell(OsString),
    /// A program and its arguments, at least one.
    Argv(Vec<OsString>),
    /// For `hold`: the processes that have this descriptor.
    Descriptor(i32),
}

impl Command {
    /// The program, and an ellipsis in place of the rest. A first word that may be more than a program is left out too.
    pub(super) fn without_arguments(&self) -> String {
        let (program, is_all) = match self {
            Self::Shell(line) => {
                let program = shell_line::program_in(line);
                (program, program.is_some_and(|program| line == program))
            }
            Self::Argv(words) => (words.first().and_then(|word| word.to_str()), words.len() == 1),
            Self::Descriptor(fd) => return format!("descriptor {fd}"),
        };
        match program.filter(|program| is_plain_path(program)) {
            Some(program) if is_all => program.into(),
            Some(program) => format!("{program} …"),
            None => "…".into(),
        }
    }
}

impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.without_arguments())
    }
}

/// The command on the command line, or else that of the tables. It has no words if there is neither.
pub(super) fn resolve(args: &RunArgs, sources: &Sources) -> Command {
    match (&args.shell, sources.command()) {
        (Some(line), _) => Command::Shell(line.clone()),
        (None, Some(declared)) if args.command.is_empty() => declared.clone(),
        (None, _) => Command::Argv(args.command.clone()),
    }
}

/// Fails if `run` has no command. The error says why a command in the `file` does not count.
pub(super) fn require(args: &RunArgs, run: &RunSettings, file: &File) -> Result<(), Error> {
    if !run.command_line().is_empty() {
        return Ok(());
    }
    let place_of = |key| {
        let sources = jobs::of_plain_run(file, Some(key));
        sources.command().and(sources.place(COMMAND))
    };
    let Some(place) = run.keys.iter().find_map(place_of) else {
        let key = shown(run.keys[0].as_str(), MOST_SHOWN);
        let path = file.existing_path().unwrap_or(Path::new(DEFAULT_PATH)).display();
        return Err(ExitKind::Usage.error(format!(
            "the command is missing; pass it after --, or set `command` under [keys.\"{key}\"] in {path}; try: rlock \
             run --help"
        )));
    };
    let who = if args.lock.unset.iter().any(|name| name == COMMAND.name()) {
        "--unset"
    } else if args.lock.shared {
        "a shared run"
    } else {
        "a nested run on the same key"
    };
    Err(ExitKind::Usage
        .error(format!("the command is missing, since {who} ignores the one at {place}; pass it after --")))
}
