//! Simulates the lock and the command of `run`, `hold` and `acquire`. A run takes all its keys at once.

use super::{Fleet, Progress};
use crate::claim::{ClaimId, Entry, Limit, Owner, metadata};
use crate::clock::ms;
use crate::exit::{Exit, ExitKind};
use crate::job::{LogEntry, LogEvent, RunResult, word};
use crate::key::Key;
use crate::run::simulated::{CommandEnd, SimulatedRun};
use crate::scenarios::memory::MemoryStore;
use crate::settings::{RunSettings, Settings};

/// What becomes of a run's command.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(in crate::scenarios) enum Fate {
    Ends(CommandEnd),
    NotFound,
    /// rlock is killed, so that its lease expires.
    Killed,
}

/// How a run and its command behave.
#[derive(Clone, Debug)]
pub(in crate::scenarios) struct Behaviour {
    /// How long the command takes, or how long a `hold` or an `acquire` keeps its keys. `None` for ever.
    pub(in crate::scenarios) takes_ms: Option<u64>,
    pub(in crate::scenarios) fate: Fate,
    pub(in crate::scenarios) stderr: Option<String>,
    /// The older file that the shell empties for the command's stdout.
    pub(in crate::scenarios) emptied_file: Option<String>,
    /// How long before its first request rlock was started, as with `--jitter`.
    pub(in crate::scenarios) delayed_ms: u64,
    /// Whether the run is a step under the `acquire` that holds its keys.
    pub(in crate::scenarios) is_step: bool,
    /// Whether the command exits at once, and a background process takes the time.
    pub(in crate::scenarios) has_background: bool,
}

impl Default for Behaviour {
    fn default() -> Self {
        let fate = Fate::Ends(CommandEnd::Code(0));
        Self {
            takes_ms: Some(1000),
            fate,
            stderr: None,
            emptied_file: None,
            delayed_ms: 0,
            is_step: false,
            has_background: false,
        }
    }
}

/// A run that holds its keys or waits for them.
pub(super) struct ActiveRun {
    process: SimulatedRun,
    host: String,
    store: MemoryStore,
    behaviour: Behaviour,
    is_waiting: bool,
    /// When the wait runs out or the command ends.
    until_ms: Option<u64>,
}

impl ActiveRun {
    fn keys(&self) -> &[Key] {
        &self.process.run.keys
    }

    /// Gives up the run's claims, logs `entry` on each key, and ends the process.
    fn release(self, exit: Exit, entry: LogEntry) -> Progress {
        let Entry { id, limit, metadata, .. } = self.process.claim(0);
        let entry = LogEntry { id: Some(id), limit: Some(limit), metadata, ..entry };
        for key in self.keys() {
            let has_held = self.store.remove(key, id).is_some();
            if self.behaviour.is_step {
                let outer = self.store.status(key).holders.pop().expect("the `acquire` of a step");
                let step = LogEntry { id: Some(outer.id), limit: Some(outer.limit), ..entry.clone() };
                self.store.write(key, step.into_step(), false);
            } else {
                self.store.write(key, entry.clone(), has_held);
            }
        }
        self.process.exit(exit);
        exit.into()
    }

    fn finish(mut self, exit: Exit) -> Progress {
        let mut entry = self.process.log_entry(exit);
        if entry.result == Some(RunResult::Succeeded) && metadata::is_acquire_or_hold(&self.process.claim(0).metadata) {
            let released = RunResult::Released;
            entry = LogEntry { result: Some(released), outcome: Some(word(released)), code: None, ..entry };
        }
        self.release(exit, entry)
    }

    fn give_up(mut self) -> Progress {
        let statuses = self.keys().iter().map(|key| self.store.status(key));
        let held = statuses.max_by_key(|status| status.holders.len()).unwrap();
        let (exit, entry) = self.process.on_busy(held);
        self.release(exit, entry)
    }

    /// Whether the locking rule lets the run hold all its keys now.
    fn may_hold(&self) -> bool {
        self.keys().iter().all(|key| {
            let status = self.store.status(key);
            let is_first = status.queue.first().is_none_or(|first| first.id == self.process.id);
            let mut limits = status.holders.iter().map(|holder| holder.limit).chain([self.process.run.limit]);
            is_first && limits.all(|limit| limit == Limit::SHARED || status.holders.len() < u32::from(limit) as usize)
        })
    }

    fn end_command(mut self) {
        let Fate::Ends(end) = self.behaviour.fate else { return };
        let exit = self.process.on_command_end(end, self.behaviour.stderr.as_deref(), &mut self.store);
        self.finish(exit);
    }
}

