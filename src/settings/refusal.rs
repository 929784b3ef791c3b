//! The mistakes for which `run`, `hold` and `acquire` take no lock. They log a failure, since cron may discard stderr.

use super::given::Given;
use super::slip::Slip;
use super::sources::Sources;
use super::{Command, RunSettings, table};
use crate::child::{pipes, shell_syntax};
use crate::exit::{Error, ExitKind, NOT_RUN};
use crate::job::Cause;
use crate::lock::inherited::ClaimList;
use crate::registry;
use crate::text::quoted;

#[derive(Clone, Debug)]
pub(crate) struct Refusal {
    pub(crate) cause: Cause,
    pub(crate) error: Error,
    /// What only stderr gets after the error, since it has the command's arguments or is about this host's file.
    private_end: String,
    /// Whether `private_end` has the arguments.
    quotes_line: bool,
}

impl Refusal {
    /// Finds a mistake in `run` or in the store's `url`. Fails instead if there is no store to log it in.
    pub(super) fn of(run: &RunSettings, url: Option<&Given<'_>>, sources: &Sources) -> Result<Option<Self>, Error> {
        let path = url.and_then(|url| registry::local_path(url.text.to_str()?));
        if let Some((path, slip)) = path.and_then(|path| Some((path, Slip::refused("store's path", path)?))) {
            let refusal = Self::new(Cause::UnusableName, slip.error());
            return if std::path::Path::new(path).exists() { Ok(Some(refusal)) } else { Err(refusal.error) };
        }
        let slip = Slip::in_run(run).find(Slip::is_refused);
        Ok(slip.map(|slip| Self::new(Cause::UnusableName, slip.error())).or_else(|| Self::of_line(run, sources)))
    }

    /// The error for stderr.
    pub(crate) fn in_full(&self) -> Error {
        self.error.code.error(format!("{}{}", self.error, self.private_end))
    }

    /// The mistake and its fix, for `doctor`.
    pub(crate) fn without_verdict(&self) -> String {
        self.in_full().text.trim_start_matches(NOT_RUN).into()
    }

    /// The error for a dry run, which shows no argument of the command.
    pub(crate) fn without_arguments(&self) -> Error {
        if self.quotes_line { self.error.clone() } else { self.in_full() }
    }

    fn new(cause: Cause, error: Error) -> Self {
        Self { cause, error, private_end: String::new(), quotes_line: false }
    }

    /// Finds a mistake in the shell line of `run`.
    pub(super) fn of_line(run: &RunSettings, sources: &Sources) -> Option<Self> {
        let Some(Command::Shell(line)) = &run.command else { return None };
        if line.as_encoded_bytes().trim_ascii().is_empty() {
            let why = "not run: the shell command of -c is empty; set its variable, or write a command";
            return Some(Self::new(Cause::EmptyLine, ExitKind::Usage.error(why)));
        }
        if run.shell.is_some() {
            return None;
        }

        let place = sources.command().and(sources.place(table::COMMAND));
        if let Err(error) = shell_syntax::check(line) {
            let in_table = place.map(|place| format!("; for the `command` at {place}, write shell = \"bash\""));
            return Some(Self { private_end: in_table.unwrap_or_default(), ..Self::new(Cause::BashSyntax, error) });
        }
        let line = line.to_string_lossy();
        (run.once.is_some() && pipes::has_unchecked_pipe(&line)).then(|| Self {
            cause: Cause::UncheckedPipe,
            error: ExitKind::Usage.error(
                "not run: the command has a pipe, so a failure could count as done; pass --shell sh to allow that, or \
                 set pipefail",
            ),
            quotes_line: place.is_none(),
            private_end: place.map_or_else(|| with_pipefail(&line), |place| with_pipefail_in_table(&place)),
        })
    }
}

/// The options that run `line` with pipefail, as the end of a message.
fn with_pipefail(line: &str) -> String {
    // An enclosing run may store stderr. These characters may mark a password, and a crontab needs `\%`.
    let is_private = !ClaimList::inherited().0.is_empty() || line.contains(['=', '@', '%']);
    let shell = if shell_syntax::has_pipefail() { "" } else { "--shell bash " };
    let line = if is_private { "YOUR COMMAND" } else { line.trim_end() };
    format!(": {shell}-c {}", quoted(&format!("set -o pipefail; {line}")))
}

/// The same for the `command` at this `place` in the config file, which no message quotes.
fn with_pipefail_in_table(place: &str) -> String {
    let shell = if shell_syntax::has_pipefail() { "" } else { ", and add shell = \"bash\"" };
    format!(": begin the `command` at {place} with `set -o pipefail;`{shell}")
}
