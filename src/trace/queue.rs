//! The lines of the trace that wait to be printed.

use std::collections::VecDeque;
use std::mem;
use std::sync::Mutex;
use std::time::Duration;

use super::{line, locked};
use crate::clock::{BootInstant, wall_ms};

/// How many lines can wait. Beyond that, the oldest are dropped.
const MOST_LINES: usize = 1000;

static QUEUE: Mutex<LineQueue> = Mutex::new(LineQueue::new());

struct LineQueue {
    lines: VecDeque<Waiting>,
    /// How many lines were dropped since the last one was taken.
    dropped: usize,
    /// Called each time that the queue grows by a line. It must not block.
    subscriber: Option<Box<dyn Fn() + Send>>,
}

struct Waiting {
    text: String,
    wall_ms: u64,
    since: BootInstant,
}

impl LineQueue {
    const fn new() -> Self {
        Self { lines: VecDeque::new(), dropped: 0, subscriber: None }
    }

    fn push(&mut self, text: String) {
        self.lines.push_back(Waiting { text, wall_ms: wall_ms(), since: BootInstant::now() });
        if self.lines.len() > MOST_LINES {
            self.lines.pop_front();
            self.dropped += 1;
        } else if let Some(notify) = &self.subscriber {
            notify();
        }
    }

    fn take(&mut self) -> Option<Vec<String>> {
        let Waiting { text, wall_ms, .. } = self.lines.pop_front()?;
        let gap = match mem::take(&mut self.dropped) {
            0 => None,
            1 => Some("dropped 1 line that could not be printed in time".into()),
            count => Some(format!("dropped {count} lines that could not be printed in time")),
        };
        Some(gap.into_iter().chain([text]).map(|text| line::stamped(wall_ms, &text)).collect())
    }
}

pub(super) fn push(text: String) {
    locked(&QUEUE).push(text);
}

/// Takes the oldest line. If lines before it were dropped, a line that counts them comes first.
pub(crate) fn take() -> Option<Vec<String>> {
    locked(&QUEUE).take()
}

/// Drops the waiting lines, except the last. That one comes with their count.
pub(crate) fn drop_all_but_last() {
    let mut queue = locked(&QUEUE);
    let count = queue.lines.len().saturating_sub(1);
    queue.lines.drain(..count);
    queue.dropped += count;
}

/// Calls `notify`, which must not block, once for each line that there is to [`take`], now and later.
pub(crate) fn subscribe(notify: Box<dyn Fn() + Send>) {
    let mut queue = locked(&QUEUE);
    queue.lines.iter().for_each(|_| notify());
    queue.subscriber = Some(notify);
}

/// How long the oldest line has been waiting.
pub(crate) fn longest_wait() -> Duration {
    locked(&QUEUE).lines.front().map_or(Duration::ZERO, |line| BootInstant::now().since(line.since))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_queue_drops_its_oldest_lines_and_counts_them_once() {
        let mut queue = LineQueue::new();
        (0..MOST_LINES + 3).for_each(|number| queue.push(number.to_string()));
        let lines: Vec<_> = std::iter::from_fn(|| queue.take()).flatten().collect();
        let texts: Vec<_> = lines.iter().map(|line| line.split_once(' ').unwrap().1).collect();
        assert_eq!(texts[..3], ["dropped 3 lines that could not be printed in time", "3", "4"]);
        assert_eq!(texts.len(), MOST_LINES + 1);
    }
}
