//! `rlock check`: compares keys with thresholds, and answers as a monitoring plugin does.

use std::cmp::Reverse;
use std::time::Duration;

use serde::Serialize;

use super::client::RetryingClient;
use super::jobs;
use crate::clock::ms;
use crate::exit::{Exit, ExitKind};
use crate::health::MOST_AHEAD_MS;
use crate::history::{History, Retention, word};
use crate::key::Key;
use crate::registry;
use crate::report::job::{self, JobView, RECENT_ENTRIES};
use crate::report::{HolderView, KeyView, Notice};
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
    /// ok, warning or unknown.
    status: CheckStatus,
    /// The exit code for this key.
    code: u8,
    /// What was found, as a message.
    why: String,
    /// With --max-age or without thresholds, the time since the last success.
    last_success_age_ms: Option<u64>,
    /// With --max-age or without thresholds, the time since the last failure, unless a success has followed.
    last_failure_age_ms: Option<u64>,
    /// The time since the grant of the oldest holder whose run has not ended.
    held_ms: Option<u64>,
    /// The number of waiters.
    waiters: Option<usize>,
}

/// Prints a line per key, worst first, and returns the highest exit code. With no keys, checks all keys. With no
/// thresholds, applies the rules of `status`.
pub(crate) fn check(settings: &Settings, keys: &[Key], most: Thresholds) -> anyhow::Result<Exit> {
    let mut client = RetryingClient::open(settings)?;
    let mut views = match keys {
        [] => check_all(&mut client, settings, most),
        _ => check_each(&mut client, settings, keys, most),
    };
    client.note_default_store();
    views.sort_by_key(|view| Reverse(view.code));
    views.retain(|view| view.status != CheckStatus::Ok || settings.output.quiet == 0);
    client.print(&views, || views.iter().map(|view| view.line(most, keys.len() == 1)).collect())?;
    Ok(Exit::Code(views.first().map_or(0, |worst| worst.code)))
}

/// Checks every job in the store. A finding that concerns no single key is reported under the key `*`.
fn check_all(client: &mut RetryingClient<'_>, settings: &Settings, most: Thresholds) -> Vec<CheckView> {
    let finding = |key: &str, code, why: &str| {
        let mut view = CheckView::new(key);
        view.add(code, why);
        view
    };
    let (mut jobs, damage) = match jobs::read(client, &Patterns::default(), settings) {
        Ok(found) => found,
        Err(error) => return vec![finding("*", ExitKind::of(&error), &format!("{error:#}"))],
    };
    jobs.retain(|job| damage.keys().all(|(key, _)| key.as_str() != job.key));
    let mut views = if most == Thresholds::default() {
        jobs.iter().map(CheckView::of_job).collect()
    } else {
        let is_key = |job: &&JobView| job.gauges.has_log || !glob::has_wildcard(&job.key);
        let keys: Vec<_> = jobs.iter().filter(is_key).flat_map(|job| Key::parse(&job.key)).collect();
        check_each(client, settings, &keys, most)
    };
    views.extend(damage.keys().map(|(key, why)| finding(key.as_str(), ExitKind::Config, why)));
    if views.is_empty() {
        views.push(finding("*", ExitKind::No, &jobs::none_found(&client.store.name(), &Patterns::default())));
    }
    views
}

fn check_each(client: &mut RetryingClient<'_>, settings: &Settings, keys: &[Key], most: Thresholds) -> Vec<CheckView> {
    let mut views = Vec::<CheckView>::new();
    for key in keys {
        let mut view = CheckView::new(key.as_str());
        // Wait for a dead store once, not once per key.
        let read = match views.last().filter(|last| last.code == ExitKind::Unavailable.number()) {
            Some(last) => Err(ExitKind::Unavailable.error(last.why.clone()).into()),
            None if most == Thresholds::default() => view.read_job(client, key, settings),
            None => view.read(client, key, most),
        };
        if let Err(error) = read {
            view.why.clear();
            view.add(ExitKind::of(&error), &format!("{error:#}"));
        }
        views.push(view);
    }
    views
}

fn inspect_literal(client: &mut RetryingClient<'_>, key: &Key) -> anyhow::Result<KeyStatus> {
    let state = client.inspect(key)?;
    // Reject a glob: as a literal key it would always be free, so the check would always pass.
    let is_glob = key.as_str().contains('*') && state.is_unknown() && state.last_token == 0;
    if is_glob && !client.history(key, 0).is_ok_and(|log| log.totals.count() > 0) {
        return Err(ExitKind::Usage.error(Notice::NotAPattern(key.as_str()).to_string()).into());
    }
    Ok(state)
}

