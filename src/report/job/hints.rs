//! Lays out the advice on jobs: in blocks below the table of `status`, or within one line.

use super::JobView;
use super::advice::Advice;
use super::rows::RowView;
use crate::report::and_more;
use crate::report::table::wrapped;
use crate::suggestion;
use crate::text::{columns, escape, shown};

/// How many jobs with the same kinds of advice get a block each.
const MOST_ALIKE: usize = 3;

/// Formats the advice on `jobs`. On a terminal of `width` columns, sentences are wrapped, but commands never are.
pub(crate) fn below_table(jobs: &[JobView], width: Option<usize>) -> String {
    let mut groups = Vec::<Vec<&JobView>>::new();
    for job in jobs.iter().filter(|job| !job.advice.is_empty()) {
        match groups.iter_mut().find(|group| are_alike(group[0], job)) {
            Some(group) => group.push(job),
            None => groups.push(vec![job]),
        }
    }
    let mut page = Page { text: String::new(), width };
    for group in groups {
        let (in_full, others) = group.split_at(if group.len() > MOST_ALIKE { 1 } else { group.len() });
        for (at, job) in in_full.iter().enumerate() {
            match in_full[..at].iter().find(|earlier| earlier.advice == job.advice) {
                Some(earlier) => {
                    page.heading(&format!("{}: see {} above.", shown(&job.key, 120), shown(&earlier.key, 120)));
                }
                None => page.blocks(job),
            }
        }
        if let Some(next) = others.first() {
            page.heading(&format!(
                "Similar advice applies to {}{}.",
                shown(&next.key, 120),
                and_more(others.len() - 1)
            ));
            page.step("For the commands of one job, pass its key", Some(&suggestion::command("status", &["KEY"])));
        }
    }
    page.text
}

fn are_alike(one: &JobView, other: &JobView) -> bool {
    let kind = |advice: &Advice| (advice.action, advice.command.is_some());
    one.state == other.state && one.advice.iter().map(kind).eq(other.advice.iter().map(kind))
}

/// Returns `advice` if it fits below `table` on a screen of this size, and otherwise a line that says how to get it.
pub(crate) fn if_it_fits(advice: String, table: &str, jobs: &[JobView], (width, height): (usize, usize)) -> String {
    let lines = table.lines().chain(advice.lines()).map(|line| columns(line).div_ceil(width.max(1)).max(1));
    // The shell's prompt needs a line too.
    let is_too_long = lines.sum::<usize>() >= height;
    match jobs.iter().find(|job| !job.advice.is_empty()).filter(|_| is_too_long) {
        Some(job) => format!("\nFor advice, pass a key: {}\n", escape(&suggestion::command("status", &[&job.key]))),
        None => advice,
    }
}

/// The detail and the advice of all jobs of a key, for output that has one line for each key.
pub(crate) fn in_line(key: &JobView) -> String {
    joined(&key.detail, &key.advice)
}

/// The detail and the advice of one job, in one line.
pub(crate) fn row_in_line(job: &RowView) -> String {
    joined(&job.detail, &job.advice)
}

fn joined(detail: &str, advice: &[Advice]) -> String {
    let mut parts = vec![detail.to_owned()];
    for Advice { text, command, .. } in advice {
        let (initial, rest) = text.split_at(1);
        let command = command.as_ref().map(|command| format!(": {command}")).unwrap_or_default();
        parts.push(format!("{}{rest}{command}", initial.to_lowercase()));
    }
    parts.join("; ")
}

struct Page {
    text: String,
    width: Option<usize>,
}

impl Page {
    fn blocks(&mut self, job: &JobView) {
        for block in job.advice.chunk_by(|one, next| one.problem == next.problem) {
            self.heading(&format!("{}: {}.", shown(&job.key, 120), block[0].problem));
            for advice in block {
                self.step(&advice.text, advice.command.as_deref());
            }
        }
        for note in &job.notes {
            self.sentence(&format!("  Note: {note}."));
        }
    }

    fn heading(&mut self, text: &str) {
        self.text.push('\n');
        self.sentence(text);
    }

    fn step(&mut self, text: &str, command: Option<&str>) {
        self.sentence(&format!("  {text}{}", if command.is_some() { ':' } else { '.' }));
        self.text.extend(command.map(|command| format!("    {}\n", escape(command))));
    }

    fn sentence(&mut self, text: &str) {
        let text = escape(text);
        self.text += &self.width.map_or_else(|| format!("{text}\n"), |width| wrapped(&text, width, "  "));
    }
}
