//! Recognises a hot standby, which never frees its key for a freeze.

use crate::claim::Entry;
use crate::job::{Configured, Health, LogEntry, LogEvent};
use crate::key::Key;
use crate::report::job::RECENT_ENTRIES;
use crate::subcommand::client::RetryingClient;

/// Whether `held` is probably the run of a standby. A job may have the same options, but its successes show that it
/// ends. If the log cannot be read, the options decide.
pub(super) fn is_standby(client: &mut RetryingClient<'_>, key: &Key, held: &Entry) -> bool {
    if !held.process || !held.owner().has_options_of_standby() {
        return false;
    }
    let Ok(log) = client.history(key, RECENT_ENTRIES) else { return true };
    let grant = LogEntry { at_ms: held.since_ms, ..LogEntry::about(LogEvent::Acquired, held) };
    !Health::new(&log, Vec::new(), false, &Configured::default()).is_like_a_success(&grant)
}
