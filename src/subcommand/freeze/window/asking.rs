//! Asks for a key that a freeze lacks: takes it, joins the freezes that have it, or waits behind its holders.

use std::time::Duration;
use std::{mem, slice};

use super::{KeyStage, MaintenanceWindow, cancelled};
use crate::claim::freeze::{FreezeChange, FreezeList};
use crate::claim::{AcquireRequest, AcquireResult, ClaimId, Entry, Limit, Op, OpResult};
use crate::clock::{BootInstant, ms};
use crate::exit::ExitKind;
use crate::lock::traced;
use crate::report::{Notice, QueuedWait, ticked};
use crate::run::new_claim_id;
use crate::store::{KeyStatus, OpRequest, Recovery};
use crate::subcommand::freeze::give_way;
use crate::subcommand::freeze::standby::is_standby;
use crate::timing;

/// How often a key that the freeze lacks is requested.
const ASK_EVERY: Duration = Duration::from_millis(250);
/// What `told` has once a grace has been mentioned.
const GRACE: &str = "";

impl MaintenanceWindow<'_, '_> {
    /// Requests a key that the freeze lacks.
    pub(super) fn ask(&mut self, at: usize) -> anyhow::Result<()> {
        let sent = BootInstant::now();
        let result = self.acquire(at)?;
        let now_ms = self.client.store.connection().now_ms;
        let key = &mut self.keys[at];
        key.due = BootInstant::now() + ASK_EVERY;
        let Some(result) = result else { return Ok(()) };

        let was_guess = mem::take(&mut key.is_guess);
        match result {
            OpResult::Acquire(AcquireResult::Granted { left_ms, .. }) => {
                key.listed_in = Some(mem::replace(&mut key.claim_id, new_claim_id()?));
                key.has_asked = false;
                key.has_other_maker = false;
                key.ends = sent + Duration::from_millis(left_ms);
                self.set_stage(at, KeyStage::Held);
                Ok(())
            }
            OpResult::Acquire(
                AcquireResult::Waiting { count, holders, .. } | AcquireResult::Busy { count, holders },
            ) => {
                key.guesses += u32::from(was_guess);
                let is_whole = count == 1 && holders.iter().any(|held| held.limit.is_exclusive() && !held.is_freeze());
                let status =
                    if is_whole { KeyStatus { holders, now_ms, ..KeyStatus::default() } } else { self.inspect(at)? };
                self.meet_holders(at, status)
            }
            _ => Err(cancelled(&key.key).into()),
        }
    }

    /// Sends the acquire request. `None` if the store grants nothing yet, because it has just started.
    fn acquire(&mut self, at: usize) -> anyhow::Result<Option<OpResult>> {
        let lease = self.short_lease();
        let freeze = self.waiting_freeze(at, self.client.store.connection().now_ms, lease);
        let metadata = FreezeList::first_metadata(&self.metadata, freeze);
        let is_wait_over = self.wait_that_is_over().is_some();
        let key = &mut self.keys[at];
        key.has_asked = true;
        let (id, limit, ttl_ms) = (key.claim_id, Limit::EXCLUSIVE, ms(lease));
        let op = Op::Acquire(AcquireRequest { id, limit, ttl_ms, process: false, wait: true, metadata });
        let request = OpRequest { is_provisional: true, ..OpRequest::new(&key.key, &op) };

        let sent = BootInstant::now();
        let outcome = self.client.request(|store, deadline| {
            let outcome = traced::apply(store, request, deadline);
            let is_deferred = match outcome.recovery {
                Some(Recovery::Grace) => true,
                Some(Recovery::SitOut) => !is_wait_over,
                _ => false,
            };
            match outcome.result {
                Err(error) if !is_deferred => Err(error),
                _ => Ok(outcome),
            }
        })?;
        self.note_pace(BootInstant::now().since(sent).min(timing::LONGEST_TRY));
        if let Some(warning) = outcome.warning {
            self.warn(warning);
        }

        if outcome.recovery == Some(Recovery::Grace) {
            self.wait_began = BootInstant::now();
        }
        if let Err(why) = &outcome.result {
            let is_new = self.told.insert(GRACE.into());
            if is_new && self.client.logger.output().quiet == 0 {
                self.client.logger.log(&Notice::Warning(&format!("{why}; waiting")));
            }
        }
        Ok(outcome.result.ok())
    }

