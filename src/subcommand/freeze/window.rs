//! Takes the keys of a freeze, keeps them while it waits for the others, and then gives all their full lease.
//!
//! Until then the leases are short, so a freeze that is killed soon ends by itself. A key that is frozen already keeps
//! its claim, which is only renewed. So there is no gap, and the maintenance under that claim goes on.

mod waiting;

use std::collections::{BTreeSet, HashSet};
use std::time::Duration;

use super::notes;
use crate::claim::{ClaimId, ClaimOptions, Entry, Limit, Op, OpResult, RenewRequest, RenewResult, metadata};
use crate::clock::{BootInstant, ms};
use crate::exit::Error;
use crate::key::Key;
use crate::lock::traced;
use crate::report::{Notice, Owner};
use crate::run::new_claim_id;
use crate::settings::FreezeSettings;
use crate::store::{KeyStatus, OpRequest};
use crate::subcommand::client::RetryingClient;
use crate::text::short;
use crate::timing;

/// How far a lease may differ from the requested time, since some stores count whole seconds.
const ROUNDING: Duration = Duration::from_secs(1);

/// A key whose freeze is complete.
pub(super) struct Frozen {
    pub(super) key: Key,
    pub(super) id: ClaimId,
    pub(super) token: u64,
    pub(super) until_ms: u64,
    /// Who had frozen the key before, if this freeze has only extended that.
    pub(super) earlier: Option<Owner>,
}

/// How far the freeze has got with a key.
enum KeyStage {
    /// The claim has yet to be requested, or must be requested again.
    Wanted,
    /// The claim is queued behind these holders.
    Queued(Box<KeyStatus>),
    Held(Entry),
    /// The claim of another freeze holds the key. This freeze extends it, but never releases it.
    Joined(Entry),
}

/// One key of the freeze.
struct WindowKey {
    key: Key,
    /// The freeze's own claim on the key.
    id: ClaimId,
    stage: KeyStage,
    /// The longest lease that was requested for `id`; zero while the store cannot know that claim.
    requested: Duration,
    /// When the key needs its next request.
    due: BootInstant,
    lease_ends: BootInstant,
    /// Until when this freeze has postponed the key's alarms.
    postponed_until: Option<BootInstant>,
    /// Since when the freeze has kept other runs waiting for the key.
    contested_since: Option<BootInstant>,
    /// Whether the freeze has just given the key up for a waiter that may not belong to a running job.
    is_guess: bool,
    /// How often such a waiter has taken the key.
    guesses: u32,
}

impl WindowKey {
    fn holder(&self) -> Option<&Entry> {
        if let KeyStage::Held(held) | KeyStage::Joined(held) = &self.stage { Some(held) } else { None }
    }

    /// The claim that holds the key, or else the freeze's own.
    fn claim(&self) -> ClaimId {
        self.holder().map_or(self.id, |held| held.id)
    }

    /// The least lease that keeps an unfinished freeze from undoing a claim which this freeze has joined.
    fn noticeable_lease(&self) -> Duration {
        let KeyStage::Joined(held) = &self.stage else { return Duration::ZERO };
        let ttl = Duration::from_millis(held.ttl_ms);
        if ttl <= timing::LONGEST_UNFINISHED_FREEZE { ttl + ROUNDING * 2 } else { Duration::ZERO }
    }

    /// Updates the stage of a frozen key from its `status`.
    fn observe(&mut self, status: &KeyStatus) {
        let Some(held) = status.holders.iter().find(|held| held.id == self.claim()) else {
            self.stage = KeyStage::Wanted;
            return;
        };
        self.lease_ends = BootInstant::now() + Duration::from_millis(held.until_ms.saturating_sub(status.now_ms));
        // A longer lease shows that another freeze has extended the claim, and relies on it.
        let is_own = matches!(self.stage, KeyStage::Held(_)) && held.ttl_ms <= ms(self.requested + ROUNDING);
        self.stage = if is_own { KeyStage::Held(held.clone()) } else { KeyStage::Joined(held.clone()) };
    }
}

