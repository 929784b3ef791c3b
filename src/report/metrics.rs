//! The Prometheus text format, and the file that a textfile collector reads.

mod earlier;
mod failure_gauge;
pub(crate) mod run_file;

use std::fmt::{Display, Write as _};
use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use super::job::JobView;
use super::{KeyView, Report};
use crate::clock::{self, wall_ms};
use crate::file::output::{Blocking, copy_if_descriptor};
use crate::job::{BUCKETS_MS, Cause, Histogram, RunResult, RunVerdict, Totals, word};
use crate::key::Key;

const UNPROVEN_HELP: &str = "How often a lost lock was taken again although another run may have held it meanwhile.";

/// The text so far, and the name of the metric that is being written.
#[derive(Default)]
struct Exposition {
    text: String,
    name: &'static str,
    /// The label that follows `key` in every sample, from [`name_label`].
    job: String,
}

impl Exposition {
    fn begin(&mut self, name: &'static str, kind: &str, help: &str) {
        self.name = name;
        let _ = writeln!(self.text, "# HELP rlock_{name} {help}\n# TYPE rlock_{name} {kind}");
    }

    /// Writes one sample of the current metric. `labels` is empty or starts with a comma.
    fn sample(&mut self, suffix: &str, key: &str, labels: &str, value: impl Display) {
        let _ = writeln!(self.text, "rlock_{}{suffix}{{key={}{}{labels}}} {value}", self.name, quoted(key), self.job);
    }

    fn gauge<'a>(&mut self, name: &'static str, help: &str, values: impl Iterator<Item = (&'a str, Option<String>)>) {
        self.begin(name, "gauge", help);
        for (key, value) in values.filter_map(|(key, value)| Some((key, value?))) {
            self.sample("", key, "", value);
        }
    }

    fn health_gauges(&mut self, jobs: &[JobView]) {
        let mut gauge = |name, help, value_ms: fn(&JobView) -> Option<u64>| {
            self.gauge(name, help, jobs.iter().map(|job| (job.key.as_str(), value_ms(job).map(seconds))));
        };
        gauge("last_failure_timestamp_seconds", "When a run last failed; 0 if the job is not failing.", |job| {
            // Omit the sample for a damaged key, whose runs are unknown.
            job.gauges.failed_ms.or(job.gauges.has_log.then_some(0))
        });
        gauge("due_timestamp_seconds", "When the job is overdue without another success.", |job| job.gauges.overdue_ms);
        gauge("expected_interval_seconds", "How often the job should succeed.", |job| job.expect_ms);
        gauge("last_missed_timestamp_seconds", "When the last series of missed periods began.", |job| {
            job.gauges.missed_ms
        });
        gauge("frozen_until_timestamp_seconds", "When the key's freeze ends.", |job| job.gauges.frozen_until_ms);
        self.begin("problem", "gauge", "1 for a job that needs a person.");
        for key in jobs.iter().filter(|key| !key.is_unknown()) {
            for job in key.jobs.iter().filter(|job| job.problem) {
                let name = name_label(job.name.as_deref());
                let [host, reason] = [job.host.as_deref().unwrap_or_default(), &job.reason].map(quoted);
                self.sample(
                    "",
                    &key.key,
                    &format!("{name},state=\"{}\",host={host},reason={reason}", word(job.state)),
                    1,
                );
            }
        }
    }

    /// Writes one sample per result. Zeros are included, since Prometheus sees no increase in a series that starts at
    /// 1.
    fn by_result(&mut self, key: &str, count: impl Fn(RunVerdict) -> u64) {
        for result in RunVerdict::ALL {
            self.sample("", key, &format!(",result=\"{}\"", word(result)), count(result));
        }
    }

    fn histogram<'a>(&mut self, name: &'static str, help: &str, all: impl Iterator<Item = (&'a str, &'a Histogram)>) {
        self.begin(name, "histogram", help);
        for (key, &Histogram { buckets, count, sum_ms }) in all {
            for (bound, count) in BUCKETS_MS.map(seconds).into_iter().zip(buckets).chain([("+Inf".into(), count)]) {
                self.sample("_bucket", key, &format!(",le=\"{bound}\""), count);
            }
            self.sample("_sum", key, "", seconds(sum_ms));
            self.sample("_count", key, "", count);
        }
    }
}

/// Milliseconds as exact seconds: `0.1`, `60.0`, `1.234`.
fn seconds(ms: u64) -> String {
    format!("{}.{:0<1}", ms / 1000, format!("{:03}", ms % 1000).trim_end_matches('0'))
}

/// Quotes and escapes `text` as a Prometheus label value.
fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n"))
}

/// The label `name` after a comma, or nothing for a job without a name.
fn name_label(name: Option<&str>) -> String {
    name.map(|name| format!(",name={}", quoted(name))).unwrap_or_default()
}

