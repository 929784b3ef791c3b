//! The file of `run --metrics`, or one for each job of each key in its directory. Each run replaces it, but carries
//! over a failure until a success has followed.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::Path;
use std::time::Duration;
use std::{slice, thread};

use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use ring::digest::{SHA256, digest};

use super::author::{Author, UnnamedMetrics};
use super::{Exposition, name_label, quoted, replace, seconds};
use crate::claim::ClaimId;
use crate::clock::ms;
use crate::file::output::copy_if_descriptor;
use crate::file::{STDOUT, open_regular};
use crate::key::Key;

const NAME: &str = "run_last_failure_timestamp_seconds";
const HELP: &str = "When a run last failed; 0 if a success has followed.";
/// The prefix of a comment line in the metrics file, from which later steps of a claim learn that a step failed.
const FAILED_STEP: &str = "# A step has failed under claim ";
/// How many bytes of the previous `--metrics` file are read: several times its size with the maximum number of keys.
const LONGEST: u64 = 4 << 20;
/// How often to try to lock the `--metrics` file's directory. Another run holds that lock for about a millisecond.
const LOCK_TRIES: usize = 100;
const LOCK_PAUSE: Duration = Duration::from_millis(2);
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b':');
/// The most bytes of a key and a job's name in a file's name.
const LONGEST_NAME: usize = 200;

/// What a run knows of its job's health. Times are milliseconds since 1970.
#[derive(Clone, Copy, Debug)]
pub(crate) enum KnownHealth {
    FailedAt(u64),
    /// The job succeeded at this time, in this run or another.
    SucceededAt(u64),
    Unknown,
}

/// The run that writes its metrics.
pub(crate) struct MeasuredRun {
    pub(crate) name: Option<String>,
    pub(crate) author: Author,
    pub(crate) health: KnownHealth,
    pub(crate) is_shared: bool,
    /// For a step, the adopted claim.
    pub(crate) job: Option<ClaimId>,
    pub(crate) now_ms: u64,
}

/// When a job's last exclusive and last shared run have failed; 0 if a success has followed.
type FailureTimes = [u64; 2];

/// Replaces `path` with the `metrics` of a `run` on `keys`, plus the times of the last shared and unshared failures.
/// Returns another key if its metrics were overwritten.
pub(crate) fn write(
    path: &Path,
    metrics: &dyn Fn(&[Key]) -> String,
    keys: &[Key],
    run: &MeasuredRun,
) -> io::Result<Option<String>> {
    let is_directory =
        path.as_os_str() != STDOUT && path.is_dir() || path.as_os_str().as_encoded_bytes().ends_with(b"/");
    // A descriptor has no earlier metrics to carry over.
    if !is_directory && copy_if_descriptor(path).is_some() {
        return replace(path, &(metrics(keys) + &run.failures("", keys).0)).map(|()| None);
    }
    let file_of = |key, name| if is_directory { path.join(file_name(key, name)) } else { path.to_owned() };
    let groups: Vec<_> = if is_directory { keys.iter().map(slice::from_ref).collect() } else { vec![keys] };
    // Lock the directory, or a skipped run could overwrite a failure that was written after it had read the file.
    let _lock = lock_directory(&file_of(&keys[0], None));
    let mut other = None;
    for keys in groups {
        let file = file_of(&keys[0], run.name.as_deref());
        let mut old = read(&file);
        other = other.or(other_key(&old, keys));
        let key_file = Some(file_of(&keys[0], None)).filter(|key_file| *key_file != file);
        let stale = key_file.map(|key_file| (read(&key_file), key_file)).filter(|(text, _)| {
            let is_of_key = failure_times(text, &keys[0], None).is_some() && other_key(text, keys).is_none();
            is_of_key && run.judge_unnamed(text, &keys[0]) != UnnamedMetrics::Keep
        });
        old.extend(stale.as_ref().map(|(text, _)| text.as_str()));
        let (failures, comments) = run.failures(&old, keys);
        replace(&file, &(metrics(keys) + &failures + &comments))?;
        stale.map(|(_, key_file)| fs::remove_file(key_file)).transpose()?;
    }
    Ok(other)
}

fn read(file: &Path) -> String {
    let mut text = String::new();
    let _ = open_regular(file).and_then(|file| file.take(LONGEST).read_to_string(&mut text));
    text
}

