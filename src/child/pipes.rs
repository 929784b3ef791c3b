//! Finds a pipe that would let a failure pass for a success: the shell acts on the pipeline's exit status, which
//! without pipefail is only that of its last command.

use super::shell_parser::{Pipeline, Separator, ShellCommand, StatusUse, all_commands, parse};

/// Programs that only supply text, as in `echo "$PASSWORD" | docker login`. Under pipefail, `yes` would always fail.
const NEVER_FAILING: [&str; 5] = ["date", "echo", "hostname", "printf", "yes"];

/// Whether `line` lacks pipefail, and has a pipeline that needs it.
pub(crate) fn has_unchecked_pipe(line: &str) -> bool {
    let list = parse(line);
    let commands = all_commands(&list);
    let checks = StatusChecks {
        exits_on_error: commands.iter().copied().any(may_set_errexit),
        waits_for_a_job: commands.iter().any(|it| it.program() == "wait" && !it.arguments().is_empty()),
        checking_functions: commands
            .iter()
            .filter(|it| begins_with_status(it))
            .filter_map(|it| it.function.clone())
            .collect(),
    };
    !commands.iter().any(|it| sets(it, "pipefail")) && checks.hides_failure(&list, true)
}

/// What a line does anywhere that makes the status of other commands count.
struct StatusChecks {
    exits_on_error: bool,
    waits_for_a_job: bool,
    /// The functions that read the status of the command before their call.
    checking_functions: Vec<String>,
}

impl StatusChecks {
    /// `is_list_checked` says whether the status of the whole `list` counts.
    fn hides_failure(&self, list: &[Pipeline], is_list_checked: bool) -> bool {
        list.iter().enumerate().any(|(at, pipeline)| {
            let is_checked = self.is_checked(pipeline.separator, list.get(at + 1), is_list_checked);
            let mut lists = pipeline.commands.iter().flat_map(|command| &command.lists);
            is_checked && loses_status(pipeline)
                || lists.any(|(status_use, inner)| match status_use {
                    StatusUse::Returned => self.hides_failure(inner, is_checked),
                    StatusUse::Tested => self.hides_failure(inner, true),
                    StatusUse::Dropped => false,
                })
        })
    }

    /// Whether the shell acts on the status of the pipeline before `separator`.
    fn is_checked(&self, separator: Separator, next: Option<&Pipeline>, is_list_checked: bool) -> bool {
        match (separator, next) {
            // a | b & wait $!
            (Separator::Background, _) => self.waits_for_a_job,
            // a | b || true
            (Separator::Or, Some(next)) => !only_succeeds(next),
            // a | b && c
            (Separator::And | Separator::Or, _) => true,
            // a | b; exit $?
            (Separator::Plain, Some(next)) => {
                let is_check = |it: &ShellCommand| self.checking_functions.iter().any(|name| name == it.program());
                self.exits_on_error || reads_status(next) || next.commands.iter().any(is_check)
            }
            (Separator::Plain, None) => self.exits_on_error || is_list_checked,
        }
    }
}

/// Whether `command` is `set -e`, or reads a file that may have that.
fn may_set_errexit(command: &ShellCommand) -> bool {
    let is_set = command.program() == "set" && has_flag(command, 'e') || sets(command, "errexit");
    is_set || matches!(command.program(), "." | "source")
}

fn only_succeeds(pipeline: &Pipeline) -> bool {
    matches!(&pipeline.commands[..], [only] if matches!(only.program(), "true" | "/bin/true" | "/usr/bin/true" | ":"))
}

/// Whether a command before the last can fail unnoticed. `grep -q` notices, since it misses the text that it asks for,
/// but a copy that `tee` has made may be incomplete.
fn loses_status(pipeline: &Pipeline) -> bool {
    let Some((last, earlier)) = pipeline.commands.split_last() else { return false };
    let is_quiet = has_flag(last, 'q') || last.arguments().iter().any(|word| word == "--quiet");
    let is_copied = earlier.iter().any(|command| command.program() == "tee");
    let is_question = matches!(last.program(), "grep" | "egrep") && is_quiet && !has_flag(last, 'v') && !is_copied;
    !is_question && earlier.iter().any(|command| !NEVER_FAILING.contains(&command.program()))
}

