//! Resolves `--job` and `--host` of `retire`.

use std::ffi::OsString;

use super::given::Given;
use crate::claim::metadata::LONGEST_RECORD;
use crate::cli::{MonitorArgs, TaskArgs};
use crate::exit::{Error, ExitKind};

/// The job and host that `retire` is limited to. With neither, it retires the whole key.
#[derive(Clone, Debug, Default)]
pub(crate) struct RetireTarget {
    pub(crate) job: Option<String>,
    /// The value of `--host`. An empty string selects runs whose host is unknown.
    pub(crate) host: Option<String>,
}

impl RetireTarget {
    pub(super) fn of(task: &TaskArgs) -> Result<Self, Error> {
        let TaskArgs::Monitor(MonitorArgs::Retire { job, host, .. }) = task else { return Ok(Self::default()) };
        let job = text("--job", job.as_ref())?;
        if job.as_deref() == Some("") {
            let why = "--job is empty, perhaps because a variable is unset; give a name, or @SCHEDULE";
            return Err(ExitKind::Usage.error(why));
        }
        Ok(Self { job, host: text("--host", host.as_ref())? })
    }

    pub(crate) fn is_whole_key(&self) -> bool {
        self.job.is_none() && self.host.is_none()
    }
}

fn text(option: &str, value: Option<&OsString>) -> Result<Option<String>, Error> {
    let Some(given) = value.map(|value| Given::from_cli(option, value)) else { return Ok(None) };
    given.check_length(LONGEST_RECORD)?;
    Ok(Some(given.utf8()?.into()))
}
