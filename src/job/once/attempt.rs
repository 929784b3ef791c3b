//! Decides whether a run with `--once` may start, and what it records.
//!
//! A job has a record on each of its keys. Jobs with other keys may share a key and an ID. The *common*
//! record under that ID belongs to the first of them that succeeds, and until then to the last that has started. Each
//! other job has a *separate* record, under an ID that names its keys.
//!
//! While the last of the `--attempts` is still running, a run waits for its result. It also waits if it cannot find out
//! whether that attempt is running, for example without permission to inspect the key.

mod ambiguities;
mod edits;
mod former;
mod objections;

use std::collections::HashMap;

pub(crate) use self::objections::{Objection, Rival, WallClocks};
use super::ambiguity::is_warning_record;
use super::edit::FirstRun;
use super::invocation::Invocation;
use super::job::{JobNote, StoredId};
use super::{FORMAT, Once, OnceRecord};
use crate::claim::ClaimId;
use crate::clock::ms;
use crate::job::{LogEntry, Totals};

/// One run's attempt at an ID.
#[derive(Debug)]
pub(crate) struct Attempt {
    /// The `--once` settings. Their `id` is in its stored form, which includes any `--name` but not the job's keys.
    once: Once,
    note: JobNote,
    host: String,
    keys: Vec<KeyState>,
    /// Whether other attempts are still running, by their claim ids.
    others: HashMap<ClaimId, Presence>,
    invocation: Option<Invocation>,
    /// Whether a scheduler started the run, in which case only new warnings are printed.
    is_tick: bool,
    /// The store's records of warnings that other runs have already printed, by record ID.
    warnings_found: HashMap<String, OnceRecord>,
    /// False once a request for such a record has failed.
    has_warning_records: bool,
    /// The first key's records, once they are listed.
    listed: Option<Vec<OnceRecord>>,
    /// The run, as its log entry will describe it.
    entry: Option<LogEntry>,
    /// The first key's totals, once they are read.
    totals: Option<Totals>,
    first_run: Option<FirstRun>,
    clocks: Option<WallClocks>,
}

#[derive(Debug)]
struct KeyState {
    /// The run's own claim, which names the attempt even if the run has adopted another.
    claim: ClaimId,
    adopted: Option<ClaimId>,
    /// How the job writes this key, on a store that takes `/a/b` and `a/b` for the same key.
    spelling: Option<String>,
    /// The store's last answer for each stored ID.
    answers: HashMap<String, Option<OnceRecord>>,
}

impl KeyState {
    fn record(&self, id: &str) -> Option<&OnceRecord> {
        self.answers.get(id)?.as_ref()
    }
}

/// Whether another attempt, which has stored no success, is still running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Presence {
    Over,
    Running,
    /// This run is nested inside the other attempt.
    Enclosing,
    /// This login has no permission to list the key's holders.
    Unknown,
}

/// A read or write that an attempt needs on one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum OnceRequest {
    Read(String),
    Offer(OnceRecord),
    /// List all records of the key.
    List,
    /// Read the key's totals.
    Totals,
    /// Find out whether this record's attempt is still running.
    Probe(OnceRecord),
}

impl OnceRequest {
    pub(crate) fn is_about_warning(&self) -> bool {
        match self {
            Self::Read(id) => is_warning_record(id),
            Self::Offer(record) => is_warning_record(&record.id),
            Self::List | Self::Totals | Self::Probe(_) => false,
        }
    }
}

/// The next step of an attempt. Each `usize` is the index of a key.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Send this request to the store.
    Send(usize, OnceRequest),
    /// Request the lock or, under the lock, start the command.
    Proceed,
    /// Wait for the result of this record's attempt, which is still running.
    Await(usize, OnceRecord),
    /// Skip the command: the ID is done, or has no attempts left.
    Refuse(usize, OnceRecord),
    /// Fail without starting the command.
    Object(usize, Objection),
}

impl Attempt {
    /// Creates an attempt. For each key, `claims` yields the run's own claim and any claim that it has adopted.
    pub(crate) fn new(
        once: &Once,
        name: Option<&str>,
        note: JobNote,
        host: String,
        claims: impl Iterator<Item = (ClaimId, Option<ClaimId>)>,
    ) -> Self {
        let once = Once { id: StoredId { id: &once.id, name, keys: None }.to_string(), ..once.clone() };
        let keys = claims
            .map(|(claim, adopted)| KeyState { claim, adopted, spelling: None, answers: HashMap::new() })
            .collect();
        Self {
            once,
            note,
            host,
            keys,
            others: HashMap::new(),
            invocation: None,
            is_tick: false,
            warnings_found: HashMap::new(),
            has_warning_records: true,
            listed: None,
            entry: None,
            totals: None,
            first_run: None,
            clocks: None,
        }
    }

    /// Adds the schedule and warnings of `invocation`. `is_tick` is whether a scheduler, not a person, started the run.
    pub(crate) fn on(self, invocation: Invocation, is_tick: bool) -> Self {
        Self { invocation: Some(invocation), is_tick, ..self }
    }

