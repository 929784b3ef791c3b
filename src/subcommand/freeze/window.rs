//! Takes the keys of a freeze, keeps them while it waits for the others, and then freezes all for the full time.
//!
//! Until then the freeze is listed as waiting, and ends soon unless it is renewed. So one that is killed ends by
//! itself. On a key that is frozen already, it joins the claim of the other freezes. So there is no gap, and the
//! maintenance under that claim goes on.

mod agenda;
mod asking;
mod waiting;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::time::Duration;

use super::amend::{Amended, amend};
use super::{argument, notes};
use crate::claim::freeze::{Freeze, FreezeChange, Unchangeable};
use crate::claim::{ClaimId, ClaimOptions, Entry, Op};
use crate::claim::{Owner, metadata};
use crate::clock::{BootInstant, ms};
use crate::exit::{Error, ExitKind};
use crate::key::Key;
use crate::report::job::RECENT_ENTRIES;
use crate::report::{Notice, ticked};
use crate::run::new_claim_id;
use crate::settings::FreezeSettings;
use crate::store::KeyStatus;
use crate::subcommand::client::RetryingClient;
use crate::text::short;
use crate::timing;

/// How far a lease may differ from the requested time, since some stores count whole seconds.
const ROUNDING: Duration = Duration::from_secs(1);

/// A key whose freeze is complete.
pub(super) struct Frozen {
    pub(super) key: Key,
    pub(super) claim: Entry,
    pub(super) own: Freeze,
    /// The key's other complete freezes, in the order in which they end.
    pub(super) others: Vec<Freeze>,
}

/// How far the freeze has got with a key.
enum KeyStage {
    /// The key has yet to be requested, or must be requested again.
    Wanted,
    /// The freeze waits behind these holders.
    Queued(Box<KeyStatus>),
    /// The claim that holds the key lists the freeze as waiting.
    Held,
    /// The freeze has its full length.
    Complete(Box<Amended>),
}

/// One key of the freeze.
struct WindowKey {
    key: Key,
    argument: String,
    /// The claim with which the freeze asks for the key.
    claim_id: ClaimId,
    /// Whether the store may know that claim.
    has_asked: bool,
    freeze_id: ClaimId,
    /// The holder that lists the freeze, or may do so after an unanswered request.
    listed_in: Option<ClaimId>,
    /// Whether another freeze has made that holder.
    has_other_maker: bool,
    stage: KeyStage,
    /// When the key needs its next request.
    due: BootInstant,
    ends: BootInstant,
    /// Since when the freeze has kept other runs waiting for the key.
    contested_since: Option<BootInstant>,
    /// Whether the freeze has just given the key up for a waiter that may not belong to a running job.
    is_guess: bool,
    /// How often such a waiter has taken the key.
    guesses: u32,
}

impl WindowKey {
    fn is_held(&self) -> bool {
        matches!(self.stage, KeyStage::Held | KeyStage::Complete(_))
    }

    fn frozen(&self) -> Option<Frozen> {
        let KeyStage::Complete(amended) = &self.stage else { return None };
        let own = amended.freezes.get(self.freeze_id)?.clone();
        let others = amended.freezes.all.iter().filter(|it| it.id != own.id && !it.is_waiting).cloned().collect();
        Some(Frozen { key: self.key.clone(), claim: amended.held.clone(), own, others })
    }
}

/// A freeze in progress.
pub(super) struct MaintenanceWindow<'a, 'b> {
    client: &'a mut RetryingClient<'b>,
    settings: &'a FreezeSettings,
    owner: Owner,
    metadata: String,
    keys: Vec<WindowKey>,
    /// The places in `keys` of those whose stage is `Queued`.
    queued: BTreeSet<usize>,
    began: BootInstant,
    /// From when `--wait` counts. A grace moves this.
    wait_began: BootInstant,
    /// The recent average time of a request.
    pace: Duration,
    /// The holders and the warnings that the user has been told of.
    told: HashSet<String>,
}

impl<'a, 'b> MaintenanceWindow<'a, 'b> {
    pub(super) fn new(
        client: &'a mut RetryingClient<'b>,
        keys: BTreeSet<Key>,
        settings: &'a FreezeSettings,
    ) -> Result<Self, Error> {
        let owner = Owner::this_process(settings.reason.clone());
        let owner = Owner { cmd: Some(metadata::ACQUIRE.into()), acquired: true, freeze: true, ..owner };
        let metadata = owner.to_metadata(ClaimOptions { next: client.store.features().next, ..Default::default() });
        let patterns = settings.patterns.respelled(|key| client.settings.url.canonical(key));
        let began = BootInstant::now();
        let wanted = |key| {
            Ok(WindowKey {
                argument: argument::of_key(&patterns, &key),
                key,
                claim_id: new_claim_id()?,
                has_asked: false,
                freeze_id: new_claim_id()?,
                listed_in: None,
                has_other_maker: false,
                stage: KeyStage::Wanted,
                due: began,
                ends: began,
                contested_since: None,
                is_guess: false,
                guesses: 0,
            })
        };
        let keys = keys.into_iter().map(wanted).collect::<Result<_, Error>>()?;
        let (queued, pace, told) = Default::default();
        Ok(Self { client, settings, owner, metadata, keys, queued, began, wait_began: began, pace, told })
    }

