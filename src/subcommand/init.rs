//! `rlock init`: creates PostgreSQL's tables. Runs never do, since they could get ahead of a restore.

use super::client::RetryingClient;
use crate::exit::{Exit, ExitKind};
use crate::report::Notice;
use crate::settings::Settings;

/// Creates the store's tables if it needs some and lacks them.
pub(crate) fn init(settings: &Settings) -> anyhow::Result<Exit> {
    let mut client = RetryingClient::open(settings)?;
    let were_missing = client.request(|store, deadline| store.create_tables(deadline))?;
    if were_missing && settings.output.quiet == 0 {
        client.logger.log(&Notice::Warning(&format!("created the tables in {}", client.store.name())));
    }
    client.note_default_store();
    Ok(ExitKind::Ok.exit())
}