    /// Lets the attempt find its job in the totals, by the `entry` that describes the run.
    pub(crate) fn logged_as(self, entry: LogEntry) -> Self {
        Self { entry: Some(entry), ..self }
    }

    /// Sets how the job writes each key, such as `/a/b` or `a/b`, to be stored in that key's `--once` record.
    pub(crate) fn spelled(mut self, spellings: impl Iterator<Item = Option<String>>) -> Self {
        for (key, spelling) in self.keys.iter_mut().zip(spellings) {
            key.spelling = spelling;
        }
        self
    }

    /// Notes the `record` that the store holds under `id` after a read or write on the key at `index`.
    pub(crate) fn on_record(&mut self, index: usize, id: String, record: Option<OnceRecord>) {
        let answers = &mut self.keys[index].answers;
        if is_warning_record(&id) && !answers.contains_key(&id) {
            self.warnings_found.extend(record.clone().map(|found| (id.clone(), found)));
        }
        answers.insert(id, record);
    }

    /// Handles the reply to [`OnceRequest::Totals`]. Totals that cannot be read count as empty.
    pub(crate) fn on_totals(&mut self, totals: Totals) {
        self.totals = Some(totals);
        self.judge_late_run();
    }

    fn needs_totals(&self) -> bool {
        self.entry.is_some() && self.totals.is_none()
    }

    pub(crate) fn on_presence(&mut self, claim: ClaimId, presence: Presence) {
        self.others.insert(claim, presence);
        // Read the records again: an attempt that has ended may have succeeded since the last read.
        if presence == Presence::Over {
            self.keys.iter_mut().for_each(|key| key.answers.clear());
        }
    }

    /// Forgets which attempts were running, so that they are probed again after [`Step::Await`].
    pub(crate) fn resume(&mut self) {
        self.others.retain(|_, presence| *presence == Presence::Over);
    }

    /// Finds out, without the lock, whether there is anything to do. A run that `supersedes` must also know whether the
    /// ID is running.
    pub(crate) fn before_lock(&self, supersedes: bool) -> Step {
        if let Some(step) = self.next_read().or_else(|| self.check_clocks()) {
            return step;
        }
        let refusal = self.refusal();
        let open = self.records().find(|(_, record)| !record.done);
        if let Some((index, record)) = open
            && (supersedes || refusal.is_some())
        {
            match self.others.get(&record.claim) {
                None => return Step::Send(index, OnceRequest::Probe(record.clone())),
                Some(Presence::Over) => {}
                Some(Presence::Unknown) if refusal.is_none() => {}
                Some(_) => return Step::Await(index, record.clone()),
            }
        }
        refusal
            .map(|step| self.after_warning_records(step))
            .or_else(|| self.close_if_new(false))
            .or_else(|| self.check_former())
            .unwrap_or(Step::Proceed)
    }

    /// Returns the next step once the lock is held: decides whether to run, and counts the start on each key that lacks
    /// a success.
    pub(crate) fn under_lock(&self) -> Step {
        let decided = self.next_read().or_else(|| self.check_clocks()).or_else(|| self.check_other_adopters());
        let decided = decided.or_else(|| self.refusal()).or_else(|| self.close_if_new(true));
        let step = decided.or_else(|| self.check_former()).unwrap_or_else(|| {
            let is_settled = |key: &KeyState| {
                self.record_on(key)
                    .is_some_and(|record| record.claim == key.claim || self.is_done(record) && !self.once.again)
            };
            match self.keys.iter().position(|key| !is_settled(key)) {
                Some(index) => Step::Send(index, OnceRequest::Offer(self.start(&self.keys[index]))),
                None => Step::Proceed,
            }
        });
        self.after_warning_records(step)
    }

    fn separate_id(&self, job: &JobNote) -> String {
        StoredId { keys: Some(&job.keys), ..StoredId::parse(&self.once.id) }.to_string()
    }

    /// Whether `record` belongs to a job with this run's keys. `None` if it names no keys, and so counts for every
    /// job.
    fn is_own(&self, record: &OnceRecord) -> Option<bool> {
        Some(record.job.as_ref()?.keys == self.note.keys)
    }

    fn next_read(&self) -> Option<Step> {
        self.keys.iter().enumerate().find_map(|(index, key)| {
            let id = match key.answers.get(&self.once.id) {
                None => self.once.id.clone(),
                Some(Some(common)) if self.is_own(common) == Some(true) => return None,
                Some(_) => self.separate_id(&self.note),
            };
            (!key.answers.contains_key(&id)).then_some(Step::Send(index, OnceRequest::Read(id)))
        })
    }

