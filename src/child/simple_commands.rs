//! Splits a shell line into its simple commands, as far as their words can be known without running the line.

use std::ffi::OsString;
use std::path::Path;

use super::shell_line::{is_assignment, needs_shell, word_length};

/// The shells whose `-c` line is read.
const SHELLS: [&str; 3] = ["sh", "bash", "dash"];
/// The built-in commands that change neither the directory nor a variable.
const HARMLESS_BUILT_INS: [&str; 4] = ["set", "umask", "ulimit", ":"];
/// The operators, each before any operator that begins it.
const SEPARATORS: [&str; 6] = ["&&", "||", ";", "|", "&", "\n"];
const REDIRECTIONS: [&str; 6] = ["2>&", "2>>", "2>", ">&", ">>", ">"];

/// A program with its arguments.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct SimpleCommand {
    /// Any assignments, the program and its arguments, without quotes and with variables expanded.
    pub(crate) words: Vec<String>,
    /// The file after `<`.
    pub(crate) input: Option<String>,
}

/// Returns the command of these `arguments`, or the commands of its line if it is a shell with `-c`.
pub(crate) fn of_arguments(arguments: &[OsString]) -> Vec<SimpleCommand> {
    let words: Option<Vec<_>> = arguments.iter().map(|word| word.to_str().map(String::from)).collect();
    match words.as_deref() {
        Some([shell, flag, line]) if flag == "-c" && SHELLS.iter().any(|name| Path::new(shell).ends_with(name)) => {
            of_line(line)
        }
        _ => Vec::from_iter(words.map(|words| SimpleCommand { words, input: None })),
    }
}

/// Returns the commands of `line` up to the first that needs a shell to understand it, or that may change the meaning
/// of the later commands, as `cd` does.
pub(crate) fn of_line(line: &str) -> Vec<SimpleCommand> {
    let line = &without_braces(line);
    // A name that also occurs without a `$` may be assigned or read in the line.
    let is_only_expanded = |name: &str| line.match_indices(name).all(|(at, _)| line[..at].ends_with('$'));
    split(line, &|name| std::env::var(name).ok().filter(|_| is_only_expanded(name)))
}

/// Writes each `${NAME}` as `$NAME""`, which means the same inside and outside double quotes.
fn without_braces(line: &str) -> String {
    let rewritten = |rest: &str| match rest.split_once('}') {
        Some((name, rest)) if name.chars().all(is_in_name) => format!("${name}\"\"{rest}"),
        _ => format!("${{{rest}"),
    };
    let mut parts = line.split("${");
    parts.next().map(String::from).into_iter().chain(parts.map(rewritten)).collect()
}

fn is_in_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

fn split(mut line: &str, variables: Variables<'_>) -> Vec<SimpleCommand> {
    let mut commands = Vec::new();
    while !line.is_empty() {
        let Some(mut command) = next_command(&mut line, variables) else { break };
        if command.words.first().is_some_and(|word| word == "exec") {
            command.words.remove(0);
        }
        match command.words.iter().find(|word| !is_assignment(word)) {
            None if command.words.is_empty() => {}
            Some(program) if HARMLESS_BUILT_INS.contains(&program.as_str()) => {}
            Some(program) if !needs_shell(program) => commands.push(command),
            _ => break,
        }
    }
    commands
}

/// Takes a command and its separator from the start of `line`.
fn next_command(line: &mut &str, variables: Variables<'_>) -> Option<SimpleCommand> {
    let mut command = SimpleCommand::default();
    loop {
        *line = line.trim_start_matches([' ', '\t']);
        if line.is_empty() || skip(line, &SEPARATORS) {
            return Some(command);
        }
        if skip(line, &REDIRECTIONS) {
            next_word(line)?;
        } else if skip(line, &["<"]) {
            command.input = Some(expanded(next_word(line)?, variables)?);
        } else {
            command.words.push(expanded(next_word(line)?, variables)?);
        }
    }
}

/// Removes one of `operators` from the start of `line`, and returns whether there was one.
fn skip(line: &mut &str, operators: &[&str]) -> bool {
    let rest = operators.iter().find_map(|operator| line.strip_prefix(operator));
    *line = rest.unwrap_or(line);
    rest.is_some()
}

fn next_word<'a>(line: &mut &'a str) -> Option<&'a str> {
    let start = line.trim_start_matches([' ', '\t']);
    let (word, rest) = start.split_at(word_length(start)?);
    *line = rest;
    Some(word)
}

/// Removes the quotes from `word`, and expands each `$NAME`. Returns `None` if the shell might make more of it.
fn expanded(mut word: &str, variables: Variables<'_>) -> Option<String> {
    let is_special = |c: char| c.is_whitespace() || "*?[~)".contains(c);
    let mut text = String::new();
    let mut quote = None;
    while let Some(c) = word.chars().next() {
        word = &word[c.len_utf8()..];
        match (quote, c) {
            (Some(open), _) if c == open => quote = None,
            (None, '\'' | '"') => quote = Some(c),
            (None | Some('"'), '$') => {
                let length = word.find(|c| !is_in_name(c)).unwrap_or(word.len());
                let is_one_word = |value: &String| quote.is_some() || !value.is_empty() && !value.contains(is_special);
                text.push_str(&variables(&word[..length]).filter(is_one_word)?);
                word = &word[length..];
            }
            (None, _) if is_special(c) => return None,
            _ => text.push(c),
        }
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The commands of `line`, with `|` between their words. `$DB` is `my app`.
    fn shown(line: &str) -> Vec<String> {
        let commands = split(&without_braces(line), &|name| (name == "DB").then(|| "my app".into()));
        let with_input = |SimpleCommand { words, input }| {
            words.join("|") + &input.map(|file| format!(" from {file}")).unwrap_or_default()
        };
        commands.into_iter().map(with_input).collect()
    }

    #[test]
    fn each_command_has_only_its_own_words() {
        assert_eq!(shown("dropdb app && rm -f x"), ["dropdb|app", "rm|-f|x"]);
        assert_eq!(shown("dropdb \"${DB}s\"; b ${DB:-x}"), ["dropdb|my apps"]);
        assert_eq!(
            shown("set -e\n\nA=1 psql \"$DB\" <dump >log 2>&1|exec tee 'a; b'"),
            ["A=1|psql|my app from dump", "tee|a; b"]
        );
    }

    #[test]
    fn nothing_is_known_from_the_first_doubt_on() {
        for doubt in ["cd x", "export A=1", "A=1", "if b", "b $DB", "b $UNSET", "b $(c)", "b *", "b <<E", "b 'c", "# b"]
        {
            assert_eq!(shown(&format!("a; {doubt}; dropdb app")), ["a"], "{doubt}");
        }
        assert_eq!(of_line("read PATH; b $PATH").len(), 1);
    }

    proptest! {
        #[test]
        fn quoted_text_is_one_word(text in "[ -&(-~\né]{0,20}", any: String) {
            prop_assert_eq!(shown(&format!("a '{text}'; b")), [format!("a|{text}"), "b".into()]);
            prop_assert!(of_line(&any).iter().all(|command| !command.words.is_empty()));
        }
    }
}
