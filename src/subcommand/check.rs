//! `rlock check`: compares keys with thresholds, and answers as a monitoring plugin does.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::time::Duration;

use serde::Serialize;

use super::client::RetryingClient;
use super::jobs::FoundJobs;
use super::read_ahead::ReadAhead;
use super::{jobs, store_fault};
use crate::clock::ms;
use crate::exit::{Error, Exit, ExitKind};
use crate::job::{Configured, Failure, Health, History, JobSchedule, JobState, MOST_AHEAD_MS, Retention, word};
use crate::key::Key;
use crate::registry;
use crate::report::job::rows::{RowView, lock_of, with_name};
use crate::report::job::{self, JobView, RECENT_ENTRIES};
use crate::report::{HolderView, KeyView, Notice, ticked};
use crate::settings::{Patterns, Settings, Thresholds};
use crate::store::{KeyStatus, Requirement, glob};
use crate::text::{escape, short, short_ms};

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
enum CheckStatus {
    #[default]
    Ok,
    /// Monitoring systems give exit code 1 this name.
    Warning,
    Unknown,
}

#[derive(Default, Serialize)]
struct CheckView {
    /// The format version.
    v: u8,
    /// The key.
    key: String,
    /// The NAME of --name.
    name: Option<String>,
    /// ok, warning or unknown.
    status: CheckStatus,
    /// The exit code for this key.
    code: u8,
    /// What was found, as a message.
    why: String,
    /// With --max-age or without thresholds, the time since the last success. If --max-age has judged jobs by their own
    /// successes, the oldest of these.
    last_success_age_ms: Option<u64>,
    /// With --max-age or without thresholds, the time since the last failure, unless a success has followed.
    last_failure_age_ms: Option<u64>,
    /// The time since the grant of the oldest holder whose run has not ended.
    held_ms: Option<u64>,
    /// The number of waiters.
    waiters: Option<usize>,
}

/// Prints a line per key, worst first, and returns the highest exit code. With no keys, checks all keys. With no
/// thresholds, applies the rules of `status`. With a `name`, checks only that job.
pub(crate) fn check(settings: &Settings, keys: &[Key], name: Option<&str>, most: Thresholds) -> anyhow::Result<Exit> {
    let mut client = RetryingClient::open(settings)?;
    let mut views = match keys {
        [] => check_all(&mut client, settings, name, most),
        _ => check_each(&mut client, settings, keys, HashMap::new(), name, most),
    };
    client.note_default_store();
    views.sort_by_key(|view| Reverse(view.code));
    views.retain(|view| view.status != CheckStatus::Ok || settings.output.quiet == 0);
    client.print(&views, || views.iter().map(|view| view.line(most, keys.len() == 1)).collect())?;
    Ok(Exit::Code(views.first().map_or(0, |worst| worst.code)))
}

/// Checks every job in the store. A finding that concerns no single key is reported under the key `*`.
fn check_all(
    client: &mut RetryingClient<'_>,
    settings: &Settings,
    name: Option<&str>,
    most: Thresholds,
) -> Vec<CheckView> {
    let finding = |key: &str, code, why: &str| {
        let mut view = CheckView::new(key, name);
        view.add(code, why);
        view
    };
    let has_thresholds = most != Thresholds::default();
    let rules = Rules::new(client, settings, most);
    let mut judged = HashMap::new();
    let mut judge = |key: &Key, state: &KeyStatus, log: &History| {
        // A key with a star may be a pattern by mistake, which takes further reads to tell.
        if has_thresholds && !key.as_str().contains('*') {
            let mut view = CheckView::new(key.as_str(), name);
            let result = view.judge(key, state, Some(log), &rules);
            judged.insert(key.clone(), view.or_failed(result));
        }
    };
    let FoundJobs { mut jobs, retired, damage } = match jobs::read(client, &Patterns::default(), settings, &mut judge) {
        Ok(found) => found,
        Err(error) => return vec![finding("*", ExitKind::of(&error), &format!("{error:#}"))],
    };
    jobs.retain(|job| damage.keys().all(|(key, _)| key.as_str() != job.key));
    jobs.retain(|key| name.is_none_or(|name| job_named(key, name).is_some()));
    let mut views = if has_thresholds {
        let is_key = |job: &&JobView| job.gauges.has_log || !glob::has_wildcard(&job.key);
        let keys: Vec<_> = jobs.iter().filter(is_key).flat_map(|job| Key::parse(&job.key)).collect();
        check_each(client, settings, &keys, judged, name, most)
    } else {
        // The store's fault concerns every job, whatever its name.
        let fault = store_fault::row(client, &jobs).map(|row| CheckView::of_job(&row, None));
        jobs.sort_by_cached_key(|job| job.state);
        fault.into_iter().chain(jobs.iter().map(|key| CheckView::of_job(key, name))).collect()
    };
    views.extend(damage.keys().map(|(key, why)| finding(key.as_str(), ExitKind::Config, why)));
    if views.is_empty() {
        let why =
            name.map_or_else(|| jobs::none_found(&client.store.name(), &Patterns::default(), &retired), no_such_job);
        views.push(finding("*", ExitKind::No, &why));
    }
    views
}

