//! Finds out whether a job's command is in a config file. Only the job's runs show that, since the monitor may have
//! another file, and a crontab line may replace the command.

use super::Health;
use crate::job::once::OnceRecord;
use crate::job::once::job::StoredId;
use crate::job::{DeclaredRun, Job, JobSchedule};

impl Health<'_> {
    /// The job's failed run or else its last run, if that took its command from the config file. A manual run says
    /// nothing about the job's command.
    pub(crate) fn declared(&self, line: &JobSchedule) -> Option<DeclaredRun> {
        let last = self.job(line).and_then(Job::declared).cloned();
        let Some(failure) = self.failure_of(line).filter(|run| run.line().matches(line)) else { return last };
        // A step is repeated with its pipeline.
        let failed = failure.owner().filter(|_| !failure.is_step())?;
        // The command may have moved into the file since the failure.
        DeclaredRun::of(&failed).or(last.filter(|last| last.args == failed.args))
    }

    /// The same for the job that `record` belongs to. `None` unless exactly one job has its periods or its command.
    pub(crate) fn declared_by(&self, record: &OnceRecord) -> Option<DeclaredRun> {
        let StoredId { id, name, .. } = StoredId::parse(&record.id);
        let note = record.job.as_ref()?;
        let mut owners = self.jobs().filter(|(line, job)| {
            let has_period = job.once_per().is_some_and(|once_per| once_per.named(id).is_some());
            line.name_of_ids() == name && (has_period || job.args() == Some(note.line_checksum().into()))
        });
        let (Some((_, job)), None) = (owners.next(), owners.next()) else { return None };
        job.declared().filter(|run| run.keys.count() == note.key_count.max(1)).cloned()
    }

    /// The command that this host's config file has for a job without any run.
    pub(crate) fn declared_here(&self) -> Option<DeclaredRun> {
        Some(DeclaredRun { declaration: self.configured.declaration.clone()?, ..DeclaredRun::default() })
    }
}
