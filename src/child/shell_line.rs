//! Extracts the program's name from a `-c` shell line, if that is possible without a full shell parser.
//!
//! Every user of the store can read the name, so an ambiguous line yields no name: a wrong guess could be a password.

use std::ffi::OsStr;

use crate::text::is_plain_path;

/// Shell built-ins that only set up the environment, and are skipped in the search for a `-c` line's program.
const SETUP_COMMANDS: [&str; 8] = ["cd", "set", "export", "unset", "umask", "ulimit", ".", "source"];
/// Shell words that begin a compound command, or otherwise name no program.
const RESERVED: [&str; 9] = ["if", "for", "while", "until", "case", "eval", "trap", "function", "select"];

/// Other words of sh and bash that need no program.
const BUILT_IN: [&str; 14] = [
    "alias", "builtin", "declare", "hash", "let", "local", "pushd", "read", "readonly", "shopt", "time", "type",
    "typeset", "wait",
];

/// Returns the first program that the shell line starts, including any directory.
pub(crate) fn program_in(line: &OsStr) -> Option<&str> {
    program(line.to_str()?)
}

/// Like [`program_in`], but only if the shell looks for that program as rlock would. It does not if the line has
/// changed its directory or its variables before, or if the word may be built into it.
pub(super) fn leading_program(line: &OsStr) -> Option<&str> {
    let program = program_in(line)?;
    let before = line.to_str()?.split_once(program)?.0;
    let may_differ = |word: &str| word.contains('=') || ["cd", ".", "source"].contains(&word);
    let is_settled = program.starts_with('/') || !before.split([' ', '\t', '\n', ';', '&']).any(may_differ);
    (is_settled && !needs_shell(program) && !BUILT_IN.contains(&program)).then_some(program)
}

fn program(mut line: &str) -> Option<&str> {
    let mut is_preparing = false;
    loop {
        line = line.trim_start_matches([' ', '\t']);
        if let Some(next) = ["&&", ";", "\n"].iter().find_map(|separator| line.strip_prefix(separator)) {
            is_preparing = false;
            line = next;
            continue;
        }
        let (word, rest) = line.split_at(word_length(line)?);
        line = rest;
        if is_preparing || word == "exec" || is_assignment(word) {
            continue;
        }
        if !SETUP_COMMANDS.contains(&word) {
            return is_program(word, rest).then_some(word);
        }
        is_preparing = true;
    }
}

/// Returns the length of the first shell word; `None` if it is missing or uses syntax that is not parsed here.
fn word_length(line: &str) -> Option<usize> {
    let mut quote = None;
    for (at, c) in line.char_indices() {
        match (quote, c) {
            (Some(open), _) if c == open => quote = None,
            (Some('\''), _) => {}
            (_, '\\' | '`' | '(' | '{') | (None, '#') => return None,
            (None, '\'' | '"') => quote = Some(c),
            (None, ' ' | '\t' | '\n' | ';' | '&' | '|' | '<' | '>') => return (at > 0).then_some(at),
            _ => {}
        }
    }
    (quote.is_none() && !line.is_empty()).then_some(line.len())
}

/// Whether `word` is a keyword or a built-in command that no program can stand in for.
pub(super) fn needs_shell(word: &str) -> bool {
    SETUP_COMMANDS.contains(&word)
        || RESERVED.contains(&word)
        || ["exec", "command", "exit", ":", "!", "{", "[["].contains(&word)
}

pub(super) fn is_assignment(word: &str) -> bool {
    let is_name = |name: &str| !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    word.split_once('=').is_some_and(|(name, _)| is_name(name))
}

fn is_program(word: &str, rest: &str) -> bool {
    // In `2>log` the number is a descriptor, and `name ()` defines a function.
    let is_other = word.starts_with('-') || word.parse::<u32>().is_ok() || rest.trim_start().starts_with('(');
    is_plain_path(word) && !is_other && !RESERVED.contains(&word)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_program_is_found_behind_what_prepares_for_it() {
        for line in [
            "make",
            "  make -j4 > log",
            "make|tee log",
            "make; echo $(date)",
            "exec make",
            "TOKEN=a B='x ; y' C=\"$D e\" make",
            "cd /srv/app && make",
            "set -eu; export A=b\n. ./env && exec make",
        ] {
            assert_eq!(program(line), Some("make"), "{line}");
        }
        assert_eq!(program("./bin/up.sh now"), Some("./bin/up.sh"));
    }

    #[test]
    fn a_line_that_needs_a_shell_has_none() {
        for line in [
            "",
            "$CMD secret",
            "A=$(cat secret file) make",
            "A=${B:- secret } make",
            "A=x\\ secret make",
            "A='x secret",
            "cd x # ; secret",
            "cd <<E\nsecret\nE",
            "exec -a secret make",
            "2>log make",
            "for f in secret; do :; done",
            "(make)",
            "'make secret'",
        ] {
            assert_eq!(program(line), None, "{line}");
        }
    }

    proptest! {
        #[test]
        fn no_part_of_a_quoted_value_is_taken_for_the_program(value in "[ -&(-~\n]{0,20}", any: String) {
            for line in [format!("A='{value}' make '{value}'"), format!("export A='{value}'; make")] {
                prop_assert_eq!(program(&line), Some("make"));
            }
            prop_assert!(program(&any).is_none_or(|name| !name.contains([' ', '=', '$'])));
        }
    }
}