/// Checks `keys`, and reads those that have not been `judged` yet.
fn check_each(
    client: &mut RetryingClient<'_>,
    settings: &Settings,
    keys: &[Key],
    mut judged: HashMap<Key, CheckView>,
    name: Option<&str>,
    most: Thresholds,
) -> Vec<CheckView> {
    let rules = Rules::new(client, settings, most);
    let unread = || keys.iter().filter(|key| !judged.contains_key(key));
    // If logs are stored apart, a search takes a lock for free that is damaged, or that this user may not read.
    let hides_locks = client.store.features().separate_log;
    let statuses = if hides_locks { ReadAhead::new(keys) } else { ReadAhead::new(unread()) };
    let mut reader = Reader { client, statuses, logs: ReadAhead::new(unread()) };
    let mut views = Vec::<CheckView>::new();
    for key in keys {
        let is_judged = judged.contains_key(key);
        let mut view = judged.remove(key).unwrap_or_else(|| CheckView::new(key.as_str(), name));
        // Wait for a dead store once, not once per key.
        let read = match views.last().filter(|last| last.code == ExitKind::Unavailable.number()) {
            _ if is_judged && !hides_locks => Ok(()),
            Some(last) => Err(ExitKind::Unavailable.error(last.why.clone()).into()),
            None if is_judged => reader.status(key).map(drop),
            None if most == Thresholds::default() => view.read_job(&mut reader, key, settings),
            None => view.read(&mut reader, key, &rules),
        };
        views.push(view.or_failed(read));
    }
    let has_answered = views.iter().any(|view| view.code != ExitKind::Unavailable.number());
    if let Some(fault) = has_answered.then(|| store_fault::describe(client, keys.first())).flatten() {
        for view in &mut views {
            view.add(ExitKind::No, &fault);
        }
    }
    views
}

fn job_named<'a>(key: &'a JobView, name: &str) -> Option<&'a RowView> {
    key.jobs.iter().find(|job| job.name.as_deref() == Some(name))
}

fn no_such_job(name: &str) -> String {
    format!("no job named {} is in the log, or it is retired", ticked(name))
}

/// Reads the keys that are checked.
struct Reader<'a, 'b> {
    client: &'a mut RetryingClient<'b>,
    statuses: ReadAhead<KeyStatus>,
    logs: ReadAhead<History>,
}

impl Reader<'_, '_> {
    fn status(&mut self, key: &Key) -> anyhow::Result<KeyStatus> {
        let state = self.statuses.inspect(self.client, key)?;
        // Reject a glob: as a literal key it would always be free, so the check would always pass.
        let is_glob = key.as_str().contains('*') && state.is_unknown() && state.last_token == 0;
        if is_glob && !self.client.history(key, 0).is_ok_and(|log| log.totals.count() > 0) {
            return Err(ExitKind::Usage.error(Notice::NotAPattern(key.as_str()).to_string()).into());
        }
        Ok(state)
    }

    fn log(&mut self, key: &Key) -> anyhow::Result<History> {
        self.logs.history(self.client, key, RECENT_ENTRIES)
    }
}

/// The thresholds, and what else it takes to compare a key with them.
struct Rules<'a> {
    most: Thresholds,
    settings: &'a Settings,
    store: String,
    /// Fails if the store has no queue.
    has_queue: Result<(), Error>,
}

