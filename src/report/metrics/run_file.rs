//! The file of `run --metrics`. Each run replaces it, but carries over a failure until a success has followed.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::path::Path;
use std::thread;
use std::time::Duration;

use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};

use super::{Exposition, replace, seconds};
use crate::clock::ms;
use crate::file::{STDOUT, open_regular};
use crate::key::Key;

const NAME: &str = "run_last_failure_timestamp_seconds";
const HELP: &str = "When a run last failed; 0 if a success has followed.";
/// How many bytes of the old file are read: several times what the most keys take.
const LONGEST: u64 = 4 << 20;
/// How often the directory's lock is tried, and the pause between. Another run needs it for a millisecond.
const LOCK_TRIES: usize = 100;
const LOCK_PAUSE: Duration = Duration::from_millis(2);

/// What a run knows of its job's health. Times are milliseconds since 1970.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Health {
    FailedAt(u64),
    /// This run has succeeded, or another one did then.
    SucceededAt(u64),
    Unknown,
}

/// Replaces `path` with the `metrics` of a run on `keys`, and the times of the last shared and other failure.
pub(crate) fn write(path: &Path, metrics: &str, keys: &[Key], health: Health, is_shared: bool) -> io::Result<()> {
    if path.as_os_str() == STDOUT {
        return io::stdout().write_all(format!("{metrics}{}", failures("", keys, health, is_shared)).as_bytes());
    }
    // Or a skipped run could overwrite a failure that was written after it had read the file.
    let _lock = lock_directory(path);
    let mut old = String::new();
    let _ = open_regular(path).and_then(|file| file.take(LONGEST).read_to_string(&mut old));
    replace(path, &format!("{metrics}{}", failures(&old, keys, health, is_shared)))
}

/// The gauge that follows the one in `old`. As in the log, a reader's success leaves a writer's failure.
fn failures(old: &str, keys: &[Key], health: Health, is_shared: bool) -> String {
    let mut out = Exposition::default();
    out.begin(NAME, "gauge", HELP);
    for key in keys {
        for of_shared in [false, true] {
            let labels = format!(",shared=\"{of_shared}\"");
            let old_ms = value_ms(old, key, &labels).unwrap_or(0);
            let new_ms = match health {
                Health::FailedAt(at_ms) if of_shared == is_shared => at_ms,
                Health::SucceededAt(at_ms) if at_ms >= old_ms && (of_shared || !is_shared) => 0,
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

/// Best effort: the file is worth writing even without the lock.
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
        fn a_failure_reads_back_whatever_the_key(key in r#"[a"\\ ü=,]{1,12}"#, at_ms in 1..1_u64 << 44, junk: String) {
            let keys = ["other", &key].map(|key| Key::parse(key).unwrap());
            let old = format!("{junk}\n{}", failures("", &keys, Health::FailedAt(at_ms), false));
            let labels = r#",shared="false""#;
            let after = |health, is_shared| value_ms(&failures(&old, &keys, health, is_shared), &keys[1], labels);
            prop_assert_eq!(after(Health::Unknown, false), Some(at_ms));
            prop_assert_eq!(after(Health::SucceededAt(at_ms - 1), false), Some(at_ms));
            prop_assert_eq!(after(Health::SucceededAt(at_ms), true), Some(at_ms));
            prop_assert_eq!(after(Health::SucceededAt(at_ms), false), Some(0));
        }
    }
}
