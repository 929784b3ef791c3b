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
}

impl<'a> Acquired<'a> {
    /// Returns the claims, and the highest exit code of those that it has reported and left out: they cannot be looked
    /// at, or are in another store (78). Skips the claims of runs, which `RLOCK_CLAIM` names too. Fails with 64 if there
    /// are no others or a key is wrong.
    pub(super) fn among(
        claims: &'a Nest,
        subcommand: &str,
        client: &mut Client<'_>,
    ) -> anyhow::Result<(Vec<Self>, u8)> {
        let refuse =
            |key: &Key, why: Detached<'_>| Err(Code::Usage.error(Notice::Claim(key.as_str(), why).to_string()).into());
        let mut acquired = Vec::new();
        let mut worst = Code::Ok.number();
        for &(id, ref key) in &claims.0 {
            stores::check_detached(client.store.as_ref())?;
            let claim = Self { id, key, gate: Gate::find(id) };
            let charter = claim.charter();
            if charter.as_ref().is_some_and(|charter| !charter.acquired) {
                continue;
            }
            let look = match client.look(key) {
                Ok(look) => look,
                Err(error) => {
                    worst = worst.max(client.failed(subcommand, key, error)?.number());
                    continue;
                }
            };
            match (claim.entry(&look), &charter) {
                (Some(held), _) if !Who::from_members(&held.record).acquired => {}
                (None, Some(charter)) if charter.key != key.as_str() => return refuse(key, Detached::OtherKey),
                (None, Some(Charter { store, .. })) if *store != client.store.name() => {
                    worst = worst.max(claim.say(client, Detached::OtherStore { store }, Code::Config).number());
                }
                _ => acquired.push(claim),
            }
        }
        match claims.0.last() {
            Some((_, key)) if acquired.is_empty() && worst == Code::Ok.number() => refuse(key, Detached::OwnedByRun),
            _ => Ok((acquired, worst)),
        }
    }

    /// `None` without a gate, or once the store has answered a release on this host.
    pub(super) fn charter(&self) -> Option<Charter> {
        self.gate.as_ref().and_then(Gate::kept_charter)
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
