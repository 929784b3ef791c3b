//! The wait of a freeze: polls the keys that it lacks, and looks after those that it has.

use std::mem;
use std::time::Duration;

use super::{KeyStage, MaintenanceWindow, WindowKey};
use crate::claim::{AcquireRequest, AcquireResult, Entry, Limit, Op, OpResult, metadata};
use crate::clock::{BootInstant, ms};
use crate::exit::{Error, ExitKind};
use crate::report::{Notice, Owner, and_more, ticked};
use crate::store::KeyStatus;
use crate::subcommand::freeze::give_way::{self, Kinship};
use crate::text::short;
use crate::timing;

/// How often a key that the freeze lacks is requested.
const ASK_EVERY: Duration = Duration::from_millis(250);
/// How often a frozen key is checked for waiters.
const CHECK_EVERY: Duration = Duration::from_secs(1);

impl MaintenanceWindow<'_, '_> {
    /// Returns once every key is frozen. Fails with 75 when `--wait` has run out.
    pub(super) fn take_all(&mut self) -> anyhow::Result<()> {
        while let Some(lacking) = self.next_due(false) {
            self.check_wait(lacking)?;
            // Serve both kinds in turn, so that many frozen keys do not delay the confirmation of a grant.
            let frozen = self.next_due(true);
            let due = frozen.into_iter().map(|at| self.keys[at].due).fold(self.keys[lacking].due, BootInstant::min);
            self.client.sleep(due.left())?;
            if let Some(at) = frozen.filter(|at| self.keys[*at].due.left().is_zero()) {
                self.look_after(at)?;
            }
            if self.keys[lacking].due.left().is_zero() {
                self.ask(lacking)?;
            }
        }
        Ok(())
    }

    /// The key that is due first among the frozen keys, or among the others.
    fn next_due(&self, is_frozen: bool) -> Option<usize> {
        let keys = self.keys.iter().enumerate().filter(|(_, key)| key.holder().is_some() == is_frozen);
        keys.min_by_key(|(_, key)| key.due).map(|(at, _)| at)
    }

    /// Fails if `--wait` has run out, and even the key that is due `next` has been found busy.
    fn check_wait(&self, next: usize) -> Result<(), Error> {
        let Some(wait) = self.settings.wait.filter(|wait| (self.began + *wait).left().is_zero()) else { return Ok(()) };
        let WindowKey { key, stage: KeyStage::Queued(status), .. } = &self.keys[next] else { return Ok(()) };
        let who =
            status.holders.first().map_or("another program".into(), |it| Owner::from_members(&it.metadata).shown());
        let more = and_more(self.keys.iter().filter(|key| key.holder().is_none()).count() - 1);
        Err(ExitKind::Busy.error(format!(
            "nothing was frozen: gave up after {} of waiting (--wait) for {}{more}; it is held by {who}",
            short(wait),
            ticked(key.as_str())
        )))
    }

    /// The lease of a key while the freeze waits for others. It changes only in whole seconds, since etcd has to
    /// replace a lease to lengthen it.
    pub(super) fn short_lease(&self) -> Duration {
        let round = Duration::from_secs(self.time_for(self.keys.len()).as_secs());
        self.allowed(self.settings.length.min(timing::PROVISIONAL_TTL) + round)
    }

