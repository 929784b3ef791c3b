//! The store as a dry run sees it. Every request only reads, and what the run would write stays in memory.

use std::collections::HashMap;
use std::{slice, thread};

use super::Passage;
use super::key_copy::KeyCopy;
use crate::claim::Limit;
use crate::clock::BootInstant;
use crate::exit::{Error, ExitKind, NOT_RUN};
use crate::job::once::OnceRecord;
use crate::job::once::attempt::{OnceRequest, WallClocks};
use crate::key::Key;
use crate::lock::query::Answer;
use crate::lock::traced;
use crate::registry;
use crate::report::dry_run::Forecast;
use crate::report::{self, Logger, Notice, WaitProgress};
use crate::run::setup;
use crate::settings::StoreSettings;
use crate::store::{Backend, Reason, StoreError, StoreResult, WriteFault};
use crate::timing;

pub(super) struct ReadOnlyStore {
    store: Box<dyn Backend>,
    settings: StoreSettings,
    logger: Logger,
    /// The records of `--once` that the run would have written, by key and ID.
    drafts: HashMap<(Key, String), OnceRecord>,
}

impl ReadOnlyStore {
    pub(super) fn new(mut store: Box<dyn Backend>, settings: &StoreSettings, logger: Logger) -> Self {
        if let Some(store) = store.recovers() {
            store.hold_no_lease();
        }
        Self { store, settings: settings.clone(), logger, drafts: HashMap::new() }
    }

    /// The store of `--local-first`; `None` if this one is local.
    pub(super) fn local_level(&self) -> Result<Option<Self>, Error> {
        let Some(url) = registry::local_level(self.store.as_ref()) else { return Ok(None) };
        let store = setup::open_local_level(&url, &self.settings, &setup::new_cancel()?);
        Ok(Some(Self::new(store, &StoreSettings { url, ..self.settings.clone() }, self.logger.clone())))
    }

    /// Asks the store, which has just answered a read of `key`, whether it would take any run's writes.
    pub(super) fn check_writes(&mut self, key: &Key) -> Result<(), Error> {
        // A run retries on a server, but takes a read-only directory for a mistake.
        let code = if self.store.features().other_hosts { ExitKind::Unavailable } else { ExitKind::Config };
        match self.store.write_fault(Some(key), BootInstant::now() + self.settings.timeout) {
            Some(WriteFault::Refuses(why)) => Err(code.error(format!("{NOT_RUN}{why}"))),
            Some(WriteFault::CannotLog(_)) | None => Ok(()),
        }
    }

    pub(super) fn copy(&mut self, key: &Key) -> Passage<KeyCopy> {
        let status = self.read(|store, deadline| store.inspect(key, deadline))?;
        report::trace_status(key.as_str(), &status, None);
        Ok(KeyCopy::new(status, self.read(|store, deadline| store.obstacles(key, deadline))?))
    }

    pub(super) fn check_acquire(&mut self, key: &Key, limit: Limit) -> Passage {
        self.read(|store, deadline| store.check_acquire(key, limit, deadline))
    }

    /// Reads the `newest` entries of the key's log, with one try. A run starts even if that fails.
    pub(super) fn log(&mut self, key: &Key, newest: usize) -> StoreResult<Answer> {
        Answer::read_log(self.store.as_mut(), key, newest, BootInstant::now() + self.settings.timeout)
    }

    /// Answers a request of `--once` as [`Answer::fetch`] would.
    pub(super) fn answer(&mut self, key: &Key, request: &OnceRequest) -> Passage<Answer> {
        Ok(match request {
            OnceRequest::Read(id) => Answer::Record(self.record(key, id)?, WallClocks::of(self.store.as_ref())),
            OnceRequest::Offer(offer) => {
                let stored = self.record(key, &offer.id)?.filter(|stored| !offer.replaces(stored));
                let clocks = WallClocks::of(self.store.as_ref());
                let kept = stored.unwrap_or_else(|| offer.dated(clocks.store_ms));
                self.drafts.insert((key.clone(), offer.id.clone()), kept.clone());
                Answer::Record(Some(kept), clocks)
            }
            OnceRequest::List => self.read(|store, deadline| Answer::of_list(store.once_records(key, deadline)))?,
            // A run reads the totals alone, which on Redis takes a script.
            OnceRequest::Totals => self.read(|store, deadline| {
                let logs = store.history(slice::from_ref(key), 0, deadline);
                let totals = logs.map(|mut logs| Answer::Totals(Box::new(logs.pop().unwrap_or_default().totals)));
                totals.or_else(|_| Answer::fetch(store, key, request, deadline))
            })?,
            OnceRequest::Probe(_) => self.read(|store, deadline| Answer::fetch(store, key, request, deadline))?,
        })
    }

    fn record(&mut self, key: &Key, id: &str) -> Passage<Option<OnceRecord>> {
        match self.drafts.get(&(key.clone(), id.into())) {
            Some(draft) => Ok(Some(draft.clone())),
            None => self.read(|store, deadline| store.peek_once(key, id, deadline)),
        }
    }

    /// Repeats `request` until the store answers or `--store-timeout` is over, and then fails as a run does.
    fn read<T>(&mut self, request: impl Fn(&mut dyn Backend, BootInstant) -> StoreResult<T>) -> Passage<T> {
        let began = BootInstant::now();
        let end = began + self.settings.timeout;
        let mut limit = timing::LONGEST_TRY;
        let mut pause = timing::FIRST_PAUSE;
        let mut progress = WaitProgress::every(None);

        let last = loop {
            let sent = BootInstant::now();
            let result = request(self.store.as_mut(), end.min(sent + limit));
            traced::failure("a request", &result, sent);
            let error = match result {
                Ok(answer) => return Ok(answer),
                Err(error) if !error.is_transient() => return Err(failure(error)),
                Err(error) => error,
            };

            progress.silent(error.to_string(), began, end);
            progress.show(&self.logger);
            thread::sleep(pause.min(end.left()));
            if end.left().is_zero() {
                break error;
            }
            limit = timing::backoff(limit, self.settings.timeout);
            pause = timing::backoff(pause, timing::LONGEST_BACKOFF);
        };

        let after = BootInstant::now().since(began);
        let notice = Notice::StoreTimedOut { last: &last, after, advice: self.settings.url.advice(&last) };
        Err(last.code().error(notice.to_string()).into())
    }
}

/// The verdict after an `error` that no retry will mend. A login that may not inspect a key may still take it.
fn failure(error: StoreError) -> Forecast {
    match error.reason {
        Some(Reason::LacksRights) => Forecast::Unknown(error.into()),
        _ => Forecast::Refusal(Error { text: Notice::StoreRefused(&error).to_string(), ..error.into() }),
    }
}