    pub(super) fn client(&self) -> &RetryingClient<'b> {
        self.client
    }

    /// Returns the keys in order, once all are frozen for the full time. After an error, call [`Self::undo`].
    pub(super) fn open(&mut self) -> anyhow::Result<Vec<Frozen>> {
        loop {
            self.take_all()?;
            self.complete(|_| true)?;
            // Repeat the first keys if the others took longer than expected.
            let end = BootInstant::now() + self.settings.length;
            self.complete(|key| key.ends + ROUNDING < end)?;
            if let Some(frozen) = self.keys.iter().map(WindowKey::frozen).collect() {
                return Ok(frozen);
            }
        }
    }

    /// Freezes the keys that are `selected` for the full time, plus the time that the remaining keys will take. Stops
    /// if a key has been lost.
    fn complete(&mut self, selected: impl Fn(&WindowKey) -> bool) -> anyhow::Result<()> {
        let mut pending: Vec<_> = (0..self.keys.len()).filter(|at| selected(&self.keys[*at])).collect();
        pending.sort_by_cached_key(|at| std::cmp::Reverse(self.keys[*at].ends));
        let mut has_all = self.keys.iter().all(WindowKey::is_held);
        while let Some(at) = pending.pop().filter(|_| has_all) {
            let began = BootInstant::now();
            let length = self.allowed(self.settings.length + self.time_for(pending.len()));
            let status = self.inspect(at)?;
            self.update(at, status, length, false)?;
            self.note_pace(BootInstant::now().since(began) / 3);
            has_all = self.keys[at].is_held();
        }
        Ok(())
    }

    /// Describes the freeze of a key, as it waits.
    fn waiting_freeze(&self, at: usize, now_ms: u64, left: Duration) -> Freeze {
        let Owner { host, pid, user, label, .. } = self.owner.clone();
        Freeze {
            id: self.keys[at].freeze_id,
            since_ms: now_ms.saturating_sub(ms(BootInstant::now().since(self.began))),
            until_ms: now_ms + ms(left),
            length_ms: ms(self.settings.length),
            is_waiting: true,
            has_claims: false,
            tag: None,
            argument: self.keys[at].argument.clone(),
            host,
            pid,
            user,
            reason: label,
            unknown: BTreeMap::new(),
        }
    }

    /// Makes the freeze of a held key end after `left`. If it has ended already, the key is wanted again.
    fn update(&mut self, at: usize, status: KeyStatus, left: Duration, is_waiting: bool) -> anyhow::Result<()> {
        let Some(held) = self.holder_in(at, &status) else { return self.lose(at) };
        let has_claims = !is_waiting && self.settings.format.is_some();
        let tag = (has_claims && self.keys[at].has_other_maker).then(|| held.id.tag(self.keys[at].freeze_id));
        let freeze = Freeze { is_waiting, has_claims, tag, ..self.waiting_freeze(at, status.now_ms, left) };
        let (id, sent) = (held.id, BootInstant::now());
        let Some(amended) = self.amend(at, id, status, &FreezeChange::Update(freeze))? else { return self.lose(at) };

        let was_complete = matches!(self.keys[at].stage, KeyStage::Complete(_));
        self.set_stage(at, if is_waiting { KeyStage::Held } else { KeyStage::Complete(Box::new(amended.clone())) });
        let key = &mut self.keys[at];
        key.ends = sent + left;
        if !is_waiting {
            notes::note_start(self.client, &key.key, &amended, &self.metadata)?;
        } else if was_complete {
            notes::note_end(self.client, &key.key, &amended, &self.metadata)?;
        }
        Ok(())
    }

    fn set_stage(&mut self, at: usize, stage: KeyStage) {
        match stage {
            KeyStage::Queued(_) => self.queued.insert(at),
            _ => self.queued.remove(&at),
        };
        self.keys[at].stage = stage;
    }

    /// The holder that has listed the freeze of a key, unless it has ended or was revoked.
    fn holder_in<'s>(&self, at: usize, status: &'s KeyStatus) -> Option<&'s Entry> {
        status.holder(self.keys[at].listed_in?).filter(|held| !status.revoked.contains(&held.id))
    }

    /// Makes `change` to the holder `id` of a key. `None` if the claim or the freeze has ended.
    fn amend(
        &mut self,
        at: usize,
        id: ClaimId,
        status: KeyStatus,
        change: &FreezeChange,
    ) -> anyhow::Result<Option<Amended>> {
        let key = &self.keys[at].key;
        match amend(self.client, key, id, status, change)? {
            Ok(amended) => Ok(Some(amended)),
            Err(Unchangeable::Absent) => Ok(None),
            Err(Unchangeable::Full) => {
                let why = "has no room for another freeze; end one with `rlock unfreeze`";
                Err(ExitKind::Busy.error(format!("nothing was frozen: {} {why}", ticked(key.as_str()))).into())
            }
        }
    }

    /// Handles a key whose freeze is no longer listed. Fails with 75 if `force-release` has ended it.
    fn lose(&mut self, at: usize) -> anyhow::Result<()> {
        let WindowKey { key, listed_in, .. } = &self.keys[at];
        let log = self.client.history(key, RECENT_ENTRIES).unwrap_or_default();
        if listed_in.is_some_and(|id| log.revocation(id).is_some()) {
            return Err(cancelled(key).into());
        }
        self.start_again(at)
    }

    /// Prepares to ask for a key again. The freeze's id serves as the next claim, which the store refuses if `unfreeze`
    /// has cancelled the freeze.
    fn start_again(&mut self, at: usize) -> anyhow::Result<()> {
        // Where waiters race for a key, they need time to win.
        let pause = if self.client.store.features().ordered { Duration::ZERO } else { timing::WINDOW };
        let key = &mut self.keys[at];
        key.claim_id = std::mem::replace(&mut key.freeze_id, new_claim_id()?);
        key.listed_in = None;
        key.due = BootInstant::now() + pause;
        key.contested_since = None;
        self.set_stage(at, KeyStage::Wanted);
        Ok(())
    }

    /// Ends this freeze on all keys, and leaves the other freezes.
    pub(super) fn undo(&mut self) {
        // A second Ctrl-C ends the undoing.
        self.client.cancel.clear();
        let left = self.keys.iter().map(|key| key.ends.left()).fold(self.short_lease(), Duration::max);
        if let Err(error) = (0..self.keys.len()).try_for_each(|at| self.undo_key(at)) {
            let left = short(left);
            self.warn(format!("some keys may stay frozen for {left}, or until you run `rlock unfreeze`: {error:#}"));
        }
    }

    fn undo_key(&mut self, at: usize) -> anyhow::Result<()> {
        self.leave_queue(at)?;
        let Some(id) = self.keys[at].listed_in else { return Ok(()) };
        let status = self.inspect(at)?;
        let change = FreezeChange::Remove(vec![self.keys[at].freeze_id]);
        let Some(amended) = self.amend(at, id, status, &change)? else { return Ok(()) };
        if matches!(self.keys[at].stage, KeyStage::Complete(_)) {
            notes::note_end(self.client, &self.keys[at].key, &amended, &self.metadata)?;
        }
        self.release_if_closed(at, &amended)
    }

    /// Withdraws the claim with which the freeze has asked for a key. No other freeze can have joined it.
    fn leave_queue(&mut self, at: usize) -> anyhow::Result<()> {
        let key = &mut self.keys[at];
        if key.has_asked {
            self.client.apply(&key.key, &Op::Release { id: key.claim_id, ttl_ms: ms(timing::PROVISIONAL_TTL) })?;
            key.claim_id = new_claim_id()?;
            key.has_asked = false;
        }
        Ok(())
    }

    /// Releases a claim that has no freeze left. One that a run has adopted expires instead, after that run.
    fn release_if_closed(&mut self, at: usize, amended: &Amended) -> anyhow::Result<()> {
        let held = &amended.held;
        if amended.is_closed() && !held.process {
            // A revocation releases the claim, unless a run has adopted it just now.
            notes::end_claim(self.client, &self.keys[at].key, held, &Op::Revoke { id: held.id, ttl_ms: 0 }, None)?;
        }
        Ok(())
    }

    fn inspect(&mut self, at: usize) -> anyhow::Result<KeyStatus> {
        self.client.inspect(&self.keys[at].key)
    }

    fn note_pace(&mut self, took: Duration) {
        self.pace = (self.pace * 31 + took) / 32;
    }

    /// Estimates how long it takes to send each of so many `keys` three requests.
    fn time_for(&self, keys: usize) -> Duration {
        self.pace.saturating_mul(u32::try_from(keys * 3).unwrap_or(u32::MAX))
    }

    /// For how long a key stays held while the freeze waits for others.
    fn short_lease(&self) -> Duration {
        let lease = self.settings.length.min(timing::PROVISIONAL_TTL) + self.time_for(self.keys.len());
        self.allowed(lease.min(timing::LONGEST_UNFINISHED_FREEZE))
    }

    /// The nearest lease that the store grants.
    fn allowed(&self, lease: Duration) -> Duration {
        let features = self.client.store.features();
        lease.min(features.greatest_ttl).max(features.least_ttl)
    }

    /// Prints `warning`, unless it has been printed before.
    fn warn(&mut self, warning: String) {
        if !self.told.contains(&warning) {
            self.client.logger.log(&Notice::Warning(&warning));
            self.told.insert(warning);
        }
    }
}

fn cancelled(key: &Key) -> Error {
    ExitKind::Busy.error(format!("nothing was frozen: somebody has ended the freeze of {}", ticked(key.as_str())))
}
