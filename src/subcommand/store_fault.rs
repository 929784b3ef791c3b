//! Reports a store that would refuse a run's writes. Its jobs would otherwise look healthy, whatever their runs do.

use super::client::RetryingClient;
use crate::clock::BootInstant;
use crate::exit::ExitKind;
use crate::key::Key;
use crate::report::job::JobView;
use crate::store::WriteFault;

/// Says what is wrong with the store, if it shows that. `key` is any key that this login may read.
pub(super) fn describe(client: &mut RetryingClient<'_>, key: Option<&Key>) -> Option<String> {
    let deadline = BootInstant::now() + client.single_try.unwrap_or(client.settings.timeout);
    match client.store.write_fault(key, deadline)? {
        WriteFault::Refuses(why) => {
            Some(format!("the store refuses writes, so runs can fail, and it cannot log: {why}"))
        }
        WriteFault::CannotLog(_) if client.settings.options.log.entries == 0 => None,
        WriteFault::CannotLog(why) => Some(format!("the store cannot log, so failures may go unnoticed: {why}")),
    }
}

/// Returns the fault of the store of these `jobs`, as a problem of all keys.
pub(super) fn row(client: &mut RetryingClient<'_>, jobs: &[JobView]) -> Option<JobView> {
    let key = jobs.iter().filter(|job| job.gauges.has_log).find_map(|job| Key::parse(&job.key).ok());
    Some(JobView::refused("*", ExitKind::Config.error(describe(client, key.as_ref())?)))
}