/// Formats the state and totals of `keys`, and the health of their `jobs`, as Prometheus metrics.
pub(crate) fn of_jobs(keys: &[(KeyView, Totals)], jobs: &[JobView], has_log: bool) -> String {
    let mut out = Exposition::default();
    let totals = || keys.iter().map(|(view, totals)| (view.key.as_str(), totals));
    let mut gauge = |name, help, value: fn(&KeyView) -> Option<String>| {
        out.gauge(name, help, keys.iter().map(|(view, _)| (view.key.as_str(), value(view))));
    };
    gauge("holders", "Number of holders.", |view| Some(view.holders.len().max((!view.free).into()).to_string()));
    gauge("waiters", "Number of waiters.", |view| Some(view.waiters?.to_string()));
    gauge("lease_left_seconds", "Time until the last lease expires.", |view| view.left_ms.map(seconds));
    gauge("holder_age_seconds", "Time since the grant of the oldest holder whose run has not ended.", |view| {
        view.oldest_running().map(|holder| seconds(holder.held_ms))
    });
    // Without a log, omit the metrics about runs: zeros would suggest that no run has ever succeeded.
    if !has_log {
        return out.text;
    }
    let successes = totals().map(|(key, totals)| (key, Some(seconds(totals.last_success_ms.unwrap_or(0)))));
    out.gauge("last_success_timestamp_seconds", "When a run last succeeded; 0 if none is known.", successes);
    out.health_gauges(jobs);
    out.begin("runs_total", "counter", "Number of runs that have ended.");
    for (key, totals) in totals() {
        out.by_result(key, |result| totals.count_of(result));
    }
    out.begin("wait_timeouts_total", "counter", "Number of busy runs that had waited in vain.");
    for (key, totals) in totals() {
        out.sample("", key, "", totals.timeouts);
    }
    out.histogram("held_seconds", "How long runs held the key.", totals().map(|(key, all)| (key, &all.held)));
    out.histogram("waited_seconds", "How long runs waited for the key.", totals().map(|(key, all)| (key, &all.waited)));
    out.begin("unproven_reclaims_total", "counter", UNPROVEN_HELP);
    for (key, totals) in totals() {
        out.sample("", key, "", totals.unproven_reclaims);
    }
    out.text
}

/// Formats the metrics of a finished run. `result` is used if the report has none. No metric name is shared with
/// [`of_jobs`], since a collector rejects duplicates.
pub(crate) fn of_run(keys: &[Key], name: Option<&str>, report: &Report, result: Option<RunResult>) -> String {
    let mut out = Exposition { job: name_label(name), ..Exposition::default() };
    let is_timeout = report.cause == Some(Cause::TimedOut);
    let result = report.result.or(result.map(RunVerdict::Result));
    for (name, help, value) in [
        ("run_end_timestamp_seconds", "When the run ended.", seconds(wall_ms())),
        ("run_exit_code", "The exit code of the run.", report.code.to_string()),
        ("run_held_seconds", "How long the run held the key.", seconds(report.held_ms.unwrap_or(0))),
        ("run_waited_seconds", "How long the run waited for the key.", seconds(report.waited_ms)),
        ("run_wait_timed_out", "1 if the run waited in vain.", u8::from(is_timeout).to_string()),
        ("run_renewals", "How often the run renewed its lease.", report.renewals.to_string()),
        ("run_unproven_reclaims", UNPROVEN_HELP, report.unproven_reclaims.to_string()),
    ] {
        out.gauge(name, help, keys.iter().map(|key| (key.as_str(), Some(value.clone()))));
    }
    out.begin("run_result", "gauge", "1 for the result of the run, 0 for the others.");
    for key in keys {
        out.by_result(key.as_str(), |one| (Some(one) == result).into());
    }
    out.text
}

/// Replaces `path` in one step, with a file that everybody can read: the collector runs as another user. If `path`
/// names a descriptor, writes to that. Fails for any other link or device, which the rename would destroy.
pub(crate) fn replace(path: &Path, text: &str) -> io::Result<()> {
    if let Some(copy) = copy_if_descriptor(path) {
        return Blocking(copy?).write_all(text.as_bytes());
    }
    if path.symlink_metadata().is_ok_and(|stat| !stat.is_file()) {
        return Err(io::Error::other("it is not a regular file"));
    }
    // The collector reads only *.prom, so it ignores this temporary file. The tempfile crate would make its path
    // absolute, which fails below a directory that this user may not search.
    let draft = path.with_file_name(format!(".rlock.{}.{}", std::process::id(), clock::wall().as_nanos()));
    let mut file = File::create_new(&draft)?;
    let written = file.write_all(text.as_bytes()).and_then(|()| file.set_permissions(Permissions::from_mode(0o644)));
    let replaced = written.and_then(|()| fs::rename(&draft, path));
    if replaced.is_err() {
        let _ = fs::remove_file(&draft);
    }
    replaced
}
