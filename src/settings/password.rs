//! Resolves `--password-file` and `--password-command`, and checks the file at startup. The store uses either at every
//! login.

use std::ffi::OsString;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::given::Given;
use super::sources::Sources;
use super::table;
use crate::cli::Global;
use crate::exit::{Error, ExitKind};
use crate::file::{HUNG, LoadError, open_regular, read_within, unreadable_password};
use crate::registry::Url;
use crate::text::short;

/// The maximum length of `--password-command` in bytes. A longer script belongs in a file.
const LONGEST_COMMAND: usize = 8 << 10;

/// Where the password comes from, if not from the URL.
pub(super) enum Password {
    None,
    File(PathBuf),
    Command(OsString),
    /// The config file's password is for another store, and is not sent. `hint` explains that if the login fails.
    NotApplied {
        hint: String,
    },
}

/// Decides where the password for `url` comes from. `given_url` is the setting that supplied `url`.
pub(super) fn resolve(
    global: &Global,
    url: &Url,
    given_url: Option<&Given<'_>>,
    sources: &Sources,
) -> Result<Password, Error> {
    let file = sources.get(table::PASSWORD_FILE, global.password_file.as_ref());
    let command = sources.get(table::PASSWORD_COMMAND, global.password_command.as_ref());
    let (given, is_command) = match (file, command) {
        (None, None) => return Ok(Password::None),
        (Some(file), Some(command)) if file.is_from_cli() == command.is_from_cli() => {
            return Err(command.error(&format!("and {} are mutually exclusive; keep one", file.name)));
        }
        (_, Some(command)) if command.is_from_cli() => (command, true),
        (Some(file), _) => (file, false),
        (None, Some(command)) => (command, true),
    };
    let name = &given.name;
    if let Some(Given { name: source, .. }) = given_url
        && given.is_from_cli()
        && url.has_password()
    {
        let why = format!("would not be used: {source} has a password; remove it from the URL, or drop {name}");
        return Err(given.error(&why));
    }
    // The config file's password is sent only to the server and user in the file's own `url`, wherever `url` came from.
    if given.is_from_cli() || sources.own_url().is_some_and(|own| has_same_login(&own, url)) {
        return if is_command { line(&given).map(Password::Command) } else { given.input_path().map(Password::File) };
    }
    if given_url.is_none() || url.has_password() {
        return Ok(Password::None);
    }
    let option = if is_command { "--password-command" } else { "--password-file" };
    let hint = format!("{name} applies only to the `url` in that file: name this server there, or pass {option}");
    Ok(Password::NotApplied { hint })
}

/// Whether both URLs have the same servers and user.
fn has_same_login(one: &Url, other: &Url) -> bool {
    one.login().is_some() && one.login() == other.login()
}

fn line(given: &Given<'_>) -> Result<OsString, Error> {
    given.check_length(LONGEST_COMMAND)?;
    let bytes = given.text.as_encoded_bytes();
    if bytes.trim_ascii().is_empty() || bytes.contains(&0) {
        return Err(given.error("is empty or has a NUL; pass a shell command that prints the password"));
    }
    Ok(given.text.into())
}

/// Rejects an unreadable or empty file (78), and returns a warning if the file is world-readable. `source` is the
/// place in the config file that names it.
pub(super) fn check(path: &Path, source: Option<String>, limit: Duration) -> Result<Option<String>, Error> {
    let owned = path.to_owned();
    read_within(limit, move || check_file(&owned, source.as_deref())).ok_or_else(|| {
        ExitKind::Config.error(format!(
            "cannot read the password file {} within {}; {HUNG}",
            path.display(),
            short(limit)
        ))
    })?
}

fn check_file(path: &Path, source: Option<&str>) -> Result<Option<String>, Error> {
    let file = format!("the password file {}", path.display());
    let hint = if path.is_relative() { ", whose path counts from the current directory" } else { "" };
    let unreadable = |error| match source {
        Some(source) => LoadError::unreadable(&file, &error, &format!("correct {source}{hint}")),
        None => unreadable_password(path, &error),
    };
    let metadata = open_regular(path).and_then(|file| file.metadata()).map_err(unreadable)?;
    let mode = metadata.mode() & 0o7777;
    if metadata.len() == 0 {
        let advice = "write the password into it, or name another with --password-file";
        return Err(ExitKind::Config.error(format!("{file} is empty; {advice}")));
    }
    let is_searchable = |dir: &Path| dir.metadata().is_ok_and(|metadata| metadata.mode() & 0o001 != 0);
    let is_public = mode & 0o004 != 0 && path.canonicalize().is_ok_and(|p| p.ancestors().skip(1).all(is_searchable));
    let advice = "restrict it to the users who need it";
    Ok(is_public.then(|| format!("{file} can be read by every user of this host (mode {mode:o}); {advice}")))
}
