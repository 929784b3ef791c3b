//! Reports a store that cannot log. Its jobs would otherwise look healthy, whatever their runs do.

use super::client::RetryingClient;
use crate::clock::BootInstant;
use crate::exit::ExitKind;
use crate::report::job::JobView;

/// Says why the store cannot log, if it shows that.
pub(super) fn fault(client: &mut RetryingClient<'_>) -> Option<String> {
    if client.settings.options.log.entries == 0 {
        return None;
    }
    let deadline = BootInstant::now() + client.single_try.unwrap_or(client.settings.timeout);
    let why = client.store.log_fault(deadline)?;
    Some(format!("the store cannot log, so failures may go unnoticed: {why}"))
}

/// Returns the [`fault`] as a problem of all keys.
pub(super) fn row(client: &mut RetryingClient<'_>) -> Option<JobView> {
    Some(JobView::refused("*", ExitKind::Config.error(fault(client)?)))
}
