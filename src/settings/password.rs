//! Whether a password file can be used, and who else can read it.

use std::fs::File;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use crate::exit::{Code, Error};

/// Refuses a file that cannot be read; what to warn of where everybody can read it.
pub(super) fn check(path: &Path) -> Result<Option<String>, Error> {
    let readable = path.metadata().and_then(|about| {
        if !about.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        File::open(path)?;
        Ok(about)
    });
    let about = readable.map_err(|error| {
        Code::Config
            .error(format!("cannot read the password file {}: {error}; correct --password-file", path.display()))
    })?;
    if about.len() == 0 {
        return Err(Code::Config.error(format!(
            "the password file {} is empty; write the password into it, or name another with --password-file",
            path.display()
        )));
    }
    let mode = about.permissions().mode() & 0o7777;
    Ok((mode & 0o004 != 0 && is_open(path)).then(|| {
        format!(
            "the password file {} can be read by every user of this host (mode {mode:o}); let only those read it who \
             need it",
            path.display()
        )
    }))
}

/// Whether everybody may go through each of the directories on the way.
fn is_open(path: &Path) -> bool {
    let may_pass = |dir: &Path| dir.metadata().is_ok_and(|about| about.permissions().mode() & 0o001 != 0);
    path.canonicalize().is_ok_and(|path| path.ancestors().skip(1).all(may_pass))
}
