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

/// Renews each claim for `ttl`, or for its own ttl. Restores nothing. Exits with the highest code of any claim: 79 if it
/// no longer holds.
pub fn renew(settings: &Settings, claims: &Nest, ttl: Option<Duration>) -> anyhow::Result<Exit> {
    let mut client = Client::open(settings)?;
    let (acquired, mut worst) = Acquired::among(claims, "renew", &mut client)?;
    for claim in &acquired {
        let code = claim.renew(&mut client, ttl).or_else(|error| client.failed("renew", claim.key, error))?;
        worst = worst.max(code.number());
    }
    Ok(Exit::Code(worst))
}

impl Acquired<'_> {
    fn renew(&self, client: &mut Client<'_>, ttl: Option<Duration>) -> anyhow::Result<Code> {
        let Self { id, key, .. } = *self;
        let look = client.look(key)?;
        let renewal = self.entry(&look).map(|held| {
            let ttl_ms = ttl.map_or(held.ttl_ms, ms);
            Op::Renew(Renew { id, limit: held.limit, ttl_ms, process: false, number: None, record: String::new() })
        });
        let said = renewal.map(|renewal| client.obey(key, &renewal)).transpose()?;
        if matches!(said, Some(Said::Renew(Renewal::Renewed { .. }))) {
            self.gate.iter().for_each(Gate::touch);
            return Ok(Code::Ok);
        }
        // Without the log, the line is only less specific.
        let logs = client.store.history(slice::from_ref(key), MOST_ENTRIES, Boot::now() + timing::LONGEST_TRY);
        let why = match logs.iter().flatten().find_map(|log| log.revocation(id)) {
            None if said != Some(Said::Renew(Renewal::Condemned)) => {
                Detached::NotRenewed { store: &client.store.name() }
            }
            revocation => Detached::Condemned(revocation),
        };
        Ok(self.say(client, why, Code::Lost))
    }
}