impl<'a> Rules<'a> {
    fn new(client: &RetryingClient<'_>, settings: &'a Settings, most: Thresholds) -> Self {
        let has_queue = registry::require(client.store.as_ref(), Requirement::Queue);
        Self { most, settings, store: client.store.name(), has_queue }
    }
}

impl CheckView {
    fn new(key: &str, name: Option<&str>) -> Self {
        Self { v: 1, key: key.into(), name: name.map(Into::into), ..Self::default() }
    }

    /// Reports the state of all jobs of `key`, or of the job `name`.
    fn of_job(key: &JobView, name: Option<&str>) -> Self {
        let mut view = Self { waiters: Some(key.waiters), ..Self::new(&key.key, name) };
        let (state, detail, ages) = match name.map(|name| job_named(key, name).ok_or(name)) {
            None => {
                (key.state, job::hints::in_line(key), [key.last_success_age_ms, key.last_failure_age_ms, key.held_ms])
            }
            Some(Ok(job)) => (
                job.state,
                job::hints::row_in_line(job),
                [job.last_success_age_ms, job.last_failure_age_ms, job.held_ms],
            ),
            Some(Err(name)) => (JobState::Missing, no_such_job(name), [None; 3]),
        };
        [view.last_success_age_ms, view.last_failure_age_ms, view.held_ms] = ages;
        let finding = if detail.is_empty() { word(state) } else { format!("{}: {detail}", word(state)) };
        view.add(if state.is_problem() { ExitKind::No } else { ExitKind::Ok }, &finding);
        if let Some(age) = view.last_success_age_ms {
            // Name the job that has succeeded, so that its success is not read as that of a failing job. A quorum may
            // date it slightly differently for the job and for the key.
            let successes = key.jobs.iter().filter_map(|job| Some((job.name.as_deref(), job.last_success_age_ms?)));
            let nearest = successes.min_by_key(|(_, own)| own.abs_diff(age));
            let is_shown = |(whose, _): &(Option<&str>, u64)| whose.is_some() && name.is_none() && key.jobs.len() > 1;
            let (whose, age) = nearest.filter(is_shown).unwrap_or((None, age));
            view.add(ExitKind::Ok, &with_name(whose, &format!("last success {} ago", short_ms(age))));
        }
        view
    }

    fn read_job(&mut self, reader: &mut Reader<'_, '_>, key: &Key, settings: &Settings) -> anyhow::Result<()> {
        jobs::require_log(reader.client)?;
        let state = reader.status(key)?;
        let log = reader.log(key)?;
        let lock = reader.client.view(key, &state);
        let job = JobView::new(key.as_str(), &log, Some(&lock), &settings.audit.configured(key));
        jobs::check_records(reader.client, key)?;
        *self = Self::of_job(&job, self.name.as_deref());
        Ok(())
    }

    fn read(&mut self, reader: &mut Reader<'_, '_>, key: &Key, rules: &Rules<'_>) -> anyhow::Result<()> {
        let mut log = rules.most.age.map(|_| reader.log(key)).transpose()?;
        let state = reader.status(key)?;
        if self.may_be_missing(&state, rules) {
            log = Some(reader.log(key)?);
        }
        self.judge(key, &state, log.as_ref(), rules)
    }

    /// Whether only the log can show that the key and the name are not misspelled.
    fn may_be_missing(&self, state: &KeyStatus, rules: &Rules<'_>) -> bool {
        // `--max-age` finds no success on such a key anyway.
        let has_log = rules.settings.store.options.log.entries > 0;
        has_log && rules.most.age.is_none() && (state.is_unknown() || self.name.is_some())
    }

    /// Reports the key or the named job as `missing`, if a check without thresholds would.
    fn judge_presence(&mut self, job: &JobView) {
        let state = match &self.name {
            Some(name) => job_named(job, name).map_or(JobState::Missing, |row| row.state),
            None => job.state,
        };
        if state == JobState::Missing {
            self.add(ExitKind::No, &Self::of_job(job, self.name.as_deref()).why);
        }
    }