impl MeasuredRun {
    /// What this named run does with the metrics without a name that `old` has for `key`.
    fn judge_unnamed(&self, old: &str, key: &Key) -> UnnamedMetrics {
        let failed_ms = failure_times(old, key, None).into_iter().flatten().max().filter(|at_ms| *at_ms > 0);
        let has_succeeded = matches!(self.health, KnownHealth::SucceededAt(_));
        self.author.judge(Author::in_file(old).as_ref(), failed_ms, self.now_ms, has_succeeded)
    }

    /// Formats the last-failure gauge, updated from its values in `old`, and the comments that the next run needs.
    /// The open failures of the keys' other jobs stay, if they share the file.
    fn failures(&self, old: &str, keys: &[Key]) -> (String, String) {
        let (health, failed_job) = within_job(old, self.health, self.job);
        let earlier = Author::in_file(old);
        let name = self.name.as_deref();
        let mut author = name.is_none().then(|| self.author.after(earlier.as_ref()));
        let mut out = Exposition { job: name_label(name), ..Exposition::default() };
        out.begin(NAME, "gauge", HELP);
        for key in keys {
            let mut times = failure_times(old, key, name).unwrap_or_default();
            let unnamed = name.map(|_| self.judge_unnamed(old, key));
            if unnamed == Some(UnnamedMetrics::TakeOver) {
                let taken = failure_times(old, key, None).unwrap_or_default();
                times = [times[0].max(taken[0]), times[1].max(taken[1])];
            }
            let last = earlier.as_ref().filter(|_| name.is_none() && times[0] > 0);
            let mut open = last.map(|last| self.author.left_open(last, times[0], self.now_ms)).unwrap_or_default();
            let mut new = self.updated(times, health);
            if let Some((failed, at_ms)) = open.pop_if(|_| new[0] == 0) {
                new[0] = at_ms;
                author = Some(failed.with_earlier(open));
            } else if new[0] > 0 && name.is_none() {
                author = if new[0] == times[0] { earlier.clone() } else { author.map(|it| it.with_earlier(open)) };
            }
            for (of_shared, at_ms) in [false, true].into_iter().zip(new) {
                out.sample("", key.as_str(), &format!(",shared=\"{of_shared}\""), seconds(at_ms));
            }
            let keeps_unnamed = unnamed == Some(UnnamedMetrics::Keep);
            out.text += &failures_of_others(old, key, name, keeps_unnamed);
            if keeps_unnamed {
                author.clone_from(&earlier);
            }
        }
        let step = failed_job.map(|id| format!("{FAILED_STEP}{id}\n")).unwrap_or_default();
        (out.text, step + &author.as_ref().map(Author::comment).unwrap_or_default())
    }

    /// As in the log, an exclusive run's failure is cleared only by an exclusive success.
    fn updated(&self, old: FailureTimes, health: KnownHealth) -> FailureTimes {
        [false, true].map(|of_shared| {
            let old_ms = old[usize::from(of_shared)];
            match health {
                KnownHealth::FailedAt(at_ms) if of_shared == self.is_shared => at_ms,
                KnownHealth::SucceededAt(at_ms) if at_ms >= old_ms && (of_shared || !self.is_shared) => 0,
                _ => old_ms,
            }
        })
    }
}

