//! Describes a run whose command comes from the config file, so that a monitor on any host can say how to repeat it.

use std::path;

use super::file::File;
use super::table::{FOR_PASSWORD, FOR_TLS};
use crate::claim::Declaration;
use crate::cli::{Global, RunArgs};
use crate::job::{SCHEDULING_OPTIONS, UNFIT_FOR_RETRY};
use crate::suggestion;

/// The options that decide how a command runs, or whether it succeeds.
const DECISIVE_OPTIONS: [&str; 9] = [
    "exclusive",
    "hold-tree",
    "leave-running",
    "max-runtime",
    "on-lost",
    "permits",
    "shell",
    "success-codes",
    "supersede",
];

/// Describes a run that has these options. `None` if no message could name the `file`.
pub(super) fn of_run(global: &Global, args: &RunArgs, file: &File) -> Option<Declaration> {
    let is_given = |name: &str| global.given.iter().any(|given| given == name);
    // The advice on a job unsets these settings itself.
    let unsets_more = args.lock.unset.iter().any(|name| !UNFIT_FOR_RETRY.contains(&name.as_str()));
    let for_login = FOR_PASSWORD.iter().chain(FOR_TLS).map(|setting| setting.name());
    let options = for_login.chain(DECISIVE_OPTIONS).chain(SCHEDULING_OPTIONS).filter(|name| is_given(name));
    Some(Declaration {
        url: global.url.as_ref().and_then(|_| suggestion::url()),
        own_options: options.chain(unsets_more.then_some("unset")).map(Into::into).collect(),
        ..without_run(file)?
    })
}

/// Describes a command in `file` that has never run. Only this process shows how to reach its store.
pub(super) fn without_run(file: &File) -> Option<Declaration> {
    let config = path::absolute(file.path()).ok()?.into_os_string().into_string().ok()?;
    Some(Declaration { config, url: suggestion::url(), own_options: Vec::new() })
}