impl Fleet {
    pub(super) fn launch(
        &mut self,
        host: &str,
        settings: Settings,
        run: RunSettings,
        behaviour: Behaviour,
    ) -> Progress {
        let mut owner = Owner { host: Some(host.into()), ..Owner::here(&run) };
        (self.garble)(&mut owner);
        let mut store = self.store.client(settings.store.options.log);
        let error = match &run.refusal {
            Some(refusal) => Some((refusal.error.clone(), Some(refusal.cause))),
            None if behaviour.fate == Fate::NotFound => Some((ExitKind::NotFound.error("not found"), None)),
            None => None,
        };
        let mut process = SimulatedRun::new(settings, run, owner, self.next_id());
        process.emptied_file.clone_from(&behaviour.emptied_file);

        if let Some((error, cause)) = error {
            let exit = process.fail(&error, cause);
            process.exit(exit);
            return exit.into();
        }
        let skip = process.begin(&mut store);
        let run = ActiveRun { process, host: host.into(), store, behaviour, is_waiting: false, until_ms: None };
        match skip {
            Some(exit) => run.finish(exit),
            None if run.behaviour.is_step || run.may_hold() => self.grant(run),
            None if run.process.run.wait.is_some_and(|wait| wait.is_zero()) => run.give_up(),
            None => self.enqueue(run),
        }
    }

    fn enqueue(&mut self, mut run: ActiveRun) -> Progress {
        let claim = run.process.claim(self.now_ms());
        for key in run.keys().to_vec() {
            run.process.on_queued(&self.store.status(&key));
            self.store.with_key(&key, |stored| stored.queue.push(claim.clone()));
        }
        let until_ms = run.process.run.wait.map(|wait| self.now_ms() + ms(wait));
        self.runs.push(ActiveRun { is_waiting: true, until_ms, ..run });
        Progress::Waiting
    }

    fn grant(&mut self, mut run: ActiveRun) -> Progress {
        let claim = run.process.claim(self.now_ms());
        for key in run.keys().iter().filter(|_| !run.behaviour.is_step) {
            self.store.remove(key, claim.id);
            self.store.with_key(key, |stored| stored.holders.push(claim.clone()));
        }
        if let Some(exit) = run.process.on_granted(&mut run.store) {
            return run.finish(exit);
        }

        if run.behaviour.has_background {
            let why = "kept open by a background process".into();
            let entry = LogEntry::outlived(self.next_id(), run.process.owner.to_members(), why);
            for key in run.keys() {
                run.store.write(key, entry.clone().with_wait(claim.id, Some(0)), false);
            }
        }
        if let Some(most_ms) = run.process.run.max_runtime.map(ms)
            && run.behaviour.takes_ms.is_none_or(|takes_ms| takes_ms > most_ms)
        {
            run.behaviour.takes_ms = Some(most_ms);
            run.behaviour.fate = Fate::Ends(CommandEnd::Overran);
        }
        let until_ms = run.behaviour.takes_ms.map(|takes_ms| self.now_ms() + takes_ms);
        self.runs.push(ActiveRun { is_waiting: false, until_ms, ..run });
        Progress::Started(claim.id)
    }

    /// Ends the command of the run `id` now, with this `fate`.
    pub(in crate::scenarios) fn end(&mut self, id: ClaimId, fate: Fate) {
        let now_ms = self.now_ms();
        let run = self.runs.iter_mut().find(|run| run.process.id == id).expect("an active run");
        run.behaviour.fate = fate;
        run.until_ms = Some(now_ms);
        self.advance(now_ms);
    }

    /// Whether a process keeps the lease of the claim `id` alive.
    pub(super) fn is_renewed(&self, id: ClaimId) -> bool {
        self.runs.iter().any(|run| run.process.id == id && run.process.run.command.is_some())
    }

    /// When the next command ends, wait runs out or lease expires.
    pub(super) fn next_event_ms(&self) -> Option<u64> {
        let contents = self.store.contents();
        let holders = contents.keys.values().flat_map(|stored| &stored.holders);
        let expiries = holders.filter(|holder| !self.is_renewed(holder.id)).map(|holder| holder.until_ms);
        expiries.chain(self.runs.iter().filter_map(|run| run.until_ms)).min()
    }

    pub(super) fn expire_leases(&mut self) {
        let now_ms = self.now_ms();
        let mut expired = Vec::new();
        for (key, stored) in &mut self.store.contents().keys {
            let holders = stored.holders.extract_if(.., |holder| holder.until_ms <= now_ms);
            expired.extend(holders.map(|holder| (key.clone(), holder)));
        }
        for (key, holder) in expired {
            self.runs.retain(|run| run.process.id != holder.id);
            if !metadata::is_freeze(&holder.metadata) {
                let held_ms = Some(now_ms - holder.since_ms);
                let loss =
                    LogEntry { result: Some(RunResult::Lost), held_ms, ..LogEntry::about(LogEvent::Lost, &holder) };
                self.store.write(&key, loss, true);
            }
        }
    }

    pub(super) fn end_due_runs(&mut self) {
        let now_ms = self.now_ms();
        let due: Vec<_> = self.runs.extract_if(.., |run| run.until_ms.is_some_and(|until| until <= now_ms)).collect();
        for run in due {
            self.host(&run.host).run(|| {
                if run.is_waiting {
                    run.give_up();
                } else {
                    run.end_command();
                }
            });
        }
    }

    /// Lets the waiting runs and freezes have the keys that are free.
    pub(super) fn grant_free_keys(&mut self) {
        self.grant_freezes();
        while let Some(at) = self.runs.iter().position(|run| run.is_waiting && run.may_hold()) {
            let run = self.runs.remove(at);
            self.host(&run.host).run(|| self.grant(run));
            self.grant_freezes();
        }
    }
}
