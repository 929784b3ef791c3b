//! Finds out whether a run would get a key: by adopting an enclosing claim, or from the store.

use std::sync::Arc;
use std::time::Duration;

use super::key_copy::{KeyAnswer, KeyCopy};
use super::store::ReadOnlyStore;
use super::{Passage, Rehearsal};
use crate::claim::{AcquireRequest, Limit, without_supersede};
use crate::clock::ms;
use crate::exit::ExitKind;
use crate::lock::claimant::PrecheckResult;
use crate::lock::member::MemberId;
use crate::lock::message::AcquireFailure;
use crate::lock::turns::{TurnStore, Turns};
use crate::report::dry_run::{Forecast, Hindrance};
use crate::report::{BusyIn, Deadlock, Notice, RunNotice, ticked};
use crate::run::context::RunContext;
use crate::run::enclosing::Enclosing;
use crate::run::members::StoreLevel;
use crate::run::{setup, turn};
use crate::store::KeyStatus;

impl Rehearsal<'_> {
    /// Plays the run's requests for its key at `index`.
    pub(super) fn take_key(&mut self, index: usize, store: &mut ReadOnlyStore) -> Passage {
        let id = self.context.members.of_key(index);
        let key = self.context.members[id].key.clone();
        if setup::queues_locally(&self.context, &self.context.members[id])
            && let Some(mut local) = store.local_level()?
        {
            self.acquire(id, StoreLevel::LocalFirst, &mut local.copy(&key)?)?;
        }

        let mut copy = store.copy(&key)?;
        if index == 0 {
            store.check_writes(&key)?;
        }
        if !self.adopt(id, &copy)? {
            store.check_acquire(&key, self.context.run.limit)?;
            self.acquire(id, StoreLevel::Configured, &mut copy)?;
        }
        self.copies.push(copy);
        Ok(())
    }

    /// Returns whether the claim `id` would adopt an enclosing claim, and get its turn under it.
    fn adopt(&mut self, id: MemberId, copy: &KeyCopy) -> Passage<bool> {
        let RunContext { run, settings, .. } = self.context;
        self.take_turn(id)?;
        let member = &self.context.members[id];
        let Some(outer) = &member.outer else { return Ok(false) };

        let key = member.key.as_str();
        match setup::adoption(run, outer, &settings.store.url.name(), ms(run.ttl)).outcome(copy.is_held_by(outer.id)) {
            Ok(true) => Ok(true),
            Ok(false) => {
                self.context.members[id].leave_outer();
                Ok(false)
            }
            Err(AcquireFailure::HeldAround) => {
                Err(deadlock(key, Deadlock::Upgrade { held: outer.limit(), wanted: run.limit }))
            }
            Err(_) => Err(ExitKind::Lost.error(Notice::Run(key, RunNotice::ClaimEnded).to_string()).into()),
        }
    }

    /// Plays the wait among the other runs that have adopted the same claim, if there is one.
    fn take_turn(&mut self, id: MemberId) -> Passage {
        let RunContext { run, members, .. } = &mut self.context;
        let member = &mut members[id];
        let Some(outer) = member.outer.as_mut().filter(|outer| outer.info.limit != Limit::SHARED) else {
            return Ok(());
        };
        let failed =
            |error| ExitKind::Os.error(format!("{}: cannot read the turns: {error}", ticked(member.key.as_str())));

        let turns = Turns::under(outer.id, &outer.claim_file).map_err(failed)?;
        outer.ancestors = turns.lineage(&Enclosing::turn_ids(&member.key, &turns)).map_err(failed)?;
        let Some(turn) = turn::wanted(turns.new_id(0), outer, run.limit) else { return Ok(()) };
        let mut store = TurnStore::new(Arc::new(turns), turn, setup::new_cancel()?);
        match store.foresee(run.next).map_err(failed)? {
            None => Ok(()),
            Some((position, held)) => Err(self.behind(id, BusyIn::Turns, position, held)),
        }
    }

    /// Applies the request of the claim `id` to the `copy` of its key in the store at `level`.
    fn acquire(&self, id: MemberId, level: StoreLevel, copy: &mut KeyCopy) -> Passage {
        let context = &self.context;
        let member = &context.members[id];
        let metadata = context.metadata(level);
        let request = AcquireRequest {
            id: member.claim,
            limit: context.run.limit,
            ttl_ms: ms(context.run.ttl),
            process: true,
            wait: context.run.wait != Some(Duration::ZERO),
            metadata: match context.precheck {
                Some(PrecheckResult::WaitInTurn) => without_supersede(&metadata),
                _ => metadata,
            },
        };

        match copy.acquire(request) {
            KeyAnswer::Granted => Ok(()),
            KeyAnswer::Deferred(left) => Err(Forecast::Wait(Hindrance::Grace(left))),
            KeyAnswer::Superseded(successor) => Err(self.busy(Hindrance::Superseded(member.key.clone(), successor))),
            KeyAnswer::Behind(position, held) => Err(match context.find_deadlock(id, &held) {
                Some(why) => deadlock(member.key.as_str(), why),
                None if level == StoreLevel::LocalFirst => self.behind(id, BusyIn::LocalFirst, position, *held),
                None => self.behind(id, BusyIn::Store, position, *held),
            }),
        }
    }

    /// The verdict of a run that finds the key of the claim `id` `held`, and would be the waiter at `position`.
    fn behind(&self, id: MemberId, queue: BusyIn, position: usize, held: KeyStatus) -> Forecast {
        let RunContext { run, members, enclosing, .. } = &self.context;
        let ahead = position.saturating_sub(1);
        // A freeze that still waits for other keys gives way to a nested run, which therefore waits even with `-n`.
        let must_wait = queue == BusyIn::Store && enclosing.has_claims() && held.is_freeze_unfinished();
        let is_full = run.max_queue.is_some_and(|most| ahead > most);

        let key = members[id].key.clone();
        let held = Box::new(held);
        if !must_wait && run.wait == Some(Duration::ZERO) {
            self.busy(Hindrance::Held { key, held, queue, ahead: 0 })
        } else if !must_wait && is_full {
            self.busy(Hindrance::QueueFull(key, ahead))
        } else {
            Forecast::Wait(Hindrance::Held { key, held, queue, ahead })
        }
    }
}

fn deadlock(key: &str, why: Deadlock) -> Forecast {
    ExitKind::Usage.error(Notice::SelfDeadlock(key, why).to_string()).into()
}
