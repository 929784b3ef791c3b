//! The form of a trace line, `rlock: 02:30:00.001 TEXT`, by which `--keep-stderr` tells it from a command's output.

use std::ops::Range;

use memchr::{memchr, memmem};

use crate::text::{cut_with_ellipsis, escape, instant};

/// The most bytes of a line. A pipe passes that many in one piece, however many processes write to it.
pub(crate) const LONGEST_LINE: usize = 2048;

const PREFIX: &[u8] = b"rlock: ";
/// What follows the prefix. A zero stands for any digit.
const STAMP: &[u8] = b"00:00:00.000 ";
/// How the text of a trace's first line begins.
const FIRST: &[u8] = b"rlock ";

/// Puts the time of day in UTC before `text`. The logger adds the prefix.
pub(super) fn stamped(wall_ms: u64, text: &str) -> String {
    let time = &instant(wall_ms)["2027-03-01T".len()..][..STAMP.len() - 1];
    cut_with_ellipsis(&format!("{time} {}", escape(text)), LONGEST_LINE - PREFIX.len() - 1)
}

/// Removes the trace from a command's output. In doubt, it keeps the text.
#[derive(Default)]
pub(crate) struct Filter {
    /// Whether the output is known to have a trace. Until then, a line that only looks like one is the command's.
    pub(crate) has_trace: bool,
}

impl Filter {
    /// Returns `output` without the complete lines of a trace, also those that interrupt a line of the command.
    pub(crate) fn apply(&mut self, output: &[u8]) -> Vec<u8> {
        let lines = lines_in(output);
        // A trace shows itself by its first line, or by two lines in a row, as at its end.
        self.has_trace |= lines.iter().any(|line| output[line.start + PREFIX.len() + STAMP.len()..].starts_with(FIRST))
            || lines.windows(2).any(|pair| pair[0].end == pair[1].start);

        let mut kept = Vec::with_capacity(output.len());
        let mut next = 0;
        for line in lines.iter().filter(|_| self.has_trace) {
            kept.extend(&output[next..line.start]);
            next = line.end;
        }
        kept.extend(&output[next..]);
        kept
    }
}

/// Finds what has the form of a trace line, unless its prefix ends another name, such as `interlock`.
fn lines_in(output: &[u8]) -> Vec<Range<usize>> {
    let mut lines: Vec<Range<usize>> = Vec::new();
    for start in memmem::find_iter(output, PREFIX) {
        let is_in_name = output[..start].last().is_some_and(|byte| byte.is_ascii_alphabetic() || b"-_/".contains(byte));
        if !is_in_name && lines.last().is_none_or(|last| start >= last.end) {
            lines.extend(length_of_line(&output[start..]).map(|length| start..start + length));
        }
    }
    lines
}

/// The length of the trace line at the start of `bytes`, which begin with the prefix.
fn length_of_line(bytes: &[u8]) -> Option<usize> {
    let stamp = bytes.get(PREFIX.len()..PREFIX.len() + STAMP.len())?;
    let fits = |(byte, model): (&u8, &u8)| byte == model || *model == b'0' && byte.is_ascii_digit();
    if !stamp.iter().zip(STAMP).all(fits) {
        return None;
    }
    memchr(b'\n', &bytes[..bytes.len().min(LONGEST_LINE)]).map(|end| end + 1)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// What a command prints before a line of the trace. It does not end within a word.
    const OWN_OUTPUT: &str = r"(rlock: |12:34|a?[ .\n]|interlock: 02:30:00\.001 ){0,6}";

    proptest! {
        #[test]
        fn exactly_the_trace_is_removed(
            parts in prop::collection::vec((OWN_OUTPUT, any::<u32>(), "(?s).{0,40}|\x1b{600}"), 0..8),
        ) {
            let line = |ms: &u32, text: &str| format!("rlock: {}\n", stamped((*ms).into(), text));
            let mixed: Vec<_> = parts.iter().map(|(own, ms, text)| own.clone() + &line(ms, text)).collect();
            let own: String = parts.iter().map(|(own, ..)| own.as_str()).collect();
            prop_assert_eq!(Filter { has_trace: true }.apply(mixed.concat().as_bytes()), own.as_bytes());
        }
    }

    #[test]
    fn nothing_is_removed_until_a_trace_has_shown_itself() {
        let line = "rlock: 02:30:04.021 job: renewed\n";
        for sign in [line.repeat(2), "rlock: 02:30:00.001 rlock 0.8.0, pid 7\n".into()] {
            let mut filter = Filter::default();
            assert_eq!(filter.apply(line.as_bytes()), line.as_bytes());
            assert_eq!([&sign, line].map(|output| filter.apply(output.as_bytes())), [b""; 2]);
        }
    }

    #[test]
    fn a_line_begins_with_the_time_of_day() {
        assert_eq!(stamped(1_803_868_204_021, "a\nb"), r"02:30:04.021 a\nb");
    }

    #[test]
    fn messages_and_unfinished_lines_stay() {
        for output in ["rlock: `job` is held\n", "rlock: 02:30:04 backup failed\n", "rlock: 02:30:04.021 job: rene"] {
            assert_eq!(Filter { has_trace: true }.apply(output.as_bytes()), output.as_bytes());
        }
    }
}
