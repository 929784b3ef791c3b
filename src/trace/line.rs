//! The form of a trace line, `rlock: 02:30:00.001 TEXT`, by which `--keep-stderr` tells it from a command's output.

use memchr::{memchr, memmem};

use crate::text::{cut_with_ellipsis, escape, instant};

/// The most bytes of a line. A pipe passes that many in one piece, however many processes write to it.
pub(crate) const LONGEST_LINE: usize = 2048;

const PREFIX: &[u8] = b"rlock: ";
/// What follows the prefix. A zero stands for any digit.
const STAMP: &[u8] = b"00:00:00.000 ";

/// Puts the time of day in UTC before `text`. The logger adds the prefix.
pub(super) fn stamped(wall_ms: u64, text: &str) -> String {
    let time = &instant(wall_ms)["2027-03-01T".len()..][..STAMP.len() - 1];
    cut_with_ellipsis(&format!("{time} {}", escape(text)), LONGEST_LINE - PREFIX.len() - 1)
}

/// Removes each complete trace line from `output`, also one that interrupts a line of the command.
pub(crate) fn without_lines(output: &[u8]) -> Vec<u8> {
    let mut kept = Vec::with_capacity(output.len());
    let mut next = 0;
    for start in memmem::find_iter(output, PREFIX) {
        if start >= next
            && let Some(length) = length_of_line(&output[start..])
        {
            kept.extend(&output[next..start]);
            next = start + length;
        }
    }
    kept.extend(&output[next..]);
    kept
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

    proptest! {
        #[test]
        fn exactly_the_trace_is_removed(
            parts in prop::collection::vec(("(rlock: |12:34|[ a\n]){0,6}", any::<u32>(), "(?s).{0,40}|\x1b{600}"), 0..8),
        ) {
            let line = |ms: &u32, text: &str| format!("rlock: {}\n", stamped((*ms).into(), text));
            let mixed: Vec<_> = parts.iter().map(|(own, ms, text)| own.clone() + &line(ms, text)).collect();
            let own: String = parts.iter().map(|(own, ..)| own.as_str()).collect();
            prop_assert_eq!(without_lines(mixed.concat().as_bytes()), own.as_bytes());
        }
    }

    #[test]
    fn a_line_begins_with_the_time_of_day() {
        assert_eq!(stamped(1_803_868_204_021, "a\nb"), r"02:30:04.021 a\nb");
    }

    #[test]
    fn messages_and_unfinished_lines_stay() {
        for output in ["rlock: `job` is held\n", "rlock: 02:30:04 backup failed\n", "rlock: 02:30:04.021 job: rene"] {
            assert_eq!(without_lines(output.as_bytes()), output.as_bytes());
        }
    }
}
