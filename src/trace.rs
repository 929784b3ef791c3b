//! `--trace`: a line for each step that rlock takes, from any layer and any thread.
//!
//! Tracing a step only adds a line to a queue in memory, so it never blocks. The logger's thread prints the queue.

mod line;
mod queue;
mod redact;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::process;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

pub(crate) use self::line::{Filter, LONGEST_LINE};
pub(crate) use self::queue::{drop_all_but_last, longest_wait, subscribe, take};
pub(crate) use self::redact::{cause, hide_after, hide_user};
use crate::clock::BootInstant;
use crate::text::short;

/// The pid of the process that traces, or 0. A forked child, such as the keeper, has another pid and stays silent.
static TRACER: AtomicU32 = AtomicU32::new(0);
/// The last answer to each question of [`step_if_new`].
static ANSWERS: Mutex<BTreeMap<String, String>> = Mutex::new(BTreeMap::new());
/// The answer of a step that has succeeded.
const SUCCESS: &str = "";

pub(crate) fn start() {
    TRACER.store(process::id(), Ordering::Relaxed);
}

/// Ends the trace. Lines that are already queued are still printed.
pub(crate) fn stop() {
    TRACER.store(0, Ordering::Relaxed);
}

pub(crate) fn is_on() -> bool {
    let tracer = TRACER.load(Ordering::Relaxed);
    tracer != 0 && tracer == process::id()
}

/// Lets a forked child continue its parent's trace, and print the inherited lines.
pub(crate) fn continue_in_child() {
    if TRACER.load(Ordering::Relaxed) != 0 {
        start();
    }
}

/// Discards the queued lines, after forking a child that prints them.
pub(crate) fn leave_to_child() {
    while take().is_some() {}
}

/// Traces a step.
pub(crate) fn step(text: impl FnOnce() -> String) {
    if is_on() {
        queue::push(redact::names(text()));
    }
}

/// Notes the `answer` of a poll, and returns whether the trace is on and the `question` had another answer before.
pub(crate) fn is_new(question: impl Display, answer: impl Display) -> bool {
    is_on() && {
        let answer = answer.to_string();
        locked(&ANSWERS).insert(question.to_string(), answer.clone()) != Some(answer)
    }
}

/// Like [`is_new`], for a poll that has failed. Errors that differ only in numbers, such as times, count as equal.
pub(crate) fn is_new_error(question: impl Display, error: impl Display) -> bool {
    let words = || error.to_string().split(' ').filter(|word| !word.contains(char::is_numeric)).collect::<String>();
    is_on() && is_new(question, words())
}

/// Traces the `text` of a poll if its `answer` is new.
pub(crate) fn step_if_new(question: impl Display, answer: impl Display, text: impl FnOnce() -> String) {
    if is_new(question, answer) {
        step(text);
    }
}

/// Like [`step_if_new`], for the success of a step that some stores repeat with every poll, such as connecting.
pub(crate) fn success_if_new(question: impl Display, text: impl FnOnce() -> String) {
    step_if_new(question, SUCCESS, text);
}

/// Like [`step_if_new`], for the failure of such a step.
pub(crate) fn failure_if_new(question: impl Display, error: impl Display) {
    if is_new_error(&question, &error) {
        step(|| format!("{question} failed: {}", cause(&error.to_string())));
    }
}

/// Traces a request to the store that has failed. Each [`success_if_new`] is then traced again, to show a reconnection.
pub(crate) fn failed_request(request: impl Display, error: impl Display, sent: BootInstant) {
    step(|| {
        locked(&ANSWERS).retain(|_, answer| answer != SUCCESS);
        format!("{request} failed: {} ({})", cause(&error.to_string()), since(sent))
    });
}

/// Formats the time since `began`, as in `0.4ms`, `250ms` or `4.1s`.
pub(crate) fn since(began: BootInstant) -> String {
    let time = BootInstant::now().since(began);
    if time < Duration::from_millis(10) { format!("{:.1}ms", time.as_secs_f64() * 1000.0) } else { short(time) }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
