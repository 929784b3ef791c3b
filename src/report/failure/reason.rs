//! Chooses the line of a command's stderr that says best why it has failed.
//!
//! That is the last line that names an error, or else the last line. An indented line continues the one above it, and a
//! line that only sums up or gives advice names no error.

/// A line with one of these, in either case, names an error.
const ERRORS: [&str; 22] = [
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
];

/// Unless it has one of these too.
const ASIDES: [&str; 8] = [
    "warning:",
    "hint:",
    // tar
    "previous errors",
    "error is not recoverable",
    // rsync
    "rsync error:",
    // make
    ": *** [",
    // git
    "could not read from remote repository",
    // perl
    "compilation aborted",
];

/// With single blanks between its words.
pub(super) fn most_telling(stderr: &str) -> Option<String> {
    // A progress meter ends its lines with a carriage return.
    let lines = stderr.split(['\n', '\r']).filter(|line| !line.trim().is_empty());
    let line = lines.max_by_key(|line| (!line.starts_with([' ', '\t']), names_error(line)))?;
    Some(line.split_whitespace().collect::<Vec<_>>().join(" "))
}

fn names_error(line: &str) -> bool {
    let line = line.to_lowercase();
    let has_any = |phrases: &[&str]| phrases.iter().any(|phrase| line.contains(phrase));
    has_any(&ERRORS) && !has_any(&ASIDES)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// What real tools have written. Each sample begins with its name, and `>` marks the line to choose.
    const SAMPLES: &str = include_str!("samples.txt");

    #[test]
    fn the_errors_of_real_tools_are_found() {
        let samples: Vec<_> = SAMPLES.split("=== ").skip(1).collect();
        assert!(samples.len() > 30);
        for sample in samples {
            let (name, marked) = sample.split_once('\n').unwrap();
            let wanted = marked.lines().find_map(|line| line.strip_prefix('>')).unwrap();
            let chosen = most_telling(&marked.replacen(&format!(">{wanted}"), wanted, 1)).unwrap();
            assert!(chosen.split(' ').eq(wanted.split_whitespace()), "{name}: {chosen}");
        }
    }

    #[test]
    fn without_an_error_the_last_line_is_chosen() {
        for (stderr, chosen) in [
            ("warning: cannot lower the priority\ndatabase is locked\n\n", Some("database is locked")),
            ("  10%\r  20%\rout of memory\r\n", Some("out of memory")),
            ("\tat A.main(A.java:1)\n\t... 12 more\n", Some("... 12 more")),
            (" \n\n", None),
        ] {
            assert_eq!(most_telling(stderr).as_deref(), chosen);
        }
    }

    proptest! {
        #[test]
        fn a_last_line_that_names_an_error_wins(before in "(.{0,30}\n){0,5}") {
            prop_assert_eq!(most_telling(&(before + "backup failed\n")).unwrap(), "backup failed");
        }
    }
}