    /// Requests a key that the freeze lacks.
    fn ask(&mut self, at: usize) -> anyhow::Result<()> {
        let lease = self.short_lease();
        let key = &mut self.keys[at];
        key.requested = key.requested.max(lease);
        let (id, limit, ttl_ms, metadata) = (key.id, Limit::EXCLUSIVE, ms(lease), self.metadata.clone());
        let request = AcquireRequest { id, limit, ttl_ms, process: false, wait: true, metadata: metadata.clone() };
        let sent = BootInstant::now();
        let result = self.apply(at, &Op::Acquire(request), true)?;
        let now_ms = self.client.store.connection().now_ms;
        let key = &mut self.keys[at];
        let was_guess = mem::take(&mut key.is_guess);
        match result {
            OpResult::Acquire(AcquireResult::Granted { token, left_ms }) => {
                let until_ms = now_ms + left_ms;
                let held = Entry { id, limit, process: false, token, since_ms: now_ms, until_ms, ttl_ms, metadata };
                key.stage = KeyStage::Held(held);
                key.lease_ends = sent + Duration::from_millis(left_ms);
                key.due = BootInstant::now() + CHECK_EVERY;
                Ok(())
            }
            OpResult::Acquire(
                AcquireResult::Waiting { count, holders, .. } | AcquireResult::Busy { count, holders },
            ) => {
                key.due = BootInstant::now() + ASK_EVERY;
                key.guesses += u32::from(was_guess);
                let is_whole = count == 1
                    && holders.iter().any(|held| held.limit.is_exclusive() && !metadata::is_freeze(&held.metadata));
                let status =
                    if is_whole { KeyStatus { holders, now_ms, ..KeyStatus::default() } } else { self.inspect(at)? };
                self.wait_behind(at, status)
            }
            _ => {
                let why = format!("nothing was frozen: somebody has ended the freeze of {}", ticked(key.key.as_str()));
                Err(ExitKind::Busy.error(why).into())
            }
        }
    }

    /// Handles a key that others hold.
    fn wait_behind(&mut self, at: usize, status: KeyStatus) -> anyhow::Result<()> {
        let own = self.keys[at].id;
        if let Some(held) = status.holders.iter().find(|it| it.id != own && is_in_force(it, &status)) {
            self.release(at)?;
            self.keys[at].stage = KeyStage::Joined(held.clone());
            self.keys[at].observe(&status);
            return Ok(());
        }
        self.name_holders(at, &status)?;
        // By queueing, the freeze keeps out runs that could share the key with its holders.
        let strictest = status.holders.iter().map(|held| held.limit).fold(Limit::SHARED, Limit::stricter);
        let mut waiters = status.queue.clone();
        waiters.retain(|waiter| strictest.stricter(waiter.limit).allows(status.holders.len() + 1));
        self.keys[at].stage = KeyStage::Queued(Box::new(status));
        self.need_of(at, &waiters, false).map_or(Ok(()), |kinship| self.give_way(at, kinship))
    }

    /// Names each holder of a key once. Fails with 64 if a holder waits for this process.
    fn name_holders(&mut self, at: usize, status: &KeyStatus) -> Result<(), Error> {
        let key = self.keys[at].key.as_str();
        let name = |holders: &[Entry]| {
            let held = &KeyStatus { holders: holders.into(), more: 0, ..status.clone() };
            self.client.logger.log(&Notice::Queued { key, held, position: 0, waited: Duration::ZERO, is_live: false });
        };
        for held in status.holders.iter().filter(|held| !is_in_force(held, status)) {
            let is_new = self.told.insert(held.id.to_string());
            if !is_new {
                continue;
            }
            if give_way::awaits(held, &self.owner) {
                let why = "is held around this command, so the wait could never end; freeze it from outside that lock";
                return Err(ExitKind::Usage.error(format!("nothing was frozen: {} {why}", ticked(key))));
            }
            name(std::slice::from_ref(held));
        }
        let is_new = status.foreign.is_some() && self.told.insert(key.into());
        if is_new {
            name(&[]);
        }
        Ok(())
    }

