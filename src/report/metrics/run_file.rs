//! The file of `run --metrics`, or one for each job of each key in its directory. Each run replaces it.
//!
//! A comment in the file has an [`Excerpt`] of the key's totals, into which the next run is folded. In a directory, a
//! named run reads two files: its own, and that of the runs without a name, whose job it may take over or whose failure
//! it may end.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{slice, thread};

use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use ring::digest::{SHA256, digest};

use super::{earlier, failure_gauge, quoted, replace};
use crate::claim::ClaimId;
use crate::exit::ExitKind;
use crate::file::output::copy_if_descriptor;
use crate::file::{STDOUT, open_regular};
use crate::job::{Excerpt, LogEntry, OUTLASTS_MS};
use crate::key::Key;

/// The start of the comment that has the excerpt of each key, as JSON.
const EXCERPTS: &str = "# The runs so far: ";
/// How many bytes of the previous `--metrics` file are read: several times its size with the maximum number of keys.
const LONGEST: u64 = 4 << 20;
/// How often to try to lock the `--metrics` file's directory. Another run holds that lock for about a millisecond.
const LOCK_TRIES: usize = 100;
const LOCK_PAUSE: Duration = Duration::from_millis(2);
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b':');
/// The most bytes of a key and a job's name in a file's name.
const LONGEST_NAME: usize = 200;

/// The run that writes its metrics.
pub(crate) struct MeasuredRun {
    /// The run's entry, with the time, claim, limit and metadata that a store would add.
    pub(crate) entry: LogEntry,
    /// For a step, the adopted claim.
    pub(crate) step_of: Option<ClaimId>,
    /// If the run has found its ID done: since when, in milliseconds since 1970.
    pub(crate) done_ms: Option<u64>,
    /// The failure that follows a skip whose shell has emptied its output file.
    pub(crate) emptying: Option<LogEntry>,
}

impl MeasuredRun {
    pub(crate) fn name(&self) -> Option<String> {
        self.entry.owner()?.once_name
    }

    fn add_to(&self, excerpt: &mut Excerpt) {
        if let Some(done_ms) = self.done_ms {
            let LogEntry { result, outcome, code, .. } = LogEntry::finished(ExitKind::Ok, 0);
            let success = self.as_logged(LogEntry { result, outcome, code, ..self.entry.clone() });
            excerpt.add_done(&self.entry, &success, done_ms);
        } else if self.step_of.is_none() || !self.entry.is_skip() {
            excerpt.add(&self.as_logged(self.entry.clone()));
        }
        if let Some(failure) = &self.emptying {
            excerpt.add(&self.as_logged(failure.clone()));
        }
    }

    fn as_logged(&self, entry: LogEntry) -> LogEntry {
        if self.step_of.is_some() { LogEntry { id: self.step_of, ..entry.into_step() } } else { entry }
    }

    /// Adds to `excerpt` what a file's `text` says about the earlier runs on `key`.
    fn read_into(&self, excerpt: &mut Excerpt, text: &str, key: &Key) {
        let json = text.lines().find_map(|line| line.strip_prefix(EXCERPTS));
        match json.and_then(|json| serde_json::from_slice::<BTreeMap<String, Excerpt>>(json.as_bytes()).ok()) {
            Some(mut stored) => excerpt.join(stored.remove(key.as_str()).unwrap_or_default()),
            None => earlier::import(excerpt, text, key, &self.entry),
        }
    }

    /// The excerpt of each key after this run, in a file that had this `text`.
    fn excerpts_after<'a>(&self, text: &str, keys: &'a [Key]) -> Vec<(&'a Key, Excerpt)> {
        let mut excerpts = Vec::new();
        for key in keys {
            let mut excerpt = Excerpt::default();
            self.read_into(&mut excerpt, text, key);
            self.add_to(&mut excerpt);
            excerpts.push((key, excerpt));
        }
        excerpts
    }
}

