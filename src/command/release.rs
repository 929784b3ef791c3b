//! `rlock release`: drops claims that `acquire` printed, once no run has them adopted.

mod lapse;

use std::time::Duration;

use self::lapse::{Lapse, lapse};
use super::acquired::Acquired;
use super::client::Client;
use crate::claim::{Answer, Ask, Condemnation, Entry, Limit, Op, Said};
use crate::clock::{Boot, ms};
use crate::exit::{Code, Exit};
use crate::hold::gate::Gate;
use crate::log::{History, LogEntry, LogEvent, MOST_ENTRIES, RunResult};
use crate::nest::{self, Nest};
use crate::report::{Detached, Who};
use crate::settings::Settings;
use crate::store::{Aftermath, Look};
use crate::timing;

/// Releases in reverse order. Exits with the highest code of any claim: 79 if another got the key after it expired.
pub fn release(settings: &Settings, claims: &Nest) -> anyhow::Result<Exit> {
    let mut client = Client::open(settings)?;
    let mut acquired = Acquired::among(claims, &mut client)?;
    acquired.reverse();
    let runs = nest::enclosing_runs();
    if let Some(claim) = acquired.iter().find(|claim| runs.iter().any(|run| Gate::is_used_by(claim.id, *run))) {
        return Ok(claim.say(&client, Detached::InsideAdopter, Code::Usage).exit());
    }
    outwait_adopters(&mut client, &acquired)?;
    let codes = acquired.iter().map(|claim| Ok(claim.release(&mut client)?.number()));
    Ok(Exit::Code(codes.collect::<anyhow::Result<Vec<_>>>()?.into_iter().max().unwrap_or_default()))
}

/// Closes the gates. Until that succeeds the adopters renew their claims themselves.
fn outwait_adopters(client: &mut Client<'_>, claims: &[Acquired<'_>]) -> anyhow::Result<()> {
    let gates: Vec<&Gate> = claims.iter().filter_map(|claim| claim.gate.as_ref()).collect();
    let mut say_at = Some(Boot::now() + Duration::from_secs(1));
    while !Gate::close_all(&gates) {
        if say_at.take_if(|at| Boot::now() >= *at).is_some() {
            claims[0].say(client, Detached::Waiting, Code::Ok);
        }
        client.sleep(timing::LINGER)?;
    }
    Ok(())
}

/// Whether a claim with `limit` could hold beside the present holders.
fn has_room(look: &Look, limit: Limit) -> bool {
    let strictest = look.holders.iter().map(|holder| holder.limit).fold(limit, Limit::stricter);
    look.foreign.is_none() && strictest.allows(look.holders.len() + 1)
}

impl Acquired<'_> {
    fn release(&self, client: &mut Client<'_>) -> anyhow::Result<Code> {
        let look = client.look(self.key)?;
        let Some(held @ &Entry { id, .. }) = self.entry(&look) else { return self.not_held(client, &look) };
        let op = match &self.gate {
            Some(_) => Some(Op::Drop { id, ttl_ms: 0 }),
            // Without the gate an adopter could start at any moment. A condemnation drops the claim only if none has.
            None => (!held.process).then_some(Op::Condemn { id, ttl_ms: 0 }),
        };
        let (result, held_ms) = (Some(RunResult::Released), Some(look.now_ms.saturating_sub(held.since_ms)));
        let note =
            LogEntry { result, held_ms, outcome: Some("released".into()), ..LogEntry::about(LogEvent::Finished, held) };
        Ok(match op.map(|op| client.obey_noted(self.key, &op, &note)).transpose()? {
            None | Some(Said::Condemn(Condemnation::Marked { .. })) => {
                let (who, left_ms) = (&Who::from_members(&held.record), held.until_ms.saturating_sub(look.now_ms));
                self.say(client, Detached::AdoptedElsewhere { who, left_ms }, Code::Busy)
            }
            Some(_) => Code::Ok,
        })
    }

    /// Tells a claim that was released before from one that expired, and finds out whether anyone got the key since.
    fn not_held(&self, client: &mut Client<'_>, look: &Look) -> anyhow::Result<Code> {
        if self.gate.is_some() && self.charter.is_none() {
            return Ok(Code::Ok);
        }
        let log = match client.history(self.key, MOST_ENTRIES) {
            Err(error) if matches!(Code::of(&error), Code::Refused | Code::Config) => History::default(),
            log => log?,
        };
        let has_newer_token = self.charter.as_ref().is_some_and(|charter| look.number > charter.number);
        let grant = self.charter.as_ref().map(|charter| (charter.limit, charter.number));
        let retraced = client.request(|store, by| store.retrace(self.key, self.id, grant, by))?;
        let was_overtaken = match (retraced, lapse(&log, self.id, grant.map(|(limit, _)| limit))) {
            (Some(Aftermath::Released), _) => return Ok(Code::Ok),
            (Some(Aftermath::Expired { was_overtaken }), _) => was_overtaken,
            (_, Lapse::Expired { limit, was_overtaken }) => was_overtaken || has_newer_token || !has_room(look, limit),
            (Some(Aftermath::Untraced), _) if !look.is_free() => false,
            (_, Lapse::Unknown) if !look.is_free() && !self.has_tombstone(client)? => true,
            (_, Lapse::Unknown | Lapse::Released) => return Ok(Code::Ok),
        };
        let revocation = log.revocation(self.id);
        let (what, code) = if was_overtaken {
            (Detached::Overtaken(look, revocation), Code::Lost)
        } else if retraced == Some(Aftermath::Untraced) {
            (Detached::Untraced, Code::Lost)
        } else {
            (Detached::Expired(revocation), Code::Ok)
        };
        self.log_late_release(client, &log, code);
        Ok(self.say(client, what, code))
    }

    /// Lets the next release know of this one, wherever it runs. Best effort.
    fn log_late_release(&self, client: &mut Client<'_>, log: &History, code: Code) {
        let last = log.entries.iter().rfind(|entry| entry.id == Some(self.id));
        let LogEntry { limit, token, held_ms, record, .. } = last.cloned().unwrap_or_default();
        let (id, held_ms) = (Some(self.id), held_ms.or(Some(0)));
        let note = LogEntry { id, limit, token, held_ms, record, ..LogEntry::finished(Code::Lost, code.number()) };
        let op = Op::Drop { id: self.id, ttl_ms: ms(timing::LEAST_TTL) };
        let _ = client.store.obey_noted(self.key, &op, Some(&note), Boot::now() + timing::LONGEST_TRY);
    }

    /// Only an ask reveals a tombstone. This one does not queue, and leaves a tombstone of its own.
    fn has_tombstone(&self, client: &mut Client<'_>) -> anyhow::Result<bool> {
        let (id, ttl_ms) = (self.id, ms(timing::LEAST_TTL));
        let ask = Ask { id, limit: Limit::EXCLUSIVE, ttl_ms, process: false, wait: false, record: String::new() };
        let said = client.obey(self.key, &Op::Ask(ask))?;
        client.obey(self.key, &Op::Drop { id, ttl_ms })?;
        Ok(said == Said::Ask(Answer::Gone))
    }
}
