//! Keys, IDs and names that do not mean what their author thinks. A run refuses a certain mistake. A healthy crontab may
//! have one that is only probable, so a terminal and `doctor` warn of that.

use std::fmt;

use super::RunSettings;
use crate::exit::{Error, ExitKind};
use crate::job::SHARED;
use crate::store::doctor::Finding;
use crate::text::{abridged, is_quoted, needless_invisible, placeholder, unseen};

/// The maximum number of characters of a name that a warning quotes.
pub(super) const MOST_SHOWN: usize = 120;
const LOCK_FILE_ENDINGS: [&str; 5] = [".lock", ".lck", ".flock", ".lockfile", ".pid"];

/// A mistake in a key, an ID or a job's name.
pub(crate) struct Slip {
    what: String,
    /// The effect of a probable mistake; `None` for a mistake that runs refuse.
    why: Option<&'static str>,
    fix: &'static str,
}

impl Slip {
    pub(super) fn in_run(run: &RunSettings) -> impl Iterator<Item = Self> {
        let in_keys = run.keys.iter().filter_map(|key| Self::in_key(run.spellings.get(key).unwrap_or(key).as_str()));
        let in_id = run.once.as_ref().and_then(|once| Self::in_id(&once.work.id));
        in_keys.chain(in_id).chain(run.once_name.as_deref().and_then(Self::in_name))
    }

    pub(crate) fn in_key(key: &str) -> Option<Self> {
        let path = || Self {
            what: format!("the key `{}` looks like a relative path", abridged(key, MOST_SHOWN)),
            why: Some("a key is a name and not a file, so jobs in different directories share this lock"),
            fix: "give each job a key of its own, such as PROJECT:JOB",
        };
        let why = "all values of the variable share one lock";
        let of_variable = || Self::of_variable("key", key, why);
        Self::of_twin(key).or_else(of_variable).or_else(|| is_relative_path(key).then(path))
    }

    /// Finds a key that is meant to be another, whose jobs it would not lock out. An ID may need its quotes.
    fn of_twin(key: &str) -> Option<Self> {
        let (what, fix) = if is_quoted(key) && placeholder(key).is_none() {
            ("has a pair of literal quotes around it".into(), "remove them")
        } else {
            (needless_invisible(key)?, "type the key again")
        };
        let what = format!("the key `{}` {what}, so it only looks like another key", abridged(key, MOST_SHOWN));
        Some(Self { what, why: None, fix })
    }

    /// Like [`Self::in_key`], for a key whose leading slash ZooKeeper or Consul may have dropped.
    pub(crate) fn in_trimmed_key(key: &str) -> Option<Self> {
        Self::in_key(key).filter(|slip| slip.is_refused() || key.starts_with(['.', '~']) || !is_relative_path(key))
    }

    pub(crate) fn in_id(id: &str) -> Option<Self> {
        Self::of_variable("ID", id, "after one success, the runs for other values of the variable are skipped")
    }

    pub(crate) fn in_name(name: &str) -> Option<Self> {
        if name != SHARED {
            return Self::of_variable("name", name, "all values of the variable count as one job");
        }
        Some(Self {
            what: format!("the name `{SHARED}` is what rlock calls shared runs without a name"),
            why: Some("status omits it, and such a run of the same command counts for this job"),
            fix: "choose another name",
        })
    }

    fn of_variable(kind: &str, text: &str, why: &'static str) -> Option<Self> {
        // Base64 can end in these.
        let doubt = || Self {
            what: format!("the {kind} `{}` may end where a variable is empty", abridged(text, MOST_SHOWN)),
            why: Some(why),
            fix: "check that the variable is defined",
        };
        Self::refused(kind, text).or_else(|| text.ends_with(['-', '_']).then(doubt))
    }

    /// Finds a certain mistake.
    pub(super) fn refused(kind: &str, text: &str) -> Option<Self> {
        if text.is_empty() {
            let option = if kind == "ID" { "--once" } else { "--name" };
            let what = format!("{option} is empty, perhaps because a variable is unset");
            return Some(Self { what, why: None, fix: "pass a value" });
        }
        let (what, fix) = match (placeholder(text), unseen(text)) {
            (Some(_), _) => (
                "has an unexpanded placeholder".into(),
                "check its quotes, its syntax, and that the variable is defined",
            ),
            (_, Some(what)) => (what, "remove it"),
            _ if text.ends_with(':') => {
                ("ends in `:`, probably because a variable is empty".into(), "set the variable, or remove the colon")
            }
            _ => return None,
        };
        Some(Self { what: format!("the {kind} `{}` {what}", abridged(text, MOST_SHOWN)), why: None, fix })
    }

    pub(super) fn is_refused(&self) -> bool {
        self.why.is_none()
    }

    pub(super) fn error(&self) -> Error {
        ExitKind::Usage.error(self.to_string())
    }

    /// Names the key of the job that has this ID or name.
    pub(crate) fn on_key(self, key: &str) -> Self {
        Self { what: format!("on `{}`, {}", abridged(key, MOST_SHOWN), self.what), ..self }
    }

    pub(crate) fn into_finding(self) -> Finding {
        let fix = format!("{}; retire a key that is no longer used, or only a former name with retire --job", self.fix);
        match self.why {
            Some(why) => Finding::note("keys", self.what, why, fix),
            None => Finding::problem("keys", self.what, "its runs exit 64", fix),
        }
    }
}

impl fmt::Display for Slip {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.why {
            Some(why) => write!(f, "{}, and is used as it is: {why}; {}", self.what, self.fix),
            None => write!(f, "not run: {}; {}", self.what, self.fix),
        }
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
