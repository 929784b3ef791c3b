//! `rlock check`: compares keys with thresholds, and answers as a monitoring plugin does.

use std::cmp::Reverse;
use std::time::Duration;

use serde::Serialize;

use super::client::Client;
use crate::clock::ms;
use crate::exit::{Exit, ExitKind};
use crate::history::{History, Retention, word};
use crate::key::Key;
use crate::registry;
use crate::report::{HolderView, KeyView, Notice};
use crate::settings::{Settings, Thresholds};
use crate::store::{KeyStatus, Requirement};
use crate::text::{escape, short, short_ms};

/// How far ahead of the store's clock a success may be dated: the servers of a quorum, or of a failover, differ a little.
const MOST_AHEAD_MS: u64 = 60_000;

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
enum Health {
    #[default]
    Ok,
    /// Monitoring systems give exit code 1 this name.
    Warning,
    Unknown,
}

#[derive(Default, Serialize)]
struct CheckView<'a> {
    /// The format version.
    v: u8,
    /// The key.
    key: &'a str,
    /// ok, warning or unknown.
    status: Health,
    /// The exit code for this key.
    code: u8,
    /// What was found, as a message.
    why: String,
    /// With --max-age, the time since the last success.
    last_success_age_ms: Option<u64>,
    /// With --max-age, the time since the last failure, unless a success has followed.
    last_failure_age_ms: Option<u64>,
    /// The time since the grant of the oldest holder whose run has not ended.
    held_ms: Option<u64>,
    /// The number of waiters.
    waiters: Option<usize>,
}

/// Prints a line per key, the worst first, and exits with the highest code of any.
pub fn check(settings: &Settings, keys: &[Key], most: Thresholds) -> anyhow::Result<Exit> {
    let mut client = Client::open(settings)?;
    let mut views = Vec::<CheckView<'_>>::new();
    for key in keys {
        let mut view = CheckView { v: 1, key: key.as_str(), ..CheckView::default() };
        // Wait for a dead store once, not once per key.
        if let Some(last) = views.last().filter(|last| last.code == ExitKind::Unavailable.number()) {
            view.add(ExitKind::Unavailable, &last.why);
        } else if let Err(error) = view.read(&mut client, key, most) {
            view.why.clear();
            view.add(ExitKind::of(&error), &format!("{error:#}"));
        }
        views.push(view);
    }
    client.note_default_store();
    views.sort_by_key(|view| Reverse(view.code));
    views.retain(|view| view.status != Health::Ok || settings.output.quiet == 0);
    client.print(&views, || views.iter().map(|view| view.line(most, keys.len() == 1)).collect())?;
    Ok(Exit::Code(views.first().map_or(0, |worst| worst.code)))
}

impl CheckView<'_> {
    fn read(&mut self, client: &mut Client<'_>, key: &Key, most: Thresholds) -> anyhow::Result<()> {
        if let Some(age) = most.age {
            let mut log = client.history(key, 0)?;
            let failure_ms = log.totals.last_failure_ms();
            if most.is_shared {
                log.totals.last_success_ms = log.totals.reader_success_ms;
            }
            self.judge_age(&log, age, client.settings.options.log);
            self.add_context(&log, failure_ms);
        }
        let state = client.inspect(key)?;
        // A glob would be free, and so in order, for ever.
        let is_glob = key.as_str().contains('*') && state.is_unknown() && state.number == 0;
        if is_glob && !client.history(key, 0).is_ok_and(|log| log.totals.count() > 0) {
            return Err(ExitKind::Usage.error(Notice::NotAPattern(key.as_str()).to_string()).into());
        }
        let view = client.view(key, &state);
        // Consul has no queue, but counts its waiters.
        if most.queue.is_some() && !(state.is_unordered && view.waiters.is_some()) {
            registry::require(client.store.as_ref(), Requirement::Queue)?;
        }
        self.judge_state(&state, &view, most);
        Ok(())
    }

    fn add(&mut self, code: ExitKind, finding: &str) {
        self.code = self.code.max(code.number());
        self.status = match self.code {
            0 => Health::Ok,
            1 => Health::Warning,
            _ => Health::Unknown,
        };
        self.why.extend([if self.why.is_empty() { "" } else { "; " }, finding]);
    }

    /// `exceeded` is the threshold, if the finding is beyond it.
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
            // Its age would stay 0 until the clock has caught up.
            Some(_) if ahead_ms > MOST_AHEAD_MS => {
                self.add(
                    ExitKind::No,
                    &format!("last success dated {} ahead: check the store's clock", short_ms(ahead_ms)),
                );
            }
            None if ours.entries == 0 => self.add(ExitKind::Config, "the log is turned off: raise log-entries"),
            Some(age) if age > ms(most) || ms(most) <= kept_ms => {
                self.compare(&format!("last success {} ago", short_ms(age)), (age > ms(most)).then(|| short(most)));
            }
            // Say so on the day that the check is set up, not weeks later by a false alarm.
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

    /// A failure is no alarm while a success is recent enough, but it is not left out.
    fn add_context(&mut self, log: &History, failure_ms: Option<u64>) {
        self.last_failure_age_ms = failure_ms.map(|at_ms| log.now_ms.saturating_sub(at_ms));
        if let Some(age) = self.last_failure_age_ms {
            self.add(ExitKind::Ok, &format!("last failure {} ago", short_ms(age)));
        }
        if self.status == Health::Warning && log.totals.reader_success_ms > log.totals.last_success_ms {
            self.add(ExitKind::Ok, "shared runs have succeeded since, but count only with --shared");
        }
    }

    fn judge_state(&mut self, state: &KeyStatus, key: &KeyView, most: Thresholds) {
        let oldest = key.oldest_running();
        let waiters = key.waiting();
        self.held_ms = oldest.map(|holder| holder.held_ms);
        self.waiters = Some(waiters);
        let holder = oldest.map(HolderView::past).or_else(|| Some(key.foreign.as_ref()?.line.clone()));
        // A monitoring agent runs as its own user, whose `local:` is not the job's.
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

    /// A bar starts the performance data. In a later line it would swallow all that follow, so only a single key has any.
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
