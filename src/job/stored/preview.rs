//! What 0.8.0 must see of an entry that waits in Redis's queue. It reads only the members of the totals.

use serde::Serialize;

use crate::claim::Owner;
use crate::job::{LogEntry, RunResult};

/// A member of the totals that the store sets when it queues an entry.
#[derive(Serialize)]
pub(crate) struct Preview {
    /// The names that lead to the member.
    path: Vec<String>,
    value: PreviewValue,
    /// The path of a member that prevents this if it is set.
    #[serde(skip_serializing_if = "Option::is_none")]
    unless: Option<Vec<String>>,
}

#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "snake_case")]
enum PreviewValue {
    /// The entry as JSON text.
    Entry,
    /// When the run ended.
    Time,
    /// When it got the key, and when it ended.
    Span,
    Yes,
}

impl Preview {
    fn new(path: &[&str], value: PreviewValue) -> Self {
        Self { path: owned(path), value, unless: None }
    }

    fn unless(self, path: &[&str]) -> Self {
        Self { unless: Some(owned(path)), ..self }
    }
}

impl LogEntry {
    pub(crate) fn previews(&self) -> Vec<Preview> {
        let owner = self.owner().unwrap_or_default();
        if self.is_failure() {
            of_failure(&owner, self.is_reader())
        } else if self.result == Some(RunResult::Succeeded) {
            of_success(&owner, self.is_reader())
        } else if self.result == Some(RunResult::Released) && owner.is_hold() {
            vec![Preview::new(&["last_hold_ms"], PreviewValue::Span)]
        } else {
            Vec::new()
        }
    }
}

/// A failed run may be killed before its fold.
fn of_failure(owner: &Owner, is_reader: bool) -> Vec<Preview> {
    // Any success ends the failure of the key. As that of a program, it outlasts the successes of other jobs for a day.
    let program = format!("//{}", owner.once_name.as_deref().or(owner.cmd.as_deref()).unwrap_or_default());
    vec![
        Preview::new(&[if is_reader { "reader_failure" } else { "writer_failure" }], PreviewValue::Entry),
        Preview::new(&["programs", &program, "at_ms"], PreviewValue::Time),
        Preview::new(&["programs", &program, "failure"], PreviewValue::Entry),
    ]
}

/// `check --max-age` must not wait for the next fold.
fn of_success(owner: &Owner, is_reader: bool) -> Vec<Preview> {
    // 0.8.0 discards the jobs if these two differ.
    let times = ["last_success_ms", "jobs_success_ms"].map(|member| Preview::new(&[member], PreviewValue::Time));

    let mut previews = Vec::new();
    if is_reader {
        previews.push(Preview::new(&["reader_success_ms"], PreviewValue::Time));
        previews.extend(times.map(|time| time.unless(&["has_writer"])));
    } else {
        previews.push(Preview::new(&["has_writer"], PreviewValue::Yes));
        previews.extend(times);
    }

    // `--name sync -- sync` counts for every job with that name. With a schedule or another period's ID it may not,
    // and whether a host keeps failing depends on the time of the job's previous success.
    let is_plain = owner.expect_ms.is_none() && !owner.backfill && !owner.ahead;
    if let (Some(name), true) = (&owner.once_name, is_plain) {
        for member in ["at_ms", "success_ms"] {
            previews.push(Preview::new(&["jobs", name, member], PreviewValue::Time).unless(&["jobs", name, "hosts"]));
        }
    }
    previews
}

fn owned(path: &[&str]) -> Vec<String> {
    path.iter().copied().map(String::from).collect()
}
