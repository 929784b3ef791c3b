//! Appends a report to a file that many runs share, without a lock.
//!
//! A full disk or SIGKILL can truncate a write, and the next report then continues that line. A check before writing
//! could mistake a write in progress for a truncated one. So a run checks afterwards, when all earlier text is final.

use std::fs::File;
use std::io::{self, Seek as _, Write as _};
use std::os::unix::fs::FileExt as _;

use crate::file::output::Blocking;
use crate::sys;

/// How every report begins.
const START: &[u8] = br#"{"v":"#;
/// How many bytes are searched for the start of a truncated report: enough for a report with 64 of the longest keys.
const LOOK_BACK: u64 = 128 * 1024;

/// Appends `line`. If it lands on the same line as a truncated report, appends it again.
pub(super) fn write_line(file: &File, line: &[u8]) -> io::Result<()> {
    let append = || Blocking(file).write_all(line);
    append()?;
    // Ignore a read error: the user may only have permission to write the file.
    let tail = read_back(file, LOOK_BACK + line.len() as u64).unwrap_or_default();
    if tail.strip_suffix(line).is_some_and(ends_in_cut_report) {
        append()?;
    }
    Ok(())
}

/// Up to `most` bytes before the offset of `file`, if that is a regular file.
fn read_back(mut file: &File, most: u64) -> io::Result<Vec<u8>> {
    if !file.metadata()?.is_file() {
        return Ok(Vec::new());
    }
    let end = file.stream_position()?;
    let length = end.min(most);
    let mut bytes = vec![0; usize::try_from(length).map_err(io::Error::other)?];
    sys::fs::reopen_for_reading(file)?.read_exact_at(&mut bytes, end - length)?;
    Ok(bytes)
}

/// Whether `text` ends in a truncated report. Other unfinished lines, such as the command's output, do not count.
fn ends_in_cut_report(text: &[u8]) -> bool {
    let last = text.rsplit(|byte| *byte == b'\n').next().unwrap_or_default();
    !last.is_empty() && (last.starts_with(START) || START.starts_with(last))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const LINE: &str = "{\"v\":1,\"outcome\":\"ran\"}\n";

    /// Appends a report to a file that contains `before`, and returns the added text.
    fn appended_to(before: &str) -> String {
        let path = tempfile::NamedTempFile::new().unwrap();
        fs::write(&path, before).unwrap();
        write_line(&File::options().append(true).open(&path).unwrap(), LINE.as_bytes()).unwrap();
        fs::read_to_string(&path).unwrap().strip_prefix(before).unwrap().to_owned()
    }

    #[test]
    fn a_report_gets_its_own_line_wherever_the_last_was_cut() {
        for earlier in [0, 1, 10_000] {
            for cut in 1..LINE.len() {
                assert_eq!(appended_to(&(LINE.repeat(earlier) + &LINE[..cut])), LINE.repeat(2));
            }
        }
    }

    #[test]
    fn after_other_text_a_report_is_written_once() {
        for before in ["", LINE, "backup: ", "{\"rows\":3}"] {
            assert_eq!(appended_to(before), LINE);
        }
    }
}
