//! Chooses the lines of a command's stderr that best explain its failure.
//!
//! These are the last line that looks like an error, and the very last line, since keywords can miss the real error. An
//! indented line continues the line above it. A summary or a hint does not count as an error.

use anstream::adapter::strip_str;

/// The phrases that identify a line as an error, ignoring case.
const ERRORS: [&str; 24] = [
    "cannot",
    "can't",
    "could not",
    "couldn't",
    "denied",
    "does not",
    "error",
    "exception",
    "fail",
    "fatal",
    "invalid",
    "missing",
    "no space",
    "no such",
    "not found",
    "not in",
    "panic",
    "refused",
    "timed out",
    "unable",
    "unknown",
    "unrecognized",
    // Printed by an rlock inside the command. At a terminal, a hint may follow.
    "rlock: not run",
    "the lease is lost",
];

/// The phrases that identify a line as a mere summary or hint.
const NON_ERRORS: [&str; 10] = [
    "warning:",
    "hint:",
    "for more information",
    "rlock: see: ",
    // Printed by tar.
    "previous errors",
    "error is not recoverable",
    // Printed by rsync.
    "rsync error:",
    // Printed by make.
    ": *** [",
    // Printed by git.
    "could not read from remote repository",
    // Printed by perl.
    "compilation aborted",
];

/// Returns up to two lines that best explain the failure, with colours removed and whitespace collapsed.
pub(super) fn most_relevant(stderr: &str) -> Vec<String> {
    // A progress meter ends its lines with a carriage return.
    let plain = stderr.split(['\n', '\r']).map(|line| strip_str(line).to_string());
    let lines: Vec<_> = plain.filter(|line| !line.trim().is_empty()).collect();
    let is_unindented = |line: &str| !line.starts_with([' ', '\t']);
    let error = lines.iter().max_by_key(|line| (is_unindented(line), names_error(line)));
    let last = lines.iter().max_by_key(|line| is_unindented(line));
    let last = last.filter(|last| Some(*last) != error && !has_any(last, &NON_ERRORS));
    error.into_iter().chain(last).map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect()
}

fn has_any(line: &str, phrases: &[&str]) -> bool {
    let line = line.to_lowercase();
    phrases.iter().any(|phrase| line.contains(phrase))
}

fn names_error(line: &str) -> bool {
    let line = format!(" {line}").replace(" 0 errors", "");
    has_any(&line, &ERRORS) && !has_any(&line, &NON_ERRORS)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The stderr of real tools. Each sample begins with its name, and the expected line has the prefix `>`.
    const SAMPLES: &str = include_str!("samples.txt");

    #[test]
    fn the_errors_of_real_tools_are_found() {
        let samples: Vec<_> = SAMPLES.split("=== ").skip(1).collect();
        assert!(samples.len() > 30);
        for sample in samples {
            let (name, marked) = sample.split_once('\n').unwrap();
            let wanted = marked.lines().find_map(|line| line.strip_prefix('>')).unwrap();
            let chosen = most_relevant(&marked.replacen(&format!(">{wanted}"), wanted, 1)).remove(0);
            assert!(chosen.split(' ').eq(wanted.split_whitespace()), "{name}: {chosen}");
        }
    }

    #[test]
    fn without_an_error_the_last_line_is_chosen() {
        for (stderr, chosen) in [
            ("warning: cannot lower the priority\ndatabase is locked\n\n", "database is locked"),
            ("  10%\r  20%\rout of memory\r\n", "out of memory"),
            ("\tat A.main(A.java:1)\n\t... 12 more\n", "... 12 more"),
            ("Checked 120 files, 0 errors\ndisk full\n", "disk full"),
            ("rlock: not run: `a` is held by x\nrlock: see: rlock inspect a\n", "rlock: not run: `a` is held by x"),
            ("Starting backup\nWARNING: disk full, giving up\n", "WARNING: disk full, giving up"),
        ] {
            assert_eq!(most_relevant(stderr), [chosen]);
        }
        assert!(most_relevant(" \n\n").is_empty());
    }

    #[test]
    fn an_earlier_error_does_not_hide_the_last_line() {
        for error in ["10 errors ignored", "ok=3 failed=0", "3 errors, 0 warnings", "backup failed: 0 bytes free"] {
            assert_eq!(most_relevant(&format!("{error}\ncopying\ndisk full\n")), [error, "disk full"]);
        }
    }

    #[test]
    fn colours_are_removed() {
        assert_eq!(most_relevant("\x1b[1;31merror\x1b[0m: disk full\n\x1b[0m\n"), ["error: disk full"]);
    }

    proptest! {
        #[test]
        fn a_last_line_that_names_an_error_wins(before in "(.{0,30}\n){0,5}") {
            prop_assert_eq!(most_relevant(&(before + "backup failed\n")), ["backup failed"]);
        }
    }
}
