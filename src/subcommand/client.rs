//! What the subcommands share: requests with retries, and printing the results.

use std::time::Duration;

use serde::Serialize;

use crate::claim::{ClaimId, Op, OpResult};
use crate::clock::{BootInstant, ms};
use crate::exit::{Error, Exit, ExitKind};
use crate::job::{History, LogEntry};
use crate::key::Key;
use crate::lock::traced;
use crate::net::cancel::Cancel;
use crate::net::poll::{self, Woken};
use crate::report::{self, ClaimNotice, KeyView, Logger, Notice, Screen, related_keys};
use crate::settings::{Audit, Settings, StoreSettings};
use crate::store::{Appended, Backend, Intent, KeyStatus, OpRequest, Outcome, StoreError, StoreResult, glob};
use crate::text::safe_json;
use crate::{sys, timing, trace};

/// How long to wait for a blocked stderr.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Makes SIGINT fire `cancel` instead of killing the process.
pub(super) fn catch_sigint(cancel: &Cancel) -> Result<(), Error> {
    let cancel = cancel.clone();
    let interrupt = move || {
        trace::step(|| "got SIGINT".into());
        cancel.fire();
    };
    ctrlc::set_handler(interrupt).map_err(|error| ExitKind::Os.error(format!("cannot catch SIGINT: {error}")))
}

/// The timing of the attempts of one request.
struct Retries {
    start: BootInstant,
    timeout: Duration,
    /// How long the next attempt may take.
    limit: Duration,
    /// How long to wait after the next failure.
    pause: Duration,
    is_reported: bool,
}

impl Retries {
    fn new(timeout: Duration, is_store_slow: bool) -> Self {
        let limit = if is_store_slow { timeout } else { timing::LONGEST_TRY };
        Self { start: BootInstant::now(), timeout, limit, pause: timing::FIRST_PAUSE, is_reported: false }
    }

    fn end(&self) -> BootInstant {
        self.start + self.timeout
    }
}

/// A store whose requests are retried until it replies or `--store-timeout` expires.
pub(super) struct RetryingClient<'a> {
    pub(super) store: Box<dyn Backend>,
    pub(super) settings: &'a StoreSettings,
    pub(super) audit: &'a Audit,
    pub(super) cancel: Cancel,
    pub(super) logger: Logger,
    /// `--store-timeout`, until [`RetryingClient::go_on_after`] shortens it.
    timeout: Duration,
    /// Whether the last reply was slow. The next request then starts with the full timeout instead of a short attempt.
    is_slow: bool,
    /// Whether the last request has succeeded.
    has_answered: bool,
    /// How long the next request about many keys may take. `None` once the full timeout has been too short for one.
    bulk_limit: Option<Duration>,
    /// If set, a request is tried once, for this long.
    pub(super) single_try: Option<Duration>,
    /// The store's last warning from [`RetryingClient::apply_forced`].
    pub(super) warning: Option<String>,
}

impl<'a> RetryingClient<'a> {
    pub(super) fn open(settings: &'a Settings) -> Result<Self, Error> {
        // Ignore SIGXFSZ, so that exceeding the file size limit is an ordinary error. No child is spawned that could
        // inherit this.
        sys::set_disposition(libc::SIGXFSZ, true)
            .map_err(|e| ExitKind::Os.error(format!("cannot ignore SIGXFSZ: {e}")))?;
        let cancel = Cancel::new().map_err(|error| ExitKind::Os.error(format!("cannot create an eventfd: {error}")))?;
        Ok(Self::with_cancel(settings, cancel))
    }

    pub(super) fn with_cancel(settings: &'a Settings, cancel: Cancel) -> Self {
        report::show_trace();
        let logger = Logger::new(settings.output);
        for warning in settings.warnings() {
            logger.log(&Notice::Warning(warning));
        }
        let mut store = settings.store.open(&cancel);
        if let Some(store) = store.recovers() {
            store.hold_no_lease();
        }
        Self {
            store,
            settings: &settings.store,
            audit: &settings.audit,
            cancel,
            logger,
            timeout: settings.store.timeout,
            is_slow: false,
            has_answered: false,
            bulk_limit: Some(timing::LONGEST_TRY),
            single_try: None,
            warning: None,
        }
    }