/// Keeps a step's success from clearing the failure of another step under the same claim. Returns the health to write,
/// and the claim with a failed step.
fn within_job(old: &str, health: KnownHealth, job: Option<ClaimId>) -> (KnownHealth, Option<ClaimId>) {
    let failed = old.lines().find_map(|line| ClaimId::parse(line.strip_prefix(FAILED_STEP)?));
    match health {
        KnownHealth::FailedAt(_) => (health, job),
        KnownHealth::SucceededAt(_) if job.is_none() || job != failed => (health, None),
        KnownHealth::SucceededAt(_) | KnownHealth::Unknown => (KnownHealth::Unknown, failed),
    }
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

/// The start of the samples of the last-failure gauge for the job `name`, up to its label `shared`.
fn series(key: &Key, name: Option<&str>) -> String {
    format!("rlock_{NAME}{{key={}{},", quoted(key.as_str()), name_label(name))
}

fn time_ms(sample: &str) -> Option<u64> {
    humantime::parse_duration(&format!("{}s", sample.rsplit_once("} ")?.1)).ok().map(ms)
}

/// Reads the failures of the job `name` from `metrics`; `None` if they are not about that job.
fn failure_times(metrics: &str, key: &Key, name: Option<&str>) -> Option<FailureTimes> {
    let [exclusive, shared] = [false, true].map(|of_shared| {
        let start = format!("{}shared=\"{of_shared}\"}} ", series(key, name));
        metrics.lines().find(|line| line.starts_with(&start)).and_then(time_ms)
    });
    exclusive.or(shared).map(|_| [exclusive.unwrap_or(0), shared.unwrap_or(0)])
}

/// The samples in `metrics` with an open failure of a named job other than `own`, or `with_unnamed` of any other job.
fn failures_of_others(metrics: &str, key: &Key, own: Option<&str>, with_unnamed: bool) -> String {
    let of_key = series(key, None);
    let own = series(key, own) + "shared=";
    let is_other = |line: &&str| {
        let labels = line.strip_prefix(&of_key).filter(|_| !line.starts_with(&own));
        labels.is_some_and(|labels| with_unnamed || labels.starts_with("name=")) && time_ms(line) > Some(0)
    };
    metrics.lines().filter(is_other).flat_map(|line| [line, "\n"]).collect()
}

/// Tries briefly to lock the directory of `path`. On failure the caller writes without the lock.
fn lock_directory(path: &Path) -> Option<Flock<File>> {
    let mut directory = File::open(path.with_file_name(".")).ok()?;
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
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn another_key_is_found_whatever_its_name(name in r#"[a"\\ ü=,]{1,12}"#, job: Option<String>, junk: String) {
            let keys = ["own", &name].map(|key| Key::parse(key).unwrap());
            let mut old = Exposition { name: "run_exit_code", text: junk + "\n", job: name_label(job.as_deref()) };
            for key in &keys {
                old.sample("", key.as_str(), "", 0);
            }
            prop_assert_eq!([other_key(&old.text, &keys[..1]), other_key(&old.text, &keys)], [Some(name), None]);
        }

        #[test]
        fn each_job_has_a_file_of_its_own(start in "[/ü.]{0,150}", one in job(), other in job()) {
            let [first, second] = [&one, &other]
                .map(|(end, name)| file_name(&Key::parse(&format!("{start}{end}")).unwrap(), name.as_deref()));
            prop_assert!(first.len() <= 255 && !first.contains('/'));
            prop_assert_eq!(first == second, one == other);
        }

        #[test]
        fn a_failure_reads_back_whatever_the_key_and_the_name(
            key in r#"[a"\\ ü=,]{1,12}"#,
            name in prop::option::of(r#"[a"\\ ü=,}]{1,12}"#),
            at_ms in 1..1_u64 << 44,
            junk: String,
        ) {
            let keys = ["other", &key].map(|key| Key::parse(key).unwrap());
            let write = |old: &str, name: Option<&str>, health, is_shared| {
                let name = name.map(Into::into);
                let run = MeasuredRun { name, author: Author::default(), health, is_shared, job: None, now_ms: 0 };
                run.failures(old, &keys).0
            };
            let name = name.as_deref();
            let old = format!("{junk}\n{}", write("", name, KnownHealth::FailedAt(at_ms), false));
            let left = |text: String| failure_times(&text, &keys[1], name).map(|[exclusive, _]| exclusive);
            let after = |health, is_shared| left(write(&old, name, health, is_shared));
            prop_assert_eq!(after(KnownHealth::Unknown, false), Some(at_ms));
            prop_assert_eq!(after(KnownHealth::SucceededAt(at_ms - 1), false), Some(at_ms));
            prop_assert_eq!(after(KnownHealth::SucceededAt(at_ms), true), Some(at_ms));
            prop_assert_eq!(after(KnownHealth::SucceededAt(at_ms), false), Some(0));
            prop_assert_eq!(left(write(&old, Some("b"), KnownHealth::SucceededAt(at_ms), false)), name.map(|_| at_ms));
        }
    }

    /// The end of a key, and a job's name.
    fn job() -> impl Strategy<Value = (String, Option<String>)> {
        ("[a/%@]{1,3}", prop::option::of("[a@]{1,2}"))
    }
}
