//! The file of `run --metrics`, or one for each key in its directory. Each run replaces it, but carries over a failure
//! until a success has followed.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;
use std::time::Duration;
use std::{slice, thread};

use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use ring::digest::{SHA256, digest};

use super::{Exposition, replace, seconds};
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
/// The most bytes of a key in a file's name.
const LONGEST_NAME: usize = 200;

/// What a run knows of its job's health. Times are milliseconds since 1970.
#[derive(Clone, Copy, Debug)]
pub(crate) enum KnownHealth {
    FailedAt(u64),
    /// The job succeeded at this time, in this run or another.
    SucceededAt(u64),
    Unknown,
}

/// Replaces `path` with the `metrics` of a run on `keys`, plus the times of the last shared and unshared failures.
/// Returns another key if its metrics were overwritten. For a step, `job` is the adopted claim.
pub(crate) fn write(
    path: &Path,
    metrics: impl Fn(&[Key]) -> String,
    keys: &[Key],
    health: KnownHealth,
    is_shared: bool,
    job: Option<ClaimId>,
) -> io::Result<Option<String>> {
    let text = |old: &str, keys: &[Key]| {
        let (health, failed_job) = within_job(old, health, job);
        let comment = failed_job.map(|id| format!("{FAILED_STEP}{id}\n")).unwrap_or_default();
        metrics(keys) + &failures(old, keys, health, is_shared) + &comment
    };
    let is_directory =
        path.as_os_str() != STDOUT && path.is_dir() || path.as_os_str().as_encoded_bytes().ends_with(b"/");
    // A descriptor has no earlier metrics to carry over.
    if !is_directory && copy_if_descriptor(path).is_some() {
        return replace(path, &text("", keys)).map(|()| None);
    }
    let files = if is_directory {
        keys.iter().map(|key| (path.join(file_name(key)), slice::from_ref(key))).collect()
    } else {
        vec![(path.to_owned(), keys)]
    };
    // Lock the directory, or a skipped run could overwrite a failure that was written after it had read the file.
    let _lock = files.first().and_then(|(file, _)| lock_directory(file));
    let mut other = None;
    for (file, keys) in files {
        let mut old = String::new();
        let _ = open_regular(&file).and_then(|file| file.take(LONGEST).read_to_string(&mut old));
        replace(&file, &text(&old, keys))?;
        other = other.or(other_key(&old, keys));
    }
    Ok(other)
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

/// Returns a key's file name, such as `rlock-job:backup.prom`. A long key is truncated, and ends in its hash.
fn file_name(key: &Key) -> String {
    let mut name = utf8_percent_encode(key.as_str(), ESCAPED).to_string();
    if name.len() > LONGEST_NAME {
        let hash = digest(&SHA256, key.as_str().as_bytes());
        let hash = hash.as_ref().iter().take(8).fold(0, |sum: u64, byte| sum << 8 | u64::from(*byte));
        name = format!("{}~{hash:016x}", &name[..LONGEST_NAME]);
    }
    format!("rlock-{name}.prom")
}

/// Finds a key that appears in the `metrics` text but not in `keys`.
fn other_key(metrics: &str, keys: &[Key]) -> Option<String> {
    let labels = metrics.lines().filter_map(|line| line.strip_prefix("rlock_run_exit_code{key=")?.rsplit_once("} "));
    // A label is escaped as a string in JSON is.
    let mut found = labels.filter_map(|(label, _)| serde_json::from_str::<String>(label).ok());
    found.find(|other| keys.iter().all(|key| key.as_str() != other))
}

/// Formats the last-failure gauge, updated from its values in `old`. As in the log, a shared run's success does not
/// clear an exclusive run's failure.
fn failures(old: &str, keys: &[Key], health: KnownHealth, is_shared: bool) -> String {
    let mut out = Exposition::default();
    out.begin(NAME, "gauge", HELP);
    for key in keys {
        for of_shared in [false, true] {
            let labels = format!(",shared=\"{of_shared}\"");
            let old_ms = value_ms(old, key, &labels).unwrap_or(0);
            let new_ms = match health {
                KnownHealth::FailedAt(at_ms) if of_shared == is_shared => at_ms,
                KnownHealth::SucceededAt(at_ms) if at_ms >= old_ms && (of_shared || !is_shared) => 0,
                _ => old_ms,
            };
            out.sample("", key.as_str(), &labels, seconds(new_ms));
        }
    }
    out.text
}

fn value_ms(metrics: &str, key: &Key, labels: &str) -> Option<u64> {
    let mut without_value = Exposition { name: NAME, ..Exposition::default() };
    without_value.sample("", key.as_str(), labels, "");
    let value = metrics.lines().find_map(|line| line.strip_prefix(without_value.text.trim_end_matches('\n')))?;
    humantime::parse_duration(&format!("{value}s")).ok().map(ms)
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
        fn another_key_is_found_whatever_its_name(name in r#"[a"\\ ü=,]{1,12}"#, junk: String) {
            let keys = ["own", &name].map(|key| Key::parse(key).unwrap());
            let mut old = Exposition { name: "run_exit_code", text: junk + "\n" };
            for key in &keys {
                old.sample("", key.as_str(), "", 0);
            }
            prop_assert_eq!([other_key(&old.text, &keys[..1]), other_key(&old.text, &keys)], [Some(name), None]);
        }

        #[test]
        fn each_key_has_a_file_of_its_own(start in "[/ü.]{0,150}", one in "[a/%]{1,3}", other in "[a/%]{1,3}") {
            let [first, second] = [&one, &other].map(|end| file_name(&Key::parse(&format!("{start}{end}")).unwrap()));
            prop_assert!(first.len() <= 255 && !first.contains('/'));
            prop_assert_eq!(first == second, one == other);
        }

        #[test]
        fn a_failure_reads_back_whatever_the_key(key in r#"[a"\\ ü=,]{1,12}"#, at_ms in 1..1_u64 << 44, junk: String) {
            let keys = ["other", &key].map(|key| Key::parse(key).unwrap());
            let old = format!("{junk}\n{}", failures("", &keys, KnownHealth::FailedAt(at_ms), false));
            let labels = r#",shared="false""#;
            let after = |health, is_shared| value_ms(&failures(&old, &keys, health, is_shared), &keys[1], labels);
            prop_assert_eq!(after(KnownHealth::Unknown, false), Some(at_ms));
            prop_assert_eq!(after(KnownHealth::SucceededAt(at_ms - 1), false), Some(at_ms));
            prop_assert_eq!(after(KnownHealth::SucceededAt(at_ms), true), Some(at_ms));
            prop_assert_eq!(after(KnownHealth::SucceededAt(at_ms), false), Some(0));
        }
    }
}