impl CheckView {
    fn new(key: &str) -> Self {
        Self { v: 1, key: key.into(), ..Self::default() }
    }

    fn of_job(job: &JobView) -> Self {
        let JobView { last_success_age_ms, last_failure_age_ms, held_ms, waiters, .. } = *job;
        let mut view =
            Self { last_success_age_ms, last_failure_age_ms, held_ms, waiters: Some(waiters), ..Self::new(&job.key) };
        let state = word(job.state);
        let finding = if job.detail.is_empty() { state } else { format!("{state}: {}", job::hints::in_line(job)) };
        view.add(if job.problem { ExitKind::No } else { ExitKind::Ok }, &finding);
        if let Some(age) = last_success_age_ms {
            view.add(ExitKind::Ok, &format!("last success {} ago", short_ms(age)));
        }
        view
    }

    fn read_job(&mut self, client: &mut RetryingClient<'_>, key: &Key, settings: &Settings) -> anyhow::Result<()> {
        jobs::require_log(client)?;
        let state = inspect_literal(client, key)?;
        let log = client.history(key, RECENT_ENTRIES)?;
        let job = JobView::new(key.as_str(), &log, Some(&client.view(key, &state)), &settings.audit.configured(key));
        jobs::check_records(client, key)?;
        *self = Self::of_job(&job);
        Ok(())
    }

    fn read(&mut self, client: &mut RetryingClient<'_>, key: &Key, most: Thresholds) -> anyhow::Result<()> {
        if let Some(age) = most.age {
            let mut log = client.history(key, RECENT_ENTRIES)?;
            let failure = log.totals.last_failure_ms().zip(job::last_failure(&log));
            if most.is_shared {
                log.totals.last_success_ms = log.totals.reader_success_ms;
            }
            self.judge_age(&log, age, client.settings.options.log);
            self.add_context(&log, failure);
        }
        let state = inspect_literal(client, key)?;
        let view = client.view(key, &state);
        // Allow `--max-queue` on Consul, which has no queue but counts its waiters.
        if most.queue.is_some() && !(state.is_unordered && view.waiters.is_some()) {
            registry::require(client.store.as_ref(), Requirement::Queue)?;
        }
        self.judge_state(&state, &view, most);
        Ok(())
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

    fn judge_age(&mut self, log: &History, most: Duration, ours: Retention) {
        self.last_success_age_ms = log.last_success_age_ms();
        let kept_ms = log.totals.kept_ms.unwrap_or(ms(ours.of_totals()));
        let ahead_ms = log.totals.last_success_ms.unwrap_or(0).saturating_sub(log.now_ms);
        match self.last_success_age_ms {
            Some(_) if ahead_ms > MOST_AHEAD_MS => self.add(ExitKind::No, &job::dated_ahead(ahead_ms)),
            None if ours.entries == 0 => self.add(ExitKind::Config, "the log is turned off: raise log-entries"),
            Some(age) if age > ms(most) || ms(most) <= kept_ms => {
                self.compare(&format!("last success {} ago", short_ms(age)), (age > ms(most)).then(|| short(most)));
            }
            // Fail at once if `--max-age` is longer than the log is kept, instead of raising a false alarm weeks later.
            _ if ms(most) > kept_ms => {
                let advice = format!("set log-max-age to {} or more where the job runs", short(most));
                self.add(
                    ExitKind::Config,
                    &format!("a success is remembered for only {}: {advice}", short_ms(kept_ms)),
                );
            }
            _ => self.add(ExitKind::No, "no success on record"),
        }
    }

    /// Mentions the last failure, and in a warning any `--shared` run that has succeeded since the last counted
    /// success. Leaves the exit code unchanged: a failure is no alarm while a success is recent enough.
    fn add_context(&mut self, log: &History, failure: Option<(u64, String)>) {
        if let Some((at_ms, how)) = failure {
            self.last_failure_age_ms = Some(log.now_ms.saturating_sub(at_ms));
            self.add(ExitKind::Ok, &format!("last failure {how}"));
        }
        if self.status == CheckStatus::Warning && log.totals.reader_success_ms > log.totals.last_success_ms {
            self.add(ExitKind::Ok, "shared runs have succeeded since, but count only with --shared");
        }
    }

    fn judge_state(&mut self, state: &KeyStatus, key: &KeyView, most: Thresholds) {
        let oldest = key.oldest_running();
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
        let finding = holder.map(|holder| format!("held by {holder}")).or(kept).unwrap_or(free);
        self.compare(&finding, most.held.filter(|most| state.is_held_longer_than(*most)).map(short));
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