    pub(super) fn request<T>(
        &mut self,
        mut send: impl FnMut(&mut dyn Backend, BootInstant) -> StoreResult<T>,
    ) -> anyhow::Result<T> {
        match self.single_try {
            Some(limit) => Ok(self.try_once(&mut send, BootInstant::now() + limit).map_err(Error::from)?),
            None => self.request_within(self.timeout, send),
        }
    }

    fn try_once<T>(
        &mut self,
        send: impl FnOnce(&mut dyn Backend, BootInstant) -> StoreResult<T>,
        deadline: BootInstant,
    ) -> StoreResult<T> {
        let began = BootInstant::now();
        let result = send(self.store.as_mut(), deadline);
        traced::failure("a request", &result, began);
        self.has_answered = result.is_ok();
        result
    }

    /// Whether a request about many keys is worth a try. It must follow a success, so that nobody waits twice for a
    /// dead store. A store on this host has no round trips to save.
    pub(super) fn may_use_bulk(&self) -> bool {
        self.has_answered && self.bulk_limit.is_some() && self.store.features().other_hosts
    }

    /// Tries a request about many keys once. After an error the caller handles a key alone, and reports only that
    /// request's error. The try is short, since a connection may have stalled, but the next gets more time.
    pub(super) fn try_in_bulk<T>(
        &mut self,
        send: impl FnOnce(&mut dyn Backend, BootInstant) -> StoreResult<T>,
    ) -> StoreResult<T> {
        let most = self.single_try.unwrap_or(self.timeout);
        let limit = self.bulk_limit.filter(|_| !self.is_slow).map_or(most, |limit| limit.min(most));
        let result = self.try_once(send, BootInstant::now() + limit);
        if result.as_ref().is_err_and(StoreError::is_transient) {
            self.bulk_limit = (limit < most).then(|| timing::backoff(limit, most));
        }
        result
    }