    /// Keeps a frozen key, unless a running job needs it.
    fn look_after(&mut self, at: usize) -> anyhow::Result<()> {
        let mut need = None;
        if self.keys.iter().any(|key| matches!(key.stage, KeyStage::Queued(_))) {
            let status = self.inspect(at)?;
            self.keys[at].observe(&status);
            let has_unlisted = !self.client.store.features().ordered && status.unlisted_waiters != Some(0);
            need = self.need_of(at, &status.queue, has_unlisted);
        }
        let mut lease = self.short_lease();
        let key = &mut self.keys[at];
        key.due = BootInstant::now() + CHECK_EVERY;
        if let KeyStage::Joined(held) = &key.stage {
            // A longer lease would tell an unfinished freeze that its claim is no longer its own.
            lease = lease.min(Duration::from_millis(held.ttl_ms));
        }
        // The freeze that has made a claim renews it first, or it would take the renewal for an extension.
        let renew_below = match (&key.stage, need) {
            (KeyStage::Held(_), Some(kinship)) => return self.give_way(at, kinship),
            (KeyStage::Held(_), None) => lease * 2 / 3,
            // The maintenance may have begun, so an earlier freeze cannot give way. It is only left to run out.
            (KeyStage::Joined(_), Some(Kinship::Certain | Kinship::Likely)) => {
                let key = ticked(key.key.as_str());
                self.warn(format!("a running job probably needs {key}, but has to wait until its earlier freeze ends"));
                return Ok(());
            }
            (KeyStage::Joined(_), _) => lease / 2,
            _ => return Ok(()),
        };
        if key.lease_ends.left() >= renew_below.max(CHECK_EVERY * 2) {
            return Ok(());
        }
        self.renew(at, lease, true)?;
        // The jobs cannot run during the wait either. Ever longer steps keep that from filling the log.
        if self.keys[at].holder().is_some() && self.keys[at].postponed_until.is_none_or(|until| until.left() < lease) {
            self.postpone_alarms(at, lease * 2 + BootInstant::now().since(self.began) / 2)?;
        }
        Ok(())
    }

    /// Returns why the freeze should give a key to its `waiters`, if it should. `has_unlisted` is whether the store may
    /// have waiters that it does not list.
    fn need_of(&mut self, at: usize, waiters: &[Entry], has_unlisted: bool) -> Option<Kinship> {
        let waiters: Vec<_> = waiters.iter().filter(|waiter| !metadata::is_freeze(&waiter.metadata)).collect();
        if waiters.is_empty() && !has_unlisted {
            self.keys[at].contested_since = None;
            return None;
        }
        let waited = BootInstant::now().since(*self.keys[at].contested_since.get_or_insert_with(BootInstant::now));
        let mut kinships = Vec::new();
        for key in &self.keys {
            let KeyStage::Queued(status) = &key.stage else { continue };
            for holder in status.holders.iter().filter(|holder| give_way::is_at_work(holder)) {
                let listed = waiters.iter().map(|waiter| Kinship::of(waiter, holder, &self.owner));
                let all = listed.chain(has_unlisted.then_some(Kinship::Unknown));
                kinships.extend(all.filter(|kinship| kinship.patience(key.guesses) <= waited));
            }
        }
        kinships.into_iter().min_by_key(|kinship| kinship.patience(0))
    }

    /// Passes a key to its first waiter. The freeze queues again behind that run.
    fn give_way(&mut self, at: usize, kinship: Kinship) -> anyhow::Result<()> {
        self.release(at)?;
        let key = &mut self.keys[at];
        key.is_guess = kinship != Kinship::Certain;
        // Where waiters race for a key, they need time to win.
        let pause = if self.client.store.features().ordered { Duration::ZERO } else { timing::WINDOW };
        key.due = BootInstant::now() + pause;
        if self.client.logger.output().quiet == 0 {
            let needs = if kinship == Kinship::Certain { "needs" } else { "may need" };
            let key = ticked(key.key.as_str());
            self.warn(format!("a running job {needs} {key}, so rlock gave way, and will freeze that key afterwards"));
        }
        Ok(())
    }
}

/// Whether `held` is a freeze that can be extended. An `unfreeze` on another host may have revoked it.
fn is_in_force(held: &Entry, status: &KeyStatus) -> bool {
    metadata::is_freeze(&held.metadata) && !status.revoked.contains(&held.id)
}