    /// Compares a key with the thresholds. It needs the `log` for `--max-age`, and if the key may be missing.
    fn judge(&mut self, key: &Key, state: &KeyStatus, log: Option<&History>, rules: &Rules<'_>) -> anyhow::Result<()> {
        let Rules { most, settings, .. } = *rules;
        let view = KeyView::of(key.as_str(), &rules.store, state);
        if let Some((log, age)) = log.zip(most.age) {
            let configured = settings.audit.configured(key);
            let health = job::health(log, Some(&view), &configured);
            for (name, success_ms) in self.successes(&health, log, most.is_shared) {
                let most = success_ms.map_or(age, |at_ms| health.allowed_age(at_ms, age));
                self.judge_age(name.as_deref(), success_ms, log, most, settings.store.options.log);
            }
            self.add_context(&health, log, most.is_shared);
        }
        if let Some(log) = log.filter(|_| self.may_be_missing(state, rules)) {
            // A mistake in this host's config file would hide the state `missing`.
            let configured = Configured { refusal: None, ttl_refusal: None, ..settings.audit.configured(key) };
            self.judge_presence(&JobView::new(key.as_str(), log, Some(&view), &configured));
        }
        // Allow `--max-queue` on Consul, which has no queue but counts its waiters.
        if most.queue.is_some() && !(state.is_unordered && view.waiters.is_some()) {
            rules.has_queue.clone()?;
        }
        self.judge_state(state, &view, most);
        Ok(())
    }

    /// Replaces the findings with the error in `result`, if there is one.
    fn or_failed(mut self, result: anyhow::Result<()>) -> Self {
        if let Err(error) = result {
            self.why.clear();
            self.add(ExitKind::of(&error), &format!("{error:#}"));
        }
        self
    }

    fn add(&mut self, code: ExitKind, finding: &str) {
        self.code = self.code.max(code.number());
        self.status = match self.code {
            0 => CheckStatus::Ok,
            1 => CheckStatus::Warning,
            _ => CheckStatus::Unknown,
        };
        self.why.extend([if self.why.is_empty() { "" } else { "; " }, finding]);
    }

    /// Adds `finding` to the result. It is a warning if `exceeded` names a threshold that was exceeded.
    fn compare(&mut self, finding: &str, exceeded: Option<String>) {
        match exceeded {
            Some(most) => self.add(ExitKind::No, &format!("{finding}, more than {most}")),
            None => self.add(ExitKind::Ok, finding),
        }
    }

    /// The last successes that `--max-age` applies to, each with its job's name, and the oldest last. The key's last
    /// success does not count for a job that is failing or overdue.
    fn successes(&self, health: &Health<'_>, log: &History, is_shared: bool) -> Vec<(Option<String>, Option<u64>)> {
        if let Some(name) = &self.name {
            return vec![(Some(name.clone()), health.success_of(Some(name)))];
        }
        let of_key = if is_shared { log.totals.reader_success_ms } else { log.totals.last_success_ms };
        let troubled = health.troubled_jobs().into_iter().rev();
        let behind = troubled.filter(|job| job.success_ms < of_key && (job.is_shared || !is_shared));
        let name = |line: &JobSchedule| line.given_name().unwrap_or("a job without a name").into();
        let own: Vec<_> = behind.map(|job| (Some(name(&job.line)), job.success_ms)).collect();
        if own.is_empty() { vec![(None, of_key)] } else { own }
    }

    fn judge_age(
        &mut self,
        name: Option<&str>,
        success_ms: Option<u64>,
        log: &History,
        most: Duration,
        ours: Retention,
    ) {
        self.last_success_age_ms = success_ms.map(|at_ms| log.now_ms.saturating_sub(at_ms));
        let kept_ms = log.totals.kept_ms.unwrap_or(ms(ours.of_totals()));
        let ahead_ms = success_ms.unwrap_or(0).saturating_sub(log.now_ms);
        match self.last_success_age_ms {
            Some(_) if ahead_ms > MOST_AHEAD_MS => self.add(ExitKind::No, &job::dated_ahead(ahead_ms)),
            None if ours.entries == 0 => self.add(ExitKind::Config, "the log is turned off: raise log-entries"),
            Some(age) if age > ms(most) || ms(most) <= kept_ms => {
                let finding = with_name(name, &format!("last success {} ago", short_ms(age)));
                self.compare(&finding, (age > ms(most)).then(|| short(most)));
            }
            // Fail at once if `--max-age` is longer than the log is kept, instead of raising a false alarm weeks later.
            _ if ms(most) > kept_ms => {
                let advice = format!("set log-max-age to {} or more where the job runs", short(most));
                self.add(
                    ExitKind::Config,
                    &format!("a success is remembered for only {}: {advice}", short_ms(kept_ms)),
                );
            }
            _ => self.add(ExitKind::No, &with_name(name, "no success in the log")),
        }
    }