/// Replaces `path` with the `metrics` of a `run` on `keys`, plus the times of the open failures. Returns another key if
/// its metrics were overwritten.
pub(crate) fn write(
    path: &Path,
    metrics: &dyn Fn(&[Key]) -> String,
    keys: &[Key],
    run: &MeasuredRun,
) -> io::Result<Option<String>> {
    let is_directory =
        path.as_os_str() != STDOUT && path.is_dir() || path.as_os_str().as_encoded_bytes().ends_with(b"/");
    let name = run.name();
    let now_ms = run.entry.at_ms;

    // A descriptor has no earlier metrics, and no later run will read it.
    if !is_directory && copy_if_descriptor(path).is_some() {
        let gauge = gauge(&run.excerpts_after("", keys), name.as_deref(), false, now_ms);
        return replace(path, &(metrics(keys) + &gauge)).map(|()| None);
    }

    // Lock the directory, or a skipped run could overwrite a failure that was written after it had read the file.
    let _lock = lock_directory(&if is_directory { path.join(".") } else { path.with_file_name(".") });
    if !is_directory {
        let old = read(path);
        let text = metrics(keys) + &ending(&run.excerpts_after(&old, keys), name.as_deref(), false, now_ms);
        replace(path, &with_file_label(&text, path))?;
        return Ok(other_key(&old, keys));
    }

    let mut other = None;
    for key in keys {
        other = other.or(write_in_directory(path, &metrics(slice::from_ref(key)), key, run)?);
    }
    Ok(other)
}

/// Adds the label `file` to each sample in `text`. Another file may have the same key and name, and a collector drops
/// all but one of equal series.
fn with_file_label(text: &str, file: &Path) -> String {
    // A collector may read several directories.
    let file = std::path::absolute(file).unwrap_or_else(|_| file.into());
    let label = quoted(&file.to_string_lossy());
    let labelled = |line: &str| match line.rsplit_once("} ") {
        Some((series, value)) if !line.starts_with('#') => format!("{series},file={label}}} {value}\n"),
        _ => format!("{line}\n"),
    };
    text.lines().map(labelled).collect()
}

/// Does what [`write`] does, for one key in a `directory`.
fn write_in_directory(directory: &Path, metrics: &str, key: &Key, run: &MeasuredRun) -> io::Result<Option<String>> {
    let name = run.name();
    let name = name.as_deref();
    let now_ms = run.entry.at_ms;
    let file = directory.join(file_name(key, name));
    let old = read(&file);
    let unnamed = if name.is_some() { unnamed_file(directory, key) } else { None };

    let mut excerpt = Excerpt::default();
    run.read_into(&mut excerpt, &old, key);
    let Some((unnamed_file, unnamed_text)) = unnamed else {
        run.add_to(&mut excerpt);
        replace(&file, &format!("{metrics}{}", ending(&[(key, excerpt)], name, true, now_ms)))?;
        return Ok(other_key(&old, slice::from_ref(key)));
    };

    run.read_into(&mut excerpt, &unnamed_text, key);
    let others_before = excerpt.part(|line| line.given_name() != name, now_ms);
    run.add_to(&mut excerpt);
    let own = excerpt.part(|line| line.given_name() == name, now_ms);
    let others = excerpt.part(|line| line.given_name() != name, now_ms);

    replace(&file, &format!("{metrics}{}", ending(&[(key, own)], name, true, now_ms)))?;
    let is_awaited = others.awaits_success(now_ms);
    // This job has ended the failure of a line that was not found. If that fails again, it keeps failing.
    let is_only_memory = without_ending(&unnamed_text).is_empty();
    let has_hidden_failure =
        others.last_failed_line_ms().is_some_and(|at_ms| is_only_memory || now_ms < at_ms + OUTLASTS_MS);
    if is_awaited || has_hidden_failure {
        let has_changed = others != others_before;
        // `--expect 26h -- backup` may have become `--name dump -- backup`. Its last run's gauges would only grow old.
        let last_run =
            if others.has_run(now_ms) || !is_awaited { String::new() } else { without_ending(&unnamed_text) };
        let ending = ending(&[(key, others)], None, true, now_ms);
        // A program's failure may also have lapsed.
        if has_changed || !has_gauge_of(&unnamed_text, &ending) {
            replace(&unnamed_file, &(last_run + &ending))?;
        }
    } else {
        // The file is from before the job had a name, or from a run that may never be repeated. It would only grow old.
        fs::remove_file(unnamed_file)?;
    }
    Ok(other_key(&old, slice::from_ref(key)))
}