    /// Sends several `requests` in a few round trips, if the store can. Returns what is known of each. One without an
    /// outcome was not executed, and one with an error may be repeated.
    pub(super) fn apply_together(&mut self, requests: &[OpRequest<'_>]) -> Vec<Option<Outcome>> {
        let unsent = || vec![None; requests.len()];
        if requests.len() < 2 || !self.may_use_bulk() || self.store.batches().is_none() {
            return unsent();
        }
        let sent = BootInstant::now();
        let outcomes = self.try_in_bulk(|store, deadline| {
            store.batches().map_or_else(|| Ok(unsent()), |it| it.apply_all(requests, deadline))
        });
        let failed = |error| vec![Some(Outcome::new(Err(error), self.store.connection())); requests.len()];
        let outcomes = outcomes.unwrap_or_else(failed);
        for (request, outcome) in requests.iter().zip(&outcomes) {
            let Some(Outcome { result, .. }) = outcome else { continue };
            traced::answer(request.key.as_str(), request.op, result, sent);
        }
        outcomes
    }

    /// Prepares to go on with other keys after `error`, and returns it. Fails with an error that is not about one key:
    /// an interrupt, or a usage error.
    pub(super) fn go_on_after(&mut self, error: anyhow::Error) -> anyhow::Result<anyhow::Error> {
        match ExitKind::of(&error) {
            ExitKind::Interrupted | ExitKind::Usage => return Err(error),
            // Shorten the timeout: the other keys may be on healthy servers, but must not each wait for a dead store.
            ExitKind::Unavailable | ExitKind::Os => self.timeout = self.timeout.min(timing::LONGEST_TRY),
            _ => {}
        }
        Ok(error)
    }

    /// Logs that `subcommand` failed for `key` and returns the code, so that the caller can [go on](Self::go_on_after).
    pub(super) fn failed(&mut self, subcommand: &str, key: &Key, error: anyhow::Error) -> anyhow::Result<ExitKind> {
        let error = self.go_on_after(error)?;
        let code = ExitKind::of(&error);
        self.logger.log(&Notice::Claim(key.as_str(), ClaimNotice::Failed { subcommand, why: &format!("{error:#}") }));
        Ok(code)
    }

    /// Retries transient errors until `timeout`. Each attempt gets more time than the last, for slow links.
    pub(super) fn request_within<T>(
        &mut self,
        timeout: Duration,
        mut send: impl FnMut(&mut dyn Backend, BootInstant) -> StoreResult<T>,
    ) -> anyhow::Result<T> {
        let mut retries = Retries::new(timeout, self.is_slow);
        loop {
            let tried_at = BootInstant::now();
            match self.try_once(&mut send, (tried_at + retries.limit).min(retries.end())) {
                Ok(reply) => {
                    self.is_slow = retries.limit.min(BootInstant::now().since(tried_at)) > timing::LONGEST_TRY;
                    return Ok(reply);
                }
                Err(error) => self.await_retry(&mut retries, error)?,
            }
        }
    }

    /// Pauses before the next attempt. Fails if `error` is permanent, or the time is up.
    fn await_retry(&self, retries: &mut Retries, error: StoreError) -> Result<(), Error> {
        if !error.is_transient() {
            return Err(error.into());
        }
        let Retries { start, timeout, limit, pause, is_reported } = *retries;
        let end = retries.end();
        if !is_reported && end.left() > pause && BootInstant::now().since(start) >= Duration::from_secs(1) {
            retries.is_reported = true;
            self.logger.log(&Notice::Retrying(&error, end.left()));
        }
        self.sleep(pause.min(end.left()))?;
        if end.left().is_zero() {
            let advice = self.settings.url.advice(&error);
            return Err(error.code().error(Notice::NotDone { last: &error, within: timeout, advice }.to_string()));
        }
        retries.pause = timing::backoff(pause, timing::LONGEST_BACKOFF);
        retries.limit = timing::backoff(limit, timeout);
        Ok(())
    }

    pub(super) fn sleep(&self, time: Duration) -> Result<(), Error> {
        if poll::wait(&[], &self.cancel, BootInstant::now() + time) == Woken::Cancelled {
            Err(StoreError::cancelled().into())
        } else {
            Ok(())
        }
    }

    pub(super) fn apply(&mut self, key: &Key, op: &Op) -> anyhow::Result<OpResult> {
        self.request(|store, deadline| traced::apply(store, OpRequest::new(key, op), deadline).result)
    }

    /// Applies `op` to another owner's claim as a forced release, and writes `entry` to the key's log.
    pub(super) fn apply_forced(&mut self, key: &Key, op: &Op, entry: &LogEntry) -> anyhow::Result<OpResult> {
        let request = OpRequest { note: Some(entry), intent: Intent::ForceRelease, ..OpRequest::new(key, op) };
        let (result, warning) = self.request(|store, deadline| {
            let outcome = traced::apply(store, request, deadline);
            Ok((outcome.result?, outcome.warning))
        })?;
        self.warning = warning.or(self.warning.take());
        Ok(result)
    }

    /// Ends a claim that the store does not list. The store may have lost the claim, and a waiter would then restore
    /// it.
    ///
    /// Unless it is known to be `unused`, the claim is only revoked, so that a command that runs under it stops first.
    pub(super) fn end_if_lost(&mut self, key: &Key, id: ClaimId, unused: bool) -> anyhow::Result<()> {
        if self.store.recovers().is_none() {
            return Ok(());
        }
        // Make the store remember the claim's end for long: a disconnected waiter could return and restore the claim.
        let ttl_ms = ms(timing::GREATEST_TTL);
        self.apply(key, &if unused { Op::Release { id, ttl_ms } } else { Op::Revoke { id, ttl_ms } }).map(drop)
    }

    pub(super) fn append(&mut self, key: &Key, entry: &LogEntry) -> anyhow::Result<Appended> {
        self.request(|store, deadline| store.append(key, entry, deadline).result)
    }

    pub(super) fn history(&mut self, key: &Key, newest: usize) -> anyhow::Result<History> {
        Ok(self
            .request(|store, deadline| store.history(std::slice::from_ref(key), newest, deadline))?
            .pop()
            .unwrap_or_default())
    }

    pub(super) fn inspect(&mut self, key: &Key) -> anyhow::Result<KeyStatus> {
        let inspection = self.request(|store, deadline| store.inspect(key, deadline))?;
        report::trace_status(key.as_str(), &inspection, None);
        Ok(inspection)
    }

    pub(super) fn view(&self, key: &Key, status: &KeyStatus) -> KeyView {
        KeyView::of(key.as_str(), &self.store.name(), status)
    }

    /// Prints one line per item of `json` with `--json`, otherwise `text`. Pending notices go out first.
    pub(super) fn print(
        &self,
        json: impl IntoIterator<Item: Serialize>,
        text: impl FnOnce() -> String,
    ) -> anyhow::Result<()> {
        let lines = json.into_iter().map(|item| serde_json::to_string(&item).map(|line| safe_json(&line) + "\n"));
        let text = if self.logger.output().json { lines.collect::<Result<_, _>>()? } else { text() };
        self.flush();
        Ok(report::print(&text)?)
    }

    /// Suggests why keys are unexpectedly free. Returns exit code 1 if any is free, otherwise 0.
    pub(super) fn explain_free(&mut self, views: &[KeyView]) -> Exit {
        if !views.iter().any(|view| view.free) {
            return ExitKind::Ok.exit();
        }
        self.note_default_store();
        views.iter().filter(|view| view.free && view.queue.is_empty()).for_each(|view| self.hint_at_list(&view.key));
        if views.iter().any(|view| view.free && view.token.is_none()) {
            self.note_unsearched();
        }
        ExitKind::No.exit()
    }

    /// Logs the key's state on each server of a quorum, if the servers disagree or `--verbose` is given.
    pub(super) fn note_servers(&self, view: &KeyView) {
        let differ = view.servers.windows(2).any(|two| two[0].state != two[1].state || two[0].claims != two[1].claims);
        let output = self.logger.output();
        if output.json || !(differ || output.verbose) {
            return;
        }
        for server in &view.servers {
            self.logger.log(&Notice::OnServer(&view.key, &server.line));
            self.flush();
        }
    }

    /// Names the store if none is configured, for users whose search came up empty.
    pub(super) fn note_default_store(&self) {
        if self.settings.unconfigured {
            self.logger.log(&Notice::Warning(&report::no_store::for_search(&self.store.name())));
        }
    }

    /// Explains an empty result to a user at a terminal. Prints nothing for a pipe or with `--json`.
    pub(super) fn note_nothing_found(&self, what: &str) {
        self.log_if_terminal(&format!("{what} in {}", self.store.name()));
    }

    /// Tells a user at a terminal, whose search came up empty, where it has not looked. Best effort.
    pub(super) fn note_unsearched(&mut self) {
        if self.prints_to_terminal()
            && self.logger.output().quiet == 0
            && let Some(store) = self.store.shares_keys()
            && let Ok(places) = store.unsearched(BootInstant::now() + timing::LONGEST_TRY)
        {
            related_keys::unsearched(&places).for_each(|text| self.logger.log(&Notice::Warning(&text)));
        }
    }

    /// Logs `text` only if a table would go to a terminal.
    pub(super) fn log_if_terminal(&self, text: &str) {
        if self.prints_to_terminal() {
            self.logger.log(&Notice::Warning(text));
        }
    }

    fn prints_to_terminal(&self) -> bool {
        Screen::width().is_some() && !self.logger.output().json
    }

    /// Suggests `rlock list --all` if a free key looks like a glob.
    pub(super) fn hint_at_list(&self, key: &str) {
        if glob::has_wildcard(key) {
            self.logger.log(&Notice::NotAPattern(key));
        }
    }

    pub(super) fn flush(&self) {
        self.logger.finish(FLUSH_TIMEOUT);
    }
}

impl Drop for RetryingClient<'_> {
    fn drop(&mut self) {
        self.flush();
    }
}
