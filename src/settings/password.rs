//! Checks the password file at startup. The store reads it again on every connect.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use crate::exit::{Error, ExitKind};
use crate::file::{HUNG, open_regular, read_within, unreadable_password};
use crate::text::short;

/// Rejects an unreadable or empty file (78), and returns a warning if the file is world-readable.
pub(super) fn check(path: &Path, limit: Duration) -> Result<Option<String>, Error> {
    let owned = path.to_owned();
    read_within(limit, move || check_file(&owned)).ok_or_else(|| {
        ExitKind::Config.error(format!(
            "cannot read the password file {} within {}; {HUNG}",
            path.display(),
            short(limit)
        ))
    })?
}

fn check_file(path: &Path) -> Result<Option<String>, Error> {
    let unreadable = |error| ExitKind::Config.error(unreadable_password(path, &error) + "; correct --password-file");
    let metadata = open_regular(path).and_then(|file| file.metadata()).map_err(unreadable)?;
    let file = format!("the password file {}", path.display());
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