    /// Handles a key that others hold.
    fn meet_holders(&mut self, at: usize, status: KeyStatus) -> anyhow::Result<()> {
        if let Some(held) = status.holders.iter().find(|held| held.is_freeze()) {
            let freezes = FreezeList::of(held, status.now_ms);
            let is_ending = freezes.all.is_empty() || status.revoked.contains(&held.id);
            let is_long = held.until_ms > status.now_ms + ms(timing::FREEZE_STEP_TTL + super::ROUNDING);
            if !is_ending && freezes.is_joinable() {
                return self.join(at, held.id, status);
            }
            // An interrupted `force-release` leaves a revoked claim with its whole lease.
            if is_ending && is_long {
                self.amend(at, held.id, status.clone(), &FreezeChange::Close)?;
            }
        }
        self.name_holders(at, &status)?;

        // By queueing, the freeze keeps out runs that could share the key with its holders.
        let strictest = status.holders.iter().map(|held| held.limit).fold(Limit::SHARED, Limit::stricter);
        let mut waiters = status.queue.clone();
        waiters.retain(|waiter| strictest.stricter(waiter.limit).allows(status.holders.len() + 1));
        self.set_stage(at, KeyStage::Queued(Box::new(status)));
        let Some(kinship) = self.need_of(at, &waiters, false) else { return Ok(()) };
        self.leave_queue(at)?;
        self.ask_again_later(at, kinship)
    }

    /// Adds the freeze to the claim `id` of other freezes. If that fails, the wait goes on.
    fn join(&mut self, at: usize, id: ClaimId, status: KeyStatus) -> anyhow::Result<()> {
        self.leave_queue(at)?;
        let lease = self.short_lease();
        let change = FreezeChange::Join(self.waiting_freeze(at, status.now_ms, lease));
        self.keys[at].listed_in = Some(id);
        self.keys[at].has_other_maker = true;
        self.keys[at].ends = BootInstant::now() + lease;
        let has_joined = self.amend(at, id, status.clone(), &change)?.is_some();
        self.set_stage(at, if has_joined { KeyStage::Held } else { KeyStage::Queued(Box::new(status)) });
        Ok(())
    }

    /// Names each holder of a key once. Fails with 64 if the wait for a holder would not end.
    fn name_holders(&mut self, at: usize, status: &KeyStatus) -> anyhow::Result<()> {
        for held in &status.holders {
            // Another freeze that has just got the key can be joined in a moment.
            let is_about_to_freeze = FreezeList::stored(&held.metadata).is_some_and(|list| list.revision == 0);
            if is_about_to_freeze || !self.told.insert(held.id.to_string()) {
                continue;
            }
            self.check_end(at, held)?;
            self.name(at, status, slice::from_ref(held));
        }
        let is_new = status.foreign.is_some() && self.told.insert(self.keys[at].key.to_string());
        if is_new {
            self.name(at, status, &[]);
        }
        Ok(())
    }

    fn name(&self, at: usize, status: &KeyStatus, holders: &[Entry]) {
        let key = self.keys[at].key.as_str();
        let held = &KeyStatus { holders: holders.into(), more: 0, ..status.clone() };
        let place = QueuedWait { has_limit: self.settings.wait.is_some(), ..QueuedWait::default() };
        self.client.logger.log(&Notice::Queued { key, held, place, is_live: false });
    }

    /// Fails with 64 if the holder `held` waits for this process, or is a standby and the user has not chosen to wait.
    fn check_end(&mut self, at: usize, held: &Entry) -> anyhow::Result<()> {
        let key = &self.keys[at].key;
        let why = if give_way::awaits(held, &self.owner) {
            "is held around this command, so the wait could never end; freeze it from outside that lock".into()
        } else if !self.settings.states_wait && is_standby(self.client, key, held) {
            let who = held.owner().shown();
            format!(
                "is held by a hot standby, which probably never ends: {who}; leave that key out, or pass -w and stop \
                 the service"
            )
        } else {
            return Ok(());
        };
        Err(ExitKind::Usage.error(format!("nothing was frozen: {} {why}", ticked(key.as_str()))).into())
    }
}
