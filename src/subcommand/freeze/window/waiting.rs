//! The wait of a freeze: polls the keys that it lacks, and looks after those that it has.

use std::time::Duration;

use super::agenda::Agenda;
use super::{KeyStage, MaintenanceWindow, WindowKey};
use crate::claim::Entry;
use crate::claim::freeze::{FreezeChange, FreezeList};
use crate::clock::BootInstant;
use crate::exit::{Error, ExitKind};
use crate::report::{and_more, ticked};
use crate::subcommand::freeze::give_way::{self, Kinship};
use crate::text::short;

/// How often a frozen key is checked for waiters.
const CHECK_EVERY: Duration = Duration::from_secs(1);

impl MaintenanceWindow<'_, '_> {
    /// Returns once every key is frozen. Fails with 75 when `--wait` has run out.
    pub(super) fn take_all(&mut self) -> anyhow::Result<()> {
        let mut agenda = Agenda::of(&self.keys);
        while let Some(lacking) = agenda.next_lacking() {
            self.check_wait(lacking)?;
            // Serve both kinds in turn, so that many frozen keys do not delay the confirmation of a grant.
            let frozen = agenda.next_frozen();
            let due = frozen.into_iter().map(|at| self.keys[at].due).fold(self.keys[lacking].due, BootInstant::min);
            self.client.sleep(due.left())?;
            if let Some(at) = frozen.filter(|at| self.keys[*at].due.left().is_zero()) {
                self.serve(&mut agenda, at)?;
            }
            if self.keys[lacking].due.left().is_zero() {
                self.serve(&mut agenda, lacking)?;
            }
        }
        Ok(())
    }

    /// Makes the requests that are due for a key. They change no other key, so only this key moves in the `agenda`.
    fn serve(&mut self, agenda: &mut Agenda, at: usize) -> anyhow::Result<()> {
        agenda.remove(at, &self.keys[at]);
        if self.keys[at].is_held() { self.look_after(at) } else { self.ask(at) }?;
        agenda.insert(at, &self.keys[at]);
        Ok(())
    }

    /// The value of `--wait`, if that has run out.
    pub(super) fn wait_that_is_over(&self) -> Option<Duration> {
        self.settings.wait.filter(|wait| (self.wait_began + *wait).left().is_zero())
    }

    /// Fails if `--wait` has run out, and even the key that is due `next` has been found busy.
    fn check_wait(&self, next: usize) -> Result<(), Error> {
        let Some(wait) = self.wait_that_is_over() else { return Ok(()) };
        let WindowKey { key, stage: KeyStage::Queued(status), .. } = &self.keys[next] else { return Ok(()) };
        let why = match status.holders.first() {
            Some(held) => format!("it is held by {}", held.owner().shown()),
            None if status.foreign.is_some() => "it is held by another program".into(),
            None => "see `rlock inspect`".into(),
        };
        let more = and_more(self.keys.iter().filter(|key| !key.is_held()).count() - 1);
        Err(ExitKind::Busy.error(format!(
            "nothing was frozen: gave up after {} of waiting (--wait) for {}{more}; {why}",
            short(wait),
            ticked(key.as_str())
        )))
    }

    /// Keeps a key, unless a running job needs it.
    fn look_after(&mut self, at: usize) -> anyhow::Result<()> {
        let lease = self.short_lease();
        let is_blocked = !self.queued.is_empty();
        let key = &mut self.keys[at];
        key.due = BootInstant::now() + CHECK_EVERY;
        // A key is complete here if another was lost at the last moment.
        let is_complete = matches!(key.stage, KeyStage::Complete(_));
        let is_due = is_complete || key.ends.left() < (lease * 2 / 3).max(CHECK_EVERY * 2);
        if !is_blocked && !is_due {
            return Ok(());
        }

        let status = self.inspect(at)?;
        let Some(held) = self.holder_in(at, &status) else { return self.lose(at) };
        let (id, freezes) = (held.id, FreezeList::of(held, status.now_ms));
        if freezes.get(self.keys[at].freeze_id).is_none() {
            return self.lose(at);
        }

        let has_unlisted = !self.client.store.features().ordered && status.unlisted_waiters != Some(0);
        match self.need_of(at, &status.queue, has_unlisted).filter(|_| !is_complete) {
            Some(kinship) if freezes.longest().is_none() => {
                let Some(amended) = self.amend(at, id, status, &FreezeChange::GiveWay)? else { return Ok(()) };
                self.release_if_closed(at, &amended)?;
                return self.ask_again_later(at, kinship);
            }
            // The maintenance under a complete freeze may have begun, so that cannot give way.
            Some(Kinship::Certain | Kinship::Likely) => {
                let key = ticked(self.keys[at].key.as_str());
                self.warn(format!("a running job probably needs {key}, but has to wait until its earlier freeze ends"));
            }
            _ => {}
        }
        // The first amendment lets other freezes join.
        if is_due || !freezes.is_joinable() { self.update(at, status, lease, true) } else { Ok(()) }
    }

    /// Returns why the freeze should give a key to its `waiters`, if it should. `has_unlisted` is whether the store may
    /// have waiters that it does not list.
    pub(super) fn need_of(&mut self, at: usize, waiters: &[Entry], has_unlisted: bool) -> Option<Kinship> {
        let waiters: Vec<_> = waiters.iter().filter(|waiter| !waiter.is_freeze()).collect();
        if waiters.is_empty() && !has_unlisted {
            self.keys[at].contested_since = None;
            return None;
        }
        let waited = BootInstant::now().since(*self.keys[at].contested_since.get_or_insert_with(BootInstant::now));
        let mut kinships = Vec::new();
        for key in self.queued.iter().map(|at| &self.keys[*at]) {
            let KeyStage::Queued(status) = &key.stage else { continue };
            for holder in status.holders.iter().filter(|holder| give_way::is_at_work(holder)) {
                let listed = waiters.iter().map(|waiter| Kinship::of(waiter, holder, &self.owner));
                let all = listed.chain(has_unlisted.then_some(Kinship::Unknown));
                kinships.extend(all.filter(|kinship| kinship.patience(key.guesses) <= waited));
            }
        }
        kinships.into_iter().min_by_key(|kinship| kinship.patience(0))
    }

    /// Says that a key has passed to its first waiter. The freeze queues again behind that run.
    pub(super) fn ask_again_later(&mut self, at: usize, kinship: Kinship) -> anyhow::Result<()> {
        self.start_again(at)?;
        self.keys[at].is_guess = kinship != Kinship::Certain;
        if self.client.logger.output().quiet == 0 {
            let needs = if kinship == Kinship::Certain { "needs" } else { "may need" };
            let key = ticked(self.keys[at].key.as_str());
            self.warn(format!("a running job {needs} {key}, so rlock gave way, and will freeze that key afterwards"));
        }
        Ok(())
    }
}