/// A freeze in progress.
pub(super) struct MaintenanceWindow<'a, 'b> {
    client: &'a mut RetryingClient<'b>,
    settings: &'a FreezeSettings,
    owner: Owner,
    metadata: String,
    keys: Vec<WindowKey>,
    began: BootInstant,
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
        let began = BootInstant::now();
        let wanted = |key| {
            Ok(WindowKey {
                key,
                id: new_claim_id()?,
                stage: KeyStage::Wanted,
                requested: Duration::ZERO,
                due: began,
                lease_ends: began,
                postponed_until: None,
                contested_since: None,
                is_guess: false,
                guesses: 0,
            })
        };
        let keys = keys.into_iter().map(wanted).collect::<Result<_, Error>>()?;
        Ok(Self { client, settings, owner, metadata, keys, began, pace: Duration::ZERO, told: HashSet::new() })
    }

    pub(super) fn client(&self) -> &RetryingClient<'b> {
        self.client
    }

    /// Returns the keys in order, once all are frozen for the full time. After an error, call [`Self::undo`].
    pub(super) fn open(&mut self) -> anyhow::Result<Vec<Frozen>> {
        loop {
            self.take_all()?;
            self.extend(|_| true)?;
            // Repeat the first keys if the others took longer than expected.
            let end = BootInstant::now() + self.settings.length;
            self.extend(|key| key.lease_ends + ROUNDING < end)?;
            let now_ms = self.client.store.connection().now_ms;
            let frozen = |key: &WindowKey| {
                let Entry { id, token, metadata, .. } = key.holder()?.clone();
                let earlier = matches!(key.stage, KeyStage::Joined(_)).then(|| Owner::from_members(&metadata));
                Some(Frozen { key: key.key.clone(), id, token, until_ms: now_ms + ms(key.lease_ends.left()), earlier })
            };
            if let Some(frozen) = self.keys.iter().map(frozen).collect() {
                return Ok(frozen);
            }
        }
    }

    /// Gives the frozen keys that are `selected` their full lease, plus the time that the remaining keys will take.
    fn extend(&mut self, selected: impl Fn(&WindowKey) -> bool) -> anyhow::Result<()> {
        let mut pending: Vec<_> = (0..self.keys.len()).filter(|at| selected(&self.keys[*at])).collect();
        pending.sort_by_cached_key(|at| std::cmp::Reverse(self.keys[*at].lease_ends));
        while let Some(at) = pending.pop() {
            let lease = self.settings.length + self.time_for(pending.len());
            let lease = self.allowed(lease.max(self.keys[at].noticeable_lease()));
            // Leave a much longer freeze alone, since etcd would start all of its lease again.
            if self.keys[at].lease_ends.left() < lease + self.short_lease() * 2 {
                self.renew(at, lease, false)?;
            }
            if self.keys[at].holder().is_some() {
                self.postpone_alarms(at, self.keys[at].lease_ends.left())?;
            }
        }
        Ok(())
    }

    /// Releases the claims that this freeze has made, and says so.
    pub(super) fn undo(&mut self) {
        // A second Ctrl-C ends the undoing.
        self.client.cancel.clear();
        let lease = self.keys.iter().map(|key| key.requested).max().unwrap_or_default();
        if let Err(error) = (0..self.keys.len()).try_for_each(|at| self.undo_key(at)) {
            let left = short(lease);
            self.warn(format!("some keys may stay frozen for {left}, or until you run `rlock unfreeze`: {error:#}"));
        }
    }

    fn undo_key(&mut self, at: usize) -> anyhow::Result<()> {
        if matches!(self.keys[at].stage, KeyStage::Held(_)) {
            let status = self.inspect(at)?;
            self.keys[at].observe(&status);
        }
        if matches!(self.keys[at].stage, KeyStage::Joined(_)) {
            return Ok(());
        }
        self.release(at)?;
        self.keys[at].postponed_until.map_or(Ok(()), |_| self.postpone_alarms(at, Duration::ZERO))
    }

    /// Ends the freeze's own claim on a key, and prepares a new claim.
    fn release(&mut self, at: usize) -> anyhow::Result<()> {
        let key = &mut self.keys[at];
        let release = Op::Release { id: key.id, ttl_ms: ms(key.requested.min(timing::PROVISIONAL_TTL)) };
        if let KeyStage::Held(held) = &key.stage {
            notes::end_claim(self.client, &key.key, held, &release, None)?;
        } else if !key.requested.is_zero() {
            self.client.apply(&key.key, &release)?;
        }
        key.id = new_claim_id()?;
        key.stage = KeyStage::Wanted;
        key.requested = Duration::ZERO;
        key.contested_since = None;
        Ok(())
    }

    /// Makes the lease of a frozen key last at least `lease`. If the claim has ended, the key is wanted again.
    fn renew(&mut self, at: usize, lease: Duration, is_provisional: bool) -> anyhow::Result<()> {
        let key = &mut self.keys[at];
        let Some(id) = key.holder().map(|held| held.id) else { return Ok(()) };
        if id == key.id {
            key.requested = key.requested.max(lease);
        }
        let metadata = String::new();
        let request =
            RenewRequest { id, limit: Limit::EXCLUSIVE, ttl_ms: ms(lease), process: false, token: None, metadata };
        let sent = BootInstant::now();
        match self.apply(at, &Op::Renew(request), is_provisional)? {
            OpResult::Renew(RenewResult::Renewed { left_ms, .. }) => {
                self.keys[at].lease_ends = sent + Duration::from_millis(left_ms);
            }
            _ => self.keys[at].stage = KeyStage::Wanted,
        }
        Ok(())
    }

    fn postpone_alarms(&mut self, at: usize, left: Duration) -> anyhow::Result<()> {
        let key = &mut self.keys[at];
        key.postponed_until = Some(BootInstant::now() + left);
        notes::postpone_alarms(self.client, &key.key, key.claim(), &self.metadata, left)
    }

    fn apply(&mut self, at: usize, op: &Op, is_provisional: bool) -> anyhow::Result<OpResult> {
        let request = OpRequest { is_provisional, ..OpRequest::new(&self.keys[at].key, op) };
        let (result, warning, took) = self.client.request(|store, deadline| {
            let sent = BootInstant::now();
            let outcome = traced::apply(store, request, deadline);
            Ok((outcome.result?, outcome.warning, BootInstant::now().since(sent)))
        })?;
        self.pace = (self.pace * 31 + took) / 32;
        if let Some(warning) = warning {
            self.warn(warning);
        }
        Ok(result)
    }

    fn inspect(&mut self, at: usize) -> anyhow::Result<KeyStatus> {
        self.client.inspect(&self.keys[at].key)
    }

    /// Estimates how long it takes to send each of so many `keys` two requests.
    fn time_for(&self, keys: usize) -> Duration {
        self.pace.saturating_mul(u32::try_from(keys * 2).unwrap_or(u32::MAX))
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
