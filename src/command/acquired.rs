//! Which claims of a word `renew` and `release` may touch.

use super::client::Client;
use crate::claim::{ClaimId, Entry};
use crate::exit::Code;
use crate::hold::gate::{Charter, Gate};
use crate::key::Key;
use crate::nest::Nest;
use crate::report::{Detached, Notice, Who};
use crate::store::Look;
use crate::stores;

/// A claim that `acquire` made, and what this host knows of it.
pub(super) struct Acquired<'a> {
    pub(super) id: ClaimId,
    pub(super) key: &'a Key,
    /// `None` on another host, user or container.
    pub(super) gate: Option<Gate>,
    /// `None` also if an earlier release closed the gate.
    pub(super) charter: Option<Charter>,
}

impl<'a> Acquired<'a> {
    /// Skips the claims of runs, which `RLOCK_CLAIM` names too. Fails with 64 if there are no others or a key is wrong,
    /// and with 78 if a claim is in another store.
    pub(super) fn among(claims: &'a Nest, client: &mut Client<'_>) -> anyhow::Result<Vec<Self>> {
        let refuse = |key: &Key, why: Detached<'_>, code: Code| {
            Err(code.error(Notice::Claim(key.as_str(), why).to_string()).into())
        };
        let mut acquired = Vec::new();
        for &(id, ref key) in &claims.0 {
            stores::check_detached(client.store.as_ref())?;
            let (gate, look) = (Gate::find(id), client.look(key)?);
            let claim = Self { id, key, charter: gate.as_ref().and_then(Gate::charter), gate };
            match (claim.entry(&look), &claim.charter) {
                (Some(held), _) if !Who::from_members(&held.record).acquired => {}
                (_, Some(Charter { acquired: false, .. })) => {}
                (None, Some(charter)) if charter.key != key.as_str() => {
                    return refuse(key, Detached::OtherKey, Code::Usage);
                }
                (None, Some(Charter { store, .. })) if *store != client.store.name() => {
                    return refuse(key, Detached::OtherStore { store }, Code::Config);
                }
                _ => acquired.push(claim),
            }
        }
        match claims.0.last() {
            Some((_, key)) if acquired.is_empty() => refuse(key, Detached::OwnedByRun, Code::Usage),
            _ => Ok(acquired),
        }
    }

    /// The claim's entry, if it holds.
    pub(super) fn entry<'b>(&self, look: &'b Look) -> Option<&'b Entry> {
        look.holders.iter().find(|holder| holder.id == self.id)
    }

    /// Says `what` about the claim and returns `code`.
    pub(super) fn say(&self, client: &Client<'_>, what: Detached<'_>, code: Code) -> Code {
        client.voice.say(&Notice::Claim(self.key.as_str(), what));
        code
    }
}
