//! The metrics files of 0.8.0 and earlier, which have no [`Excerpt`]. 0.8.0 may also replace a file between two runs,
//! so its comments are both read and written.

use std::fmt::Write as _;

use serde::{Deserialize, Serialize};

use super::failure_gauge::{self, FailureSample};
use crate::claim::{ClaimId, Limit, Owner};
use crate::exit::ExitKind;
use crate::job::{Excerpt, LogEntry};
use crate::key::Key;

const AUTHOR: &str = "# The run without a name: ";
const FAILED_STEP: &str = "# A step has failed under claim ";

/// What 0.8.0 keeps of the run without a name that has failed last, or else has run last.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Author {
    /// The program; `None` if any success ends its failure.
    program: Option<String>,
    /// The checksum of the command line.
    args: Option<u64>,
    /// The checksum of the scheduled times, or else the expected interval.
    schedule: Option<u64>,
    /// The ID of `--once`.
    once: Option<String>,
    /// The other programs that had failed before this run did, and when.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    earlier: Vec<(Author, u64)>,
}

impl Author {
    fn of(run: Owner) -> Self {
        let schedule = run.timetable.or(run.expect_ms);
        Self { program: run.cmd, args: run.args, schedule, once: run.once, earlier: Vec::new() }
    }

    fn of_failure(run: &LogEntry) -> Self {
        let author = Self::of(run.owner().unwrap_or_default());
        if run.was_told_to_stop() { Self { program: None, ..author } } else { author }
    }

    /// The run, as a failure. 0.8.0 gives a manual run the schedule of the job, so that may not be the run's own.
    fn failed_owner(&self) -> Owner {
        if self.program.is_some() { self.owner() } else { Owner::default() }
    }

    fn owner(&self) -> Owner {
        Owner {
            cmd: self.program.clone(),
            args: self.args,
            once: self.once.clone(),
            expect_ms: self.schedule,
            // An interval is in whole seconds. If a checksum looks so too, the job's next run counts as an edit.
            timetable: self.schedule.filter(|number| number % 1000 != 0),
            ..Owner::default()
        }
    }
}

/// Adds to `excerpt` the runs on `key` that the file's `text` tells of. `run` is about to be added too.
pub(super) fn import(excerpt: &mut Excerpt, text: &str, key: &Key, run: &LogEntry) {
    let author: Option<Author> = after(AUTHOR, text).and_then(|json| serde_json::from_slice(json.as_bytes()).ok());
    let mut samples = failure_gauge::read(text, key);
    let has_unnamed = samples.iter().any(|sample| sample.name.is_none());
    samples.retain(|sample| sample.at_ms > 0);
    // The key has room for one failure, and that of a named job is also kept for the job.
    samples.sort_by_key(|sample| (sample.name.is_none(), sample.at_ms));
    let latest_ms = samples.iter().map(|sample| sample.at_ms).max();

    let mut runs = Vec::new();
    let has_failed = samples.iter().any(|sample| sample.name.is_none() && !sample.is_shared);
    if let Some(author) = author.as_ref().filter(|author| has_unnamed && (!has_failed || author.program.is_none())) {
        runs.push(ended(author.owner(), run.is_reader(), 1, 0));
    }
    for FailureSample { name, is_shared, at_ms } in samples {
        let owner = match (name, &author) {
            (Some(name), _) => Owner { once_name: Some(name), ..Owner::default() },
            // A release before 0.8.0 has ignored names, so the failure may be that of the job that runs now.
            (None, None) => Owner { once_name: run.owner().and_then(|it| it.once_name), ..Owner::default() },
            // The comment is about a reader only if no writer has run since.
            (None, Some(_)) if is_shared && has_failed => Owner::default(),
            (None, Some(author)) if is_shared => Owner { cmd: author.program.clone(), ..Owner::default() },
            (None, Some(author)) => {
                runs.extend(author.earlier.iter().map(|(other, at_ms)| ended(other.owner(), false, *at_ms, 1)));
                author.failed_owner()
            }
        };
        let failure = ended(owner, is_shared, at_ms, 1);
        runs.push(match after(FAILED_STEP, text).and_then(ClaimId::parse) {
            Some(id) if Some(at_ms) == latest_ms => LogEntry { id: Some(id), ..failure.into_step() },
            _ => failure,
        });
    }

    for (number, run) in (0..).zip(runs) {
        let id = run.id.unwrap_or(ClaimId::from_bits(u128::from(run.at_ms) << 32 | number));
        excerpt.add(&LogEntry { id: Some(id), ..run });
    }
}

/// The comments from which 0.8.0 learns what it needs of `excerpt`.
pub(super) fn comments(excerpt: &Excerpt, now_ms: u64) -> String {
    let mut text = String::new();
    let mut failures = excerpt.open_failures(now_ms);
    if let Some(id) = failures.first().filter(|latest| latest.run.is_step()).and_then(|step| step.run.id) {
        let _ = writeln!(text, "{FAILED_STEP}{id}");
    }

    failures.retain(|failure| failure.line.given_name().is_none());
    failures.sort_by_key(|failure| (!failure.run.is_reader(), failure.run.at_ms));
    let job = excerpt.unnamed_job().map(Author::of);
    let author = match failures.pop() {
        None => job,
        Some(last) => {
            let writers = failures.iter().filter(|failure| !failure.run.is_reader());
            let earlier = writers.map(|failure| (Author::of_failure(&failure.run), failure.run.at_ms)).collect();
            let failed = Author::of_failure(&last.run);
            // A manual run leaves the job's schedule alone.
            Some(Author { schedule: failed.schedule.or(job.and_then(|job| job.schedule)), earlier, ..failed })
        }
    };
    if let Some(author) = author {
        let _ = writeln!(text, "{AUTHOR}{}", serde_json::to_string(&author).unwrap_or_default());
    }
    text
}

pub(super) fn is_comment(line: &str) -> bool {
    line.starts_with(AUTHOR) || line.starts_with(FAILED_STEP)
}

fn after<'a>(prefix: &str, text: &'a str) -> Option<&'a str> {
    text.lines().find_map(|line| line.strip_prefix(prefix))
}

/// The entry of a run of `owner` that has exited with `code`.
fn ended(owner: Owner, is_shared: bool, at_ms: u64, code: u8) -> LogEntry {
    let limit = Some(if is_shared { Limit::SHARED } else { Limit::EXCLUSIVE });
    let metadata = Owner { pid: Some(0), ..owner }.to_members();
    LogEntry { at_ms, limit, metadata, ..LogEntry::finished(ExitKind::Ok, code) }
}
