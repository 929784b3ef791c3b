//! Keys, IDs and names that probably do not mean what their author thinks. They are used as they are. A healthy crontab
//! may have one, so only a terminal and `doctor` warn of them.

use std::fmt;

use crate::history::jobs::SHARED;
use crate::store::doctor::Finding;
use crate::text::{abridged, placeholder};

/// The maximum number of characters of a name that a warning quotes.
pub(super) const MOST_SHOWN: usize = 120;
const LOCK_FILE_ENDINGS: [&str; 5] = [".lock", ".lck", ".flock", ".lockfile", ".pid"];

/// A probable mistake in a key, an ID or a job's name.
pub(crate) struct Slip {
    what: String,
    why: &'static str,
    fix: &'static str,
}

impl Slip {
    pub(crate) fn in_key(key: &str) -> Option<Self> {
        let path = || Self {
            what: format!("the key `{}` looks like a relative path", abridged(key, MOST_SHOWN)),
            why: "a key is a name and not a file, so jobs in different directories share this lock",
            fix: "give each job a key of its own, such as PROJECT:JOB",
        };
        Self::unexpanded("key", key, "all values of the variable share one lock")
            .or_else(|| is_relative_path(key).then(path))
    }

    /// Like [`Self::in_key`], for a key whose leading slash ZooKeeper or Consul may have dropped.
    pub(crate) fn in_trimmed_key(key: &str) -> Option<Self> {
        if key.starts_with(['.', '~']) || placeholder(key).is_some() { Self::in_key(key) } else { None }
    }

    pub(crate) fn in_id(id: &str) -> Option<Self> {
        Self::unexpanded("ID", id, "after one success, the runs for other values of the variable are skipped")
    }

    pub(crate) fn in_name(name: &str) -> Option<Self> {
        if name != SHARED {
            return Self::unexpanded("name", name, "all values of the variable count as one job");
        }
        Some(Self {
            what: format!("the name `{SHARED}` is what rlock calls shared runs without a name"),
            why: "status omits it, and such a run of the same command counts for this job",
            fix: "choose another name",
        })
    }

    fn unexpanded(kind: &str, text: &str, why: &'static str) -> Option<Self> {
        placeholder(text)?;
        let what = format!("the {kind} `{}` has an unexpanded placeholder", abridged(text, MOST_SHOWN));
        Some(Self { what, why, fix: "check its quotes, its syntax, and that the variable is defined" })
    }

    /// Names the key of the job that has this ID or name.
    pub(crate) fn on_key(self, key: &str) -> Self {
        Self { what: format!("on `{}`, {}", abridged(key, MOST_SHOWN), self.what), ..self }
    }

    pub(crate) fn into_note(self) -> Finding {
        Finding::note(
            "keys",
            self.what,
            self.why,
            format!("{}; retire a key that is no longer used, or only a former name with retire --job", self.fix),
        )
    }
}

impl fmt::Display for Slip {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, and is used as it is: {}; {}", self.what, self.why, self.fix)
    }
}

/// Whether `key` looks like a file whose place depends on the directory or the user. A slash alone does not show that,
/// since `job/sync` is a usual key.
fn is_relative_path(key: &str) -> bool {
    let is_lock_file = LOCK_FILE_ENDINGS.iter().any(|ending| key.ends_with(ending)) && !key.contains([':', '{']);
    key == "lockfile" || key.starts_with('.') || key.starts_with("~/") || is_lock_file && !key.starts_with('/')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_that_may_have_lost_its_slash_is_not_called_relative() {
        let keys = ["run/lock/job.lock", "top.lock", ".cache/a.lock", "~/a", "job/$TAG"];
        assert_eq!(keys.map(|key| Slip::in_trimmed_key(key).is_some()), [false, false, true, true, true]);
    }
}