    /// Mentions the last failure, and in a warning any `--shared` run that has succeeded since the last counted
    /// success. Leaves the exit code unchanged: a failure is no alarm while a success is recent enough.
    fn add_context(&mut self, health: &Health<'_>, log: &History, is_shared: bool) {
        let name = self.name.as_deref();
        let is_meant = |failure: &Failure| name.is_none_or(|name| failure.line.given_name() == Some(name));
        let failure = health.failures().iter().find(|failure| !failure.is_of_host && is_meant(failure));
        let ignores_readers = name.is_none() && !is_shared && log.totals.reader_success_ms > log.totals.last_success_ms;
        if let Some(failure) = failure {
            self.last_failure_age_ms = Some(log.now_ms.saturating_sub(failure.run.at_ms));
            self.add(ExitKind::Ok, &format!("last failure {}", job::failure_with_age(failure, log)));
        }
        if self.status == CheckStatus::Warning && ignores_readers {
            self.add(ExitKind::Ok, "shared runs have succeeded since, but count only with --shared");
        }
    }

    fn judge_state(&mut self, state: &KeyStatus, key: &KeyView, most: Thresholds) {
        let is_frozen = key.freezes.iter().any(|freeze| freeze.until_at.is_some());
        let most = if is_frozen { Thresholds::default() } else { most };
        let oldest = self.name.as_deref().map_or_else(|| key.oldest_running(), |name| lock_of(key, Some(name)));
        let waiters = key.waiting();
        self.held_ms = oldest.map(|holder| holder.held_ms);
        self.waiters = Some(waiters);
        let holder = oldest.map(HolderView::past).or_else(|| Some(key.foreign.as_ref()?.line.clone()));
        // Say whose store was checked: a monitoring agent runs as its own user, whose `local:` is not the job's.
        let free = state.whose.as_ref().map_or("free".into(), |whose| format!("free in {whose}"));
        let kept = key
            .holders
            .first()
            .map(|holder| format!("kept for {} more after a run that ended", short_ms(holder.left_ms)));
        let has_other_holder = oldest.is_none() && key.oldest_running().is_some();
        let other = has_other_holder.then(|| "held by another job".into());
        let finding = holder.map(|holder| format!("held by {holder}")).or(other).or(kept).unwrap_or(free);
        let is_exceeded = |most: &Duration| match self.name {
            Some(_) => self.held_ms > Some(ms(*most)),
            None => state.is_held_longer_than(*most),
        };
        self.compare(&finding, most.held.filter(is_exceeded).map(short));
        if waiters > 0 {
            self.compare(
                &format!("{waiters} waiting"),
                most.queue.filter(|most| waiters > *most).map(|n| n.to_string()),
            );
        }
    }

    /// Formats the result as a monitoring plugin's output line. Performance data follows a `|`, and is added only for a
    /// single key: a `|` in a later line would turn all following lines into performance data.
    fn line(&self, most: Thresholds, is_alone: bool) -> String {
        let text = escape(&format!("RLOCK {} - {}: {}", word(self.status).to_uppercase(), self.key, self.why));
        let text = text.replace('|', r"\x7c");
        if !is_alone {
            return text + "\n";
        }
        let Some(waiters) = self.waiters else { return text + "\n" };
        let seconds = |name, ms: u64, most: Option<Duration>| {
            format!("{name}={}s{} ", ms / 1000, most.map(|most| format!(";{}", most.as_secs_f64())).unwrap_or_default())
        };
        let age = self.last_success_age_ms.map(|age| seconds("age", age, most.age)).unwrap_or_default();
        let held = seconds("held", self.held_ms.unwrap_or(0), most.held);
        format!(
            "{text} | {age}{held}waiters={waiters}{}\n",
            most.queue.map(|most| format!(";{most}")).unwrap_or_default()
        )
    }
}