/// Whether `pipeline` uses the status of the pipeline before it.
fn reads_status(pipeline: &Pipeline) -> bool {
    ["$?", "${?}"].iter().any(|it| pipeline.text.contains(it)) || pipeline.commands.iter().any(begins_with_status)
}

/// Whether `command` passes that status on, or has a body that begins by reading it.
fn begins_with_status(command: &ShellCommand) -> bool {
    let mut firsts = command.lists.iter().filter_map(|(_, list)| list.first());
    command.words == ["exit"] || command.words == ["return"] || firsts.any(reads_status)
}

/// Whether `command` turns on the shell's `option`, as in `set -euo pipefail`.
fn sets(command: &ShellCommand, option: &str) -> bool {
    let is_option = |pair: &[String]| pair[0].starts_with('-') && pair[1].trim_matches(['\'', '"']) == option;
    command.program() == "set" && command.arguments().windows(2).any(is_option)
}

/// Whether `command` has the short option `letter`, alone or in a cluster.
fn has_flag(command: &ShellCommand, letter: char) -> bool {
    let mut clusters = command.arguments().iter().filter_map(|word| word.strip_prefix('-'));
    clusters.any(|letters| letters.contains(letter) && letters.chars().all(|c| c.is_ascii_alphabetic()))
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;

    /// Lines of built-in commands, in which `A` and `B` stand for smaller lines.
    fn lines() -> impl Strategy<Value = String> {
        const SMALLEST: &[&str] =
            &["true", "false", "false | true", "false | true", ": 'a|b' $((1|2))", "exit", ": $?"];
        const FORMS: &[&str] = &[
            "A; B",
            "A\nB",
            "A && B",
            "A || B",
            "( A )",
            "! { A; }",
            "{ A; } | { B; }",
            "x=$( A )",
            "x=\"$( A )\"; B",
            ": \"$( A )\" && B",
            "set -e; A",
            "A; exit $?",
            "{ A; } & wait $!",
            "if A; then B; else false; fi",
            "for x in 1; do A; done",
            "case 7 in 6|7) A;; *) B;; esac",
            "( f() { A; }; f )",
        ];
        select(SMALLEST).prop_map(String::from).prop_recursive(3, 8, 2, |inner| {
            (select(FORMS), inner.clone(), inner).prop_map(|(form, a, b)| form.replace('A', &a).replace('B', &b))
        })
    }

    #[test]
    fn only_set_turns_on_pipefail() {
        for start in ["set -o pipefail;", "set -euo pipefail\n", "set -e -o 'pipefail' &&"] {
            assert!(!has_unchecked_pipe(&format!("{start} a | b")), "{start}");
        }
        for start in ["set +o pipefail;", "echo -n pipefail;", "# set -o pipefail\n"] {
            assert!(has_unchecked_pipe(&format!("{start} a | b")), "{start}");
        }
    }

    proptest! {
        #[test]
        fn a_line_that_passes_has_the_same_status_under_pipefail(line in lines()) {
            let status = |sign| Command::new("bash").env_clear().args([sign, "pipefail", "-c", &line]).status().unwrap();
            prop_assert!(has_unchecked_pipe(&line) || status("+o") == status("-o"));
        }

        #[test]
        fn quoted_text_is_no_pipe(text in "[ -&(-~\n]{0,20}") {
            let line = format!(r#"x="$(job '{text} | a')""#);
            prop_assert!(!has_unchecked_pipe(&line));
            let with_pipe = line + " | cat";
            prop_assert!(has_unchecked_pipe(&with_pipe));
        }
    }
}
