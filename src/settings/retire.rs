//! Resolves the options of `retire`.

use std::ffi::OsString;

use super::given::Given;
use crate::claim::metadata::LONGEST_METADATA;
use crate::exit::{Error, ExitKind};
use crate::history::jobs::JobSchedule;

/// The job and host that `retire` is limited to. Without any option, it retires the whole key.
#[derive(Clone, Debug, Default)]
pub struct RetireTarget {
    pub(crate) job: Option<String>,
    /// The value of `--host`. An empty string selects runs whose host is unknown.
    pub(crate) host: Option<String>,
    /// Whether the jobs stay expected, and only their present problems end.
    pub(crate) dismiss: bool,
}

impl RetireTarget {
    pub(super) fn parse(job: Option<&OsString>, host: Option<&OsString>, dismiss: bool) -> Result<Self, Error> {
        let job = text("--job", job)?;
        if job.as_deref() == Some("") {
            let why = "--job is empty, perhaps because a variable is unset; give a name, or @SCHEDULE";
            return Err(ExitKind::Usage.error(why));
        }
        Ok(Self { job, host: text("--host", host)?, dismiss })
    }

    pub(crate) fn is_whole_key(&self) -> bool {
        self.job.is_none() && self.host.is_none() && !self.dismiss
    }

    /// Whether `--job` is absent, or names this job.
    pub(crate) fn selects(&self, line: &JobSchedule) -> bool {
        self.job.as_ref().is_none_or(|job| job == line.name() || *job == line.label())
    }
}

fn text(option: &str, value: Option<&OsString>) -> Result<Option<String>, Error> {
    let Some(given) = value.map(|value| Given::from_cli(option, value)) else { return Ok(None) };
    given.check_length(LONGEST_METADATA)?;
    Ok(Some(given.utf8()?.into()))
}
