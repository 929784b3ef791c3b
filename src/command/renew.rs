//! `rlock renew`: extends the leases of claims that `acquire` printed.

use std::slice;
use std::time::Duration;

use super::acquired::Acquired;
use super::client::Client;
use crate::claim::{Op, Renew, Renewal, Said};
use crate::clock::{Boot, ms};
use crate::exit::{Code, Exit};
use crate::hold::gate::Gate;
use crate::log::MOST_ENTRIES;
use crate::nest::Nest;
use crate::report::Detached;
use crate::settings::Settings;
use crate::timing;

/// Renews each claim for `ttl`, or for its own ttl. Restores nothing: exits 79 at the first that no longer holds.
pub fn renew(settings: &Settings, claims: &Nest, ttl: Option<Duration>) -> anyhow::Result<Exit> {
    let mut client = Client::open(settings)?;
    for claim @ Acquired { id, key, .. } in Acquired::among(claims, &mut client)? {
        let look = client.look(key)?;
        let renewal = claim.entry(&look).map(|held| {
            let ttl_ms = ttl.map_or(held.ttl_ms, ms);
            Op::Renew(Renew { id, limit: held.limit, ttl_ms, process: false, number: None, record: String::new() })
        });
        let said = renewal.map(|renewal| client.obey(key, &renewal)).transpose()?;
        if matches!(said, Some(Said::Renew(Renewal::Renewed { .. }))) {
            claim.gate.iter().for_each(Gate::touch);
            continue;
        }
        // Without the log, the line is only less specific.
        let logs = client.store.history(slice::from_ref(key), MOST_ENTRIES, Boot::now() + timing::LONGEST_TRY);
        let why = match logs.iter().flatten().find_map(|log| log.revocation(id)) {
            None if said != Some(Said::Renew(Renewal::Condemned)) => {
                Detached::NotRenewed { store: &client.store.name() }
            }
            revocation => Detached::Condemned(revocation),
        };
        return Ok(claim.say(&client, why, Code::Lost).exit());
    }
    Ok(Code::Ok.exit())
}