/// The path and the text of the file of the runs without a name, if it is about `key` alone.
fn unnamed_file(directory: &Path, key: &Key) -> Option<(PathBuf, String)> {
    let file = directory.join(file_name(key, None));
    let text = read(&file);
    let has_unnamed = failure_gauge::read(&text, key).iter().any(|sample| sample.name.is_none());
    if has_unnamed && other_key(&text, slice::from_ref(key)).is_none() { Some((file, text)) } else { None }
}

fn read(file: &Path) -> String {
    let mut text = String::new();
    let _ = open_regular(file).and_then(|file| file.take(LONGEST).read_to_string(&mut text));
    text
}

fn gauge(excerpts: &[(&Key, Excerpt)], name: Option<&str>, is_own_file: bool, now_ms: u64) -> String {
    let failures: Vec<_> = excerpts.iter().map(|(key, excerpt)| (*key, excerpt.open_failures(now_ms))).collect();
    failure_gauge::format(&failures, name, is_own_file)
}

/// The part of a file that outlasts its run: the gauge of failures, and the comments that the next run needs.
fn ending(excerpts: &[(&Key, Excerpt)], name: Option<&str>, is_own_file: bool, now_ms: u64) -> String {
    let by_key: BTreeMap<_, _> = excerpts.iter().map(|(key, excerpt)| (key.as_str(), excerpt)).collect();
    let json = serde_json::to_string(&by_key).unwrap_or_default();
    let comments = earlier::comments(&excerpts[0].1, now_ms);
    format!("{}{comments}{EXCERPTS}{json}\n", gauge(excerpts, name, is_own_file, now_ms))
}

fn without_ending(text: &str) -> String {
    let is_ending = |line: &str| failure_gauge::has(line) || earlier::is_comment(line) || line.starts_with(EXCERPTS);
    text.lines().filter(|line| !is_ending(line)).flat_map(|line| [line, "\n"]).collect()
}

/// Whether both texts show the same failures.
fn has_gauge_of(text: &str, other: &str) -> bool {
    text.lines().filter(|line| failure_gauge::has(line)).eq(other.lines().filter(|line| failure_gauge::has(line)))
}

/// Returns a job's file name, such as `rlock-job:app@dump.prom`. A long name is truncated, and ends in its hash.
fn file_name(key: &Key, job: Option<&str>) -> String {
    let parts: Vec<_> = [key.as_str()].into_iter().chain(job).collect();
    let mut name =
        parts.iter().map(|part| utf8_percent_encode(part, ESCAPED).to_string()).collect::<Vec<_>>().join("@");
    if name.len() > LONGEST_NAME {
        let hash = digest(&SHA256, parts.join("\0").as_bytes());
        let hash = hash.as_ref().iter().take(8).fold(0, |sum: u64, byte| sum << 8 | u64::from(*byte));
        name = format!("{}~{hash:016x}", &name[..LONGEST_NAME]);
    }
    format!("rlock-{name}.prom")
}

/// Finds a key that appears in the `metrics` text but not in `keys`.
fn other_key(metrics: &str, keys: &[Key]) -> Option<String> {
    let labels = metrics.lines().filter_map(|line| line.strip_prefix("rlock_run_exit_code{key="));
    // A label is escaped as a string in JSON is.
    let mut found = labels
        .filter_map(|text| serde_json::Deserializer::from_slice(text.as_bytes()).into_iter::<String>().next()?.ok());
    found.find(|other| keys.iter().all(|key| key.as_str() != other))
}

/// Tries briefly to lock the directory at `path`. On failure the caller writes without the lock.
fn lock_directory(path: &Path) -> Option<Flock<File>> {
    let mut directory = File::open(path).ok()?;
    for _ in 0..LOCK_TRIES {
        match Flock::lock(directory, FlockArg::LockExclusiveNonblock) {
            Err((back, Errno::EWOULDBLOCK)) => directory = back,
            locked => return locked.ok(),
        }
        thread::sleep(LOCK_PAUSE);
    }
    None
}

#[cfg(test)]
mod tests;
