//! `rlock retire`: notes in a key's log that its job is no longer expected to run.

use super::client::Client;
use super::jobs;
use crate::claim::Op;
use crate::exit::{Exit, ExitKind};
use crate::history::LogEntry;
use crate::key::Key;
use crate::report::{Notice, Owner, ticked};
use crate::run::new_claim_id;
use crate::settings::Settings;
use crate::store::OpRequest;

/// Tries all keys. Exits 1 if one of them is no job, or stays one.
pub(crate) fn retire(settings: &Settings, keys: &[Key]) -> anyhow::Result<Exit> {
    let mut client = Client::open(settings)?;
    jobs::require_log(&client)?;
    let mut code = ExitKind::Ok;
    for key in keys {
        let refusal = if settings.expected.contains_key(key) {
            Some("the config file expects this job; first remove the job's table from that file")
        } else {
            retire_one(&mut client, key)?
        };
        if let Some(why) = refusal {
            client.logger.log(&Notice::Warning(&format!("{} is not retired: {why}", ticked(key.as_str()))));
            code = ExitKind::No;
        }
    }
    Ok(code.exit())
}

/// Returns why the job is not retired, if so.
fn retire_one(client: &mut Client<'_>, key: &Key) -> anyhow::Result<Option<&'static str>> {
    if client.history(key, 0)?.totals.count() == 0 {
        return Ok(Some("no run is on record; give a key as `rlock status` shows it"));
    }
    // The release of an unused claim carries the note, and changes nothing else.
    let id = new_claim_id()?;
    let note = LogEntry::retirement(id, Owner::this_process(None).to_members());
    let release = Op::Drop { id, ttl_ms: 0 };
    client.request(|store, deadline| store.apply(OpRequest::of_owner(key, &release, Some(&note)), deadline).result)?;
    // A store writes its log with best effort.
    let is_retired = client.history(key, 0)?.totals.expected.retired;
    Ok((!is_retired).then_some("it has just run again, or this user cannot write its log"))
}