    /// This job's `--once` record on `key`. It may be stored under the plain ID or under an ID that also names the
    /// job's keys. If both exist, the more advanced one counts.
    fn record_on<'a>(&self, key: &'a KeyState) -> Option<&'a OnceRecord> {
        let common = key.record(&self.once.id).filter(|common| self.is_own(common) != Some(false));
        key.record(&self.separate_id(&self.note)).into_iter().chain(common).max_by_key(|record| record.rank())
    }

    fn records(&self) -> impl Iterator<Item = (usize, &OnceRecord)> {
        self.keys.iter().enumerate().filter_map(|(index, key)| Some((index, self.record_on(key)?)))
    }

    /// The records that this attempt has written, with the indices of their keys.
    fn started(&self) -> impl Iterator<Item = (usize, &OnceRecord)> {
        self.records().filter(|(index, record)| record.claim == self.keys[*index].claim && !record.is_closed())
    }

    /// Returns the step that ends the run if, on every key, the ID is done or has no attempts left.
    fn refusal(&self) -> Option<Step> {
        if self.once.again || self.records().count() < self.keys.len() || self.started().next().is_some() {
            return None;
        }
        let (index, record) = self.records().min_by_key(|(_, record)| (self.is_done(record), record.attempts))?;
        let is_used_up = self.once.attempts.is_some_and(|most| record.attempts >= most);
        let skip = || self.check_command(index, record).unwrap_or_else(|| Step::Refuse(index, record.clone()));
        (self.is_done(record) || is_used_up).then(skip)
    }

    /// Checks for other attempts under the same adopted claim, which the lock does not exclude. The run joins an
    /// enclosing attempt, and waits for a concurrent attempt.
    fn check_other_adopters(&self) -> Option<Step> {
        for (index, key) in self.keys.iter().enumerate().filter(|(_, key)| key.adopted.is_some()) {
            let own = self.record_on(key);
            let is_done = own.is_some_and(|record| record.done) && !self.once.again;
            let records = own.into_iter().chain(key.record(&self.once.id).filter(|_| !is_done));
            for record in records.filter(|record| !record.done && record.claim != key.claim) {
                match self.others.get(&record.claim) {
                    None => return Some(Step::Send(index, OnceRequest::Probe(record.clone()))),
                    Some(Presence::Enclosing) => return Some(Step::Proceed),
                    Some(Presence::Running) => return Some(Step::Await(index, record.clone())),
                    Some(Presence::Over | Presence::Unknown) => {}
                }
            }
        }
        None
    }

    /// A record of this run on `key`, before any start.
    fn record(&self, key: &KeyState) -> OnceRecord {
        OnceRecord {
            rlock: FORMAT,
            id: self.once.id.clone(),
            round: 0,
            done: false,
            attempts: 0,
            claim: key.claim,
            host: self.host.clone(),
            at_ms: 0,
            keep_ms: ms(self.once.keep),
            job: None,
        }
    }

    /// Returns the next record to write so that the store counts this attempt on `key`.
    fn start(&self, key: &KeyState) -> OnceRecord {
        let earlier = self.record_on(key);
        let (round, attempts) = match earlier {
            None => (0, 1),
            Some(earlier) if self.once.again => (earlier.round.saturating_add(1), 1),
            Some(earlier) => (earlier.round, earlier.attempts.saturating_add(1)),
        };
        let mut record = OnceRecord { round, attempts, ..self.record(key) };
        if let Some(others) = key.record(&self.once.id).filter(|common| Some(*common) != earlier) {
            // Use a higher `round` than the other job's record of this ID, so that the store prefers ours.
            record.round = round.max(others.round.saturating_add(1));
            if others.done {
                record.id = self.separate_id(&self.note);
            } else if let Some(copy) = self.missing_copy(key, others) {
                return copy;
            }
        }
        let after = key.record(&record.id).map(OnceRecord::rank).unwrap_or_default();
        let job = JobNote {
            after,
            under: key.adopted,
            spelling: key.spelling.clone(),
            most_attempts: self.once.attempts,
            former: self.former().cloned(),
            ..self.note.clone()
        };
        OnceRecord { job: Some(job), ..record }
    }

    /// Returns a backup of another job's record `common`, which this job is about to overwrite. The backup's ID names
    /// that job's keys. `None` if no backup is needed.
    fn missing_copy(&self, key: &KeyState, common: &OnceRecord) -> Option<OnceRecord> {
        let mut copy = common.clone();
        copy.id = self.separate_id(common.job.as_ref()?);
        // Base this backup of the other job's record on its latest state, so that it replaces any older backup.
        copy.job.as_mut()?.after = common.rank();
        let is_kept = key.record(&copy.id).is_some_and(|kept| kept.rank() >= copy.rank());
        (!is_kept).then_some(copy)
    }

    /// The number of this attempt, from 1. `None` if the run is part of an enclosing run's attempt, or `--once` has not
    /// let it start.
    pub(crate) fn number(&self) -> Option<u32> {
        self.started().map(|(_, record)| record.attempts).min()
    }

    /// Returns the next record to write after the command has succeeded, with its key's index; `None` once all are
    /// written.
    pub(crate) fn success(&self) -> Option<(usize, OnceRecord)> {
        let Some((index, started)) = self.started().find(|(_, record)| !record.done) else {
            return self.mark_of_former();
        };
        Some((index, OnceRecord { done: true, at_ms: 0, ..started.clone() }))
    }

    /// Whether a newer attempt that has not succeeded kept this run's success from being stored. Call it after sending
    /// the success to the store for every key.
    pub(crate) fn is_overtaken(&self) -> bool {
        self.records().filter(|(_, record)| record.done).count() < self.keys.len()
    }
}

#[cfg(test)]
mod tests;
