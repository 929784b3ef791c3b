//! Asks the primary whether it would refuse a run's write, or never confirm it. Any role may ask.

use postgres_protocol::escape::escape_literal;

use super::client::Client;
use super::standbys;
use crate::clock::BootInstant;

const READ_ONLY: &str = "default_transaction_read_only";
const SETTINGS: &str =
    "SELECT current_setting('transaction_read_only')::bool, current_setting('synchronous_standby_names')";

/// Says why the server that has answered the last read would not commit a write.
pub(super) fn find(client: &mut Client, deadline: BootInstant) -> Option<String> {
    let settings = client.survey(SETTINGS, deadline).ok()?.pop()?;
    let why = if settings.text(0) == "t" && is_read_only_for_runs(client, deadline) {
        "is read-only (default_transaction_read_only); on a hosted server, the disk is probably full"
    } else if lacks_standby(client, settings.text(1), deadline) {
        "has lost its synchronous standby, so every commit hangs; start it, or empty synchronous_standby_names"
    } else {
        return None;
    };
    Some(format!("{} {why}", client.url))
}

/// Whether the setting that makes this session read-only applies to runs too. If the server does not tell, it does.
///
/// It does if it is the server's or the database's, or that of a role that may take locks. A monitoring role's own
/// setting does not, nor does one in the URL. Either hides the database's, so that is looked up.
fn is_read_only_for_runs(client: &mut Client, deadline: BootInstant) -> bool {
    let claims = escape_literal(&format!("{}.rlock_claims", client.url.schema));
    let is_in_url = client.url.server_options.as_ref().is_some_and(|options| options.contains(READ_ONLY));
    let stored_for = |role: &str| {
        format!(
            "(SELECT split_part(one, '=', 2)::bool FROM pg_db_role_setting, unnest(setconfig) one \
              WHERE setrole = {role} AND split_part(one, '=', 1) = '{READ_ONLY}' \
                AND setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database())) \
              ORDER BY setdatabase DESC LIMIT 1)"
        )
    };
    let [own, of_all] = ["quote_ident(session_user)::regrole", "0"].map(stored_for);
    let query = format!(
        "SELECT NOT {is_in_url} AND ({own} IS NULL OR has_table_privilege({claims}, 'INSERT')) \
           OR coalesce({of_all}, false)"
    );
    client.ask(&query, deadline).ok().flatten().unwrap_or(true)
}

/// Whether too few of the standbys in `setting` are connected. False if the role may not see them.
fn lacks_standby(client: &mut Client, setting: &str, deadline: BootInstant) -> bool {
    if setting.is_empty() {
        return false;
    }
    let Ok(rows) = client.survey(standbys::RECEIVERS, deadline) else { return false };
    let connected: Vec<_> = rows.iter().map(|row| row.text(0).to_owned()).collect();
    !standbys::suffice(setting, &connected)
}
