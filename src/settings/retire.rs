//! Resolves the options of `retire`.

use std::ffi::OsString;

use super::given::Given;
use crate::claim::metadata::LONGEST_METADATA;
use crate::exit::{Error, ExitKind};
use crate::job::RetireTarget;

pub(super) fn target(job: Option<&OsString>, host: Option<&OsString>, dismiss: bool) -> Result<RetireTarget, Error> {
    let job = text("--job", job)?;
    if job.as_deref() == Some("") {
        let why = "--job is empty, perhaps because a variable is unset; give a name, or @SCHEDULE";
        return Err(ExitKind::Usage.error(why));
    }
    Ok(RetireTarget { job, host: text("--host", host)?, dismiss })
}

fn text(option: &str, value: Option<&OsString>) -> Result<Option<String>, Error> {
    let Some(given) = value.map(|value| Given::from_cli(option, value)) else { return Ok(None) };
    given.check_length(LONGEST_METADATA)?;
    Ok(Some(given.utf8()?.into()))
}
