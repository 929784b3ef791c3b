//! Divides what there is to say about a key or a job between its row in `status` and the advice below the table.

use super::advice::{Advice, Adviser};
use super::detail;
use crate::job::{JobState, OnceId, Problem, word};

pub(super) struct Texts {
    /// All causes and remarks.
    pub(super) detail: String,
    /// The worst cause alone, if the advice and `notes` have the rest.
    pub(super) row: Option<String>,
    pub(super) notes: Vec<String>,
    pub(super) advice: Vec<Advice>,
}

impl Texts {
    /// `reason` explains the state, and `holder` describes who has the key.
    pub(super) fn new(
        adviser: &Adviser<'_>,
        problems: &[&Problem<'_>],
        still_due: &[OnceId],
        reason: &str,
        holder: Option<String>,
        remarks: Vec<String>,
    ) -> Self {
        let Adviser { log, health, .. } = adviser;
        let mut details = vec![reason.to_owned()];
        for (at, problem) in problems.iter().enumerate().skip(1) {
            let (cause, _) = detail::cause(problem, log);
            let follows_refusal = at == 1 && problems[0].state() == JobState::Misconfigured;
            details.push(if follows_refusal { format!("{}: {cause}", word(problem.state())) } else { cause });
        }
        details.extend(holder.clone().filter(|holder| holder != reason));
        details.extend(remarks.clone());
        details.retain(|detail| !detail.is_empty());

        let mut texts = Self { detail: details.join("; "), row: None, notes: Vec::new(), advice: Vec::new() };
        let separate: Vec<_> = problems.iter().filter(|problem| !health.is_implied(problem)).collect();
        let mut unadvised = Vec::new();
        for (at, problem) in separate.iter().enumerate() {
            let advice = adviser.on_problem(problem, at == 0);
            if advice.is_empty() && at > 0 {
                unadvised.push(detail::short_cause(problem, log));
            }
            texts.advice.extend(advice);
        }
        if !texts.advice.is_empty() {
            let more = if separate.len() > 1 { format!(" (1 of {} problems)", separate.len()) } else { String::new() };
            texts.row = Some(detail::short_cause(separate[0], log) + &more);
            let in_use = holder.map(|holder| format!("the key is in use ({holder})"));
            texts.notes = unadvised.into_iter().chain(in_use).chain(remarks).collect();
        }
        texts.advice.extend(still_due.iter().map(|open| adviser.on_still_due(open)));
        texts
    }
}
